//! System calls without a safe wrapper in the standard library.
#![allow(unsafe_code)] // Reason: eventfd, ppoll, statvfs, fallocate, writing out and scheduling are C calls.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

fn check(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// A non-blocking eventfd.
pub(crate) fn eventfd() -> io::Result<OwnedFd> {
    // SAFETY: no pointers; a non-negative result is a fresh descriptor we own.
    let fd = check(unsafe { libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK) })?;
    // SAFETY: `fd` was just returned by the kernel and belongs to no one else.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Increments the counter. Errors are ignored: a full counter already wakes the reader.
pub(crate) fn eventfd_write(event: &OwnedFd) {
    let one = 1u64;
    // SAFETY: eight readable bytes, as eventfd demands.
    unsafe { libc::write(event.as_raw_fd(), (&raw const one).cast(), 8) };
}

/// Resets the counter, and returns whether it was above zero.
pub(crate) fn eventfd_drain(event: &OwnedFd) -> bool {
    let mut count = 0u64;
    // SAFETY: eight writable bytes, as eventfd demands; the fd never blocks.
    let read = unsafe { libc::read(event.as_raw_fd(), (&raw mut count).cast(), 8) };
    read == 8 && count > 0
}

/// Waits until `event` is readable, at most `timeout_us` microseconds.
pub(crate) fn poll_readable(event: &OwnedFd, timeout_us: u64) -> bool {
    let mut entry = libc::pollfd { fd: event.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    let timeout = libc::timespec {
        tv_sec: (timeout_us / 1_000_000) as libc::time_t,
        tv_nsec: (timeout_us % 1_000_000 * 1_000) as libc::c_long,
    };
    // SAFETY: one pollfd and one timespec that outlive the call; no signal mask.
    unsafe { libc::ppoll(&raw mut entry, 1, &raw const timeout, std::ptr::null()) > 0 }
}

/// Returns the bytes that an unprivileged process may still allocate on the file system, and how
/// many it could if the file system were empty.
///
/// # Errors
/// Fails if the path does not exist.
pub fn available_bytes(path: &Path) -> io::Result<(u64, u64)> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    // SAFETY: all-zero is a valid statvfs, which is plain data.
    let mut stats: libc::statvfs = unsafe { std::mem::zeroed() };
    // SAFETY: a terminated path and a writable struct.
    check(unsafe { libc::statvfs(path.as_ptr(), &raw mut stats) })?;
    let used = stats.f_blocks.saturating_sub(stats.f_bfree);
    let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
    Ok((bytes(stats.f_bavail), bytes(used.saturating_add(stats.f_bavail))))
}

/// Allocates `bytes` of the file without writing them.
pub(crate) fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    // SAFETY: a valid descriptor and plain integers.
    check(unsafe { libc::fallocate(file.as_raw_fd(), 0, 0, bytes as libc::off_t) })?;
    Ok(())
}

/// Gives the calling thread real-time priority. A log write is more urgent than any computation,
/// and takes only microseconds of CPU time.
pub(crate) fn become_realtime() -> io::Result<()> {
    let param = libc::sched_param { sched_priority: 10 };
    // SAFETY: thread 0 is the caller; the struct outlives the call.
    check(unsafe { libc::sched_setscheduler(0, libc::SCHED_FIFO, &raw const param) })?;
    Ok(())
}

/// Lowers the calling thread's priority, ignoring failure.
pub fn become_background() {
    // SAFETY: plain integers; a failure leaves the priority as it was.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, 10) };
}

/// Reads a CPU-time clock.
pub(crate) fn cpu_time(clock: libc::clockid_t) -> std::time::Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the struct outlives the call; a failure leaves it at zero.
    unsafe { libc::clock_gettime(clock, &raw mut time) };
    std::time::Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Starts writeback of part of a file, without waiting for it.
pub(crate) fn start_writeback(file: &File, offset: u64, bytes: u64) {
    let (offset, bytes) = (offset as libc::off64_t, bytes as libc::off64_t);
    // SAFETY: no pointers; the descriptor is borrowed for the call.
    unsafe {
        libc::sync_file_range(file.as_raw_fd(), offset, bytes, libc::SYNC_FILE_RANGE_WRITE);
    }
}

/// Whether no other handle or mapping of this file exists, in any process: only then does the
/// kernel grant a write lease. `false` on file systems without leases.
pub(crate) fn is_only_handle(file: &File) -> bool {
    /// The same on all supported architectures, but missing from the `libc` crate.
    const F_SETSIG: libc::c_int = 10;
    // SAFETY: a borrowed descriptor, and commands that take a plain integer.
    let set =
        |command, value: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, value) };
    // A broken lease sends SIGIO by default, which would end the process. SIGURG is ignored.
    set(F_SETSIG, libc::SIGURG) == 0
        && set(libc::F_SETLEASE, libc::F_WRLCK) == 0
        && set(libc::F_SETLEASE, libc::F_UNLCK) == 0
}
