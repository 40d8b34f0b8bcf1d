//! Relays TCP on the same ports as the datagrams. Sites use these connections to detect that
//! another site's process has died.
//!
//! A cut direction freezes: its bytes and its end of stream wait, and nothing is closed. Otherwise
//! the relay passes on either side's close.

use super::Relay;
use loadgen_common::Failure;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::Instant;

const CHUNK: usize = 16 << 10;
/// Most delayed chunks in one direction of a connection.
const IN_TRANSIT_MAX: usize = 1_024;
/// Most connections of one pair; more are closed at once.
const CONNECTIONS_MAX: usize = 64;
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// Relays connections that site `pair.0` makes at `listen` to `target`.
pub(super) async fn serve(
    relay: &Rc<Relay>,
    pair: (u8, u8),
    listen: SocketAddr,
    target: SocketAddr,
) -> Result<(), Failure> {
    let listener = TcpListener::bind(listen).await.map_err(|error| {
        Failure::environment(format_args!("cannot open TCP {listen}: {error}; is it in use?"))
    })?;
    let (relay, open) = (Rc::clone(relay), Rc::new(()));
    tokio::task::spawn_local(async move {
        loop {
            let Ok((client, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            if Rc::strong_count(&open) > CONNECTIONS_MAX {
                continue;
            }
            let (relay, open) = (Rc::clone(&relay), Rc::clone(&open));
            tokio::task::spawn_local(async move {
                connection(&relay, pair, client, target).await;
                drop(open);
            });
        }
    });
    Ok(())
}

async fn connection(relay: &Relay, pair: (u8, u8), client: TcpStream, target: SocketAddr) {
    let back = (pair.1, pair.0);
    relay.wait_open(pair).await;
    relay.wait_open(back).await;
    let Ok(server) = TcpStream::connect(target).await else { return };
    // Best effort: without it, bytes only arrive later.
    drop((client.set_nodelay(true), server.set_nodelay(true)));
    let ((client_read, client_write), (server_read, server_write)) =
        (client.into_split(), server.into_split());
    tokio::join!(
        pump(relay, pair, client_read, server_write),
        pump(relay, back, server_read, client_write),
    );
}

/// Carries one direction's bytes and its end. It keeps reading while earlier bytes are delayed, so
/// the delay limits neither throughput nor pipelining.
async fn pump(relay: &Relay, pair: (u8, u8), mut read: OwnedReadHalf, mut write: OwnedWriteHalf) {
    let (sender, mut in_transit) = mpsc::channel::<(Instant, Vec<u8>)>(IN_TRANSIT_MAX);
    let receive = async move {
        let mut buffer = vec![0; CHUNK];
        loop {
            let count = read.read(&mut buffer).await.unwrap_or(0);
            relay.wait_open(pair).await;
            let delay = Duration::from_nanos(relay.with_path(pair, |path| path.delay_ns()));
            let sent = sender.send((Instant::now() + delay, buffer[..count].to_vec())).await;
            if count == 0 || sent.is_err() {
                return std::future::pending::<()>().await;
            }
        }
    };
    let deliver = async move {
        while let Some((due, bytes)) = in_transit.recv().await {
            if due > Instant::now() {
                tokio::time::sleep_until(due).await;
            }
            if bytes.is_empty() || write.write_all(&bytes).await.is_err() {
                // Dropping the half ends the direction.
                return;
            }
        }
    };
    tokio::select! {
        () = receive => {}
        () = deliver => {}
    }
}
