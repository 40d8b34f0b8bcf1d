//! Bounds the allocations of a payment. The log's own test is `storage/log/tests/alloc.rs`.
//!
//! This is a program of its own, because nothing else may allocate during a measurement.
#![allow(unsafe_code, reason = "a counting allocator must implement GlobalAlloc")]

mod engine;
mod http;

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;
static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);
/// Whether only the allocations of the thread `http` count.
static IS_HTTP_ONLY: AtomicBool = AtomicBool::new(false);

// SAFETY: every call goes to the system allocator unchanged.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count();
        // SAFETY: the caller's contract is handed on.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller's contract is handed on.
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count();
        // SAFETY: the caller's contract is handed on.
        unsafe { System.realloc(pointer, layout, size) }
    }
}

fn count() {
    if !IS_HTTP_ONLY.load(Relaxed) || is_http_thread() {
        ALLOCATIONS.fetch_add(1, Relaxed);
    }
}

/// Asks the kernel, because `std::thread::current` may allocate.
fn is_http_thread() -> bool {
    let mut name = [0_u8; 16];
    // SAFETY: the kernel writes at most 16 bytes.
    unsafe { libc::prctl(libc::PR_GET_NAME, name.as_mut_ptr()) };
    name.starts_with(b"http\0")
}

fn allocations() -> u64 {
    ALLOCATIONS.load(Relaxed)
}

fn main() {
    engine::check();
    IS_HTTP_ONLY.store(true, Relaxed);
    http::check();
    println!("test result: ok. 2 passed; 0 failed");
}
