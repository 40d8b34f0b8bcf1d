//! The service's HTTP layer: receives requests, and sends answers and notices when they are due.
//!
//! Knows no payment. Tested over loopback.

use super::notice::Notice;
use super::post::Post;
use super::request::Heard;
use super::service::{Answer, Now, Reply, Service};
use crate::exit::Failure;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{self, HeaderName};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::cell::RefCell;
use std::io::{Error, ErrorKind};
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio_rustls::TlsAcceptor;

/// An idle connection ends after this, as those of the real service do.
const IDLE: Duration = Duration::from_secs(8);
/// Longest body, bytes.
const BODY_MAX: usize = 64 << 10;
/// A request that is never answered keeps its connection for so long.
const SILENCE: Duration = Duration::from_secs(60);
/// How often due payer actions and refunds are booked, even without requests.
const LOOK: Duration = Duration::from_millis(50);

/// The HTTP server around the service.
pub(super) struct Server {
    pub(super) service: RefCell<Service>,
    pub(super) post: Post,
    pub(super) tls: Option<TlsAcceptor>,
    pub(super) failed: Notify,
}

fn now() -> Now {
    let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Now { at: Instant::now(), unix_ms: unix.as_millis() as u64 }
}

impl Server {
    /// Serves until the ledger fails.
    pub(super) async fn serve(self: &Rc<Self>, listener: TcpListener) -> Result<(), Failure> {
        let looking = Rc::clone(self);
        tokio::task::spawn_local(async move { looking.look().await });
        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok((stream, _)) => {
                        let server = Rc::clone(self);
                        tokio::task::spawn_local(async move { server.connection(stream).await });
                    }
                    // Too many open files: others end in time.
                    Err(_) => tokio::time::sleep(LOOK).await,
                },
                () = self.failed.notified() => {
                    return self.service.borrow_mut().failure.take().map_or(Ok(()), Err);
                }
            }
        }
    }

    /// Periodically books the state changes that are due.
    async fn look(self: Rc<Self>) {
        let mut look = tokio::time::interval(LOOK);
        look.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            look.tick().await;
            let passed = self.service.borrow_mut().pass(now().unix_ms);
            self.after(passed);
        }
    }

    /// Starts sending the queued notices. A failed ledger write stops the service.
    fn after(self: &Rc<Self>, written: bool) {
        if !written {
            self.failed.notify_one();
        }
        for (due, notice) in self.service.borrow_mut().leaving(Instant::now()) {
            tokio::task::spawn_local(Rc::clone(self).carry(due, notice));
        }
    }

    /// Sends a notice, as often as it takes.
    async fn carry(self: Rc<Self>, mut due: Instant, mut notice: Notice) {
        loop {
            tokio::time::sleep_until(due.into()).await;
            let headers = self.service.borrow().sign_notice(&notice, now());
            notice.tries += 1;
            let sent = Instant::now();
            let taken = match headers {
                Some(headers) => self.post.post(&notice.url, headers, &notice.body).await,
                None => false,
            };
            let taken = taken.then(|| sent.elapsed());
            let Some(wait) = self.service.borrow_mut().heard_back(&notice, taken) else { return };
            due = Instant::now() + wait;
        }
    }

    async fn connection(self: Rc<Self>, stream: TcpStream) {
        // Only an optimization, so a failure is ignored.
        let _ = stream.set_nodelay(true);
        match &self.tls {
            None => self.talk(stream).await,
            Some(tls) => {
                if let Ok(Ok(stream)) = tokio::time::timeout(IDLE, tls.accept(stream)).await {
                    self.talk(stream).await;
                }
            }
        }
    }

    async fn talk(self: &Rc<Self>, stream: impl AsyncRead + AsyncWrite + Unpin) {
        let service = service_fn(|request| self.handle(request));
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(IDLE);
        // Ignore the error: the peer sees that the connection ended.
        drop(http.serve_connection(TokioIo::new(stream), service).await);
    }

    async fn handle(
        self: &Rc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>, Error> {
        let (head, body) = request.into_parts();
        let body = Limited::new(body, BODY_MAX).collect().await.map_err(|_| unanswered())?;
        let body = body.to_bytes();
        let header = |name: &str| {
            head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
        };
        let heard = Heard {
            method: head.method.as_str(),
            url: head.uri.path_and_query().map_or("/", |url| url.as_str()),
            authorization: header("authorization"),
            serial: header("wechatpay-serial"),
            polite: !header("accept").is_empty() && !header("user-agent").is_empty(),
            body: &body,
        };
        match self.answer(&heard) {
            Answer::Reply(reply, after) => {
                // Even a zero sleep would cost a timer tick.
                if !after.is_zero() {
                    tokio::time::sleep(after).await;
                }
                response(reply)
            }
            Answer::Lost { ends } => {
                tokio::time::sleep(if ends { Duration::ZERO } else { SILENCE }).await;
                Err(unanswered())
            }
        }
    }

    fn answer(self: &Rc<Self>, heard: &Heard<'_>) -> Answer {
        let answer = self.service.borrow_mut().answer(heard, now());
        let written = self.service.borrow().failure.is_none();
        self.after(written);
        answer
    }
}

/// Ends the connection without an answer.
fn unanswered() -> Error {
    ErrorKind::ConnectionAborted.into()
}

fn response(reply: Reply) -> Result<Response<Full<Bytes>>, Error> {
    let html = reply.body.starts_with('<');
    let kind = if html { "text/html" } else { "application/json; charset=utf-8" };
    let mut response = Response::builder()
        .status(reply.status)
        .header(header::CONTENT_TYPE, kind)
        .header(HeaderName::from_static("keep-alive"), format!("timeout={}", IDLE.as_secs()));
    for (name, value) in reply.headers {
        response = response.header(name, value);
    }
    response.body(Full::new(Bytes::from(reply.body))).map_err(|_| unanswered())
}
