//! A descriptor table that a thread shares with no other.
#![allow(unsafe_code)] // Reason: the calls have no safe wrapper, and numbers mean other files in another table.

use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::{mem, ptr};

use libc::{c_int, c_uint};

/// The first descriptor after standard input, output and error.
const FIRST: c_uint = 3;
/// Signals raised by this thread's own faults.
const FAULTS: [c_int; 5] = [libc::SIGSEGV, libc::SIGBUS, libc::SIGFPE, libc::SIGILL, libc::SIGTRAP];

/// Gives the calling thread its own descriptor table, with the standard descriptors and `kept`
/// under their old numbers. The thread also blocks signals, because their handlers write to a
/// descriptor that the new table lacks. Linux before 5.9 does not know the call: the thread then
/// still shares its table.
pub(super) fn unshare(kept: &impl AsFd) -> io::Result<()> {
    block_signals()?;
    let kept = kept.as_fd().as_raw_fd() as c_uint;
    close_range(kept + 1, c_uint::MAX, libc::CLOSE_RANGE_UNSHARE)?;
    // Only unknown flags and empty ranges are rejected.
    if kept > FIRST {
        drop(close_range(FIRST, kept - 1, 0));
    }
    Ok(())
}

/// As close_range(2), which many C libraries lack.
fn close_range(first: c_uint, last: c_uint, flags: c_uint) -> io::Result<()> {
    // SAFETY: no pointers are passed. Only this thread's copies of descriptors are closed, because
    // the first call in `unshare` makes the table private before it closes any.
    let result = unsafe { libc::syscall(libc::SYS_close_range, first, last, flags) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

fn block_signals() -> io::Result<()> {
    // SAFETY: a set of signals is plain memory, which `sigfillset` fills. The other calls read it,
    // and change only this thread's mask.
    let result = unsafe {
        let mut all: libc::sigset_t = mem::zeroed();
        libc::sigfillset(&raw mut all);
        for fault in FAULTS {
            libc::sigdelset(&raw mut all, fault);
        }
        libc::pthread_sigmask(libc::SIG_BLOCK, &raw const all, ptr::null_mut())
    };
    if result == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(result)) }
}

/// Closes the copy of a descriptor that [`unshare`] kept for another thread.
pub(super) fn close_copy(kept: RawFd) {
    // SAFETY: the descriptor's owner lives on the other thread and closes it in its own table, so
    // no other code closes this copy.
    drop(unsafe { OwnedFd::from_raw_fd(kept) });
}
