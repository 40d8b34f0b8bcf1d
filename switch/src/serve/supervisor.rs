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
use crate::admin::cluster::{ClusterControl, Work};

/// Longest pause between two reports.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Tells systemd that the log is read and the ports are open. It does not wait for other sites, or
/// else the first site of a cluster could never start.
///
/// # Errors
/// The socket that the environment names cannot be reached.
pub fn started() -> io::Result<()> {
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
    let mut told = String::new();
    loop {
        let news = news(control.ready(Work::Payments), control.worker_has_turns(), &mut told);
        if !news.is_empty() {
            // If systemd's queue is full, drop the report.
            drop(socket.send(news.as_bytes()));
        }
        tokio::time::sleep(pause.min(PAUSE_MAX)).await;
    }
}

/// Builds the next report. `told` holds the status that was last sent.
fn news(ready: Result<(), String>, lives: bool, told: &mut String) -> String {
    let mut news = String::new();
    let status = ready.map_or_else(|reason| format!("not ready: {reason}"), |()| "ready".into());
    if status != *told {
        news = format!("STATUS={}\n", status.replace('\n', " "));
        *told = status;
    }
    if lives {
        news += "WATCHDOG=1\n";
    }
    news
}

/// The socket that the environment names: a path, or an abstract name behind `@`.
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
    fn a_status_is_told_once_and_a_site_lives_while_its_worker_does() {
        let mut told = String::new();
        let mut news = |ready: Result<(), &str>, lives| {
            super::news(ready.map_err(str::to_owned), lives, &mut told)
        };
        assert_eq!(news(Ok(()), true), "STATUS=ready\nWATCHDOG=1\n");
        assert_eq!(news(Ok(()), true), "WATCHDOG=1\n");
        assert_eq!(news(Err("it\nstops"), false), "STATUS=not ready: it stops\n");
        assert_eq!(news(Err("it\nstops"), false), "");
    }
}
