//! The TCP servers of the simulated acquirer's host and vault, with optional mutual TLS.

use super::create::{HostFile, TlsFiles};
use super::host::{Action, Host, Output, Peer};
use super::wire::Dialect;
use crate::web::Serving;
use crate::web::message::{Reaction, Request};
use crate::web::server::{listen, now, serve_http};
use crate::{ChannelArgs, on_sighup};
use loadgen_common::config::{read, resolve_path};
use loadgen_common::tls::Credentials;
use loadgen_common::{Failure, Stop};
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_rustls::TlsAcceptor;

/// The interval between echoes, and the timeout for the handshake and the first message.
const ECHO_EVERY: Duration = Duration::from_secs(10);
/// A connection is closed after this many echoes without a response.
const ECHOES_MAX: u8 = 2;
/// The responses that are queued for a peer that does not read. Further ones are dropped.
const UNWRITTEN_MAX: usize = 65_536;
/// The pause after a failed `accept`, in which file descriptors may become free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Copy)]
enum Port {
    Host,
    Vault,
}

struct Server {
    host: RefCell<Host>,
    tls: Option<TlsAcceptor>,
    /// The first failure to write the ledger.
    failure: Cell<Option<Failure>>,
    failed: Notify,
}

/// Serves until `stop`, or until the ledger fails.
pub(super) fn serve<'a>(args: &'a ChannelArgs, stop: &'a Stop) -> Serving<'a> {
    Box::pin(async move {
        let file: HostFile = read(&args.config)?;
        let server = Rc::new(Server::new(&file, args)?);
        let (host, vault) = (listen(file.listen).await?, listen(file.vault).await?);
        let replanned = Rc::clone(&server);
        on_sighup(args, move |plan, seed| replanned.host.borrow_mut().set_plan(plan, seed));
        let [tcp, http] = if file.tls.is_some() { ["tls", "https"] } else { ["tcp", "http"] };
        println!(
            "ready: channel {} on {tcp}://{}, vault on {http}://{}",
            file.name, host.0, vault.0
        );
        tokio::select! {
            never = server.accept(host.1, Port::Host) => match never {},
            never = server.accept(vault.1, Port::Vault) => match never {},
            () = server.failed.notified() => {}
            () = stop.notified() => {}
        }
        let Host { book, violations, .. } = &*server.host.borrow();
        println!("book: {} purchases and refunds; protocol violations {violations}", book.len());
        server.failure.take().map_or(Ok(()), Err)
    })
}

impl Server {
    fn new(file: &HostFile, args: &ChannelArgs) -> Result<Self, Failure> {
        let is_local = file.listen.ip().is_loopback() && file.vault.ip().is_loopback();
        if file.tls.is_none() && !is_local {
            return Err(Failure::usage("tls is required unless the address is loopback"));
        }
        let tls = file.tls.as_ref().map(|files| acceptor(files, &args.config)).transpose()?;
        let dir = resolve_path(&args.config, &file.ledger_dir);
        let host = Host::open(&dir, file.terminals.clone(), args.fault_plan()?, args.seed)?;
        Ok(Self { host: RefCell::new(host), tls, failure: Cell::new(None), failed: Notify::new() })
    }

    /// Calls `act`, then flushes the ledger. Returns `None` if that fails: nothing may be sent.
    fn with_host<T>(&self, act: impl FnOnce(&mut Host) -> T) -> Option<T> {
        let mut host = self.host.borrow_mut();
        let done = act(&mut host);
        let Some(failure) = self.failure.take().or_else(|| host.ledger.flush().err()) else {
            return Some(done);
        };
        self.failure.set(Some(failure));
        self.failed.notify_one();
        None
    }

    async fn accept(self: &Rc<Self>, listener: TcpListener, port: Port) -> Infallible {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => drop(spawn_local(Rc::clone(self).handshake(stream, port))),
                Err(_) => sleep(ACCEPT_PAUSE).await,
            }
        }
    }

    /// Identifies the peer by its certificate or address, and serves its connection.
    async fn handshake(self: Rc<Self>, stream: TcpStream, port: Port) -> Option<()> {
        stream.set_nodelay(true).ok()?;
        let address = stream.peer_addr().ok()?.to_string();
        match &self.tls {
            None => self.connection(stream, address, port).await,
            Some(tls) => {
                let stream = timeout(ECHO_EVERY, tls.accept(stream)).await.ok()?.ok()?;
                let name = common_name(stream.get_ref().1.peer_certificates()?.first()?);
                self.connection(stream, name.unwrap_or(address), port).await;
            }
        }
        Some(())
    }

    async fn connection(
        self: &Rc<Self>,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        sender: String,
        port: Port,
    ) {
        if let Port::Vault = port {
            let respond = |request: &Request<'_>| {
                let (reply, after) = self.host.borrow_mut().vault(request);
                Reaction::Reply(reply, after)
            };
            return serve_http(stream, respond).await;
        }
        let (reader, writer) = tokio::io::split(stream);
        let (outbox, outputs) = mpsc::channel(UNWRITTEN_MAX);
        tokio::select! {
            _ = self.read(reader, sender, &outbox) => {}
            _ = write(writer, outputs) => {}
        }
    }

    /// Reads until the connection must end.
    async fn read(
        self: &Rc<Self>,
        mut reader: impl AsyncRead + Unpin,
        sender: String,
        outbox: &mpsc::Sender<Output>,
    ) -> Option<Infallible> {
        let (mut first, mut echo_at) = ([0; 3], Instant::now() + ECHO_EVERY);
        timeout_at(echo_at, reader.read_exact(&mut first)).await.ok()?.ok()?;
        let mut peer =
            Peer { sender, dialect: Dialect::detect(first), is_signed_on: false, echoes: 0 };
        let mut received = Vec::with_capacity(16 << 10);
        received.extend(first);
        loop {
            self.read_frames(&mut peer, &mut received, outbox)?;
            match timeout_at(echo_at, reader.read_buf(&mut received)).await {
                Ok(Ok(1..)) => {}
                Err(_) if peer.echoes < ECHOES_MAX => {
                    outbox.try_send(self.with_host(|host| host.echo(&mut peer, now()))?).ok()?;
                    echo_at = Instant::now() + ECHO_EVERY;
                }
                _ => return None,
            }
        }
    }

    /// Handles all complete frames. Returns `None` if the connection must be closed.
    fn read_frames(
        self: &Rc<Self>,
        peer: &mut Peer,
        received: &mut Vec<u8>,
        outbox: &mpsc::Sender<Output>,
    ) -> Option<()> {
        while let Ok(message) = peer.dialect.unframe(received) {
            let Some(message) = message else { return Some(()) };
            if !message.is_empty() {
                let action = self.with_host(|host| host.receive(peer, &message, now()))?;
                spawn_local(Rc::clone(self).respond(action, outbox.clone()));
            }
        }
        self.with_host(|host| {
            host.violation(&peer.sender, "a bad length or header".to_owned(), now())
        });
        None
    }

    /// Sends one response after its own delay, so responses can overtake each other.
    async fn respond(self: Rc<Self>, action: Action, outbox: mpsc::Sender<Output>) -> Option<()> {
        let output = match action {
            Action::Nothing => return None,
            Action::Respond(output) => output,
            Action::Execute(request, held) => {
                pause(held).await;
                self.with_host(|host| host.execute(&request, now()))??
            }
        };
        pause(output.after).await;
        outbox.try_send(output).ok()
    }
}

/// Writes until the connection must end.
async fn write(
    mut writer: impl AsyncWrite + Unpin,
    mut outputs: mpsc::Receiver<Output>,
) -> std::io::Result<()> {
    while let Some(output) = outputs.recv().await {
        writer.write_all(&output.bytes).await?;
        writer.flush().await?;
        if output.is_last {
            break;
        }
    }
    Ok(())
}

/// Sleeps unless `time` is zero, because even a zero sleep would cost a timer tick.
async fn pause(time: Duration) {
    if !time.is_zero() {
        sleep(time).await;
    }
}

fn acceptor(files: &TlsFiles, config: &Path) -> Result<TlsAcceptor, Failure> {
    let [cert, key, ca] =
        [&files.cert, &files.key, &files.ca].map(|path| resolve_path(config, path));
    Ok(Arc::new(Credentials::load(&cert, &key, &ca)?.tls_server()?).into())
}

fn common_name(certificate: &[u8]) -> Option<String> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Some(parsed.subject().iter_common_name().next()?.as_str().ok()?.to_owned())
}
