//! The shopkeeper's page, which polls a store's *tally*: its recent payments and their total
//! (docs/integrate/codes.md#the-shopkeepers-page). The polls do not count against the payers' rate limits.

mod batch;

use super::limits::Rate;
use super::public::PublicState;
use super::rejection::Rejection;
use crate::quota::{Permit, Quota};
use crate::server::{LongLived, Slot};
use crate::throttle::network;
use crate::{hex, proxies, reply};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::response::{Html, Response};
use axum::routing::get;
use batch::{Batcher, Update};
use protocol::id::MchId;
use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use switch_base::merchants::StoreSecret;
use switch_base::merchants::store::{TallyQuery, TallyState};
use tokio::time::timeout;

const DOCUMENT: &str = include_str!("store/index.html");
const STYLE: &str = include_str!("store/store.css");
const SCRIPT: &str = concat!(
    include_str!("store/texts.js"),
    include_str!("store/sound.js"),
    include_str!("store/views.js"),
    include_str!("store/store.js")
);

const SLOTS: usize = 1 << 16;
const VERIFIED_MAX: usize = 1 << 17;
/// How long a poll waits for the sites. The page gives up soon after.
const RESPONSE_MAX: Duration = Duration::from_secs(3);
/// How long new payments may be delayed by the search for a site with a complete total.
const FALLBACK_MAX: Duration = Duration::from_millis(500);

/// A merchant, and the hash of the secret in a store page's URL.
type PageKey = (MchId, [u8; 32]);

struct Pages {
    public: PublicState,
    limits: PollLimits,
    /// Limits the polls that occupy payers' connection slots, verified and unverified separately.
    payer_slots: Quota,
    primary: Batcher,
    /// Queries other sites for tallies that are incomplete at the site that `primary` uses.
    fallback: Batcher,
}

/// Starts tasks on the current runtime, which end with the router.
pub(super) fn routes(public: &PublicState) -> Router<PublicState> {
    let pages = Pages {
        public: public.clone(),
        limits: PollLimits::new(),
        payer_slots: Quota::new(public.checkout.slots.total / 8),
        primary: Batcher::start(Arc::clone(&public.server), None),
        fallback: Batcher::start(Arc::clone(&public.server), Some(TallyState::Incomplete)),
    };
    Router::new()
        .route("/t/{mch_id}/{secret}", get(Html(DOCUMENT)))
        .route("/t/{mch_id}/{secret}/tally", get(poll))
        .route("/t/store.js", get(([(CONTENT_TYPE, "text/javascript; charset=utf-8")], SCRIPT)))
        .route("/t/store.css", get(([(CONTENT_TYPE, "text/css; charset=utf-8")], STYLE)))
        .with_state(Arc::new(pages))
}

async fn poll(State(pages): State<Arc<Pages>>, request: Request) -> Result<Response, Rejection> {
    let (parts, _) = request.into_parts();
    let key = parse(parts.uri.path()).ok_or(Rejection::Revoked)?;
    let trusted = &pages.public.checkout.config.proxies;
    pages.limits.admit(key, proxies::caller(trusted, parts.extensions.get(), &parts.headers))?;
    let _permit = pages.admit_wait(key, parts.extensions.get())?;
    let seen = parts.uri.query().and_then(|it| it.strip_prefix("seen=")?.parse().ok());
    let query = TallyQuery { mch: key.0.to_string(), hash: hex::encode(&key.1), seen };
    let update = pages.fetch(query).await?;
    pages.limits.set_verified(key, update.state != TallyState::Unknown);
    match update.state {
        TallyState::Unknown => Err(Rejection::Revoked),
        TallyState::Busy => Err(Rejection::Busy),
        TallyState::Complete | TallyState::Loading | TallyState::Incomplete => {
            let mut response = reply::json(true, 0, &update);
            response.extensions_mut().insert(LongLived(key.0));
            Ok(response)
        }
    }
}

fn parse(path: &str) -> Option<PageKey> {
    let (mch_id, secret) = path.strip_prefix("/t/")?.strip_suffix("/tally")?.split_once('/')?;
    Some((MchId::parse(mch_id.as_bytes()).ok()?, StoreSecret::parse(secret)?.hash()))
}

impl Pages {
    /// Limits the polls that wait in payers' connection slots. Behind a proxy, each poll may open a
    /// new connection, so polls would take all of those slots while a site hangs.
    fn admit_wait(
        &self,
        key: PageKey,
        slot: Option<&Arc<Slot>>,
    ) -> Result<Option<Permit>, Rejection> {
        let is_verified = self.limits.verified().contains(&key);
        if is_verified && slot.is_some_and(|slot| slot.join_pool(key.0)) {
            return Ok(None);
        }
        self.payer_slots.take(is_verified).map(Some).ok_or(Rejection::Busy)
    }

    async fn fetch(&self, query: TallyQuery) -> Result<Update, Rejection> {
        let Ok(Ok(update)) = timeout(RESPONSE_MAX, self.primary.send(query.clone())?).await else {
            let detail = "no site in http.books is reachable and has up-to-date books";
            self.public.warn("cannot update store pages", detail);
            return Err(Rejection::Unavailable);
        };
        if update.state == TallyState::Incomplete
            && let Ok(response) = self.fallback.send(query)
            && let Ok(Ok(other)) = timeout(FALLBACK_MAX, response).await
            && other.state == TallyState::Complete
        {
            return Ok(other);
        }
        Ok(update)
    }
}

/// The rate limits of polls. Anybody can invent secrets, so verified ones have their own limits.
struct PollLimits {
    verified: Mutex<HashSet<PageKey>>,
    per_store: Rate,
    per_merchant: Rate,
    unverified_per_address: Rate,
    unverified: Rate,
}

impl PollLimits {
    /// A phone polls four times in ten seconds.
    fn new() -> Self {
        Self {
            verified: Mutex::default(),
            per_store: Rate::new(4 * 25, 10, SLOTS),
            per_merchant: Rate::new(4 * 1_000, 10, SLOTS),
            unverified_per_address: Rate::new(300, 30, SLOTS),
            // After a restart, every page is unverified.
            unverified: Rate::new(4_000, 1, 1),
        }
    }

    fn admit(&self, key: PageKey, from: IpAddr) -> Result<(), Rejection> {
        if self.verified().contains(&key) {
            self.per_store.take(key)?;
            return self.per_merchant.take(key.0);
        }
        self.unverified_per_address.take(network(from))?;
        self.unverified.take(())
    }

    fn set_verified(&self, key: PageKey, is_valid: bool) {
        let mut verified = self.verified();
        if !is_valid {
            verified.remove(&key);
        } else if verified.insert(key) && verified.len() > VERIFIED_MAX {
            verified.clear();
        }
    }

    fn verified(&self) -> MutexGuard<'_, HashSet<PageKey>> {
        self.verified.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_secrets_are_limited_without_blocking_an_open_page() {
        let (limits, from) = (PollLimits::new(), IpAddr::from([127, 0, 0, 1]));
        let [valid, wrong] = [1, 2].map(|byte| (MchId::parse(b"M1").unwrap(), [byte; 32]));
        limits.set_verified(valid, true);
        assert!((0..3_000).any(|_| limits.admit(wrong, from).is_err()));
        assert!((0..100).all(|_| limits.admit(valid, from).is_ok()));
        assert!((0..3_000).any(|_| limits.admit(valid, from).is_err()));
    }
}
