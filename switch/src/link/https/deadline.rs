//! Checks a request's deadline immediately before each write.
//!
//! Hyper writes in a task of its own. Thousands of other connections may run between the submission
//! of a request and that task's turn.

use crate::link::send_by::SendBy;
use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Extra time for the rest of a request that began in time. Cutting it off leaves it in doubt.
const GRACE: Duration = Duration::from_millis(100);

/// The deadline for the next write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Deadline {
    None,
    /// The write begins a request, and must happen before this time.
    At(SendBy),
    /// The write continues a request, and must happen before this time.
    Begun(SendBy),
    /// The deadline was missed, so nothing more is written.
    Missed,
}

/// A stream whose writes obey a [`Deadline`].
pub(super) struct DeadlineStream<S> {
    stream: S,
    deadline: Rc<Cell<Deadline>>,
    is_flushed: bool,
}

impl<S> DeadlineStream<S> {
    pub(super) fn new(stream: S, deadline: Rc<Cell<Deadline>>) -> Self {
        Self { stream, deadline, is_flushed: true }
    }

    fn check(&self) -> io::Result<()> {
        match self.deadline.get() {
            Deadline::None => return Ok(()),
            Deadline::At(until) | Deadline::Begun(until) if !until.has_passed() => return Ok(()),
            Deadline::At(_) => self.deadline.set(Deadline::Missed),
            Deadline::Begun(_) | Deadline::Missed => {}
        }
        Err(io::ErrorKind::TimedOut.into())
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for DeadlineStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.is_flushed = false;
        if let (Poll::Ready(_), Deadline::At(until)) = (&written, self.deadline.get()) {
            self.deadline.set(Deadline::Begun(until + GRACE));
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // TLS may hold a part of the request. Hyper also flushes while it reads the response.
        if !self.is_flushed {
            self.check()?;
        }
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        self.is_flushed |= flushed.is_ready();
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for DeadlineStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}
