//! Sites that are added while this one runs.

use super::NodeControl;
use crate::config::SiteConfig;
use crate::queues::reach::{Path, Table};
use crate::replica::Members;

impl NodeControl {
    /// A reload has brought these `[[sites]]`.
    pub fn use_sites(&self, sites: &[SiteConfig]) {
        if let Ok(mut reloaded) = self.reloaded_sites.lock() {
            *reloaded = Some(sites.into());
        }
    }
}

/// Why `site` must not join yet. A voter without a link to it would lose the shards that it leads,
/// and could form no majority with it. Voters that are down have no row, and delay nothing.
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
    use crate::queues::reach::{Link, Row};

    #[test]
    fn a_newcomer_waits_for_every_voter_that_is_up() {
        let row = |sites, path| {
            Some(Row { links: vec![Link { path, fault: None }; sites], ..Row::default() })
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
