//! An HTTP/1.1 connection of the load, which carries one request at a time.
//!
//! It reads and writes in its caller's task. hyper's client passes each request and response to
//! another task, and then costs as much as the server that the load measures.

use super::response::{self, Response};
use super::server::{Error, Server, Stream};
use std::pin::pin;
use std::task::{Context, Waker};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::unconstrained;

/// The buffer space reserved for each read. A payment's response fits into it.
const READ_BYTES: usize = 1_024;

pub(super) struct Connection {
    stream: Box<dyn Stream>,
    /// Holds the request, and then its response.
    buffer: Vec<u8>,
    is_reusable: bool,
}

impl Connection {
    /// Opens a connection. The caller must apply a timeout.
    pub(super) async fn open(server: &Server) -> Result<Self, Error> {
        Ok(Self { stream: server.open().await?, buffer: Vec::new(), is_reusable: true })
    }

    /// Whether it can carry another request. Servers close idle connections, and some send an
    /// error first. This makes a system call only if something has arrived.
    pub(super) fn is_open(&mut self) -> bool {
        let (context, mut byte) = (&mut Context::from_waker(Waker::noop()), [0]);
        // A task that has used up its budget gets `Pending` even from a closed connection.
        let read = pin!(unconstrained(self.stream.read(&mut byte)));
        self.is_reusable = self.is_reusable && read.poll(context).is_pending();
        self.is_reusable
    }

    /// Sends the concatenation of `request`, and reads the whole response.
    pub(super) async fn exchange(&mut self, request: &[&[u8]]) -> Result<Response, Error> {
        self.is_reusable = false;
        self.buffer.clear();
        request.iter().for_each(|part| self.buffer.extend_from_slice(part));
        self.stream.write_all(&self.buffer).await?;
        self.stream.flush().await?;
        self.buffer.clear();
        loop {
            self.buffer.reserve(READ_BYTES);
            let has_ended = self.stream.read_buf(&mut self.buffer).await? == 0;
            if let Some(response) = response::parse(&self.buffer, has_ended)? {
                self.is_reusable = !response.is_last;
                return Ok(response);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::server::Url;
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn many_closed_connections_in_a_row_are_all_recognised() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = Url::parse(&listener.local_addr().unwrap().to_string()).unwrap();
        let server = Server::new(url, None).unwrap();
        let mut closed = Vec::new();
        for _ in 0..300 {
            let mut connection = Connection::open(&server).await.unwrap();
            drop(listener.accept().await.unwrap());
            assert_eq!(connection.stream.read(&mut [0]).await.unwrap(), 0);
            closed.push(connection);
        }
        assert_eq!(closed.iter_mut().map(Connection::is_open).filter(|it| *it).count(), 0);
    }
}
