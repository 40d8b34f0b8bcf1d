//! Fetches a list of the whole cluster.

use crate::admin::api::{ClusterList, ListEntry, SilentLeader};
use crate::admin::client::{Client, ClientError};

/// Fetches the list `name`. `filter` is a query string, or empty.
pub(super) fn fetch<T: ListEntry>(
    client: &Client,
    name: &str,
    filter: &str,
    limit: usize,
) -> Result<ClusterList<T>, ClientError> {
    let sep = if filter.is_empty() { "" } else { "&" };
    client.get(&format!("/v1/cluster/{name}?limit={limit}{sep}{filter}"))
}

/// A message that a leader did not respond, followed by the `effect` of that.
pub(super) fn remark(silent: &SilentLeader, effect: &str) -> String {
    match silent.site {
        0 => format!("{}: {effect}", silent.why),
        site => format!("cannot query site {site} ({}): {effect}", silent.why),
    }
}
