//! `Prefer: wait` (RFC 7240), and the GETs that are held until their payment or refund is final.
//!
//! A held GET is one ordinary query and one long poll, which the leader holds until the state
//! changes. It is repeated only if a site responds early. No events are involved, so none can be
//! missed: every response is the current state.

mod round;

use super::front::Front;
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

/// The longest that a GET is held. Load balancers give an answer a minute.
const HOLD_MAX: Duration = Duration::from_secs(30);
/// Time for the response that a site sends at the end of the wait.
const GRACE: Duration = Duration::from_millis(250);
/// How long a site holds a query if a long poll is not possible.
pub(super) const ROUND_MS: u32 = 2_000;
/// The least time from one query to the next. A site that does not keep them, as earlier versions
/// do not, gets no more than from a caller that obeys `Retry-After`.
const ROUND_MIN: Duration = Duration::from_secs(1);

/// The seconds of `Prefer: wait=SECONDS`.
pub(super) fn preferred_wait(headers: &HeaderMap) -> Option<Duration> {
    preferred(headers, "wait")
}

/// The seconds of `Prefer: wait-for-offer=SECONDS`, which also ends when the payer must act.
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

/// Until when a GET that begins now may be held.
pub(super) fn until(wait: Option<Duration>) -> Instant {
    Instant::now() + wait.unwrap_or_default().min(HOLD_MAX)
}

/// A site's answer about a payment or a refund.
pub(super) trait Told {
    fn code(&self) -> Code;
    /// The wire number.
    fn state(&self) -> u8;
    fn is_final(&self) -> bool;
}

impl Told for WithParts<OrderReply> {
    fn code(&self) -> Code {
        self.reply.code
    }

    fn state(&self) -> u8 {
        self.reply.state.wire()
    }

    fn is_final(&self) -> bool {
        // An authorisation changes only at the caller's own request, or when it expires.
        self.reply.state.is_final() || Authorised::of(self.parts()).is_some()
    }
}

/// A response for a caller that waits only until the payer must act.
struct ForOffer(WithParts<OrderReply>);

impl Told for ForOffer {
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

impl Told for RefundReply {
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

/// Follows `told` with `watch` until it is final, the time is over, the caller hangs up or the front
/// stops. Returns the newest state that is known: trouble on the way does not turn it into an error.
pub(super) async fn follow<T: Told, F: Future<Output = Result<T, ClientError>>>(
    front: &Front,
    (mch_id, until, hangup): (MchId, Instant, &Hangup),
    mut told: T,
    watch: impl Fn(Arc<Client>, LongPoll) -> F,
) -> T {
    if told.code() != Code::Ok || told.is_final() || Instant::now() >= until {
        return told;
    }
    let Some(_place) = front.held.take(mch_id) else { return told };
    let rounds = async {
        let mut next = Instant::now();
        while !told.is_final() {
            sleep_until(next.min(until)).await;
            let now = Instant::now();
            if now >= until {
                break;
            }
            next = now + ROUND_MIN;
            let client = front.way.client_now();
            let round = Round::start(front.long_polls.take(mch_id), &client, until - now);
            let poll = LongPoll { hold_ms: round.hold_ms, known_state: told.state() };
            let response = watch(client, poll).await;
            round.finish();
            match response {
                Ok(newer) if newer.code() == Code::Ok => told = newer,
                Ok(refusal) if !refusal.code().retryable() => break,
                _ => {}
            }
        }
    };
    tokio::select! {
        () = rounds => {}
        () = sleep_until(until + GRACE) => {}
        () = hangup.happened() => {}
        () = front.stopped() => {}
    }
    told
}

/// As [`follow`], but only until the payer must act.
pub(super) async fn follow_to_offer<F>(
    front: &Front,
    held: (MchId, Instant, &Hangup),
    told: WithParts<OrderReply>,
    watch: impl Fn(Arc<Client>, LongPoll) -> F,
) -> WithParts<OrderReply>
where
    F: Future<Output = Result<WithParts<OrderReply>, ClientError>>,
{
    let watch = |client, poll| {
        let next = watch(client, poll);
        async move { next.await.map(ForOffer) }
    };
    follow(front, held, ForOffer(told), watch).await.0
}

/// The GETs that are held, by merchant.
#[derive(Clone)]
pub(super) struct Held {
    all_max: usize,
    of_merchant_max: usize,
    places: Arc<Mutex<Places>>,
}

#[derive(Default)]
struct Places {
    all: usize,
    of_merchant: HashMap<MchId, usize>,
}

/// One GET's place, until it is dropped.
pub(super) struct Place(Held, MchId);

impl Held {
    /// Leaves half of the connections to payments, and half of its places to other merchants.
    pub(super) fn among(connections: usize) -> Self {
        let all_max = connections / 2;
        Self::new(all_max, all_max / 2)
    }

    pub(super) fn new(all_max: usize, of_merchant_max: usize) -> Self {
        Self { all_max, of_merchant_max, places: Arc::default() }
    }

    pub(super) fn count(&self) -> usize {
        self.places().all
    }

    pub(super) fn take(&self, mch_id: MchId) -> Option<Place> {
        let mut places = self.places();
        let own = places.of_merchant.get(&mch_id).copied().unwrap_or(0);
        if places.all >= self.all_max || own >= self.of_merchant_max {
            return None;
        }
        places.all += 1;
        places.of_merchant.insert(mch_id, own + 1);
        Some(Place(self.clone(), mch_id))
    }

    fn places(&self) -> MutexGuard<'_, Places> {
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut places = self.0.places();
        places.all -= 1;
        if let Some(own @ 2..) = places.of_merchant.remove(&self.1) {
            places.of_merchant.insert(self.1, own - 1);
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
        assert!(until(Some(Duration::MAX)) <= Instant::now() + Duration::from_secs(30));
    }

    #[test]
    fn one_merchant_leaves_places_to_the_others_and_all_come_back() {
        assert_eq!(Held::among(16).all_max, 8);
        let held = Held::among(16_384);
        let fill = |name: &str| -> Vec<_> {
            let mch_id = MchId::parse(name.as_bytes()).unwrap();
            std::iter::from_fn(|| held.take(mch_id)).collect()
        };
        let mut places = ["a", "b", "c"].map(fill);
        assert_eq!(places.each_ref().map(Vec::len), [4_096, 4_096, 0]);
        places[0].truncate(4_090);
        assert_eq!(["b", "a", "c"].map(|name| fill(name).len()), [0, 6, 6]);
        drop(places);
        assert_eq!((held.count(), held.places().of_merchant.len()), (0, 0));
    }
}
