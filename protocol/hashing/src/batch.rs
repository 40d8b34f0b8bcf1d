//! Hashes independent messages side by side, one in each lane of the vector registers.

use crate::cpu::{LANES, compress, compress_lanes};
use crate::{
    BLOCK, Block, Digest, HmacKey, INITIAL, State, digest_of, outer_block, pad, padded_len,
};

/// With fewer messages than this, hashing them one by one is faster.
const LANES_MIN: usize = 3;

/// Messages to hash together. Use it only if [`prefers_batches`](crate::prefers_batches), and
/// reuse it, so that it stops allocating.
#[derive(Default)]
pub struct Batch {
    /// The padded messages. An HMAC's message is followed by space for its outer block.
    bytes: Vec<u8>,
    jobs: Vec<Job>,
}

/// A handle to a message in a [`Batch`], valid until the batch is cleared.
#[derive(Clone, Copy, Debug)]
pub struct Message(u32);

struct Job {
    state: State,
    /// The message's byte range, without its padding.
    bytes: std::ops::Range<usize>,
    /// The blocks that remain to be hashed.
    blocks: std::ops::Range<usize>,
    /// The HMAC key's outer state, while the inner hash is unfinished.
    outer: Option<State>,
}

impl Job {
    /// Starts an HMAC's outer hash once `blocks` is empty. Returns `false` if there is none.
    fn start_outer(&mut self, blocks: &mut [Block]) -> bool {
        let Some(outer) = self.outer.take() else { return false };
        blocks[self.blocks.end] = outer_block(&digest_of(self.state));
        self.blocks.end += 1;
        self.state = outer;
        true
    }

    fn finish_alone(&mut self, blocks: &mut [Block]) {
        while !self.blocks.is_empty() || self.start_outer(blocks) {
            compress(&mut self.state, &blocks[self.blocks.clone()]);
            self.blocks.start = self.blocks.end;
        }
    }
}

impl Batch {
    /// Forgets all messages, and keeps the memory.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.jobs.clear();
    }

    /// Adds the message that `write` appends. With a key, its digest is the HMAC tag.
    #[inline]
    pub fn add(&mut self, key: Option<&HmacKey>, write: impl FnOnce(&mut Vec<u8>)) -> Message {
        let start = self.bytes.len();
        write(&mut self.bytes);
        self.end_message(key, start)
    }

    fn end_message(&mut self, key: Option<&HmacKey>, start: usize) -> Message {
        let bytes = start..self.bytes.len();
        let (end, key_len) = (padded_len(bytes.end), key.map_or(0, |_| BLOCK));
        self.bytes.resize(end + key_len, 0);
        pad(&mut self.bytes[bytes.end..end], (key_len + bytes.len()) as u64);
        self.jobs.push(Job {
            state: key.map_or(INITIAL, |key| key.inner),
            bytes,
            blocks: start / BLOCK..end / BLOCK,
            outer: key.map(|key| key.outer),
        });
        Message(self.jobs.len() as u32 - 1)
    }

    /// Hashes all messages.
    pub fn run(&mut self) {
        let (blocks, jobs) = (self.bytes.as_chunks_mut().0, &mut self.jobs[..]);
        let (mut lanes, mut cursor) = ([None; LANES], 0);
        let mut states = [INITIAL; LANES];
        loop {
            for lane in lanes.iter_mut().filter(|lane| lane.is_none()) {
                *lane = next_job(jobs, &mut cursor);
            }
            if lanes.iter().flatten().count() < LANES_MIN {
                return lanes.iter().flatten().for_each(|at| jobs[*at].finish_alone(blocks));
            }
            let mut inputs = [&[0; BLOCK]; LANES];
            for ((lane, state), input) in lanes.iter().zip(&mut states).zip(&mut inputs) {
                let Some(job) = lane.map(|at| &jobs[at]) else { continue };
                (*state, *input) = (job.state, &blocks[job.blocks.start]);
            }
            compress_lanes(&mut states, &inputs);
            for (lane, state) in lanes.iter_mut().zip(&states) {
                lane.take_if(|at| {
                    let job = &mut jobs[*at];
                    (job.state, job.blocks.start) = (*state, job.blocks.start + 1);
                    job.blocks.is_empty() && !job.start_outer(blocks)
                });
            }
        }
    }

    /// The bytes of a message.
    pub fn bytes(&self, message: Message) -> &[u8] {
        &self.bytes[self.jobs[message.0 as usize].bytes.clone()]
    }

    /// # Panics
    /// If the batch has not run since the message was added.
    pub fn digest(&self, message: Message) -> Digest {
        let job = &self.jobs[message.0 as usize];
        assert!(job.blocks.is_empty(), "the batch has not run");
        digest_of(job.state)
    }
}

/// Walks the jobs twice, for long messages and then for short ones, so that the lanes end together.
fn next_job(jobs: &[Job], cursor: &mut usize) -> Option<usize> {
    while *cursor < 2 * jobs.len() {
        let wants_long = *cursor < jobs.len();
        let at = if wants_long { *cursor } else { *cursor - jobs.len() };
        *cursor += 1;
        if (jobs[at].bytes.len() > 2 * BLOCK) == wants_long && !jobs[at].blocks.is_empty() {
            return Some(at);
        }
    }
    None
}
