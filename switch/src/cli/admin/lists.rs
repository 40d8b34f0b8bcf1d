//! Fetches a list of the whole cluster.

use crate::admin::api::{ClusterList, ListEntry, ListPart, SilentLeader, Status};
use crate::admin::client::{Client, ClientError};

/// Fetches the list `name`, with one request if possible. `filter` is a query string, or empty.
pub(super) fn fetch<T: ListEntry>(
    client: &Client,
    name: &str,
    filter: &str,
    limit: usize,
) -> Result<ClusterList<T>, ClientError> {
    let sep = if filter.is_empty() { "" } else { "&" };
    let list =
        client.get::<ClusterList<T>>(&format!("/v1/cluster/{name}?limit={limit}{sep}{filter}"));
    let is_mixed = match &list {
        Ok(list) => list.silent.iter().any(|silent| silent.earlier_version),
        Err(error) => is_earlier_version(error),
    };
    if !is_mixed {
        return list;
    }
    let sep = if filter.is_empty() { "" } else { "?" };
    gather(client, &format!("/v1/{name}{sep}{filter}"), limit)
}

/// Whether the site's version does not know the route.
pub(super) fn is_earlier_version(error: &ClientError) -> bool {
    matches!(error, ClientError::Rejected { code, .. } if ["no_such_path", "method_not_allowed"].contains(&&**code))
}

/// Queries each leader directly: a site of an earlier version neither collects a list nor gives its
/// part to another site.
fn gather<T: ListEntry>(
    client: &Client,
    path: &str,
    limit: usize,
) -> Result<ClusterList<T>, ClientError> {
    let status: Status = client.get("/status")?;
    let mut list = ClusterList::default();
    for part in ListPart::by_leader(&status, None, limit) {
        let (site, path) = (part.leader, part.path(path));
        let is_other = ![0, status.site].contains(&site);
        let theirs = is_other.then(|| client.at(site)?.get(&path).ok()).flatten();
        if is_other && theirs.is_none() {
            let why = "no response".to_owned();
            list.silent.push(SilentLeader { site, why, earlier_version: false });
        }
        list.add(&part, theirs.map_or_else(|| client.get(&path), Ok)?, limit);
    }
    Ok(list)
}

/// A message that a leader did not respond, followed by the `effect` of that.
pub(super) fn remark(silent: &SilentLeader, effect: &str) -> String {
    match silent.site {
        0 => format!("{}: {effect}", silent.why),
        site => format!("cannot query site {site} ({}): {effect}", silent.why),
    }
}
