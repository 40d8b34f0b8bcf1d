//! Subscriptions to outcome events. One task per site reads that site's event stream and reopens it
//! when it is lost. A [`Subscription`] merges the streams.

use super::error::ClientError;
use super::reply::WithParts;
use super::sites::{Shared, jitter};
use crate::code::Code;
use crate::frame::{self, BODY_MAX, HEADER_LEN, Header};
use crate::message::{Ack, DeliveryAttempt, DeliveryCause, ErrorFrame, Event, kind};
use bytes::{Buf, BytesMut};
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Shortest and longest pause between attempts to subscribe again.
const BACK_OFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
/// Events read ahead for each site, so that a burst costs one task switch. The rest wait in their
/// streams.
const BUFFERED: usize = 256;

/// A subscription to outcome events at every site; each site sends the events of the shards that it
/// leads. Events come at least once: store an event durably, then acknowledge it. After a lost
/// connection the client subscribes again. The subscription ends with the client.
pub struct Subscription {
    shared: Arc<Shared>,
    messages: mpsc::Receiver<SiteMessage>,
    /// Messages received while waiting for the first site; later calls handle them.
    early: VecDeque<SiteMessage>,
    /// Where acknowledgements go, by site in the order of the settings.
    acks: Vec<Option<AckSender>>,
    /// The sites' tasks, which are aborted when the subscription is dropped.
    _readers: JoinSet<()>,
}

/// Names an event and the site that sent it. If an event comes twice, use the later receipt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    event_id: u64,
    site: usize,
}

/// A message from a site's task.
enum SiteMessage {
    Opened(usize, AckSender),
    Event(usize, WithParts<Event>),
    Lost(usize),
    Rejected(Code),
}

impl Subscription {
    /// Starts to open a stream at every site, with these pings and a request of this kind.
    pub(super) fn start(shared: &Arc<Shared>, request: u8, pings: &[u8]) -> Self {
        let sites = shared.config.sites.len();
        let (sender, messages) = mpsc::channel(sites * BUFFERED);
        let mut readers = JoinSet::new();
        for site in 0..sites {
            readers.spawn(follow(
                Arc::clone(shared),
                site,
                request,
                pings.to_vec(),
                sender.clone(),
            ));
        }
        Self {
            shared: Arc::clone(shared),
            messages,
            early: VecDeque::new(),
            acks: (0..sites).map(|_| None).collect(),
            _readers: readers,
        }
    }

    /// Opens a stream at every site, and returns when the first site has accepted it.
    pub(super) async fn open(shared: &Arc<Shared>) -> Result<Self, ClientError> {
        let mut subscription = Self::start(shared, kind::SUBSCRIBE, &[]);
        let first = subscription.receive().await?;
        subscription.early.push_back(first);
        match subscription.early.front() {
            Some(SiteMessage::Rejected(code)) => Err(ClientError::Refused(*code)),
            _ => Ok(subscription),
        }
    }

    /// The next event of any site, and the receipt that acknowledges it. Waits for connections
    /// when there are none. Cancel-safe.
    ///
    /// # Errors
    /// [`ClientError::Refused`]: a site does not let this gateway subscribe. The client keeps
    /// listening to the other sites and retries that one. [`ClientError::ShutDown`]: the client is
    /// gone.
    pub async fn next(&mut self) -> Result<(WithParts<Event>, Receipt), ClientError> {
        loop {
            let message = match self.early.pop_front() {
                Some(message) => message,
                None => self.receive().await?,
            };
            match message {
                SiteMessage::Opened(site, acks) => self.set_stream(site, Some(acks)),
                SiteMessage::Lost(site) => self.set_stream(site, None),
                SiteMessage::Rejected(code) => return Err(ClientError::Refused(code)),
                SiteMessage::Event(site, event) => {
                    let receipt = Receipt { event_id: event.reply.event_id, site };
                    return Ok((event, receipt));
                }
            }
        }
    }

    /// Acknowledges a durably stored event to the site that sent it. The event may still come
    /// again. Cancel-safe.
    ///
    /// # Errors
    /// [`ClientError::ConnectionLost`]: the event will come again.
    pub async fn acknowledge(&mut self, receipt: Receipt) -> Result<(), ClientError> {
        let acks = self.stream(receipt).ok_or(ClientError::ConnectionLost)?;
        acks.acknowledge(receipt.event_id).await.ok_or(ClientError::ConnectionLost)
    }

    /// Reports a request to a stored webhook, with the cause of a failure. Call it before the
    /// acknowledgement. Cancel-safe.
    ///
    /// # Errors
    /// [`ClientError::ConnectionLost`]: the report is lost.
    pub async fn report(
        &mut self,
        receipt: Receipt,
        attempt: &DeliveryAttempt,
        cause: Option<DeliveryCause>,
    ) -> Result<(), ClientError> {
        self.buffer_report(receipt, attempt, cause);
        self.flush(receipt).await
    }

    /// Adds a report to the next [`Self::flush`].
    pub fn buffer_report(
        &mut self,
        receipt: Receipt,
        attempt: &DeliveryAttempt,
        cause: Option<DeliveryCause>,
    ) {
        if let Some(acks) = self.stream(receipt) {
            let start = frame::begin(&mut acks.unsent, kind::PING, acks.correlation);
            attempt.encode_ping(cause, &mut acks.unsent);
            frame::end(&mut acks.unsent, start);
        }
    }

    /// Adds an acknowledgement to the next [`Self::flush`]. One write for many is much cheaper.
    pub fn buffer_acknowledgement(&mut self, receipt: Receipt) {
        if let Some(acks) = self.stream(receipt) {
            let ack = Ack { event_id: receipt.event_id };
            ack.encode_frame(acks.correlation, &mut acks.unsent);
        }
    }

    /// Writes all that is buffered for the site of this receipt. Call it for each buffered receipt
    /// before reading more events. Cancel-safe.
    ///
    /// # Errors
    /// [`ClientError::ConnectionLost`]: the event may come again.
    pub async fn flush(&mut self, receipt: Receipt) -> Result<(), ClientError> {
        let acks = self.stream(receipt).ok_or(ClientError::ConnectionLost)?;
        acks.flush().await.ok_or(ClientError::ConnectionLost)
    }

    fn stream(&mut self, receipt: Receipt) -> Option<&mut AckSender> {
        self.acks.get_mut(receipt.site)?.as_mut()
    }

    async fn receive(&mut self) -> Result<SiteMessage, ClientError> {
        if self.shared.stopped() {
            // Messages that were already read can still be delivered.
            return self.messages.try_recv().map_err(|_| ClientError::ShutDown);
        }
        self.messages.recv().await.ok_or(ClientError::ShutDown)
    }

    /// Replaces a site's stream. The site sends the old one's unacknowledged events again.
    fn set_stream(&mut self, site: usize, acks: Option<AckSender>) {
        if let Some(slot) = self.acks.get_mut(site) {
            *slot = acks;
        }
    }
}

/// Keeps an event stream open at one site and forwards its events, until the subscription or the
/// client ends.
async fn follow(
    shared: Arc<Shared>,
    site: usize,
    request: u8,
    pings: Vec<u8>,
    sender: mpsc::Sender<SiteMessage>,
) {
    let mut changes = shared.changes.subscribe();
    let mut back_off = BACK_OFF.0;
    let mut rejected_on = Weak::new();
    while !shared.stopped() {
        changes.borrow_and_update();
        let conn = shared.usable_conn(site);
        let Some(conn) = conn.filter(|conn| !Arc::downgrade(conn).ptr_eq(&rejected_on)) else {
            // The sender lives as long as `shared`.
            drop(changes.changed().await);
            continue;
        };
        let correlation = shared.pending.correlation();
        let opening = open(&conn.quic, request, &pings, correlation);
        let message = match timeout(shared.config.connect_timeout, opening).await {
            Ok(Ok((acks, events))) => {
                if sender.send(SiteMessage::Opened(site, acks)).await.is_err() {
                    return;
                }
                if forward(site, events, &sender).await {
                    back_off = BACK_OFF.0;
                }
                Some(SiteMessage::Lost(site))
            }
            Ok(Err(Some(code))) if !code.retryable() => {
                back_off = BACK_OFF.1;
                // Only a restart changes a site's version or its gateways.
                if request == kind::SUBSCRIBE_WEBHOOKS {
                    rejected_on = Arc::downgrade(&conn);
                }
                Some(SiteMessage::Rejected(code))
            }
            Ok(Err(_)) | Err(_) => None,
        };
        if let Some(message) = message
            && sender.send(message).await.is_err()
        {
            return;
        }
        sleep(jitter(back_off)).await;
        back_off = (back_off * 2).min(BACK_OFF.1);
    }
}

/// Forwards events until the stream or the subscription ends. Returns whether any came.
async fn forward(site: usize, mut events: Events, sender: &mpsc::Sender<SiteMessage>) -> bool {
    let mut any = false;
    while let Some(event) = events.next().await {
        any = true;
        if sender.send(SiteMessage::Event(site, event)).await.is_err() {
            break;
        }
    }
    any
}

/// Subscribes on a stream of its own. `Err(None)`: the connection is lost or the peer
/// speaks another protocol.
async fn open(
    quic: &quinn::Connection,
    request: u8,
    pings: &[u8],
    correlation: u64,
) -> Result<(AckSender, Events), Option<Code>> {
    let (send, recv) = quic.open_bi().await.map_err(|_| None)?;
    let mut acks = AckSender { send, correlation, unsent: pings.to_vec() };
    let mut events = Events { recv, partial: BytesMut::new() };
    let start = frame::begin(&mut acks.unsent, request, correlation);
    frame::end(&mut acks.unsent, start);
    acks.flush().await.ok_or(None)?;
    let (header, body) = loop {
        let (header, body) = events.frame().await.ok_or(None)?;
        if header.kind != kind::PING | kind::REPLY {
            break (header, body);
        }
    };
    let code = match header.kind {
        kind::ERROR => ErrorFrame::decode(&body).ok().map(|error| error.code),
        _ if header.kind == request | kind::REPLY => {
            body.first_chunk().copied().map(u16::from_le_bytes).and_then(Code::from_wire)
        }
        _ => None,
    };
    match code {
        Some(Code::Ok) => Ok((acks, events)),
        other => Err(other),
    }
}

/// The sending half of a site's event stream, which carries acknowledgements and reports.
struct AckSender {
    send: quinn::SendStream,
    correlation: u64,
    /// Acknowledgements not written yet, so that writing may be cancelled at any point.
    unsent: Vec<u8>,
}

impl AckSender {
    /// Writes an acknowledgement, after any that a cancelled call left unsent.
    async fn acknowledge(&mut self, event_id: u64) -> Option<()> {
        self.flush().await?;
        Ack { event_id }.encode_frame(self.correlation, &mut self.unsent);
        self.flush().await
    }

    async fn flush(&mut self) -> Option<()> {
        while !self.unsent.is_empty() {
            let written = self.send.write(&self.unsent).await.ok()?;
            self.unsent.drain(..written);
        }
        Some(())
    }
}

/// The receiving half of a site's event stream.
struct Events {
    recv: quinn::RecvStream,
    /// Buffered bytes: at most one frame and one chunk.
    partial: BytesMut,
}

impl Events {
    /// The next event; `None` when the stream is at its end.
    async fn next(&mut self) -> Option<WithParts<Event>> {
        loop {
            let (header, body) = self.frame().await?;
            if header.kind == kind::EVENT {
                // An event that cannot be read is not acknowledged: it comes
                // again, also to a client that understands it.
                if let Ok(event) = Event::decode_with_parts(&body) {
                    return Some(WithParts::from_decoded(event));
                }
            }
        }
    }

    async fn frame(&mut self) -> Option<(Header, BytesMut)> {
        loop {
            if let Some((head, rest)) = self.partial.split_first_chunk::<HEADER_LEN>() {
                let header = Header::decode(head).ok()?;
                let length = header.length as usize;
                if rest.len() >= length {
                    self.partial.advance(HEADER_LEN);
                    return Some((header, self.partial.split_to(length)));
                }
            }
            let chunk = self.recv.read_chunk(BODY_MAX, true).await.ok()??;
            self.partial.extend_from_slice(&chunk.bytes);
        }
    }
}
