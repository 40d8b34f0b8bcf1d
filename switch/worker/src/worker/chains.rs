//! Extends the hash chains of all shards together, on CPUs where that is faster. A chain links each
//! block (Raft entry) of a shard to its predecessor.

use hashing::{Batch, Message};

use super::shard::Shard;

#[derive(Default)]
pub(super) struct Chains {
    batch: Batch,
    /// The messages in the batch, each with the index of its shard.
    messages: Vec<(usize, Message)>,
}

impl Chains {
    /// Hashes each shard's next new block. A replica hashes any further ones itself.
    pub(super) fn extend(&mut self, shards: &mut [Shard]) {
        self.batch.clear();
        for (at, shard) in shards.iter().enumerate() {
            let Some((previous, block)) = shard.replica.next_to_hash() else { continue };
            let message = self.batch.add(None, |out| {
                out.extend(previous);
                out.extend(block);
            });
            self.messages.push((at, message));
        }
        self.batch.run();
        for (at, message) in self.messages.drain(..) {
            shards[at].replica.set_next_chain(self.batch.digest(message));
        }
    }
}
