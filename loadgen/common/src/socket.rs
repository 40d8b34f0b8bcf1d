//! UDP endpoints whose buffers can hold a whole batch of requests.

use crate::exit::Failure;
use std::net::SocketAddr;
use std::sync::Arc;

/// The requested buffer size. The kernel may grant less, and QUIC then resends a little more.
const BUFFER: usize = 4 << 20;

/// Opens a QUIC endpoint at `address`. Without `server`, it is only a client.
pub fn endpoint(
    address: SocketAddr,
    server: Option<quinn::ServerConfig>,
) -> Result<quinn::Endpoint, Failure> {
    let open = || {
        let socket = std::net::UdpSocket::bind(address)?;
        let state = quinn::udp::UdpSocketState::new((&socket).into())?;
        // Best effort: see `BUFFER`.
        drop(state.set_recv_buffer_size((&socket).into(), BUFFER));
        drop(state.set_send_buffer_size((&socket).into(), BUFFER));
        let mut config = quinn::EndpointConfig::default();
        // This fails only below 1200 bytes.
        let _ = config.max_udp_payload_size(crate::tls::PAYLOAD_MAX);
        quinn::Endpoint::new(config, server, socket, Arc::new(quinn::TokioRuntime))
    };
    open().map_err(|error| {
        Failure::environment(format_args!("cannot open UDP {address}: {error}; is it in use?"))
    })
}
