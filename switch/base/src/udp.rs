//! UDP sockets for QUIC.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use tracing::warn;

use crate::failure::ServeError;

/// The wildcard address: dual-stack if the machine has IPv6, otherwise IPv4.
pub fn any_address(port: u16) -> SocketAddr {
    match UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)) {
        Ok(_) => (Ipv6Addr::UNSPECIFIED, port).into(),
        Err(_) => (Ipv4Addr::UNSPECIFIED, port).into(),
    }
}

/// Opens a socket with buffers of this size, as far as the kernel grants them.
///
/// # Errors
/// [`ServeError::Environment`], which names `what` and the address.
pub fn bind_udp(
    what: &'static str,
    address: SocketAddr,
    buffer_kib: u32,
) -> Result<UdpSocket, ServeError> {
    let failed =
        |error: std::io::Error| ServeError::Environment(format!("{what} {address}: {error}"));
    let socket = UdpSocket::bind(address).map_err(failed)?;
    let state = quinn::udp::UdpSocketState::new((&socket).into()).map_err(failed)?;
    let bytes = buffer_kib as usize * 1024;
    state.set_recv_buffer_size((&socket).into(), bytes).map_err(failed)?;
    state.set_send_buffer_size((&socket).into(), bytes).map_err(failed)?;
    Ok(socket)
}

/// A client endpoint with a source port of its own. A NAT or balancer keeps a flow for as long as
/// it carries packets, so retries from the same port would never leave a dead path.
///
/// # Errors
/// [`ServeError::Environment`].
pub fn dialling_endpoint(
    config: quinn::EndpointConfig,
    from: IpAddr,
    buffer_kib: u32,
) -> Result<quinn::Endpoint, ServeError> {
    let socket = bind_udp("outgoing socket", (from, 0).into(), buffer_kib)?;
    quinn::Endpoint::new(config, None, socket, Arc::new(quinn::TokioRuntime))
        .map_err(|error| ServeError::Environment(format!("outgoing socket: {error}")))
}

/// Warns if the kernel silently clamped the buffers. All sockets request the same size, so check
/// one.
///
/// # Errors
/// The system's error.
pub fn warn_if_clamped(socket: &UdpSocket, buffer_kib: u32) -> std::io::Result<()> {
    let state = quinn::udp::UdpSocketState::new(socket.into())?;
    let granted = [
        ("receive", "rmem_max", state.recv_buffer_size(socket.into())?),
        ("send", "wmem_max", state.send_buffer_size(socket.into())?),
    ];
    for (direction, sysctl, size) in granted {
        // Linux reports twice the size, because it includes its own bookkeeping.
        let granted_kib = size / 2 / 1024;
        if granted_kib < buffer_kib as usize {
            warn!(
                "note: the kernel grants {granted_kib} KiB of UDP {direction} buffer instead of \
                 {buffer_kib}; raise net.core.{sysctl}"
            );
        }
    }
    Ok(())
}
