//! Reads each shard's position in the log, for backups.

use std::cell::Cell;

use tokio::sync::oneshot;

use super::{NodeControl, NotReadyReason, spawn_reply};
use crate::admin::cluster::backup::{Positions, ShardPosition};
use crate::admin::control::{ControlError, PendingReply};
use crate::clock;
use crate::engine::Engine;
use crate::inspect::engines::Engines;
use crate::queues::exchange::Item;
use crate::replica::Replica;

impl NodeControl {
    pub(super) fn positions(&self) -> PendingReply<Positions> {
        let (engines, cluster) = (self.engines(), self.cluster);
        let kek_check =
            (!self.is_blocked_by(NotReadyReason::Keys)).then(|| self.keys.check_value());
        spawn_reply(async move {
            let mut shards = Vec::new();
            for shard in 0..engines.shards {
                shards.push(read_position(&engines, shard).await.ok_or(ControlError::Busy)?);
            }
            let newest_restore = engines.read(0, Engine::newest_restore).await?;
            let level = engines.read(0, Engine::level).await?.number();
            Ok(Positions { cluster, newest_restore, kek_check, level, shards })
        })
    }
}

async fn read_position(engines: &Engines, shard: u16) -> Option<ShardPosition> {
    let (sender, response) = oneshot::channel();
    let read = move |replica: &mut Replica| {
        // The caller may have stopped waiting.
        let _ = sender.send(position(replica));
    };
    let item = Item::WithReplica(Cell::new(Some(Box::new(read))));
    engines.items.send((shard, item)).await.ok()?;
    response.await.ok()?
}

fn position(replica: &Replica) -> Option<ShardPosition> {
    let has_lease = replica.lease_until() > clock::mono_us();
    Some(ShardPosition {
        applied: replica.base()?.into(),
        leader: replica.leader() as u16,
        committed: replica.known_commit().filter(|_| has_lease),
    })
}
