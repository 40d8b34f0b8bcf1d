//! Handles sites that are added to the cluster while this one runs.

use super::NodeControl;
use crate::config::SiteConfig;
use crate::queues::reach::{Path, Table};
use crate::replica::Members;

impl NodeControl {
    /// Stores the `[[sites]]` of a reloaded configuration.
    pub fn use_sites(&self, sites: &[SiteConfig]) {
        if let Ok(mut reloaded) = self.reloaded_sites.lock() {
            *reloaded = Some(sites.into());
        }
    }
}

/// Returns why `site` must not join yet. A voter without a connection to it could neither reach the
/// shards that it leads nor form a majority with it. Voters that are down have no row in `table`,
/// and delay nothing.
pub(super) fn missing_links(table: &Table, members: &Members, site: u8) -> Option<String> {
    if (members.voters | members.removed) >> site & 1 == 1 {
        return None;
    }
    let voters = table.rows().filter(|(voter, _)| members.is_voter((*voter).into()));
    let missing: Vec<_> = voters
        .filter(|(_, row)| row.link(site).path == Path::Down)
        .map(|(voter, row)| match row.links.len() < usize::from(site) {
            true => format!("site {voter} needs a [[sites]] entry for the new site, then SIGHUP"),
            false => format!("site {voter} has no link to it"),
        })
        .collect();
    (!missing.is_empty()).then(|| format!("waiting: {}", missing.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queues::reach::{PeerReach, Row};

    #[test]
    fn a_newcomer_waits_for_every_voter_that_is_up() {
        let row = |sites, path| {
            Some(Row { links: vec![PeerReach { path, fault: None }; sites], ..Row::default() })
        };
        let missing = |voters: &[u64], second| {
            let table = Table(vec![row(4, Path::Direct), second, None, row(4, Path::Down)]);
            missing_links(&table, &Members::new(voters), 4).unwrap_or_default()
        };
        assert_eq!(missing(&[1, 2, 3], row(4, Path::Via(1))), "");
        assert_eq!(missing(&[1, 2, 3], row(4, Path::Down)), "waiting: site 2 has no link to it");
        assert!(missing(&[1, 2, 3], row(3, Path::Direct)).contains("site 2 needs a [[sites]]"));
        assert_eq!(missing(&[1, 2, 4], row(4, Path::Down)), "", "it has joined");
    }
}
