//! The compression function (FIPS 180-4, 6.2.2) for each kind of CPU. All unsafe code is here.
#![allow(unsafe_code, reason = "a C call, and instructions that are detected at run time")]

use std::sync::LazyLock;

use crate::{Block, State};

pub(crate) const LANES: usize = 8;

#[derive(Clone, Copy, Default)]
struct X86 {
    sha: bool,
    avx2: bool,
}

static X86: LazyLock<X86> = LazyLock::new(|| {
    // SAFETY: it may be called at any time, from any thread. It detects the CPU's features.
    #[cfg(feature = "aws-lc")]
    unsafe {
        aws_lc_sys::CRYPTO_library_init();
    }
    #[cfg(target_arch = "x86_64")]
    return X86 {
        // Benchmarks set this value to hide the SHA instructions from aws-lc.
        sha: is_x86_feature_detected!("sha")
            && std::env::var_os("OPENSSL_ia32cap").is_none_or(|mask| mask != "~0:~0x20000000"),
        avx2: is_x86_feature_detected!("avx2"),
    };
    #[cfg(not(target_arch = "x86_64"))]
    X86::default()
});

/// Whether a [`Batch`](crate::Batch) is faster on this CPU than hashing its messages one by one.
#[inline]
pub fn prefers_batches() -> bool {
    X86.avx2 && !X86.sha
}

#[inline]
pub(crate) fn compress(state: &mut State, blocks: &[Block]) {
    #[cfg(feature = "aws-lc")]
    if !X86.sha {
        return compress_aws_lc(state, blocks);
    }
    compress_sha2(state, blocks);
}

/// Compresses with the CPU's SHA instructions, or else portable code.
#[inline]
pub(crate) fn compress_sha2(state: &mut State, blocks: &[Block]) {
    if !blocks.is_empty() {
        sha2::block_api::compress256(state, blocks);
    }
}

/// Compresses with the SHA instructions of ARM64, or else vector code.
#[cfg(feature = "aws-lc")]
pub(crate) fn compress_aws_lc(state: &mut State, blocks: &[Block]) {
    if !blocks.is_empty() {
        let (state, bytes) = (state.as_mut_ptr(), blocks.as_ptr().cast());
        // SAFETY: eight writable words, and the stated number of blocks, which must not be zero.
        unsafe { aws_lc_sys::SHA256_TransformBlocks(state, bytes, blocks.len()) };
    }
}

/// Adds one block to each state.
pub(crate) fn compress_lanes(states: &mut [State; LANES], blocks: &[&Block; LANES]) {
    #[cfg(target_arch = "x86_64")]
    if X86.avx2 {
        // SAFETY: the CPU has AVX2.
        return unsafe { avx2::compress(states, blocks) };
    }
    states.iter_mut().zip(blocks).for_each(|(state, block)| compress(state, &[**block]));
}

#[cfg(target_arch = "x86_64")]
mod avx2 {
    use std::arch::x86_64::{
        _mm256_add_epi32 as add, _mm256_and_si256 as and, _mm256_slli_epi32 as left,
        _mm256_srli_epi32 as right, _mm256_xor_si256 as xor, *,
    };

    use super::{Block, LANES, State};

    /// The round constants (FIPS 180-4, 4.2.2).
    const K: [u32; 64] = [
        0x428a2f98, 0x71374491, 0xb5c0fbcf, 0xe9b5dba5, 0x3956c25b, 0x59f111f1, 0x923f82a4,
        0xab1c5ed5, 0xd807aa98, 0x12835b01, 0x243185be, 0x550c7dc3, 0x72be5d74, 0x80deb1fe,
        0x9bdc06a7, 0xc19bf174, 0xe49b69c1, 0xefbe4786, 0x0fc19dc6, 0x240ca1cc, 0x2de92c6f,
        0x4a7484aa, 0x5cb0a9dc, 0x76f988da, 0x983e5152, 0xa831c66d, 0xb00327c8, 0xbf597fc7,
        0xc6e00bf3, 0xd5a79147, 0x06ca6351, 0x14292967, 0x27b70a85, 0x2e1b2138, 0x4d2c6dfc,
        0x53380d13, 0x650a7354, 0x766a0abb, 0x81c2c92e, 0x92722c85, 0xa2bfe8a1, 0xa81a664b,
        0xc24b8b70, 0xc76c51a3, 0xd192e819, 0xd6990624, 0xf40e3585, 0x106aa070, 0x19a4c116,
        0x1e376c08, 0x2748774c, 0x34b0bcb5, 0x391c0cb3, 0x4ed8aa4a, 0x5b9cca4f, 0x682e6ff3,
        0x748f82ee, 0x78a5636f, 0x84c87814, 0x8cc70208, 0x90befffa, 0xa4506ceb, 0xbef9a3f7,
        0xc67178f2,
    ];

    /// The XOR of right rotations, and optionally of a shift.
    macro_rules! sigma {
        ($x:expr, >> $shift:literal) => { right::<$shift>($x) };
        ($x:expr, $by:literal) => { xor(right::<$by>($x), left::<{ 32 - $by }>($x)) };
        ($x:expr, $by:literal, $($rest:tt)+) => { xor(sigma!($x, $by), sigma!($x, $($rest)+)) };
    }

    #[target_feature(enable = "avx2")]
    pub(super) fn compress(states: &mut [State; LANES], blocks: &[&Block; LANES]) {
        let mut w = [_mm256_setzero_si256(); 64];
        w[..8].copy_from_slice(&words(blocks, 0));
        w[8..16].copy_from_slice(&words(blocks, 32));
        for t in 16..64 {
            let (s0, s1) = (sigma!(w[t - 15], 7, 18, >> 3), sigma!(w[t - 2], 17, 19, >> 10));
            w[t] = add(add(add(w[t - 16], s0), w[t - 7]), s1);
        }
        // SAFETY: both types are plain integers of the same size.
        let mut sums = unsafe { std::mem::transmute::<[State; LANES], [__m256i; 8]>(*states) };
        let mut working = transpose(sums);
        for (w, k) in w.as_chunks::<4>().0.iter().zip(K.as_chunks::<4>().0) {
            for at in 0..4 {
                working = round(working, add(w[at], _mm256_set1_epi32(k[at].cast_signed())));
            }
        }
        for (sum, working) in sums.iter_mut().zip(transpose(working)) {
            *sum = add(*sum, working);
        }
        // SAFETY: as above.
        *states = unsafe { std::mem::transmute::<[__m256i; 8], [State; LANES]>(sums) };
    }

    #[inline]
    #[target_feature(enable = "avx2")]
    fn round([a, b, c, d, e, f, g, h]: [__m256i; 8], input: __m256i) -> [__m256i; 8] {
        let choice = xor(g, and(e, xor(f, g)));
        let majority = xor(b, and(xor(a, b), xor(b, c)));
        let t1 = add(add(add(h, input), choice), sigma!(e, 6, 11, 25));
        [add(t1, add(sigma!(a, 2, 13, 22), majority)), a, b, c, add(d, t1), e, f, g]
    }

    /// Eight big-endian words of every block, from byte `at`. Each vector has one word of all lanes.
    #[inline]
    #[target_feature(enable = "avx2")]
    fn words(blocks: &[&Block; LANES], at: usize) -> [__m256i; 8] {
        let (low, high) = (0x0405_0607_0001_0203, 0x0c0d_0e0f_0809_0a0b);
        let mut rows = [_mm256_setzero_si256(); LANES];
        for (row, block) in rows.iter_mut().zip(blocks) {
            // SAFETY: the slice has 32 bytes, and this load needs no alignment.
            let bytes = unsafe { _mm256_loadu_si256(block[at..at + 32].as_ptr().cast()) };
            *row = _mm256_shuffle_epi8(bytes, _mm256_setr_epi64x(low, high, low, high));
        }
        transpose(rows)
    }

    #[inline]
    #[target_feature(enable = "avx2")]
    fn transpose([a, b, c, d, e, f, g, h]: [__m256i; 8]) -> [__m256i; 8] {
        let by_32 = |x, y| (_mm256_unpacklo_epi32(x, y), _mm256_unpackhi_epi32(x, y));
        let by_64 = |x, y| (_mm256_unpacklo_epi64(x, y), _mm256_unpackhi_epi64(x, y));
        let by_128 = |x, y| {
            (_mm256_permute2x128_si256::<0x20>(x, y), _mm256_permute2x128_si256::<0x31>(x, y))
        };
        let [(a, b), (c, d), (e, f), (g, h)] = [by_32(a, b), by_32(c, d), by_32(e, f), by_32(g, h)];
        let [(a, b), (c, d), (e, f), (g, h)] = [by_64(a, c), by_64(b, d), by_64(e, g), by_64(f, h)];
        let [(a, e), (b, f), (c, g), (d, h)] =
            [by_128(a, e), by_128(b, f), by_128(c, g), by_128(d, h)];
        [a, b, c, d, e, f, g, h]
    }
}
