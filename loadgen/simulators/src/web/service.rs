//! What a simulated service adds to the frame.

use super::book::{News, Order, Terms};
use super::frame::Frame;
use super::message::{Answer, Headers, Notice, Now, Request};
use loadgen_common::Failure;
use serde::de::DeserializeOwned;
use std::path::Path;
use std::time::{Duration, Instant};

/// A payment service without its sockets.
pub(crate) trait Service: Sized + 'static {
    /// Its kind.
    const NAME: &'static str;
    /// The waits between the attempts of a notice, seconds.
    const REPEATED_S: &'static [u64];
    /// The keys of its file beside those of [`Head`](super::config::Head).
    type File: DeserializeOwned;
    /// An order, as the ledger keeps it.
    type Terms: Terms;

    /// Reads the keys that `file` names, relative to `path`.
    fn new(file: Self::File, path: &Path, frame: Frame<Self::Terms>) -> Result<Self, Failure>;

    fn frame(&mut self) -> &mut Frame<Self::Terms>;

    /// Answers a request, between [`Frame::begin`] and [`Frame::finish`].
    fn answer(&mut self, request: &Request<'_>, now: Now) -> Answer;

    /// As [`Self::answer`], with the certificate that the client has presented, in DER.
    fn answer_client(&mut self, request: &Request<'_>, _: Option<&[u8]>, now: Now) -> Answer {
        self.answer(request, now)
    }

    /// The service's own number of the paid order at this place of the book.
    fn number(order: &Order<Self::Terms>, at: u32) -> String;

    /// The notice that a change of the book causes, if any.
    fn notice(&self, news: News, now_ms: u64) -> Option<Notice>;

    /// The callback about an agreement that the same change has signed.
    fn signing_notice(&self, _: News, _now_ms: u64) -> Option<Notice> {
        None
    }

    /// The headers, with `Content-Type`, and the body of a notice's next attempt.
    fn sign(&self, notice: &Notice, now: Now) -> (Headers, String);

    /// Whether this answer acknowledges a notice.
    fn is_taken(status: u16, body: &[u8]) -> bool;

    /// Prints the lines that it adds to the summary at the end.
    fn print(&self) {}
}

/// The notices that are to leave, and when. A change is in the ledger before it is reported.
pub(crate) fn leaving<S: Service>(service: &mut S, now: Now) -> Vec<(Instant, Notice)> {
    if !service.frame().flush() {
        return Vec::new();
    }
    for news in std::mem::take(&mut service.frame().book.news) {
        let notice = service.notice(news, now.unix_ms);
        let signing = service.signing_notice(news, now.unix_ms);
        service.frame().notices.extend(notice.into_iter().chain(signing));
    }
    service.frame().leaving(now.at)
}

/// How long until a notice that was not taken is sent again; `None`: never.
pub(super) fn repeated_after<S: Service>(service: &mut S, notice: &Notice) -> Option<Duration> {
    let wait_s = S::REPEATED_S.get(usize::from(notice.tries).checked_sub(1)?)?;
    let wait = Duration::from_secs(*wait_s) / service.frame().plan.time_lapse;
    notice.forged.is_none().then_some(wait)
}
