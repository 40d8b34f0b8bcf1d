//! Checks a request's deadline at the moment of its first write.
//!
//! Hyper writes in a task of its own. Thousands of other connections may have their turn between
//! the hand-over of a request and that task's.

use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// What holds for the next write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Deadline {
    None,
    /// It begins a request, and must happen before this.
    At(Instant),
    /// It came too late. Nothing is written any more.
    Missed,
}

/// A stream whose writes obey a [`Deadline`].
pub(super) struct Guarded<S> {
    pub(super) stream: S,
    pub(super) deadline: Rc<Cell<Deadline>>,
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Guarded<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if matches!(self.deadline.get(), Deadline::At(until) if Instant::now() >= until) {
            self.deadline.set(Deadline::Missed);
        }
        if self.deadline.get() == Deadline::Missed {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        if written.is_ready() {
            self.deadline.set(Deadline::None);
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Guarded<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}
