//! One connection to the acquirer's host: sign-on, echo tests, and reading and writing frames.
//!
//! Any error that a [`Session`] method returns closes the connection.

use super::host::{Event, HostLink};
use crate::channel::HostTime;
use crate::channel::iso8583::{FRAME_MAX, Frame, Function, Incoming, MatchKey, Wire};
use crate::clock;
use crate::egress::Egress;
use crate::engine::input::Evidence;
use crate::engine::output::Send;
use crate::link::send_by::SendBy;
use crate::link::stream::{self, Stream};
use crate::queues::lease_gate::GateDecision;
use protocol::id::ShortText;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep_until, timeout_at};
use zeroize::{Zeroize, Zeroizing};

/// The connection closes after this many consecutive echo tests without a response.
const ECHOES_MAX: u32 = 2;
/// If nothing arrives for this long after a request, an extra echo tests the session.
const SUSPECT_AFTER: Duration = Duration::from_secs(3);
/// If that echo gets no response for this long, the host is reported as silent, so that other sites
/// lead the shards. The connection stays open, because a host that is only slow will still respond
/// on it.
const SILENT_AFTER: Duration = Duration::from_secs(2);

/// The next step if the host stays silent.
#[derive(Clone, Copy)]
enum SilenceStep {
    Echo,
    Report,
}

/// A message that waits to be written.
pub(super) enum Job {
    Request { send: Box<Send>, key: MatchKey, frame: Wire, until: SendBy },
    SignOff(oneshot::Sender<()>),
}

pub(super) struct Session {
    link: Rc<HostLink>,
    stream: Box<dyn Stream>,
    /// Holds the longest frame. Responses echo card numbers, so handled bytes are erased.
    buffer: Zeroizing<Vec<u8>>,
    filled: usize,
    /// The deadline for receiving the rest of a partial frame.
    frame_due: Option<Instant>,
    echo_due: Instant,
    /// Echoes sent since the host last showed that it works.
    echoes: u32,
    on_silence: Option<(Instant, SilenceStep)>,
    /// The trace number of our last network management message, and its response code.
    last_network: (u32, Option<ShortText>),
}

/// What a received frame means for the session.
enum Received {
    Nothing,
    /// A response to a financial request.
    Response,
    /// A response to a network management message: its trace number and response code.
    Network(Option<u32>, ShortText),
    /// A request from the host, and the frame to respond with.
    Request(Option<Function>, Wire),
}

impl Session {
    /// Connects to the address with index `at`, and signs on.
    pub(super) async fn open(
        link: &Rc<HostLink>,
        at: usize,
        egress: &mut Egress,
    ) -> Result<Self, String> {
        let (access, timeout) = (&link.settings.access[at], link.settings.write_timeout);
        let handshake =
            |tcp| stream::open(tcp, access, Arc::clone(&link.tls.borrow().host), timeout);
        let mut session = Self {
            link: Rc::clone(link),
            stream: egress.connect(Instant::now() + timeout, handshake).await?,
            buffer: vec![0; FRAME_MAX].into(),
            filled: 0,
            frame_due: None,
            echo_due: Instant::now(),
            echoes: 0,
            on_silence: None,
            last_network: (0, None),
        };
        match link.acquirer.profile.sign_on {
            true => session.exchange(Function::SignOn).await?,
            false => session.postpone_echo(),
        }
        Ok(session)
    }

    /// Writes jobs and reads responses, until it signs off or another session replaces it.
    pub(super) async fn run(
        mut self,
        session_id: u64,
        jobs: &mut UnboundedReceiver<Job>,
    ) -> Result<(), String> {
        loop {
            let due = self.frame_due.map_or(self.echo_due, |due| due.min(self.echo_due));
            let due = self.on_silence.map_or(due, |(at, _)| at.min(due));
            tokio::select! {
                // Read first, to detect a closed connection before writing a purchase to it, and to
                // handle a waiting response before its timer.
                biased;
                read = self.stream.read(&mut self.buffer[self.filled..]) => self.on_read(read).await?,
                () = sleep_until(due) => self.on_timer().await?,
                job = jobs.recv() => match job {
                    Some(Job::Request { send, key, frame, until }) => {
                        // The site may have frozen, and lost the shard, during the vault call.
                        match self.link.check_gate(&send, until) {
                            Some(GateDecision::Pass) => self.write_request(session_id, *send, key, &frame).await?,
                            Some(GateDecision::TooLate | GateDecision::StaleTerm) => {
                                self.link.emit(Event::Evidence(send.operation, Evidence::NotSent));
                            }
                            None => {
                                let job = Job::Request { send, key, frame, until };
                                spawn_local(Rc::clone(&self.link).queue_later(job));
                            }
                        }
                    }
                    Some(Job::SignOff(_done)) => return self.exchange(Function::SignOff).await,
                    None => break,
                },
            }
        }
        // Responses to this session's requests still arrive on this connection.
        let until = Instant::now() + self.link.settings.reply_timeout;
        while self.read_before(until).await? {}
        Ok(())
    }

    async fn write_request(
        &mut self,
        session_id: u64,
        send: Send,
        key: MatchKey,
        frame: &[u8],
    ) -> Result<(), String> {
        if self.link.outstanding.borrow().collides(&key, &send) {
            let why = "a request was not sent: a pending one has the same match_fields";
            self.link.warn(why.into());
            self.link.emit(Event::Evidence(send.operation, Evidence::NotSent));
            return Ok(());
        }
        let now = Instant::now();
        self.link.outstanding.borrow_mut().insert(key, send, session_id, now);
        if self.link.acquirer.profile.has_network() {
            self.on_silence.get_or_insert((now + SUSPECT_AFTER, SilenceStep::Echo));
        }
        self.write(frame).await
    }

    async fn on_timer(&mut self) -> Result<(), String> {
        if self.frame_due.is_some_and(|due| due <= Instant::now()) {
            return Err("received a truncated frame".into());
        }
        match self.on_silence.take_if(|(at, _)| *at <= Instant::now()) {
            Some((_, SilenceStep::Echo)) => {
                self.on_silence = Some((Instant::now() + SILENT_AFTER, SilenceStep::Report));
                return self.write_network(Function::Echo).await;
            }
            Some((_, SilenceStep::Report)) => {
                self.link.warn("the acquirer responds neither to requests nor to an echo".into());
                self.link.is_silent.set(true);
                return Ok(());
            }
            None => {}
        }
        if !self.link.acquirer.profile.has_network() {
            self.postpone_echo();
            return Ok(());
        }
        if self.echoes == ECHOES_MAX {
            return Err(format!("{ECHOES_MAX} echo tests failed"));
        }
        (self.echoes, self.echo_due) = (self.echoes + 1, self.echo_deadline());
        self.write_network(Function::Echo).await
    }

    /// Sends a network message, and waits for its approval.
    pub(super) async fn exchange(&mut self, function: Function) -> Result<(), String> {
        self.write_network(function).await?;
        let until = self.echo_deadline();
        while self.last_network.1.is_none() && self.read_before(until).await? {}
        match self.last_network.1.ok_or("no response in time")?.as_str() {
            code if self.link.acquirer.profile.accepts(code) => Ok(()),
            code => Err(format!("the acquirer responded with code {code:?}")),
        }
    }

    async fn write_network(&mut self, function: Function) -> Result<(), String> {
        self.last_network = (self.link.network_trace(), None);
        let now = HostTime(clock::now().wall_us / 1_000);
        let frame = self.link.acquirer.network(function, self.last_network.0, now);
        self.write(&frame.map_err(|why| why.to_string())?).await
    }

    async fn write(&mut self, frame: &[u8]) -> Result<(), String> {
        let written = SendBy::after(self.link.settings.write_timeout).guard(async {
            self.stream.write_all(frame).await?;
            self.stream.flush().await
        });
        written.await.ok_or("timed out writing to the acquirer")?.map_err(|error| error.to_string())
    }

    /// Reads once. Returns `false` if the deadline has passed.
    async fn read_before(&mut self, until: Instant) -> Result<bool, String> {
        match timeout_at(until, self.stream.read(&mut self.buffer[self.filled..])).await {
            Ok(read) => self.on_read(read).await.map(|()| Instant::now() < until),
            Err(_) => Ok(false),
        }
    }

    /// Handles the frames that a read has completed.
    async fn on_read(&mut self, read: std::io::Result<usize>) -> Result<(), String> {
        match read.map_err(|error| error.to_string())? {
            0 if self.filled > 0 => return Err("received a truncated frame".into()),
            0 => return Err("the acquirer closed the connection".into()),
            count => self.filled += count,
        }
        let mut used = 0;
        loop {
            let split = self.link.acquirer.profile.split(&self.buffer[used..self.filled]);
            let Some(frame) = split.map_err(|why| why.to_string())? else { break };
            (used, self.frame_due) = (used + frame.size, None);
            match dispatch(&self.link, &frame) {
                Ok(received) => self.handle(received).await?,
                Err(why) => {
                    self.link.warn(format!("dropped a frame: {why}"));
                    self.link.emit(Event::FrameDropped);
                }
            }
        }
        self.buffer.copy_within(used..self.filled, 0);
        self.filled -= used;
        self.buffer[self.filled..][..used].zeroize();
        if self.filled > 0 && self.frame_due.is_none() {
            self.frame_due = Some(self.echo_deadline());
        }
        Ok(())
    }

    async fn handle(&mut self, received: Received) -> Result<(), String> {
        match received {
            Received::Nothing => {}
            Received::Response => self.postpone_echo(),
            Received::Network(trace, code) => {
                if trace == Some(self.last_network.0) {
                    self.last_network.1 = Some(code);
                }
                if self.link.acquirer.profile.accepts(code.as_str()) {
                    self.postpone_echo();
                }
            }
            Received::Request(function, frame) => {
                self.write(&frame).await?;
                if function == Some(Function::SignOff) {
                    return Err("the acquirer has signed off".into());
                }
            }
        }
        Ok(())
    }

    fn postpone_echo(&mut self) {
        let pause = Duration::from_millis(self.link.acquirer.profile.echo_after_ms);
        (self.echoes, self.echo_due) = (0, Instant::now() + pause);
        self.on_silence = None;
        self.link.is_silent.set(false);
    }

    fn echo_deadline(&self) -> Instant {
        Instant::now() + Duration::from_millis(self.link.acquirer.profile.echo_timeout_ms)
    }
}

/// Decodes and dispatches a frame. An error says why it is dropped, without its content.
fn dispatch(link: &HostLink, frame: &Frame<'_>) -> Result<Received, String> {
    if frame.message.is_empty() {
        return Ok(Received::Nothing);
    }
    let profile = &link.acquirer.profile;
    let mti = profile.message_type(frame.message).map_err(|why| why.to_string())?;
    let (kind, message) =
        (Incoming::of(mti), profile.decode(frame.message).map_err(|why| why.to_string()));
    if let Incoming::Objection { .. } = kind {
        link.report_objection(
            mti,
            &message.as_ref().map_or_else(String::clone, |it| profile.identify(it)),
        );
    }
    let message = message?;
    let respond = |function| {
        let response = link.acquirer.acknowledge(frame.header, &message);
        Ok(Received::Request(function, response.map_err(|why| why.to_string())?))
    };
    match kind {
        Incoming::NetworkRequest => respond(profile.function(&message)),
        Incoming::NetworkResponse => Ok(Received::Network(message.trace(), message.code())),
        Incoming::Objection { needs_response: true } if !link.settings.is_trial => respond(None),
        Incoming::Objection { .. } => Ok(Received::Nothing),
        Incoming::Response => link
            .on_response(&message)
            .map(|()| Received::Response)
            .ok_or_else(|| format!("the match_fields and terminal of a {mti:04} match no request")),
    }
}
