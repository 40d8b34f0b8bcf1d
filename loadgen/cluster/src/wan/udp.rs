//! Relays UDP. Each ordered pair of sites has a port that forwards the dialling site's datagrams to
//! the target, and the responses back.
//!
//! A batch from the kernel is forwarded with one call. It is split only on a lossy path, where its
//! datagrams are lost individually.

use super::Relay;
use loadgen_common::Failure;
use quinn::udp::{EcnCodepoint, RecvMeta, Transmit, UdpSocketState};
use std::cell::RefCell;
use std::collections::HashMap;
use std::io::{ErrorKind, IoSliceMut, Result};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Maximum size of a batch that the kernel coalesces.
const BATCH: usize = 64 << 10;
const SOCKET_BUFFER: usize = 4 << 20;
/// Most source addresses of one site at a time. The least recently used one is evicted.
const FLOWS_MAX: usize = 32;

/// A socket that sends and receives batches.
pub(super) struct Port {
    socket: UdpSocket,
    state: UdpSocketState,
}

/// Datagrams of one size to one address.
pub(super) struct Packet {
    to: SocketAddr,
    /// The datagrams, concatenated. Each but the last has `stride` bytes.
    pub(super) bytes: Vec<u8>,
    stride: usize,
    ecn: Option<EcnCodepoint>,
}

impl Packet {
    /// Returns the number of datagrams.
    pub(super) fn count(&self) -> u64 {
        self.bytes.len().div_ceil(self.stride.max(1)) as u64
    }
}

impl Port {
    fn bind(address: SocketAddr) -> Result<Self> {
        let socket = std::net::UdpSocket::bind(address)?;
        let state = UdpSocketState::new((&socket).into())?;
        // Best effort: smaller buffers only lose more in bursts.
        drop(state.set_recv_buffer_size((&socket).into(), SOCKET_BUFFER));
        drop(state.set_send_buffer_size((&socket).into(), SOCKET_BUFFER));
        socket.set_nonblocking(true)?;
        Ok(Self { socket: UdpSocket::from_std(socket)?, state })
    }

    /// Sends a batch. Returns how many datagrams were lost because the kernel took no more.
    pub(super) fn send(&self, packet: &Packet) -> u64 {
        let (stride, mut lost) = (packet.stride.max(1), 0);
        for part in packet.bytes.chunks(stride * self.state.max_gso_segments()) {
            let segment_size = (part.len() > stride).then_some(stride);
            let (destination, ecn) = (packet.to, packet.ecn);
            let transmit =
                Transmit { destination, ecn, contents: part, segment_size, src_ip: None };
            if self.state.try_send((&self.socket).into(), &transmit).is_err() {
                lost += part.len().div_ceil(stride) as u64;
            }
        }
        lost
    }

    async fn receive(&self, buffer: &mut [u8]) -> Result<RecvMeta> {
        let mut meta = [RecvMeta::default()];
        self.socket
            .async_io(Interest::READABLE, || {
                let mut slices = [IoSliceMut::new(buffer)];
                self.state.recv((&self.socket).into(), &mut slices, &mut meta)
            })
            .await?;
        Ok(meta[0])
    }
}

/// The port that receives the responses for one source address.
struct Flow {
    port: Arc<Port>,
    task: tokio::task::AbortHandle,
    last_used: Instant,
}

impl Drop for Flow {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Relays datagrams that come in at `listen` from site `pair.0` for site `pair.1`,
/// which listens at `target`.
pub(super) fn serve(
    relay: &Rc<Relay>,
    pair: (u8, u8),
    listen: SocketAddr,
    target: SocketAddr,
) -> std::result::Result<(), Failure> {
    let port = Port::bind(listen).map_err(|error| {
        Failure::environment(format_args!("cannot open UDP {listen}: {error}; is it in use?"))
    })?;
    let (relay, port) = (Rc::clone(relay), Arc::new(port));
    let flows: RefCell<HashMap<SocketAddr, Flow>> = RefCell::default();
    tokio::task::spawn_local(async move {
        let mut buffer = vec![0; BATCH];
        loop {
            let Some(meta) = received(port.receive(&mut buffer).await).await else { continue };
            let out = flow(&flows, &relay, pair, &port, meta.addr, target);
            if let Some(out) = out {
                relay.forward(pair, &out, target, &buffer[..meta.len], &meta);
            }
        }
    });
    Ok(())
}

/// A receive error does not close the port. The pause keeps a lasting error from spinning.
async fn received(result: Result<RecvMeta>) -> Option<RecvMeta> {
    match result {
        Ok(meta) => Some(meta),
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => None,
        Err(_) => {
            tokio::time::sleep(Duration::from_millis(1)).await;
            None
        }
    }
}

/// The port that forwards the packets of `client` to the target.
fn flow(
    flows: &RefCell<HashMap<SocketAddr, Flow>>,
    relay: &Rc<Relay>,
    pair: (u8, u8),
    inner: &Arc<Port>,
    client: SocketAddr,
    target: SocketAddr,
) -> Option<Arc<Port>> {
    let mut flows = flows.borrow_mut();
    if let Some(flow) = flows.get_mut(&client) {
        flow.last_used = Instant::now();
        return Some(Arc::clone(&flow.port));
    }
    if flows.len() >= FLOWS_MAX {
        let oldest = flows.iter().min_by_key(|(_, flow)| flow.last_used).map(|(client, _)| *client);
        oldest.and_then(|client| flows.remove(&client));
    }
    let any = SocketAddr::new(target.ip(), 0);
    let port = Arc::new(Port::bind(any).ok()?);
    let (relay, inner, back) = (Rc::clone(relay), Arc::clone(inner), Arc::clone(&port));
    let task = tokio::task::spawn_local(async move {
        let mut buffer = vec![0; BATCH];
        loop {
            let Some(meta) = received(back.receive(&mut buffer).await).await else { continue };
            // Any local process could send here, so accept only the target's packets.
            if meta.addr == target {
                let reverse = (pair.1, pair.0);
                relay.forward(reverse, &inner, client, &buffer[..meta.len], &meta);
            }
        }
    });
    let task = task.abort_handle();
    flows.insert(client, Flow { port: Arc::clone(&port), task, last_used: Instant::now() });
    Some(port)
}

impl Relay {
    /// Sends, delays or drops a batch, according to the path's rule.
    fn forward(
        &self,
        pair: (u8, u8),
        port: &Arc<Port>,
        to: SocketAddr,
        bytes: &[u8],
        meta: &RecvMeta,
    ) {
        let stride = meta.stride.clamp(1, bytes.len().max(1));
        let lossy = self.with_path(pair, |path| path.is_lossy());
        let size = if lossy { stride } else { bytes.len().max(1) };
        for part in bytes.chunks(size) {
            let packet = Packet { to, bytes: part.to_vec(), stride, ecn: meta.ecn };
            let now_ns = self.now_ns();
            let Some(due_ns) = self.with_path(pair, |path| path.transmit(part.len(), now_ns))
            else {
                continue;
            };
            if due_ns <= now_ns {
                self.delayed.send(port, &packet);
            } else {
                self.delayed.hold(self.at(due_ns), port, packet);
            }
        }
    }
}
