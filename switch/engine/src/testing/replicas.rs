//! Checks that all replicas of a shard have the same state, regardless of their history. They run
//! on every block of some of the model's seeds.
//!
//! Besides the leader with its proposals and the follower of the log, a third engine is restored
//! from a checkpoint now and then and follows the tail. A leader that dies comes back from a
//! checkpoint, from the log, or was only deposed. Checkpoints that the leader writes in slices,
//! while blocks are applied in between, must equal the bytes that the follower writes in one call.

use super::Random;
use super::driver::{Store, World};
use crate::{CHUNK_BYTES_MAX, Engine, Input, Now, Outputs, Slice, Stats};

pub struct Replicas {
    random: Random,
    restored: Engine,
    /// The expected bytes of the leader's checkpoint, and the bytes written so far.
    slicing: Option<(Vec<u8>, Vec<u8>)>,
    /// The leader's checkpoint is written, and not durable yet.
    whole: bool,
}

/// The settled payments of an engine that has all of them in memory, as rows.
fn settled(engine: &Engine) -> Vec<u8> {
    let mut rows = Vec::new();
    for sequence in 1..engine.state.orders.committed {
        if engine.state.level.forgets() && engine.state.is_evictable(sequence) {
            engine.state.add_row(&mut rows, sequence);
        }
    }
    rows
}

/// The chunks of a checkpoint at once.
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
    pub fn new(seed: u64, shadow: &Engine) -> Self {
        let restored = Engine::restore(shadow.config.clone(), chunks(shadow)).expect("sound");
        let random = Random(seed ^ 0x5eed);
        Self { random, restored, slicing: None, whole: false }
    }

    /// `shadow` applied a block.
    pub fn follow(&mut self, index: u64, block: &[u8], shadow: &Engine) {
        let mut out = Outputs::default();
        self.restored.apply(index, 0, block, Now::default(), &mut out).expect("sound");
        assert_eq!(self.restored.state_hash(), shadow.state_hash(), "restored differs at {index}");
        // Settled payments have left its memory with their refunds.
        let figures = |engine: &Engine| Stats { refunds: 0, held: 0, ..engine.stats() };
        assert_eq!(figures(&self.restored), figures(shadow));
        if self.random.percent(15) {
            self.restored = Engine::restore(shadow.config.clone(), chunks(shadow)).expect("sound");
            assert_eq!(chunks(&self.restored), chunks(shadow), "a checkpoint of a checkpoint");
        }
    }

    /// How the next leader came to be: restored from a checkpoint, or the old
    /// one, deposed, which follows `log` from where it stood; `None`: by replaying
    /// the log from its beginning.
    pub fn restart(
        &mut self,
        mut deposed: Engine,
        log: &[Vec<u8>],
        store: &mut Store,
        shadow: &Engine,
    ) -> Option<Engine> {
        (self.slicing, self.whole) = (None, false);
        match self.random.below(3) {
            0 => {
                store.put(&settled(shadow));
                let config = shadow.config.clone();
                Some(Engine::restore(config, chunks(shadow)).expect("sound"))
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
                assert_eq!(deposed.state_hash(), shadow.state_hash(), "a deposed leader differs");
                Some(deposed)
            }
            _ => None,
        }
    }

    /// Leader and follower applied the same block.
    pub fn compare(&mut self, world: &mut World, shadow: &Engine) {
        let World { engine: leader, store, now, .. } = world;
        assert_eq!(leader.applied(), shadow.applied());
        assert_eq!(leader.state_hash(), shadow.state_hash(), "leader and follower differ");
        if self.whole {
            if self.random.percent(50) {
                store.put(&leader.checkpoint_rows());
                leader.checkpoint_is_durable(*now);
                self.whole = false;
            }
        } else if self.slicing.is_none() && self.random.percent(30) {
            let mut written = Vec::new();
            leader.begin_checkpoint(&mut |chunk| written.extend_from_slice(chunk));
            self.slicing = Some((chunks(shadow).concat(), written));
        } else if let Some((expected, written)) = &mut self.slicing {
            let payments = self.random.below(3);
            let slice =
                leader.checkpoint_slice(payments, &mut |chunk| written.extend_from_slice(chunk));
            if let Slice::Done { hash } = slice {
                assert_eq!(written, expected, "written in slices and at once");
                assert_eq!(hash, expected[expected.len() - 32..]);
                self.slicing = None;
                // Blocks may be applied before the rows are durable.
                self.whole = true;
            } else if slice == Slice::None {
                // Abandoned: the level has risen, and the level determines the checkpoint's format.
                let version = u16::from_le_bytes([expected[4], expected[5]]);
                assert!(version < leader.level().number());
                self.slicing = None;
            } else {
                assert_eq!(slice, Slice::More);
            }
        }
        let (keep, count) = (self.random.below(3), self.random.below(4) as u32);
        leader.release(keep, count, *now);
    }
}
