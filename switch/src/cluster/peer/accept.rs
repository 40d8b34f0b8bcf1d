//! Accepts and authenticates the connections that other sites dial.

use std::rc::Rc;
use std::time::Duration;

use protocol::code::CloseCode;
use quinn::{RecvStream, SendStream};
use tracing::warn;

use super::dial::end_reason;
use super::hello::HELLO_LEN;
use super::relay::was_probe;
use super::{Direction, PeerCore};
use crate::queues::cluster_view::Traffic;
use crate::queues::peer_inbox::Arrival;

/// The most concurrent handshakes: one per site, plus spares for replaced connections.
const HANDSHAKES_MAX: usize = 32;
/// Time limit for a connection to identify itself.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

struct Accepted {
    site: u8,
    forwards: RecvStream,
    responses: SendStream,
    urgent: RecvStream,
    bulk: RecvStream,
    snapshots: RecvStream,
}

impl PeerCore {
    pub(super) async fn accept(self: Rc<Self>, is_direct: bool) {
        let endpoint = if is_direct { &self.endpoint } else { &self.relayed };
        while let Some(incoming) = endpoint.accept().await {
            if self.handshakes.get() >= HANDSHAKES_MAX {
                incoming.refuse();
                continue;
            }
            // Half of the slots are in use: callers must pass address validation first.
            if self.handshakes.get() * 2 >= HANDSHAKES_MAX && !incoming.remote_address_validated() {
                // Retry only fails for validated addresses, which this one is not.
                drop(incoming.retry());
                continue;
            }
            self.handshakes.set(self.handshakes.get() + 1);
            let core = Rc::clone(&self);
            tokio::task::spawn_local(async move {
                let result =
                    tokio::time::timeout(HANDSHAKE_TIMEOUT, core.authenticate(incoming)).await;
                core.handshakes.set(core.handshakes.get() - 1);
                if let Ok(Some((quic, accepted))) = result {
                    core.serve_accepted(quic, accepted, is_direct).await;
                }
            });
        }
    }

    /// Authenticates a caller. Returns `None` if it was rejected.
    async fn authenticate(
        &self,
        incoming: quinn::Incoming,
    ) -> Option<(quinn::Connection, Accepted)> {
        // Any host can cause a failed handshake, so it is not logged.
        let quic = incoming.await.ok()?;
        let site = match self.identify(&quic) {
            Ok(site) if site != self.settings.hello.site => site,
            Ok(_) => {
                let reason = "the peer claims to be this site itself";
                return self.reject_unknown(&quic, CloseCode::WrongSite, reason);
            }
            Err(error) => {
                return self.reject_unknown(&quic, CloseCode::NotAuthorised, &error);
            }
        };
        match self.accept_streams(site, &quic).await {
            Ok(accepted) => Some((quic, accepted)),
            Err(_) if was_probe(&quic) => None,
            Err((code, reason)) => {
                self.on_closed(site, &quic);
                self.log_once(Direction::Inbound, site, format!("rejected: {reason}"));
                quic.close(code.into(), reason.as_bytes());
                None
            }
        }
    }

    /// Rejects a caller with a certificate from our CA that is no peer's. Repeats are not logged.
    fn reject_unknown<T>(
        &self,
        quic: &quinn::Connection,
        code: CloseCode,
        reason: &str,
    ) -> Option<T> {
        let what = format!("{} is rejected: {reason}", quic.remote_address().ip());
        let mut last = self.last_unknown.borrow_mut();
        if *last != what {
            warn!(from = %quic.remote_address(), "peer port: {what}");
            *last = what;
        }
        reject(quic, code, reason)
    }

    async fn accept_streams(
        &self,
        site: u8,
        quic: &quinn::Connection,
    ) -> Result<Accepted, (u32, String)> {
        let accepted = self.read_greetings(site, quic).await;
        let (log, mut accepted) =
            accepted.map_err(|reason| (CloseCode::WrongSite.wire(), reason))?;
        self.check_log(site, log).await?;
        let greeting = self.settings.hello.encode(Traffic::Responses);
        let greeted = accepted.responses.write_all(&greeting).await;
        greeted.map_err(|error| (CloseCode::Normal.wire(), error.to_string()))?;
        Ok(accepted)
    }

    /// Accepts the streams, and returns them with the log ID from their greetings.
    async fn read_greetings(
        &self,
        site: u8,
        quic: &quinn::Connection,
    ) -> Result<(u64, Accepted), String> {
        let (responses, mut forwards) = quic.accept_bi().await.map_err(|e| e.to_string())?;
        let (_, log) = self.read_greeting(site, &mut forwards, &[Traffic::Forwards]).await?;
        // The streams arrive in any order, each once.
        let mut missing = vec![Traffic::Urgent, Traffic::Bulk, Traffic::Snapshots];
        let mut streams = Vec::new();
        while !missing.is_empty() {
            let mut stream = quic.accept_uni().await.map_err(|error| error.to_string())?;
            let (kind, their_log) = self.read_greeting(site, &mut stream, &missing).await?;
            if their_log != log {
                return Err("protocol error: the peer sent conflicting log IDs".into());
            }
            missing.retain(|traffic| *traffic != kind);
            streams.push((kind, stream));
        }
        streams.sort_by_key(|(kind, _)| *kind as u8);
        let mut streams = streams.into_iter().map(|(_, stream)| stream);
        let (Some(urgent), Some(bulk), Some(snapshots)) =
            (streams.next(), streams.next(), streams.next())
        else {
            return Err("the peer did not open all required streams".into());
        };
        Ok((log, Accepted { site, forwards, responses, urgent, bulk, snapshots }))
    }

    async fn read_greeting(
        &self,
        site: u8,
        stream: &mut RecvStream,
        kinds: &[Traffic],
    ) -> Result<(Traffic, u64), String> {
        let mut greeting = [0; HELLO_LEN];
        stream.read_exact(&mut greeting).await.map_err(|error| error.to_string())?;
        let expected = self.hello_of(site).with_timeout_of(&greeting);
        expected.check(&greeting, kinds).map_err(|error| error.to_string())
    }

    /// Serves the connection until it ends or a newer one replaces it.
    async fn serve_accepted(&self, quic: quinn::Connection, accepted: Accepted, is_direct: bool) {
        let Accepted { site, forwards, responses, urgent, bulk, snapshots } = accepted;
        let Some(route) = self.shared.cluster_view.route(site) else { return };
        let peer = self.peer(site);
        let link = route.accept();
        if let Some(older) = peer.inbound.replace(Some(quic.clone())) {
            older.close(CloseCode::Normal.wire().into(), b"replaced by a newer connection");
        }
        // Responses queued for an earlier connection are no longer awaited.
        while route.queue(Traffic::Responses).take().is_some() {}
        if let Some(metrics) = self.metrics(site) {
            metrics.inbound.set(1);
        }
        // The site is up, so this site can redial it at once.
        if is_direct {
            peer.redial.notify_one();
        }
        let (code, reason) = tokio::select! {
            _ = quic.closed() => (CloseCode::Normal, "ended".into()),
            () = self.write(site, route.queue(Traffic::Responses), responses, false) => {
                (CloseCode::ProtocolError, end_reason(&quic))
            }
            read = self.read(site, link, Traffic::Forwards, forwards) => close_cause(&quic, read),
            read = self.read(site, link, Traffic::Urgent, urgent) => close_cause(&quic, read),
            read = self.read(site, link, Traffic::Bulk, bulk) => close_cause(&quic, read),
            read = self.read(site, link, Traffic::Snapshots, snapshots) => close_cause(&quic, read),
            read = self.read_tunnel(site, &quic), if is_direct => close_cause(&quic, read),
        };
        // The peer may have closed the connection even if a stream's end was noticed first.
        self.on_closed(site, &quic);
        if quic.close_reason().is_none() {
            self.log_once(Direction::Inbound, site, format!("closed: {reason}"));
            quic.close(code.wire().into(), reason.as_bytes());
        }
        if route.newest() == link {
            peer.inbound.replace(None);
            if let Some(metrics) = self.metrics(site) {
                metrics.inbound.set(0);
            }
        }
        self.push_arrival(Arrival::Closed { from: site, link }).await;
    }
}

fn reject<T>(quic: &quinn::Connection, code: CloseCode, reason: &str) -> Option<T> {
    quic.close(code.wire().into(), reason.as_bytes());
    None
}

fn close_cause(
    quic: &quinn::Connection,
    read: Result<(), super::packets::TooLong>,
) -> (CloseCode, String) {
    match read {
        Ok(()) => (CloseCode::ProtocolError, end_reason(quic)),
        Err(super::packets::TooLong(bytes)) => {
            (CloseCode::FrameTooLarge, format!("oversized packet of {bytes} bytes"))
        }
    }
}
