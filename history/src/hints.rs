//! Hints to processor and kernel about the filter's memory. Each new payment reads a random line
//! of it, so that without them the payment path would wait for page tables and memory.

#![allow(unsafe_code)] // Reason: both hints take a pointer.

/// Asks for a cache line without waiting for it.
#[inline]
pub(crate) fn prefetch<T>(place: &T) {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        // SAFETY: a prefetch reads and writes nothing and never faults.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(std::ptr::from_ref(place).cast()) };
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = place;
}

/// Asks for huge pages, before the memory is first written. The kernel may refuse.
pub(crate) fn huge_pages<T>(memory: &mut [T]) {
    const HUGE: usize = 2 << 20;
    let start = memory.as_mut_ptr().cast::<u8>();
    let skipped = start.align_offset(HUGE);
    let bytes = size_of_val(memory).saturating_sub(skipped) / HUGE * HUGE;
    // SAFETY: the range is empty or lies within `memory`, and this advice changes no content.
    unsafe { libc::madvise(start.wrapping_add(skipped).cast(), bytes, libc::MADV_HUGEPAGE) };
}
