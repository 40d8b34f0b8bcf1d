//! Tracks each shard's namespace: the mask in its charge IDs, which a dump needs to print them.

use crate::cli::{Exit, Failure, print_err};
use crate::engine::record::{Record, Records, Stamped};
use crate::engine::{Namespace, checkpoint_namespace};
use std::collections::BTreeMap;
use std::path::Path;
use storage::{Frame, FrameKind};

pub(super) struct Namespaces(BTreeMap<u16, Option<Namespace>>);

impl Namespaces {
    /// Reads the checkpoints, because the log's beginning may be gone.
    pub(super) fn load(dir: &Path) -> Result<Self, Failure> {
        let mut all = BTreeMap::new();
        // A directory of archives has no checkpoints. The dump reports any other problem of the
        // log.
        let Ok(mut checkpoints) = storage::checkpoints(dir) else { return Ok(Self(all)) };
        let listed = checkpoints.list_all().map_err(|it| Failure::new(Exit::Environment, it))?;
        for (shard, index) in listed {
            let known: &mut Option<Namespace> = all.entry(shard).or_default();
            if known.is_none() {
                let mut first = None;
                // Each chunk has its own checksum, so damage after the first does not matter.
                let _ = checkpoints.read(shard, index, &mut |chunk| {
                    first.get_or_insert_with(|| checkpoint_namespace(chunk));
                });
                *known = first.flatten();
            }
        }
        for (shard, _) in all.iter().filter(|(_, known)| known.is_none()) {
            print_err(format_args!(
                "shard {shard}: no checkpoint is readable; charge_no may be wrong"
            ));
        }
        Ok(Self(all))
    }

    /// The namespace that applies to a frame. It must see all frames, in order.
    pub(super) fn at(&mut self, frame: &Frame<'_>) -> Namespace {
        let known = self.0.entry(frame.shard).or_default();
        // A format level record is alone in its block.
        if frame.kind == FrameKind::Block
            && let Ok(mut records) = Records::new(frame.payload)
            && let Some(Ok(Stamped { record: Record::Level(_, new), .. })) = records.next()
            && new.is_set()
        {
            *known = Some(new);
        }
        known.unwrap_or_default()
    }
}
