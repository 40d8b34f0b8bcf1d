//! Purchases: the payment links that are created when payers scan a collection code.
//!
//! A purchase's link is in its page's data and its browser's cookies, but not in the address bar.
//! Forwarding the page therefore shares only the code, and everybody makes their own purchase.

use super::cookies::{LastLink, LastPaid};
use super::link::CheckoutLink;
use super::public::Browser;
use super::rejection::Rejection;
use super::seal::random;
use super::visit::{ProfileKey, Visit};
use crate::engine::restore_stamp;
use crate::hex;
use crate::routes::now_ms;
use axum::response::Response;
use data_encoding::BASE32_NOPAD;
use protocol::id::MchId;
use serde::Serialize;

const LIFE_MS: u64 = 15 * 60_000;

/// This browser's previous purchase with the same code. It is shown because a payer who is unsure
/// whether a payment worked scans again.
#[derive(Serialize)]
pub(super) struct Previous {
    path: String,
    page: String,
}

impl CheckoutLink {
    /// Returns `/q/MCH/CODE` if the link is a purchase.
    pub(super) fn code_path(&self) -> Option<String> {
        self.code.map(|code| format!("/q/{}/{}", self.mch_id, hex::encode(&code)))
    }

    /// Returns the address of the link's page, given its sealed `path`.
    pub(super) fn page_url(&self, path: &str) -> String {
        self.code_path()
            .map_or_else(|| path.to_owned(), |code| format!("{code}?{}", self.resume_parameter()))
    }

    /// Distinguishes a return to this purchase from a new scan. It is useless without the cookie.
    fn resume_parameter(&self) -> String {
        format!("p={}", self.issued_ms)
    }
}

impl Browser {
    /// Returns the link on which this browser last started a payment, and its path.
    pub(super) fn last_link(&self) -> Option<(CheckoutLink, String)> {
        let LastLink(path) = self.cookie()?;
        Some((CheckoutLink::open(&self.public.checkout.keys().sealer, &path)?, path))
    }

    /// Returns the path of this browser's purchase if `query` names it. Wallets add parameters.
    pub(super) fn resumed_purchase(&self, code: [u8; 16], query: &str) -> Option<String> {
        let (link, path) = self.last_link()?;
        let wanted = link.resume_parameter();
        (link.code == Some(code) && query.split('&').any(|it| it == wanted)).then_some(path)
    }
}

impl Visit {
    pub(super) fn previous_purchase(&self) -> Option<Previous> {
        let code = self.link.code?;
        let (link, path) = self.browser.last_link()?;
        let is_previous = link.code == Some(code) && link.id != self.link.id;
        is_previous.then(|| Previous { page: link.page_url(&path), path })
    }

    /// The code's address resumes only the last purchase, so this one's page is its own path.
    pub(super) fn paid_purchase(&self) -> Option<Previous> {
        let (code, LastPaid(path)) = (self.link.code?, self.browser.cookie()?);
        let link = CheckoutLink::open(&self.checkout().keys().sealer, &path)?;
        let is_previous = link.code == Some(code) && link.id != self.link.id;
        is_previous.then(|| Previous { page: path.clone(), path })
    }

    pub(super) fn remember_paid(&self, response: &mut Response) -> Result<(), Rejection> {
        let Some(code) = self.link.code_path() else { return Ok(()) };
        // A page also polls older purchases.
        let sealer = &self.checkout().keys().sealer;
        let known =
            self.browser.cookie().and_then(|LastPaid(path)| CheckoutLink::open(sealer, &path));
        if known.is_some_and(|it| it.issued_ms >= self.link.issued_ms) {
            return Ok(());
        }
        let paid = LastPaid(self.path.clone());
        self.checkout().set_cookie(response, "/", &paid)?;
        self.checkout().set_cookie(response, &code, &paid)
    }
}

pub(super) fn parse_code(path: &str) -> Option<(MchId, [u8; 16])> {
    let (mch_id, code) = path.strip_prefix("/q/")?.split_once('/')?;
    Some((MchId::parse(mch_id.as_bytes()).ok()?, hex::decode(code)?.try_into().ok()?))
}

/// Generates a link ID. After a restore, any order ID might belong to a lost payment, and must wait
/// to be checked against the provider's list. A stamp in the ID proves that it is newer than the
/// restore, which avoids that wait.
fn link_id(restored_ms: u64) -> Result<String, Rejection> {
    Ok(match restored_ms {
        0 => format!("Q{}", BASE32_NOPAD.encode(&random::<15>()?)),
        _ => format!("Q{}{}", BASE32_NOPAD.encode(&random::<10>()?), restore_stamp(restored_ms)),
    })
}

/// Creates a purchase, and returns its path.
pub(super) async fn scan(
    browser: &Browser,
    mch_id: MchId,
    code: [u8; 16],
) -> Result<String, Rejection> {
    let (public, limits) = (&browser.public, &browser.public.checkout.limits);
    let admit = || limits.admit_lookup(mch_id, code, browser.address);
    let (profile, issued_ms) =
        (public.profile(ProfileKey::Code(mch_id, code), admit).await?, now_ms());
    let restored_ms = profile.as_ref().map_or(0, |it| it.restored_ms);
    let terms = profile.and_then(|it| it.code.clone()).filter(|it| !it.has_ended(issued_ms));
    let terms = terms.ok_or(Rejection::Revoked)?;
    limits.remember_valid(mch_id, code, browser.address);
    let link = CheckoutLink {
        mch_id,
        id: link_id(restored_ms)?,
        amount: terms.fixed_amount(),
        currency: terms.currency,
        subject: terms.store,
        return_url: None,
        issued_ms,
        expire_ms: issued_ms + LIFE_MS,
        code: Some(code),
        recorded: None,
    };
    Ok(link.seal(&public.checkout.keys().sealer)?)
}
