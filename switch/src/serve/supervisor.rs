//! Reports to systemd that the site has started, why it takes no payments, and that it is alive.
//!
//! The protocol is sd_notify's: datagrams to the socket that the environment names. The network
//! thread sends them, and feeds the watchdog only while the worker also runs. So the watchdog ends
//! a site in which either thread stalls. These reports never block on systemd.

use std::env;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::time::Duration;

use super::control::NodeControl;
use crate::admin::cluster::{ClusterControl, ReadyFor};

/// Longest pause between two reports.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Tells systemd that the log is read and the ports are open. It does not wait for other sites, or
/// else the first site of a cluster could never start.
///
/// # Errors
/// The socket that the environment names cannot be reached.
pub fn notify_started() -> io::Result<()> {
    let Some(socket) = socket()? else { return Ok(()) };
    socket.send(b"READY=1").map(drop)
}

/// Gives a stopping site time to flush its books. Its worker has ended, so nothing feeds the
/// watchdog any more.
pub fn extend_watchdog() {
    if let Ok(Some(socket)) = socket()
        && socket.set_nonblocking(true).is_ok()
    {
        drop(socket.send(b"WATCHDOG_USEC=30000000"));
    }
}

/// Reports until the process ends, if the environment names a socket.
pub async fn report(control: Arc<NodeControl>) {
    let Ok(Some(socket)) = socket() else { return };
    if socket.set_nonblocking(true).is_err() {
        return;
    }
    let watchdog_us = env::var("WATCHDOG_USEC").ok().and_then(|us| us.parse().ok());
    let pause = watchdog_us.map_or(PAUSE_MAX, |us: u64| Duration::from_micros(us / 2));
    let mut last_status = String::new();
    loop {
        let message = next_message(
            control.ready(ReadyFor::Payments),
            control.is_worker_alive(),
            &mut last_status,
        );
        if !message.is_empty() {
            // If systemd's queue is full, drop the report.
            drop(socket.send(message.as_bytes()));
        }
        tokio::time::sleep(pause.min(PAUSE_MAX)).await;
    }
}

/// Builds the next report. It includes the status only if that has changed.
fn next_message(ready: Result<(), String>, is_alive: bool, last_status: &mut String) -> String {
    let mut message = String::new();
    let status = ready.map_or_else(|reason| format!("not ready: {reason}"), |()| "ready".into());
    if status != *last_status {
        message = format!("STATUS={}\n", status.replace('\n', " "));
        *last_status = status;
    }
    if is_alive {
        message += "WATCHDOG=1\n";
    }
    message
}

/// Connects to the socket that the environment names: a path, or an abstract name after `@`.
fn socket() -> io::Result<Option<UnixDatagram>> {
    let Some(name) = env::var_os("NOTIFY_SOCKET") else { return Ok(None) };
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(&name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.connect_addr(&address)?;
    Ok(Some(socket))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_status_is_sent_once_and_the_watchdog_follows_the_worker() {
        let mut last_status = String::new();
        let mut message = |ready: Result<(), &str>, lives| {
            super::next_message(ready.map_err(str::to_owned), lives, &mut last_status)
        };
        assert_eq!(message(Ok(()), true), "STATUS=ready\nWATCHDOG=1\n");
        assert_eq!(message(Ok(()), true), "WATCHDOG=1\n");
        assert_eq!(message(Err("it\nstops"), false), "STATUS=not ready: it stops\n");
        assert_eq!(message(Err("it\nstops"), false), "");
    }
}
