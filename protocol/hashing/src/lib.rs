//! SHA-256 and HMAC-SHA256 for the payment path and for bulk data.
//!
//! A payment hashes about 14 blocks. Without SHA instructions, `sha2` makes that its largest cost,
//! and the safe interface of aws-lc allocates for each message. So this crate pads messages itself,
//! and chooses the compression function at run time. All choices give the same digests.
//!
//! Without those instructions, a site with `sha2` alone needs 13% more CPU time for a payment
//! (`benches/compare.py --clients 2048 --without-sha`). With them, both use the same code.

mod batch;
mod cpu;
#[cfg(test)]
mod tests;

pub use batch::{Batch, Message};
pub use cpu::prefers_batches;

use cpu::compress;

/// A hash or an HMAC tag.
pub type Digest = [u8; 32];

const BLOCK: usize = 64;
/// The size of the length field at the end of the last block.
const LENGTH_BYTES: usize = 8;

type Block = [u8; BLOCK];
/// The state between two blocks.
type State = [u32; 8];

/// The initial hash value (FIPS 180-4, 5.3.3).
const INITIAL: State = [
    0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19,
];

/// An incremental SHA-256 hasher.
#[derive(Clone, Debug)]
pub struct Sha256 {
    state: State,
    /// Buffers the message's last `len % BLOCK` bytes.
    partial: Block,
    len: u64,
}

impl Default for Sha256 {
    fn default() -> Self {
        Self::new()
    }
}

impl Sha256 {
    /// Starts an empty message.
    #[inline]
    pub fn new() -> Self {
        Self { state: INITIAL, partial: [0; BLOCK], len: 0 }
    }

    /// The hash of a complete message.
    pub fn digest(message: impl AsRef<[u8]>) -> Digest {
        finish(INITIAL, 0, message.as_ref())
    }

    /// Appends to the message.
    #[inline]
    pub fn update(&mut self, bytes: impl AsRef<[u8]>) {
        let (bytes, buffered) = (bytes.as_ref(), self.len as usize % BLOCK);
        self.len += bytes.len() as u64;
        match bytes.split_at_checked(BLOCK - buffered) {
            None => self.partial[buffered..buffered + bytes.len()].copy_from_slice(bytes),
            Some((head, tail)) => self.complete_block(head, tail),
        }
    }

    fn complete_block(&mut self, head: &[u8], tail: &[u8]) {
        self.partial[BLOCK - head.len()..].copy_from_slice(head);
        compress(&mut self.state, std::slice::from_ref(&self.partial));
        let (whole, rest) = tail.as_chunks();
        compress(&mut self.state, whole);
        self.partial[..rest.len()].copy_from_slice(rest);
    }

    /// The hash of all that was appended.
    pub fn finalize(&self) -> Digest {
        let buffered = self.len as usize % BLOCK;
        finish(self.state, self.len - buffered as u64, &self.partial[..buffered])
    }
}

/// An HMAC key (RFC 2104) as the states after its two padded blocks: one cache line. It has no
/// `Debug`, so it cannot be printed by accident.
#[derive(Clone)]
pub struct HmacKey {
    inner: State,
    outer: State,
}

impl HmacKey {
    /// Expands a secret of any length.
    pub fn new(secret: &[u8]) -> Self {
        let mut padded = [0; BLOCK];
        if secret.len() > BLOCK {
            padded[..32].copy_from_slice(&Sha256::digest(secret));
        } else {
            padded[..secret.len()].copy_from_slice(secret);
        }
        let state = |pad: u8| {
            let mut state = INITIAL;
            compress(&mut state, &[padded.map(|byte| byte ^ pad)]);
            state
        };
        Self { inner: state(0x36), outer: state(0x5c) }
    }

    /// The tag of `message`.
    pub fn sign(&self, message: &[u8]) -> Digest {
        let mut state = self.outer;
        compress(&mut state, &[outer_block(&finish(self.inner, BLOCK as u64, message))]);
        digest_of(state)
    }
}

/// Compares a received tag with the expected one in constant time.
#[inline]
pub fn tags_match(expected: &Digest, received: &[u8]) -> bool {
    received.len() == expected.len()
        && expected.iter().zip(received).fold(0, |diff, (a, b)| diff | (a ^ b)) == 0
}

/// The hash of the `hashed` bytes that led to `state`, followed by `message`.
fn finish(mut state: State, hashed: u64, message: &[u8]) -> Digest {
    let (whole, rest) = message.as_chunks();
    compress(&mut state, whole);
    let last = &mut [0; 2 * BLOCK][..padded_len(rest.len())];
    last[..rest.len()].copy_from_slice(rest);
    pad(&mut last[rest.len()..], hashed + message.len() as u64);
    compress(&mut state, last.as_chunks().0);
    digest_of(state)
}

fn padded_len(len: usize) -> usize {
    (len + 1 + LENGTH_BYTES).next_multiple_of(BLOCK)
}

/// Turns the zeros after a message of `len` bytes into its padding.
fn pad(zeros: &mut [u8], len: u64) {
    let (marker, length) = zeros.split_at_mut(zeros.len() - LENGTH_BYTES);
    marker[0] = 0x80;
    length.copy_from_slice(&(len * 8).to_be_bytes());
}

/// The block that follows the key in an HMAC's outer hash.
fn outer_block(inner: &Digest) -> Block {
    let mut block = [0; BLOCK];
    block[..32].copy_from_slice(inner);
    pad(&mut block[32..], BLOCK as u64 + 32);
    block
}

fn digest_of(state: State) -> Digest {
    let mut digest = [0; 32];
    digest.as_chunks_mut().0.copy_from_slice(&state.map(u32::to_be_bytes));
    digest
}
