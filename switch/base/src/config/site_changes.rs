//! Which changes of `[[sites]]` a reload applies, and which wait for a restart.
//!
//! A reload only changes how to reach other sites. It never changes who votes or may lead.

use super::{Config, SiteConfig};
use std::collections::BTreeSet;

impl Config {
    /// The sites to use instead of `in_use`, once the file has become `file`.
    pub fn reloaded_sites(&self, in_use: &[SiteConfig], file: &Self) -> Vec<SiteConfig> {
        let mut sites = in_use.to_vec();
        // A single site has not started the components that connect to peers.
        if sites.len() < 2 || file.cluster != self.cluster {
            return sites;
        }
        for (site, new) in sites.iter_mut().zip(&file.sites).filter(|(it, _)| it.id != self.site) {
            *site = SiteConfig { voter: site.voter, witness: site.witness, ..new.clone() };
        }
        let appended = file.sites.iter().skip(in_use.len());
        sites.extend(appended.take_while(|site| !site.voter && !site.witness).cloned());
        // A new name may duplicate that of an entry which the reload could not change.
        let names: BTreeSet<_> = sites.iter().map(|site| site.server_name.clone()).collect();
        if names.len() == sites.len() { sites } else { in_use.to_vec() }
    }

    /// The keys of this file's `[[sites]]` that differ from those in use.
    pub fn pending_site_keys(&self, in_use: &[SiteConfig]) -> Vec<String> {
        let keys = |at: usize| match in_use.get(at).zip(self.sites.get(at)) {
            Some((old, new)) => {
                differences(old, new).map(|key| format!("sites[{at}].{key}")).collect()
            }
            None => vec![format!("sites[{at}]")],
        };
        (0..in_use.len().max(self.sites.len())).flat_map(keys).collect()
    }
}

fn differences(old: &SiteConfig, new: &SiteConfig) -> impl Iterator<Item = &'static str> {
    let SiteConfig { id: _, gateway, peer, admin, server_name, voter, witness, leader_priority } =
        old;
    let keys = [
        ("gateway", *gateway != new.gateway),
        ("peer", *peer != new.peer),
        ("admin", *admin != new.admin),
        ("server_name", *server_name != new.server_name),
        ("voter", *voter != new.voter),
        ("witness", *witness != new.witness),
        ("leader_priority", *leader_priority != new.leader_priority),
    ];
    keys.into_iter().filter_map(|(key, differs)| differs.then_some(key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::init::testing::Cluster;

    #[test]
    fn a_reload_applies_addresses_and_newcomers_and_lists_the_rest() {
        let mut config = Cluster::new(4).config(1).clone();
        config.sites[3].voter = false;
        let pending = |known: usize, edit: fn(&mut Config)| {
            let mut file = config.clone();
            edit(&mut file);
            file.pending_site_keys(&config.reloaded_sites(&config.sites[..known], &file)).join(" ")
        };
        assert_eq!(pending(3, |_| ()), "");
        assert_eq!(pending(3, |it| it.sites[1].peer = it.sites[2].peer.clone()), "");
        assert_eq!(pending(3, |it| it.sites[0].peer = it.sites[2].peer.clone()), "sites[0].peer");
        assert_eq!(pending(3, |it| it.sites[1].voter = false), "sites[1].voter");
        assert_eq!(pending(3, |it| it.sites[1].witness = true), "sites[1].witness");
        assert_eq!(pending(3, |it| it.sites[3].voter = true), "sites[3]");
        assert_eq!(pending(3, |it| it.sites[3].witness = true), "sites[3]");
        assert_eq!(pending(3, |it| it.cluster ^= 1), "sites[3]");
        assert_eq!(pending(4, |it| it.sites.truncate(3)), "sites[3]");
        assert_eq!(pending(2, |_| ()), "sites[2] sites[3]", "IDs have no gaps");
        assert_eq!(pending(1, |it| it.sites[1].voter = false), "sites[1] sites[2] sites[3]");
        let takes_our_name = |it: &mut Config| {
            it.sites[3].server_name = std::mem::take(&mut it.sites[0].server_name)
        };
        assert_eq!(pending(3, takes_our_name), "sites[0].server_name sites[3]");
    }
}
