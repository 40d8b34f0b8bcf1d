//! Distinguishes a client that has disconnected from one that has only closed its sending side.
//!
//! Both send a FIN, and differ only when data reaches them: a closed socket responds with a reset.
//! Every response begins with the same byte, so that byte can be sent before the response is known.

use super::Hangup;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

/// The first byte of `HTTP/1.1`.
const FIRST_BYTE: &[u8] = b"H";
/// The delay before the first check. A response that is ready sooner is never split.
const FIRST_CHECK: Duration = Duration::from_secs(1);
const CHECK_EVERY: Duration = Duration::from_millis(200);
/// Writes of up to this many bytes are copied into one buffer, which is cheaper than `writev`.
/// Hyper can do that too, but would leave each connection with a buffer as large as its largest
/// response.
const JOINED_MAX: usize = 1_024;

/// A guard that enables the probe while it lives. A handler must drop it before responding.
pub(crate) struct ProbeGuard(Hangup);

impl Hangup {
    pub(crate) fn enable_probe(&self) -> ProbeGuard {
        self.set_watched(true);
        ProbeGuard(self.clone())
    }

    fn set_watched(&self, is_watched: bool) {
        if let Some(shared) = self.0.upgrade() {
            shared.is_watched.store(is_watched, Ordering::Relaxed);
        }
    }

    fn is_watched(&self) -> bool {
        self.0.upgrade().is_some_and(|shared| shared.is_watched.load(Ordering::Relaxed))
    }
}

impl ProbeGuard {
    /// Whether the connection was reset, so that no response can arrive.
    pub(crate) fn has_left(&self) -> bool {
        let Some(shared) = self.0.0.upgrade() else { return false };
        shared.read.lock().is_ok_and(|read| read.peer_addr().is_err())
    }
}

impl Drop for ProbeGuard {
    fn drop(&mut self) {
        self.0.set_watched(false);
    }
}

/// The stream that hyper writes to, above TLS.
///
/// It probes when it is flushed. Hyper flushes after each poll of a handler, and only once it has
/// written all earlier responses.
pub(crate) struct Probing<S> {
    stream: S,
    hangup: Hangup,
    timer: Pin<Box<Sleep>>,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Idle,
    Waiting,
    /// The next response's first byte has been sent.
    FirstByteSent,
}

impl<S: AsyncWrite + Unpin> Probing<S> {
    pub(crate) fn new(stream: S, hangup: Hangup) -> Self {
        Self { stream, hangup, timer: Box::pin(sleep_until(Instant::now())), state: State::Idle }
    }

    fn poll_probe_due(&mut self, context: &mut Context<'_>) -> bool {
        if self.state == State::FirstByteSent || !self.hangup.is_watched() {
            return false;
        }
        if std::mem::replace(&mut self.state, State::Waiting) == State::Idle {
            self.timer.as_mut().reset(Instant::now() + FIRST_CHECK);
        }
        while self.timer.as_mut().poll(context).is_ready() {
            if self.hangup.has_happened() {
                return true;
            }
            self.timer.as_mut().reset(Instant::now() + CHECK_EVERY);
        }
        false
    }

    /// Starts a write. Returns whether its first byte has already been sent.
    fn begin_write(&mut self, bytes: &[u8]) -> bool {
        let skips = !bytes.is_empty()
            && std::mem::replace(&mut self.state, State::Idle) == State::FirstByteSent;
        debug_assert!(!skips || bytes.starts_with(FIRST_BYTE));
        skips
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Probing<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.begin_write(bytes) {
            return Poll::Ready(Ok(FIRST_BYTE.len()));
        }
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if parts.iter().any(|part| self.begin_write(part)) {
            return Poll::Ready(Ok(FIRST_BYTE.len()));
        }
        if parts.iter().map(|part| part.len()).sum::<usize>() > JOINED_MAX {
            return Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        }
        let mut joined = [0; JOINED_MAX];
        let length = io::Write::write_vectored(&mut joined.as_mut_slice(), parts)?;
        Pin::new(&mut self.stream).poll_write(context, &joined[..length])
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.poll_probe_due(context)
            && ready!(Pin::new(&mut self.stream).poll_write(context, FIRST_BYTE))? > 0
        {
            self.state = State::FirstByteSent;
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Probing<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}
