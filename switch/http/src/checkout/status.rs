//! A payment link's status, as the payer's page receives it. A *try* is one payment for the link.

use super::cookies::OwnTry;
use super::device::{Device, UNIONPAY, WECHATPAY};
use super::purchase::Previous;
use super::tries::{Position, Try};
use super::visit::{Progress, Visit};
use crate::routes::now_ms;
use axum::response::{IntoResponse, Response};
use protocol::code::{OrderState, Reason};
use protocol::message::{Offer, OfferKind, OfferWallet, WalletRoute};
use serde::Serialize;
use switch_channel::percent;

/// After this long, a receipt no longer looks like a payment that was just made.
const JUST_PAID_MS: u64 = 120_000;

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    /// A try may start.
    Open,
    Waiting,
    /// The try is ending, but may still turn out to be paid.
    Closing,
    Paid,
    Expired,
    Cancelled,
    Revoked,
    Suspended,
    Exhausted,
}

#[derive(Serialize)]
pub(super) struct Status {
    pub(super) state: State,
    /// The ordinal of the open or paid try. If a new try may start, that of the last one;
    /// otherwise 0.
    r#try: u8,
    /// The amount as a decimal, such as `12.50`.
    #[serde(skip_serializing_if = "Option::is_none")]
    amount: Option<String>,
    currency: String,
    /// The wallets that work on this device.
    wallets: Vec<Wallet>,
    /// The wallets in whose apps the link can be paid now.
    scan: Vec<String>,
    /// Whether a phone's browser can pay the link now.
    h5: bool,
    /// Whether changing wallets is slow even after choosing one that usually closes at once.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    closes_late: bool,
    /// Whether the merchant has closed the try, so that waiting would not help the payer.
    cancelled: bool,
    /// The wallet of the waiting try.
    #[serde(skip_serializing_if = "Option::is_none")]
    wallet: Option<String>,
    /// Whether this browser started the try.
    pub(super) own: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) offer: Option<Action>,
    /// The time until this state ends. It is relative, because the payer's clock may be wrong.
    #[serde(skip_serializing_if = "Option::is_none")]
    left_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    paid_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    receipt: Option<Receipt>,
    #[serde(skip_serializing_if = "Option::is_none")]
    previous: Option<Previous>,
    /// It may be the same as `previous`.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_paid: Option<Previous>,
}

/// The details of a paid try, which only its payer sees.
#[derive(Serialize)]
struct Receipt {
    transaction_id: String,
    is_recent: bool,
    refunded: Option<String>,
    refunding: Option<String>,
}

#[derive(Serialize)]
struct Wallet {
    name: String,
    up: bool,
    /// Whether the wallet has declined one of this browser's tries, and would do so again.
    withdrawn: bool,
}

/// What the page does with an offer.
#[derive(Serialize)]
#[serde(tag = "kind", content = "text", rename_all = "lowercase")]
pub(super) enum Action {
    Qr(String),
    Link(String),
    Jsapi(String),
}

impl Progress {
    /// Returns the browser's wallet choices that were declined permanently.
    pub(super) fn declined_choices(&self, own: Option<&OwnTry>) -> Vec<(u64, String)> {
        let choices = own.into_iter().flat_map(|own| &own.choices);
        choices.filter(|(id, _)| self.declined.contains(id)).cloned().collect()
    }
}

impl Visit {
    pub(super) fn status(&self, progress: &Progress) -> Status {
        self.status_for(progress, self.browser.cookie().as_ref())
    }

    pub(super) fn status_for(&self, progress: &Progress, own: Option<&OwnTry>) -> Status {
        let (position, declined) = (&progress.position, progress.declined_choices(own));
        let (link, state) = (&self.link, self.state(position));
        let wallet = |route: WalletRoute| {
            let name = route.wallet.to_string();
            let withdrawn = declined.iter().any(|(_, wallet)| *wallet == name);
            Wallet { name, up: route.is_up && !withdrawn, withdrawn }
        };
        let in_apps = [Device::WeChat, Device::Alipay].into_iter().flat_map(|it| self.routes(it));
        let mut status = Status {
            state,
            r#try: 0,
            amount: link.amount.map(|minor| link.currency.decimal(minor).to_string()),
            currency: link.currency.to_string(),
            wallets: self.routes(self.browser.device).into_iter().map(wallet).collect(),
            scan: in_apps.filter(|it| it.is_up).map(|it| it.wallet.to_string()).collect(),
            h5: self.routes(Device::Phone).iter().any(|it| it.is_up),
            closes_late: self.profile.closes_late,
            cancelled: false,
            wallet: None,
            own: false,
            offer: None,
            left_ms: (state == State::Open).then(|| link.expire_ms.saturating_sub(now_ms())),
            paid_ms: None,
            receipt: None,
            previous: self.previous_purchase(),
            last_paid: self.paid_purchase(),
        };
        match position {
            Position::Free(ordinal) => status.r#try = ordinal - 1,
            Position::Open(current) | Position::Paid(current) => {
                self.describe(current, own, &mut status);
            }
            Position::Closed | Position::Conflict | Position::Exhausted => {}
        }
        status
    }

    /// Returns the link's state. An open or paid try overrides the end of its link or code.
    pub(super) fn state(&self, position: &Position) -> State {
        let (link, profile, now_ms) = (&self.link, &self.profile, now_ms());
        let has_code = profile.code.as_ref().is_some_and(|terms| !terms.has_ended(now_ms));
        match position {
            Position::Paid(_) => State::Paid,
            Position::Open(current) => match (current.reply.state, current.reply.reason) {
                (OrderState::Manual, _)
                | (_, Reason::Expired | Reason::Cancelled | Reason::Operator) => State::Closing,
                _ => State::Waiting,
            },
            Position::Closed | Position::Conflict => State::Cancelled,
            Position::Exhausted => State::Exhausted,
            _ if link.code.is_some() && !has_code => State::Revoked,
            _ if now_ms >= link.expire_ms || link.issued_ms < profile.restored_ms => State::Expired,
            _ if !profile.is_active => State::Suspended,
            Position::Free(_) => State::Open,
        }
    }

    fn describe(&self, current: &Try, own: Option<&OwnTry>, status: &mut Status) {
        let (reply, offer) = (&current.reply, Offer::of(current.parts()));
        let transaction_id = reply.transaction_id.map(|id| id.as_u64());
        let own = own.filter(|own| Some(own.transaction_id) == transaction_id);
        // The try may come from a link with the same ID and another price.
        let currency = reply.currency.unwrap_or(self.link.currency);
        status.amount = Some(currency.decimal(reply.amount).to_string());
        status.currency = currency.to_string();
        status.r#try = current.ordinal;
        status.own = own.is_some();
        status.cancelled = reply.reason == Reason::Cancelled;
        status.wallet = OfferWallet::of(current.parts()).map(|wallet| wallet.0.to_string());
        let left_ms = |end_ms: u64| end_ms.saturating_sub(now_ms());
        match status.state {
            State::Paid => {
                let if_any = |minor: i64| (minor > 0).then(|| currency.decimal(minor).to_string());
                status.paid_ms = Some(reply.finished_at_ms);
                status.receipt = own.and(reply.transaction_id).map(|id| Receipt {
                    transaction_id: id.to_string(),
                    is_recent: now_ms() < reply.finished_at_ms + JUST_PAID_MS,
                    refunded: if_any(reply.refunded),
                    refunding: if_any(reply.refunding),
                });
            }
            State::Closing => status.left_ms = own.map(|it| left_ms(closes_ms(it))),
            _ => {
                status.left_ms = own.map(|it| left_ms(it.expire_ms));
                status.offer =
                    own.and(offer).and_then(|it| self.action(it, status.wallet.as_deref()));
            }
        }
    }

    fn action(&self, Offer { kind, text, .. }: Offer, wallet: Option<&str>) -> Option<Action> {
        Some(match kind {
            OfferKind::Wallet => Action::Jsapi(text),
            OfferKind::QrCode if self.browser.device != Device::Alipay => Action::Qr(text),
            // The page navigates to any other offer, so it must be an HTTPS URL.
            _ if !text.starts_with("https://") => return None,
            _ if wallet == Some(WECHATPAY) => {
                let back = percent::encode(&format!("{}/back", self.checkout().url()));
                Action::Link(format!("{text}&redirect_url={back}"))
            }
            _ => Action::Link(text),
        })
    }
}

/// When a try whose offer cannot be withdrawn closes, with the default settings. The cookie names
/// its wallet, because a response does so only while there is an offer.
fn closes_ms(own: &OwnTry) -> u64 {
    const QUERY_MS: u64 = 20_000;
    let is_unionpay = own.choices.last().is_some_and(|(_, wallet)| wallet == UNIONPAY);
    let payable_ms = if is_unionpay { 300_000 } else { 120_000 };
    own.expire_ms + payable_ms + QUERY_MS
}

impl IntoResponse for Status {
    fn into_response(self) -> Response {
        crate::reply::json(true, 0, &self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closing_try_waits_as_long_as_its_own_wallet_needs() {
        let closes = |wallets: [&str; 2]| {
            let choices = (1..).zip(wallets.map(str::to_owned)).collect();
            closes_ms(&OwnTry { transaction_id: 2, expire_ms: 1_000, choices })
        };
        assert_eq!(closes(["alipay", "unionpay"]), 321_000);
        assert_eq!(closes(["unionpay", "alipay"]), 141_000);
    }
}
