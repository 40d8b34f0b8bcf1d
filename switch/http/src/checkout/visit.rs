//! A payer's request about a payment link. It reads the merchant's profile and the link's payments
//! (its *tries*) from the sites.

use super::cookies::Payer;
use super::device::Device;
use super::limits::Limits;
use super::link::CheckoutLink;
use super::public::{Browser, PublicState};
use super::rejection::Rejection;
use super::tries::{self, Position, Try};
use crate::quota::Permit;
use axum::extract::{FromRequestParts, Path};
use axum::http::request::Parts;
use protocol::client::Signer;
use protocol::code::{Code, OrderState, Reason};
use protocol::id::MchId;
use protocol::message::{
    Checkout, CheckoutRole, ClosesLate, CodeTags, OrderRequest, PageApps, Profile, WalletRoute,
    WithoutH5,
};
use protocol::money::Currency;
use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// How long a payer waits for one response of a site.
pub(super) const DEADLINE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum ProfileKey {
    PaymentLink(MchId, [u8; 3]),
    Code(MchId, [u8; 16]),
}

/// A merchant's checkout profile, with the settings that arrive in the same response.
pub(super) struct Shop {
    profile: Profile,
    pub(super) without_h5: WithoutH5,
    pub(super) closes_late: bool,
    pub(super) code_tags: CodeTags,
    pub(super) page_apps: Option<PageApps>,
}

impl Deref for Shop {
    type Target = Profile;

    fn deref(&self) -> &Profile {
        &self.profile
    }
}

/// The current state of a link's tries.
#[derive(Clone)]
pub(super) struct Progress {
    pub(super) position: Position,
    /// The transaction IDs of the tries that a wallet would decline again.
    pub(super) declined: Vec<u64>,
}

impl Try {
    /// Returns the transaction ID if the wallet declined, but not due to the payer or an outage.
    pub(super) fn permanent_decline(&self) -> Option<u64> {
        let is_permanent =
            (self.reply.state, self.reply.reason) == (OrderState::Failed, Reason::ChannelDeclined);
        self.reply.transaction_id.filter(|_| is_permanent).map(|id| id.as_u64())
    }
}

fn signer(code: Option<[u8; 16]>, time_ms: u64, profile: Option<Currency>) -> Signer {
    let role = if code.is_some() { CheckoutRole::Code } else { CheckoutRole::Link };
    let code = code.unwrap_or_default();
    Signer::certificate().for_checkout(Checkout { role, time_ms, code, profile })
}

impl PublicState {
    /// Returns the cached profile. On a miss, `admit` applies the rate limits first.
    pub(super) async fn profile(
        &self,
        key: ProfileKey,
        admit: impl FnOnce() -> Result<(), Rejection>,
    ) -> Result<Option<Arc<Shop>>, Rejection> {
        let cell = self.checkout.profiles.cell(key);
        let fetch = || async move {
            admit()?;
            self.fetch_profile(key).await
        };
        cell.get_or_try_init(fetch).await.cloned()
    }

    async fn fetch_profile(&self, key: ProfileKey) -> Result<Option<Arc<Shop>>, Rejection> {
        let (mch_id, code, currency) = match key {
            ProfileKey::PaymentLink(mch_id, currency) => (mch_id, None, currency),
            // `XXX` is ISO 4217's "no currency", so the site uses the collection code's currency.
            ProfileKey::Code(mch_id, code) => (mch_id, Some(code), *b"XXX"),
        };
        let request = tries::request(mch_id, "profile", 0)?;
        let signer = signer(code, 0, Currency::new(currency));
        let client = self.server.client.acquire().await?;
        let response = client.query(&request, &signer, DEADLINE).await?;
        match (Profile::of(response.parts()), response.reply.code) {
            (Some(profile), _) => {
                let without_h5 = WithoutH5::of(response.parts());
                let code_tags = CodeTags::of(response.parts()).unwrap_or_default();
                let page_apps = PageApps::of(response.parts());
                let closes_late = ClosesLate::of(response.parts()).0;
                Ok(Some(Arc::new(Shop { profile, without_h5, closes_late, code_tags, page_apps })))
            }
            (None, Code::UnknownMerchant) => Ok(None),
            (None, code) => {
                let needs = "the checkout needs front = true in [[gateways]]";
                let hint = if code.retryable() { "the sites are unavailable" } else { needs };
                self.warn(
                    code.name(),
                    &format!("cannot load the checkout profile of {mch_id}; {hint}"),
                );
                Err(Rejection::Unavailable)
            }
        }
    }
}

/// A payer's request whose link has been decrypted.
pub(super) struct Visit {
    pub(super) browser: Browser,
    pub(super) path: String,
    pub(super) link: CheckoutLink,
    pub(super) profile: Arc<Shop>,
    _permits: [Permit; 2],
}

impl FromRequestParts<PublicState> for Visit {
    type Rejection = Rejection;

    async fn from_request_parts(
        parts: &mut Parts,
        public: &PublicState,
    ) -> Result<Self, Rejection> {
        let params = Path::<(String, String)>::from_request_parts(parts, &()).await;
        let Path((mch_id, sealed)) = params.map_err(|_| Rejection::NotFound)?;
        Self::open(Browser::of(parts, public), format!("/c/{mch_id}/{sealed}")).await
    }
}

impl Visit {
    pub(super) async fn open(browser: Browser, path: String) -> Result<Self, Rejection> {
        let (public, limits) = (&browser.public, &browser.public.checkout.limits);
        let link =
            CheckoutLink::open(&public.checkout.keys().sealer, &path).ok_or(Rejection::NotFound)?;
        let permits = [
            limits.requests_per_link.take(link.key()).ok_or(Rejection::Busy)?,
            limits.requests_per_party.take(link.party()).ok_or(Rejection::Busy)?,
        ];
        let profile = public.profile(profile_key(&link), || limits.queries.take(link.party(), 1));
        let profile = profile.await?.ok_or(Rejection::NotFound)?;
        Ok(Self { browser, path, link, profile, _permits: permits })
    }

    pub(super) fn checkout(&self) -> &super::Checkout {
        &self.browser.public.checkout
    }

    pub(super) fn limits(&self) -> &Limits {
        &self.checkout().limits
    }

    pub(super) fn signer(&self) -> Signer {
        signer(self.link.code, self.link.issued_ms, None)
    }

    /// Applies the rate limits to an uncached request, which counts as `queries` queries.
    pub(super) fn admit(&self, queries: u32) -> Result<(), Rejection> {
        self.limits().actions_per_link.take(self.link.key())?;
        self.limits().queries.take(self.link.party(), queries)
    }

    pub(super) fn routes(&self, device: Device) -> Vec<WalletRoute> {
        let mut routes = device.routes(&self.profile, self.page_app());
        routes.retain(|route| self.link.accepts(route.wallet.as_str()));
        routes
    }

    /// The payer inside WeChat, once OAuth has identified them.
    pub(super) fn payer(&self) -> Option<Payer> {
        let payer: Payer = self.browser.cookie()?;
        let is_current = self.page_app()?.appid.as_str() == payer.appid;
        is_current.then_some(payer)
    }

    /// Returns the progress as it was at most a second ago.
    pub(super) async fn cached_progress(&self) -> Result<Progress, Rejection> {
        let cell = self.checkout().progress.cell(self.link.key());
        cell.get_or_try_init(|| self.progress()).await.cloned()
    }

    pub(super) async fn progress(&self) -> Result<Progress, Rejection> {
        let declined = Mutex::new(Vec::new());
        let note = &|found: &Try| {
            declined
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .extend(found.permanent_decline());
        };
        let query = |ordinal| async move { self.query(ordinal, false).await.inspect(note) };
        let is_restored = self.link.recorded.is_some() && self.profile.restored_ms > 0;
        let position = match tries::locate(query).await {
            // After a restore, the leader must know that a link is too new to have lost payments.
            // For a link that staff created, it knows that only while the link's record is in
            // memory. Reading the terms loads that record.
            Err(Rejection::Unavailable) if is_restored => {
                self.link_tags().await?;
                tries::locate(query).await?
            }
            position => position?,
        };
        Ok(Progress {
            position,
            declined: declined.into_inner().unwrap_or_else(PoisonError::into_inner),
        })
    }

    /// Makes the site query the wallet now, in case its callback is lost.
    pub(super) async fn refresh(&self, ordinal: u8) -> Result<(), Rejection> {
        self.admit(1)?;
        self.query(ordinal, true).await.map(drop)
    }

    async fn query(&self, ordinal: u8, refresh: bool) -> Result<Try, Rejection> {
        self.limits().queries.take(self.link.party(), 1)?;
        let request = tries::request(self.link.mch_id, &self.link.id, ordinal)?;
        let request = OrderRequest { refresh, ..request };
        let client = self.browser.public.server.client.acquire().await?;
        Ok(Try::new(ordinal, &client.query(&request, &self.signer(), DEADLINE).await?))
    }

    pub(super) fn forget_progress(&self) {
        self.checkout().progress.forget(&self.link.key());
    }

    pub(super) fn forget_profile(&self) {
        self.checkout().profiles.forget(&profile_key(&self.link));
    }
}

fn profile_key(link: &CheckoutLink) -> ProfileKey {
    match link.code {
        Some(code) => ProfileKey::Code(link.mch_id, code),
        None => ProfileKey::PaymentLink(link.mch_id, link.currency.bytes()),
    }
}
