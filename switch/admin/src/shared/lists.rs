//! Lists of the whole cluster. A site asks each leader for the part of its shards, because only a
//! leader knows the open proposals and the pending requests to channels.

use super::Context;
use super::request::Refusal;
use crate::api::{ClusterList, Listed, Part, SilentLeader};
use crate::client::ClientError;
use crate::control::ControlError;
use protocol::id::MchId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// How long a list waits for a leader's part.
const PART_MAX: Duration = Duration::from_secs(2);

/// Collects a list from the leaders: of one merchant's shard, or of all. They give their parts at
/// `path`, and `own` gives this site's. This site's copy also stands in for a silent leader.
pub(crate) async fn collect<T: Listed, F: Future<Output = Result<Vec<T>, Refusal>>>(
    site: &Arc<Context>,
    (path, of): (&str, Option<MchId>),
    limit: usize,
    own: impl Fn(BTreeSet<u16>, usize) -> F,
) -> Result<ClusterList<T>, Refusal> {
    let status = site.control.status();
    // A site that has just started has not reported its shards yet.
    let shards = u16::try_from(status.shards.len()).ok().filter(|shards| *shards > 0);
    let shards = shards.ok_or(ControlError::NoLeader)?;
    let (mut list, mut here, mut asked) = (ClusterList::default(), Vec::new(), JoinSet::new());
    for part in Part::all(&status, of.map(|mch_id| mch_id.shard(shards)), limit) {
        if [0, status.site].contains(&part.leader) {
            list.silent.extend((part.leader == 0).then(SilentLeader::none));
            here.push(part);
            continue;
        }
        let (site, path) = (Arc::clone(site), part.path(path));
        asked.spawn(async move { (site.neighbours.get(part.leader, &path, PART_MAX).await, part) });
    }
    for (answer, part) in asked.join_all().await {
        match answer {
            Ok(items) => list.add(&part, items, limit),
            Err(error) => {
                list.silent.push(silent(part.leader, &error));
                here.push(part);
            }
        }
    }
    for part in here {
        list.add(&part, own(part.shards.clone(), part.limit).await?, limit);
    }
    list.silent.sort_by_key(|silent| silent.site);
    Ok(list)
}

/// Why a leader's answer is missing.
pub(crate) fn silent(site: u16, error: &ClientError) -> SilentLeader {
    let earlier_version = matches!(
        error,
        ClientError::Refused { code, .. } if code == "wrong_role" || code == "no_such_path"
    );
    let why = match error {
        _ if earlier_version => "it runs an older version".to_owned(),
        // Its own text gives advice for the command line.
        ClientError::Unreachable { address, source } => format!("cannot reach {address}: {source}"),
        ClientError::Timeout { address, .. } => format!("no response from {address}"),
        error => error.to_string(),
    };
    SilentLeader { site, why, earlier_version }
}
