//! A streamed response body, which is sent while it is being written.
//!
//! The body is complete only once its writer finishes it. A writer that fails, panics or is dropped
//! breaks the connection before the last chunk, so that readers detect the truncation.

use axum::body::Body;
use axum::http::Version;
use bytes::Bytes;
use hyper::body::Frame;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::mpsc;

/// How long a writer waits for a reader that reads nothing.
pub const STALL_MAX: Duration = Duration::from_secs(30);
/// The largest chunk in bytes. A reader must consume one within that time.
const CHUNK_MAX: usize = 64 << 10;

/// The error message for a client that does not support chunked responses.
pub const NEEDS_CHUNKS: &str = "with HTTP/1.0 a truncated file would look complete: use HTTP/1.1, \
    also in a proxy (nginx: proxy_http_version 1.1)";

/// Whether this HTTP version lets a reader detect a truncated stream.
pub fn supports_chunks(version: Version) -> bool {
    version >= Version::HTTP_11
}

/// Creates a streamed body and its writer.
pub fn open() -> (Writer, Body) {
    let (sender, receiver) = mpsc::channel(2);
    (Writer(sender), Body::new(Reader(Some(receiver))))
}

/// Writes a body. `None` in its channel marks the successful end.
pub struct Writer(mpsc::Sender<Option<Bytes>>);

/// The reader has disconnected, or has read nothing for [`STALL_MAX`].
#[derive(Debug, PartialEq, Eq)]
pub struct ReaderGone;

impl Writer {
    /// Appends bytes, and waits while the reader is behind. An empty write tells the listener that
    /// the writer is still working.
    ///
    /// # Errors
    /// [`ReaderGone`].
    pub async fn write(&self, mut bytes: Bytes) -> Result<(), ReaderGone> {
        while bytes.len() > CHUNK_MAX {
            self.send(Some(bytes.split_to(CHUNK_MAX))).await?;
        }
        self.send(Some(bytes)).await
    }

    /// Marks the body as complete.
    ///
    /// # Errors
    /// [`ReaderGone`].
    pub async fn finish(self) -> Result<(), ReaderGone> {
        self.send(None).await
    }

    async fn send(&self, chunk: Option<Bytes>) -> Result<(), ReaderGone> {
        self.0.send_timeout(chunk, STALL_MAX).await.map_err(|_| ReaderGone)
    }
}

/// The receiving end, which holds `None` once the body is complete.
struct Reader(Option<mpsc::Receiver<Option<Bytes>>>);

#[derive(Debug, thiserror::Error)]
#[error("the response was interrupted")]
struct Interrupted;

impl hyper::body::Body for Reader {
    type Data = Bytes;
    type Error = Interrupted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Interrupted>>> {
        let Some(chunks) = &mut self.0 else { return Poll::Ready(None) };
        Poll::Ready(match ready!(chunks.poll_recv(context)) {
            Some(Some(bytes)) => Some(Ok(Frame::data(bytes))),
            Some(None) => {
                self.0 = None;
                None
            }
            None => Some(Err(Interrupted)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::server::{Bounds, Port};
    use super::*;
    use axum::Router;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::sync::watch;

    const LAST_CHUNK: &str = "\r\n0\r\n\r\n";

    /// Returns what a client reads while `write` runs, if connections have this maximum `age`.
    async fn read<F>(
        age: Duration,
        write: impl Fn(Writer) -> F + Copy + Send + Sync + 'static,
    ) -> String
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let app = Router::new().fallback(move || async move {
            let (writer, body) = open();
            tokio::spawn(write(writer));
            body
        });
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let long = Duration::from_secs(60);
        let bounds =
            Bounds { connections_max: 1, handshake: long, head: long, head_max: 8 << 10, age };
        // The request is sent before the port is served, so that the age limit cannot reject it.
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\nConnection: close\r\n\r\n").await.unwrap();
        let (_stop, stopped) = watch::channel(false);
        tokio::spawn(Port::new(listener, None, bounds).unwrap().serve(app, stopped));
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        text
    }

    #[tokio::test]
    async fn only_a_finished_body_has_the_last_chunk() {
        let whole = read(Duration::MAX, |writer| async move {
            writer.write("one".into()).await.unwrap();
            writer.finish().await.unwrap();
        });
        let whole = whole.await;
        assert!(whole.ends_with(&format!("one{LAST_CHUNK}")), "{whole}");
        let part = read(Duration::MAX, |writer| async move {
            writer.write(vec![b'x'; 1 << 20].into()).await.unwrap();
        });
        let part = part.await;
        assert!(part.starts_with("HTTP/1.1 200") && !part.ends_with(LAST_CHUNK));
    }

    #[tokio::test]
    async fn an_active_stream_outlives_the_connection_age_limit() {
        const AGE: Duration = Duration::from_millis(400);
        let moving = read(AGE, |writer| async move {
            for _ in 0..60 {
                writer.write(Bytes::new()).await.unwrap();
                tokio::time::sleep(AGE / 20).await;
            }
            writer.finish().await.unwrap();
        });
        assert!(moving.await.ends_with(LAST_CHUNK));
        let stuck = read(AGE, |writer| async move {
            std::future::pending::<()>().await;
            drop(writer);
        });
        assert!(!stuck.await.ends_with(LAST_CHUNK));
    }
}
