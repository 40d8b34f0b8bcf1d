//! CPU cache prefetching.
//!
//! A payment's records are touched four times, a commit or a channel's round trip apart, and each
//! time they have left the caches. Prefetching a few payments ahead lets the misses of a batch
//! overlap instead of adding up. It affects only timing, and does nothing on processors other than
//! x86-64.

#![allow(unsafe_code)] // Reason: the instruction is an intrinsic that takes a pointer.

/// The size of a cache line, in bytes.
#[cfg(target_arch = "x86_64")]
const CACHE_LINE: usize = 64;

/// Prefetches every cache line of `place`.
#[inline(always)]
pub fn prefetch<T>(place: &T) {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        let start = std::ptr::from_ref(place).cast::<i8>();
        for line in 0..size_of::<T>().div_ceil(CACHE_LINE) {
            // SAFETY: within or at the end of `place`, which is borrowed; a prefetch
            // reads and writes nothing and never faults.
            unsafe { _mm_prefetch::<_MM_HINT_T0>(start.wrapping_add(line * CACHE_LINE)) };
        }
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = place;
}
