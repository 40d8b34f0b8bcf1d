//! Cluster-wide lists. A site requests each shard's part from the shard's leader, because only a
//! leader knows the open proposals and the pending requests to channels.

use super::Context;
use super::request::ApiError;
use crate::api::{ClusterList, ListEntry, ListPart, SilentLeader};
use crate::client::ClientError;
use crate::control::ControlError;
use protocol::id::MchId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// How long a list waits for a leader's part.
const PART_TIMEOUT: Duration = Duration::from_secs(2);

/// Collects a list from the leader of one merchant's shard, or from all leaders, at `path`.
/// `read_local` reads this site's shards, and those whose leader does not respond.
pub(crate) async fn collect<T: ListEntry, F: Future<Output = Result<Vec<T>, ApiError>>>(
    site: &Arc<Context>,
    path: &str,
    merchant: Option<MchId>,
    limit: usize,
    read_local: impl Fn(BTreeSet<u16>, usize) -> F,
) -> Result<ClusterList<T>, ApiError> {
    let status = site.control.status();
    // A site that has just started has not reported its shards yet.
    let shards = u16::try_from(status.shards.len()).ok().filter(|shards| *shards > 0);
    let shards = shards.ok_or(ControlError::NoLeader)?;
    let (mut list, mut local, mut requests) = (ClusterList::default(), Vec::new(), JoinSet::new());
    for part in ListPart::by_leader(&status, merchant.map(|mch_id| mch_id.shard(shards)), limit) {
        if [0, status.site].contains(&part.leader) {
            list.silent.extend((part.leader == 0).then(SilentLeader::no_leader));
            local.push(part);
            continue;
        }
        let (site, path) = (Arc::clone(site), part.path(path));
        requests.spawn(async move {
            (site.neighbours.get(part.leader, &path, PART_TIMEOUT).await, part)
        });
    }
    for (response, part) in requests.join_all().await {
        match response {
            Ok(items) => list.add(&part, items, limit),
            Err(error) => {
                list.silent.push(silent_leader(part.leader, &error));
                local.push(part);
            }
        }
    }
    for part in local {
        list.add(&part, read_local(part.shards.clone(), part.limit).await?, limit);
    }
    list.silent.sort_by_key(|silent| silent.site);
    Ok(list)
}

/// Describes why a leader's response is missing.
pub(crate) fn silent_leader(site: u16, error: &ClientError) -> SilentLeader {
    let why = match error {
        // The error's own message gives advice that suits only the command line.
        ClientError::Unreachable { address, source } => format!("cannot reach {address}: {source}"),
        ClientError::Timeout { address, .. } => format!("no response from {address}"),
        error => error.to_string(),
    };
    SilentLeader { site, why }
}
