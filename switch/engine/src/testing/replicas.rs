//! Checks that all replicas of a shard have the same state, however they reached it. The checks run
//! on every block (Raft entry) in some of the model's runs.
//!
//! Besides the leader and a follower, a third engine is restored from a checkpoint now and then and
//! applies the later blocks. A new leader starts from a checkpoint or the log, or is the deposed
//! one. Checkpoints that the leader writes in slices, while blocks are applied in between, must
//! equal the bytes that the follower writes in one call.

use super::Random;
use super::driver::{Store, World};
use crate::{CHUNK_BYTES_MAX, CheckpointProgress, Engine, Input, Now, Outputs, Stats};

pub struct Replicas {
    random: Random,
    restored: Engine,
    /// The expected bytes of the leader's checkpoint, and the bytes written so far.
    slicing: Option<(Vec<u8>, Vec<u8>)>,
    /// Whether the leader's checkpoint is complete but not yet durable.
    is_complete: bool,
}

/// Encodes the final payments that may leave memory, as history rows. All must still be in memory.
pub fn evictable_rows(engine: &Engine) -> Vec<u8> {
    let mut rows = Vec::new();
    for sequence in 1..engine.state.orders.committed {
        if engine.state.level.evicts() && engine.state.is_evictable(sequence) {
            engine.state.add_row(&mut rows, sequence);
        }
    }
    rows
}

/// Writes a whole checkpoint in one call, and returns its chunks.
pub fn chunks(engine: &Engine) -> Vec<Vec<u8>> {
    let mut chunks = Vec::new();
    let hash = engine.checkpoint(&mut |chunk| {
        assert!(chunk.len() <= CHUNK_BYTES_MAX);
        chunks.push(chunk.to_vec());
    });
    assert_eq!(hash, chunks.last().expect("an end")[32..64], "the last sum is the hash");
    chunks
}

impl Replicas {
    pub fn new(seed: u64, follower: &Engine) -> Self {
        let restored = Engine::restore(follower.config.clone(), chunks(follower)).expect("sound");
        let random = Random(seed ^ 0x5eed);
        Self { random, restored, slicing: None, is_complete: false }
    }

    /// Applies a block that `follower` has applied, and compares the states.
    pub fn follow(&mut self, index: u64, block: &[u8], follower: &Engine) {
        let mut out = Outputs::default();
        self.restored.apply(index, 0, block, Now::default(), &mut out).expect("sound");
        assert_eq!(
            self.restored.state_hash(),
            follower.state_hash(),
            "restored differs at {index}"
        );
        // The restored engine has no evictable payments in memory, so these two counts differ.
        let stats = |engine: &Engine| Stats { refunds: 0, held: 0, ..engine.stats() };
        assert_eq!(stats(&self.restored), stats(follower));
        if self.random.percent(15) {
            self.restored =
                Engine::restore(follower.config.clone(), chunks(follower)).expect("sound");
            assert_eq!(chunks(&self.restored), chunks(follower), "a checkpoint of a checkpoint");
        }
    }

    /// Picks the next leader: an engine restored from a checkpoint, or the deposed one after it has
    /// caught up with `log`. Returns `None` if the caller is to replay the whole log.
    pub fn restart(
        &mut self,
        mut deposed: Engine,
        log: &[Vec<u8>],
        store: &mut Store,
        follower: &Engine,
    ) -> Option<Engine> {
        (self.slicing, self.is_complete) = (None, false);
        match self.random.below(3) {
            0 => {
                store.put(&evictable_rows(follower));
                let config = follower.config.clone();
                Some(Engine::restore(config, chunks(follower)).expect("sound"))
            }
            1 => {
                let mut out = Outputs::default();
                deposed.abandon_checkpoint();
                deposed.handle(Input::StepDown, Now::default(), &mut out).expect("no block");
                for block in &log[deposed.applied() as usize..] {
                    let index = deposed.applied() + 1;
                    deposed.apply(index, 0, block, Now::default(), &mut out).expect("sound");
                    assert_eq!(deposed.stats().proposed, 0);
                }
                assert_eq!(deposed.state_hash(), follower.state_hash(), "a deposed leader differs");
                Some(deposed)
            }
            _ => None,
        }
    }

    /// Compares leader and follower after a block, and advances checkpoints and eviction.
    pub fn compare(&mut self, world: &mut World, follower: &Engine) {
        let World { engine: leader, store, now, .. } = world;
        assert_eq!(leader.applied(), follower.applied());
        assert_eq!(leader.state_hash(), follower.state_hash(), "leader and follower differ");
        if self.is_complete {
            if self.random.percent(50) {
                store.put(&leader.take_checkpoint_rows());
                leader.on_checkpoint_durable(*now);
                self.is_complete = false;
            }
        } else if self.slicing.is_none() && self.random.percent(30) {
            let mut written = Vec::new();
            leader.begin_checkpoint(&mut |chunk| written.extend_from_slice(chunk));
            self.slicing = Some((chunks(follower).concat(), written));
        } else if let Some((expected, written)) = &mut self.slicing {
            let payments = self.random.below(3);
            let slice =
                leader.checkpoint_slice(payments, &mut |chunk| written.extend_from_slice(chunk));
            if let CheckpointProgress::Done { hash } = slice {
                assert_eq!(written, expected, "written in slices and at once");
                assert_eq!(hash, expected[expected.len() - 32..]);
                self.slicing = None;
                // Blocks may be applied before the rows are durable.
                self.is_complete = true;
            } else {
                assert_eq!(slice, CheckpointProgress::More);
            }
        }
        let (keep, count) = (self.random.below(3), self.random.below(4) as u32);
        leader.evict(keep, count, *now);
    }
}
