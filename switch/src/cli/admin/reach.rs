//! The table in `payswitch admin status` of which sites and channels each site can reach.

use super::show::table;
use crate::admin::api::{ReachStatus, SiteState, Status};

/// Returns the table, or "" for a single site.
pub(super) fn text(status: &Status) -> String {
    if status.reach.is_empty() {
        return String::new();
    }
    let members = || status.sites.iter().filter(|site| site.state != SiteState::NoMember);
    let columns: Vec<_> = members().map(|to| format!("to site {}", to.site)).collect();
    let mut head = vec!["link from"];
    head.extend(columns.iter().map(String::as_str).chain(["unreachable channels", "gateways"]));
    let row = |from: &ReachStatus| {
        let link = |to| from.links.iter().find(|link| link.to == to).map_or("-", |it| &it.text);
        let channels = from.unreachable_channels.join(", ");
        let missing = if from.gateways_missing { " (none remote)" } else { "" };
        let mut row = vec![format!("site {}", from.site)];
        row.extend(members().map(|to| link(to.site).to_owned()));
        row.push(if channels.is_empty() { "-".to_owned() } else { channels });
        row.push(format!("{}{missing}", from.gateways));
        row
    };
    table(&head, &status.reach.iter().map(row).collect::<Vec<_>>()) + "\n"
}
