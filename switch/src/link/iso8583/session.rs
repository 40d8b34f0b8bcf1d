//! One connection to the host: sign-on, echoes, and frames in both directions.
//!
//! An error is the reason why the connection is closed.

use super::host::{Event, Link};
use crate::channel::HostTime;
use crate::channel::iso8583::{FRAME_MAX, Frame, Function, Incoming, MatchKey, Wire};
use crate::clock;
use crate::egress::Egress;
use crate::engine::input::Evidence;
use crate::engine::output::Send;
use crate::link::send_by::SendBy;
use crate::link::stream::{self, Stream};
use crate::queues::lease_gate::Fate;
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

/// Echoes in a row without an answer that close the connection.
const ECHOES_MAX: u32 = 2;
/// If nothing arrives for this long after a request, an extra echo tests the session.
const SUSPECT_AFTER: Duration = Duration::from_secs(3);
/// If that gets no response for this long, other sites should lead. The connection stays open,
/// because closing it would lose the purchases of a host that is only slow.
const SILENT_AFTER: Duration = Duration::from_secs(2);

/// The next step if the host keeps silent.
#[derive(Clone, Copy)]
enum Check {
    Echo,
    Report,
}

/// Something to write.
pub(super) enum Job {
    Request { send: Box<Send>, key: MatchKey, frame: Wire, until: SendBy },
    SignOff(oneshot::Sender<()>),
}

pub(super) struct Session {
    link: Rc<Link>,
    stream: Box<dyn Stream>,
    /// Room for the longest frame. Answers echo card numbers, so what was read is erased.
    buffer: Zeroizing<Vec<u8>>,
    filled: usize,
    /// When the frame in the buffer must be whole.
    frame_due: Option<Instant>,
    echo_due: Instant,
    /// Echoes sent since the host last showed that it works.
    echoes: u32,
    check: Option<(Instant, Check)>,
    /// The trace number of our last network message, and the code of its answer.
    network: (u32, Option<ShortText>),
}

/// What a frame asks of the session.
enum Heard {
    Nothing,
    /// The host has answered a request.
    Answer,
    /// It has answered a network message: trace number and code.
    Network(Option<u32>, ShortText),
    /// It has sent a message of its own, and gets this frame.
    Request(Option<Function>, Wire),
}

impl Session {
    /// Connects to the address at this place, and signs on.
    pub(super) async fn open(link: &Rc<Link>, at: usize, way: &mut Egress) -> Result<Self, String> {
        let (access, patience) = (&link.settings.access[at], link.settings.write_timeout);
        let greet = |tcp| stream::open(tcp, access, Arc::clone(&link.tls.borrow().host), patience);
        let mut session = Self {
            link: Rc::clone(link),
            stream: way.connect(Instant::now() + patience, greet).await?,
            buffer: vec![0; FRAME_MAX].into(),
            filled: 0,
            frame_due: None,
            echo_due: Instant::now(),
            echoes: 0,
            check: None,
            network: (0, None),
        };
        match link.acquirer.profile.sign_on {
            true => session.exchange(Function::SignOn).await?,
            false => session.put_off_echo(),
        }
        Ok(session)
    }

    /// Writes the jobs and reads the answers, until it signs off or another session takes over.
    pub(super) async fn run(
        mut self,
        number: u64,
        jobs: &mut UnboundedReceiver<Job>,
    ) -> Result<(), String> {
        loop {
            let due = self.frame_due.map_or(self.echo_due, |due| due.min(self.echo_due));
            let due = self.check.map_or(due, |(at, _)| at.min(due));
            tokio::select! {
                // A connection that has ended must get no purchase, and answers go before time-outs.
                biased;
                read = self.stream.read(&mut self.buffer[self.filled..]) => self.take(read).await?,
                () = sleep_until(due) => self.time_out().await?,
                job = jobs.recv() => match job {
                    Some(Job::Request { send, key, frame, until }) => {
                        // The site may have frozen, and lost the shard, during the vault's call.
                        match self.link.fate(&send, until) {
                            Some(Fate::Sent) => self.request(number, *send, key, &frame).await?,
                            Some(Fate::TooLate | Fate::Forgotten) => {
                                self.link.tell(Event::Evidence(send.operation, Evidence::NotSent));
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
        // The answers to this session's requests still come here.
        let until = Instant::now() + self.link.settings.reply_timeout;
        while self.read_before(until).await? {}
        Ok(())
    }

    async fn request(
        &mut self,
        number: u64,
        send: Send,
        key: MatchKey,
        frame: &[u8],
    ) -> Result<(), String> {
        if self.link.outstanding.borrow().is_taken(&key, &send) {
            let why = "a request was not sent: a pending one has the same match_fields";
            self.link.warn(why.into());
            self.link.tell(Event::Evidence(send.operation, Evidence::NotSent));
            return Ok(());
        }
        let now = Instant::now();
        self.link.outstanding.borrow_mut().insert(key, send, number, now);
        if self.link.acquirer.profile.has_network() {
            self.check.get_or_insert((now + SUSPECT_AFTER, Check::Echo));
        }
        self.write(frame).await
    }

    async fn time_out(&mut self) -> Result<(), String> {
        if self.frame_due.is_some_and(|due| due <= Instant::now()) {
            return Err("received a truncated frame".into());
        }
        match self.check.take_if(|(at, _)| *at <= Instant::now()) {
            Some((_, Check::Echo)) => {
                self.check = Some((Instant::now() + SILENT_AFTER, Check::Report));
                return self.write_network(Function::Echo).await;
            }
            Some((_, Check::Report)) => {
                self.link.warn("the acquirer responds neither to requests nor to an echo".into());
                self.link.is_silent.set(true);
                return Ok(());
            }
            None => {}
        }
        if !self.link.acquirer.profile.has_network() {
            self.put_off_echo();
            return Ok(());
        }
        if self.echoes == ECHOES_MAX {
            return Err(format!("{ECHOES_MAX} echo tests failed"));
        }
        (self.echoes, self.echo_due) = (self.echoes + 1, self.deadline());
        self.write_network(Function::Echo).await
    }

    /// Sends a network message, and waits for its approval.
    pub(super) async fn exchange(&mut self, function: Function) -> Result<(), String> {
        self.write_network(function).await?;
        let until = self.deadline();
        while self.network.1.is_none() && self.read_before(until).await? {}
        match self.network.1.ok_or("no response in time")?.as_str() {
            code if self.link.acquirer.profile.accepts(code) => Ok(()),
            code => Err(format!("the acquirer responded with code {code:?}")),
        }
    }

    async fn write_network(&mut self, function: Function) -> Result<(), String> {
        self.network = (self.link.network_trace(), None);
        let now = HostTime(clock::now().wall_us / 1_000);
        let frame = self.link.acquirer.network(function, self.network.0, now);
        self.write(&frame.map_err(|why| why.to_string())?).await
    }

    async fn write(&mut self, frame: &[u8]) -> Result<(), String> {
        let written = SendBy::after(self.link.settings.write_timeout).guard(async {
            self.stream.write_all(frame).await?;
            self.stream.flush().await
        });
        written.await.ok_or("timed out writing to the acquirer")?.map_err(|error| error.to_string())
    }

    /// Reads once; `false` if nothing came in time.
    async fn read_before(&mut self, until: Instant) -> Result<bool, String> {
        match timeout_at(until, self.stream.read(&mut self.buffer[self.filled..])).await {
            Ok(read) => self.take(read).await.map(|()| Instant::now() < until),
            Err(_) => Ok(false),
        }
    }

    /// Handles the frames that a read has completed.
    async fn take(&mut self, read: std::io::Result<usize>) -> Result<(), String> {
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
            match hear(&self.link, &frame) {
                Ok(heard) => self.follow(heard).await?,
                Err(why) => {
                    self.link.warn(format!("dropped a frame: {why}"));
                    self.link.tell(Event::Dropped);
                }
            }
        }
        self.buffer.copy_within(used..self.filled, 0);
        self.filled -= used;
        self.buffer[self.filled..][..used].zeroize();
        if self.filled > 0 && self.frame_due.is_none() {
            self.frame_due = Some(self.deadline());
        }
        Ok(())
    }

    async fn follow(&mut self, heard: Heard) -> Result<(), String> {
        match heard {
            Heard::Nothing => {}
            Heard::Answer => self.put_off_echo(),
            Heard::Network(trace, code) => {
                if trace == Some(self.network.0) {
                    self.network.1 = Some(code);
                }
                if self.link.acquirer.profile.accepts(code.as_str()) {
                    self.put_off_echo();
                }
            }
            Heard::Request(function, frame) => {
                self.write(&frame).await?;
                if function == Some(Function::SignOff) {
                    return Err("the acquirer has signed off".into());
                }
            }
        }
        Ok(())
    }

    fn put_off_echo(&mut self) {
        let pause = Duration::from_millis(self.link.acquirer.profile.echo_after_ms);
        (self.echoes, self.echo_due) = (0, Instant::now() + pause);
        self.check = None;
        self.link.is_silent.set(false);
    }

    fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_millis(self.link.acquirer.profile.echo_timeout_ms)
    }
}

/// Reads a frame. The error says why it is dropped, without its content.
fn hear(link: &Link, frame: &Frame<'_>) -> Result<Heard, String> {
    if frame.message.is_empty() {
        return Ok(Heard::Nothing);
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
        Ok(Heard::Request(function, response.map_err(|why| why.to_string())?))
    };
    match kind {
        Incoming::NetworkRequest => respond(profile.function(&message)),
        Incoming::NetworkResponse => Ok(Heard::Network(message.trace(), message.code())),
        Incoming::Objection { needs_response: true } if !link.settings.is_trial => respond(None),
        Incoming::Objection { .. } => Ok(Heard::Nothing),
        Incoming::Response => link
            .hear(&message)
            .map(|()| Heard::Answer)
            .ok_or_else(|| format!("the match_fields and terminal of a {mti:04} match no request")),
    }
}
