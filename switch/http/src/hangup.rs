//! Tells a handler that its client has closed the connection.
//!
//! Hyper does not check while a handler runs, because our listeners allow half-closed connections.

mod probe;

pub(super) use probe::Probing;

use std::io;
use std::os::fd::AsFd;
use std::pin::{Pin, pin};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;

/// Wraps a stream, and returns it with a handle that detects the client's hang-up.
pub(super) fn watch(stream: TcpStream) -> (impl AsyncRead + AsyncWrite + Unpin, Hangup) {
    let (read, write) = stream.into_split();
    let read = Arc::new(Shared { read: Mutex::new(read), is_watched: AtomicBool::new(false) });
    let hangup = Hangup(Arc::downgrade(&read));
    (tokio::io::join(Reader(read), write), hangup)
}

#[derive(Debug)]
struct Shared {
    read: Mutex<OwnedReadHalf>,
    /// Whether a handler needs to know if the client still reads.
    is_watched: AtomicBool,
}

/// Detects that a client has closed its sending side.
#[derive(Clone, Debug, Default)]
pub(super) struct Hangup(Weak<Shared>);

impl Hangup {
    /// Whether the runtime has seen the hang-up. Makes no system call.
    fn has_happened(&self) -> bool {
        let Some(shared) = self.0.upgrade() else { return false };
        let read = shared.read.lock().unwrap_or_else(PoisonError::into_inner);
        let ready =
            pin!(read.ready(Interest::READABLE)).poll(&mut Context::from_waker(Waker::noop()));
        matches!(ready, Poll::Ready(Ok(ready)) if ready.is_read_closed())
    }

    /// Waits for the hang-up, or for ever if it is undetectable. Uses a file descriptor meanwhile.
    pub(super) async fn wait(&self) {
        if let Some(socket) = self.duplicate() {
            while let Ok(ready) = socket.ready(Interest::READABLE).await {
                if ready.is_read_closed() {
                    return;
                }
                // Data has come, which is for hyper to read. This clears the readiness.
                drop(
                    socket
                        .try_io::<()>(Interest::READABLE, || Err(io::ErrorKind::WouldBlock.into())),
                );
            }
        }
        std::future::pending().await
    }

    /// Duplicates the socket. The copy has its own readiness, which can be cleared without hiding
    /// data from hyper.
    fn duplicate(&self) -> Option<TcpStream> {
        let shared = self.0.upgrade()?;
        let socket = shared.read.lock().ok()?.as_ref().as_fd().try_clone_to_owned().ok()?;
        TcpStream::from_std(socket.into()).ok()
    }
}

/// The read half that hyper uses. Only the connection's own task takes its lock.
struct Reader(Arc<Shared>);

impl AsyncRead for Reader {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut read = self.0.read.lock().unwrap_or_else(PoisonError::into_inner);
        Pin::new(&mut *read).poll_read(context, buffer)
    }
}
