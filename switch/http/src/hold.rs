//! `Prefer: wait` (RFC 7240), and the GETs that are held until their payment or refund is final.
//!
//! A held GET sends one ordinary query, and then a long poll, which the leader holds until the
//! state changes. The poll is repeated if it returns before the state is final. Every response
//! carries the current state, so no change can be missed.

mod round;

use super::api_server::ApiServer;
use super::hangup::Hangup;
use axum::http::HeaderMap;
use protocol::client::{Client, ClientError, WithParts};
use protocol::code::{Code, RefundState};
use protocol::id::MchId;
use protocol::message::{Authorised, LongPoll, OrderReply, RefundReply};
use round::Round;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The longest that a GET is held. Load balancers wait a minute for a response.
const HOLD_MAX: Duration = Duration::from_secs(30);
/// The extra time allowed for the response that a site sends at the end of the wait.
const GRACE: Duration = Duration::from_millis(250);
/// How long a site holds a query if a long poll is not possible.
pub(super) const ROUND_MS: u32 = 2_000;
/// The least time between queries. A busy site responds to a long poll at once, and must get no
/// more of them than from a caller that obeys `Retry-After`.
const ROUND_MIN: Duration = Duration::from_secs(1);

/// Parses `Prefer: wait=SECONDS`.
pub(super) fn preferred_wait(headers: &HeaderMap) -> Option<Duration> {
    preferred(headers, "wait")
}

/// Parses `Prefer: wait-for-offer=SECONDS`, a wait that also ends when the payer must act.
pub(super) fn preferred_offer_wait(headers: &HeaderMap) -> Option<Duration> {
    preferred(headers, "wait-for-offer")
}

fn preferred(headers: &HeaderMap, wanted: &str) -> Option<Duration> {
    let values = headers.get_all("prefer").iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).find_map(|preference| {
        let (name, value) = preference.split(';').next()?.split_once('=')?;
        let seconds = value.trim().trim_matches('"').parse().ok()?;
        name.trim().eq_ignore_ascii_case(wanted).then(|| Duration::from_secs(seconds))
    })
}

/// Returns the time until which a GET that begins now may be held.
pub(super) fn deadline(wait: Option<Duration>) -> Instant {
    Instant::now() + wait.unwrap_or_default().min(HOLD_MAX)
}

/// A site's response about a payment or a refund.
pub(super) trait StateReply {
    fn code(&self) -> Code;
    /// Returns the state's value on the wire.
    fn state(&self) -> u8;
    fn is_final(&self) -> bool;
}

impl StateReply for WithParts<OrderReply> {
    fn code(&self) -> Code {
        self.reply.code
    }

    fn state(&self) -> u8 {
        self.reply.state.wire()
    }

    fn is_final(&self) -> bool {
        // Do not wait on an authorised payment: only the caller's own request or expiry changes it.
        self.reply.state.is_final() || Authorised::of(self.parts()).is_some()
    }
}

/// A response for a caller that waits only until the payer must act.
struct ForOffer(WithParts<OrderReply>);

impl StateReply for ForOffer {
    fn code(&self) -> Code {
        self.0.code()
    }

    fn state(&self) -> u8 {
        self.0.state()
    }

    fn is_final(&self) -> bool {
        self.0.is_final() || self.0.reply.state == protocol::code::OrderState::WaitPayer
    }
}

impl StateReply for RefundReply {
    fn code(&self) -> Code {
        self.code
    }

    fn state(&self) -> u8 {
        self.state.wire()
    }

    fn is_final(&self) -> bool {
        matches!(self.state, RefundState::Success | RefundState::Failed)
    }
}

impl StateReply for WithParts<RefundReply> {
    fn code(&self) -> Code {
        self.reply.code
    }

    fn state(&self) -> u8 {
        self.reply.state()
    }

    fn is_final(&self) -> bool {
        self.reply.is_final()
    }
}

/// Long-polls with `watch` until the state is final, the time is up, the caller hangs up or the
/// server stops. Returns the newest known state, even if a poll fails.
pub(super) async fn await_final<T: StateReply, F: Future<Output = Result<T, ClientError>>>(
    server: &ApiServer,
    mch_id: MchId,
    until: Instant,
    hangup: &Hangup,
    mut latest: T,
    watch: impl Fn(Arc<Client>, LongPoll) -> F,
) -> T {
    if latest.code() != Code::Ok || latest.is_final() || Instant::now() >= until {
        return latest;
    }
    let Some(_permit) = server.held_requests.take(mch_id) else { return latest };
    let rounds = async {
        let mut next = Instant::now();
        while !latest.is_final() {
            sleep_until(next.min(until)).await;
            let now = Instant::now();
            if now >= until {
                break;
            }
            next = now + ROUND_MIN;
            let client = server.client.acquire_now();
            let round = Round::start(server.long_polls.take(mch_id), &client, until - now);
            let poll = LongPoll { hold_ms: round.hold_ms, known_state: latest.state() };
            let response = watch(client, poll).await;
            round.finish();
            match response {
                Ok(newer) if newer.code() == Code::Ok => latest = newer,
                Ok(rejection) if !rejection.code().retryable() => break,
                _ => {}
            }
        }
    };
    tokio::select! {
        () = rounds => {}
        () = sleep_until(until + GRACE) => {}
        () = hangup.wait() => {}
        () = server.stopped() => {}
    }
    latest
}

/// As [`await_final`], but only until the payer must act.
pub(super) async fn await_offer<F>(
    server: &ApiServer,
    mch_id: MchId,
    until: Instant,
    hangup: &Hangup,
    latest: WithParts<OrderReply>,
    watch: impl Fn(Arc<Client>, LongPoll) -> F,
) -> WithParts<OrderReply>
where
    F: Future<Output = Result<WithParts<OrderReply>, ClientError>>,
{
    let watch = |client, poll| {
        let next = watch(client, poll);
        async move { next.await.map(ForOffer) }
    };
    await_final(server, mch_id, until, hangup, ForOffer(latest), watch).await.0
}

/// Limits concurrent requests, overall and per merchant.
#[derive(Clone)]
pub(super) struct Limiter {
    total_max: usize,
    per_merchant_max: usize,
    usage: Arc<Mutex<Usage>>,
}

#[derive(Default)]
struct Usage {
    total: usize,
    per_merchant: HashMap<MchId, usize>,
}

/// Counts one request against its limits, until it is dropped.
pub(super) struct RequestPermit(Limiter, MchId);

impl Limiter {
    /// Leaves half of the connections to payments, and half of the permits to other merchants.
    pub(super) fn for_connections(connections: usize) -> Self {
        let total_max = connections / 2;
        Self::new(total_max, total_max / 2)
    }

    pub(super) fn new(total_max: usize, per_merchant_max: usize) -> Self {
        Self { total_max, per_merchant_max, usage: Arc::default() }
    }

    pub(super) fn count(&self) -> usize {
        self.usage().total
    }

    pub(super) fn take(&self, mch_id: MchId) -> Option<RequestPermit> {
        let mut usage = self.usage();
        let own = usage.per_merchant.get(&mch_id).copied().unwrap_or(0);
        if usage.total >= self.total_max || own >= self.per_merchant_max {
            return None;
        }
        usage.total += 1;
        usage.per_merchant.insert(mch_id, own + 1);
        Some(RequestPermit(self.clone(), mch_id))
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        let mut usage = self.0.usage();
        usage.total -= 1;
        if let Some(own @ 2..) = usage.per_merchant.remove(&self.1) {
            usage.per_merchant.insert(self.1, own - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_is_found_among_other_preferences_and_bounded() {
        let cases = [
            ("wait=5", Some(5)),
            ("respond-async, Wait = \"7\"; x=1", Some(7)),
            ("wait=99999999999", Some(99_999_999_999)),
            ("wait=-1", None),
            ("handling=3", None),
        ];
        for (text, seconds) in cases {
            let mut headers = HeaderMap::new();
            headers.insert("prefer", text.parse().unwrap());
            assert_eq!(preferred_wait(&headers), seconds.map(Duration::from_secs), "{text}");
        }
        assert!(deadline(Some(Duration::MAX)) <= Instant::now() + Duration::from_secs(30));
    }

    #[test]
    fn one_merchant_leaves_permits_to_others_and_all_are_released() {
        assert_eq!(Limiter::for_connections(16).total_max, 8);
        let limiter = Limiter::for_connections(16_384);
        let fill = |name: &str| -> Vec<_> {
            let mch_id = MchId::parse(name.as_bytes()).unwrap();
            std::iter::from_fn(|| limiter.take(mch_id)).collect()
        };
        let mut permits = ["a", "b", "c"].map(fill);
        assert_eq!(permits.each_ref().map(Vec::len), [4_096, 4_096, 0]);
        permits[0].truncate(4_090);
        assert_eq!(["b", "a", "c"].map(|name| fill(name).len()), [0, 6, 6]);
        drop(permits);
        assert_eq!((limiter.count(), limiter.usage().per_merchant.len()), (0, 0));
    }
}
