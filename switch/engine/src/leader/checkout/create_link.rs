//! Creates payment links for merchants (LINK requests) and staff. A link is logged as a marker: a
//! record that occupies an order ID but is not a payment. The link's payments ("tries") have the
//! order IDs `ID*1` to `ID*9`. New collection codes get the same check of their terms.

use super::links::{NewMarker, Requester, encode_tags, tags_of};
use crate::input::{Now, Origin, PayInput};
use crate::leader::CANNOT_WAIT;
use crate::leader::cancel::tombstones::Caller;
use crate::leader::pay::PayError;
use crate::order::PayFlags;
use crate::payer::encode_fields;
use crate::record::put_text;
use crate::routing::{RoutingInput, WALLETS_TAG, agreement};
use crate::settings::codes;
use crate::{Engine, LINK_LIFE_MAX_MS, Outputs, RejectKind, Rejection};
use protocol::code::{Code, Scene};
use protocol::id::{MchId, OutTradeNo, ShortText};
use protocol::message::{CodeTerms, Tags, WalletRoute};
use protocol::money::{Amount, Currency};

/// How far the caller's clock may be ahead.
const SKEW_MS: u64 = 60_000;

/// A payment link that a member of staff creates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaffLink {
    /// The merchant.
    pub mch_id: MchId,
    /// The link's ID. It must be random: the history and providers are not checked for duplicates.
    pub id: OutTradeNo,
    /// Amount.
    pub amount: Amount,
    /// Currency.
    pub currency: Currency,
    /// The link's expiry, in Unix milliseconds.
    pub expire_ms: u64,
    /// What the payer buys.
    pub subject: String,
    /// The tag `store`; may be empty.
    pub store: String,
}

impl Engine {
    #[cold]
    pub(crate) fn create_link(
        &mut self,
        link: &PayInput<'_>,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), PayError> {
        let (merchant, waiter) = (self.merchant_of(&link.origin)?, link.origin.waiter);
        let marker = NewMarker {
            id: link.out_trade_no,
            money: (link.amount, link.currency),
            expire_ms: link.time_expire_ms,
            tags: tags_of(link.content),
            operator: ShortText::EMPTY,
        };
        let known = self.state.orders.find(&link.digest, merchant, &marker.id);
        if let Some(sequence) = known.filter(|it| self.state.orders[*it].is_marker()) {
            let requester = match self.repeats_link(sequence, &marker) {
                true => Requester::Creator { waiter, replayed: true },
                false => Requester::Other(Caller::first(waiter)),
            };
            self.report_marker(sequence, requester, out);
            return Ok(());
        }
        // The ID was cancelled in advance and reported as CLOSED, so it must not become payable.
        if self.has_tombstone(&link.digest, now) {
            return Err(conflict(self.state.tombstones.find(&link.digest, now).is_some()));
        }
        let sequence = self.record_link(merchant, &link.origin, &marker, now, out)?;
        self.report_marker(sequence, Requester::Creator { waiter, replayed: false }, out);
        Ok(())
    }

    /// Whether `new` repeats a link. The expiry is ignored, because each retry recomputes it.
    fn repeats_link(&self, sequence: u64, new: &NewMarker<'_>) -> bool {
        let (known, (amount, currency)) = (&self.state.orders[sequence], new.money);
        known.is_link()
            && (known.amount, known.currency) == (amount.minor(), currency)
            && self.state.orders.markers[&sequence] == encode_tags(new.tags)
    }

    pub(crate) fn create_staff_link(
        &mut self,
        link: &StaffLink,
        operator: ShortText,
        ticket: u64,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejection> {
        if self.awaits_resume() {
            return Err(RejectKind::OnHold.into());
        }
        let StaffLink { mch_id, id, amount, currency, expire_ms, .. } = *link;
        let merchant = self.state.merchants.find(&mch_id).ok_or(RejectKind::NoMerchant)?;
        let mut pairs = vec![("subject", link.subject.as_str()), ("store", link.store.as_str())];
        pairs.retain(|(_, value)| !value.is_empty());
        let mut buffer = Vec::new();
        let tags = Tags::from_texts(&pairs, &mut buffer)
            .ok_or_else(|| RejectKind::Invalid.because("subject, store: at most 128 bytes"))?;
        let marker = NewMarker { id, money: (amount, currency), expire_ms, tags, operator };
        let origin = Origin::of_staff(mch_id);
        let recorded = self.record_link(merchant, &origin, &marker, now, out);
        self.report_marker(recorded.map_err(|it| explain(&it))?, Requester::Staff(ticket), out);
        Ok(())
    }

    /// Proposes a link's marker, unless no payer could meet its terms.
    fn record_link(
        &mut self,
        merchant: u32,
        origin: &Origin,
        link: &NewMarker<'_>,
        now: Now,
        out: &mut Outputs,
    ) -> Result<u64, PayError> {
        // The IDs of the link and its first try must be unused. Only memory is checked here,
        // because the HTTP API server has already searched the history.
        let first_try = [link.id.as_bytes(), b"*1"].concat();
        for id in [link.id.as_bytes(), first_try.as_slice()] {
            if let Some(sequence) = self.find_in_memory(merchant, &origin.mch_id, id) {
                return Err(conflict(self.state.orders.committed(sequence).is_some()));
            }
        }
        self.check_marker_space()?;
        let life_ms = link.expire_ms.saturating_sub(now.wall_us / 1000);
        if link.expire_ms <= self.without_lag(now).wall_us / 1000 {
            return Err(Code::Expired.into());
        }
        if life_ms > LINK_LIFE_MAX_MS + SKEW_MS {
            return Err(PayError::invalid("time_expire"));
        }
        let (amount, currency) = (link.money.0.minor(), link.money.1);
        if currency.exponent().is_none() {
            return Err(PayError::invalid("currency"));
        }
        // The checkout uses no flow in which a payer can sign an agreement.
        if agreement::Terms::of(link.tags).any() {
            let why = "a link cannot sign an agreement, so remove the `to.*.sign_` tags";
            return Err(PayError::invalid("tags").because(why));
        }
        self.check_payable(merchant, (amount, currency), link.tags, now)?;
        self.take_link_rate(merchant, now)?;
        Ok(self.propose_marker(merchant, origin, link, now, out))
    }

    /// Rejects a collection code that no payer could pay.
    pub(crate) fn check_code(
        &mut self,
        mch_id: &MchId,
        code: &codes::Code,
        now: Now,
    ) -> Result<(), Rejection> {
        let merchant = self.state.merchants.find(mch_id).ok_or(RejectKind::NoMerchant)?;
        let CodeTerms { currency, min, max, .. } = code.terms;
        let mut buffer = Vec::new();
        let tags = Tags::from_texts(&Vec::from_iter(code.tags.pairs()), &mut buffer);
        let tags = tags.ok_or(RejectKind::Invalid)?;
        // The payer chooses the amount, and a route may take only some amounts.
        let rules = self.site.routes.rules.iter();
        let amounts =
            Vec::from_iter(rules.flat_map(|it| [it.amount_min, it.amount_max.saturating_add(1)]));
        let mut check = |amount| self.check_payable(merchant, (amount, currency), tags, now);
        match check(min) {
            Err(_)
                if amounts.into_iter().any(|it| (min..=max).contains(&it) && check(it).is_ok()) =>
            {
                Ok(())
            }
            result => result.map_err(|it| explain(&it)),
        }
    }

    /// Checks that the merchant may take this amount, and that one of its wallets can.
    fn check_payable(
        &mut self,
        merchant: u32,
        (amount, currency): (i64, Currency),
        tags: Tags<'_>,
        now: Now,
    ) -> Result<(), PayError> {
        // Ignore the daily cap, which may allow the amount by the time that somebody pays.
        if let Err(rejected) = self.check_merchant(merchant, amount, currency, false, now)
            && rejected.0 != Code::DailyCapExceeded
        {
            return Err(rejected.into());
        }
        self.unfit_wallets(merchant, amount, currency, tags).map(drop)
    }

    fn take_link_rate(&mut self, merchant: u32, now: Now) -> Result<(), PayError> {
        let limits = self.state.merchants.at(merchant).merchant.limits_at(now.wall_us / 1000);
        let (per_minute, burst) = (limits.pay_per_minute, limits.burst);
        let rate = self.leader.link_rates.entry(merchant).or_default();
        if let Err(retry) = rate.check(now.wall_us, per_minute, burst) {
            return Err(self.rate_limited(merchant, "pay_per_minute", retry, now).into());
        }
        rate.take(now.wall_us, per_minute, burst);
        Ok(())
    }

    /// Returns the merchant's wallets that can never accept these terms. Fails if none can.
    pub(super) fn unfit_wallets(
        &self,
        merchant: u32,
        amount: i64,
        currency: Currency,
        tags: Tags<'_>,
    ) -> Result<Vec<ShortText>, PayError> {
        let (mut fit, mut unfit, mut rejection) = (Vec::new(), Vec::new(), None);
        for route in self.wallet_routes(merchant, currency) {
            match self.route_rejection(merchant, route, amount, currency, tags) {
                Some(it) if it.0.0 == Code::NoRoute || it.1 == Some("tags") => {
                    unfit.push(route.wallet);
                    rejection =
                        if it.1 == Some("tags") { Some(it) } else { rejection.or(Some(it)) };
                }
                // An outage is temporary, and the other fields depend on the payer.
                _ => fit.push(route.wallet),
            }
        }
        unfit.retain(|wallet| !fit.contains(wallet));
        unfit.sort_unstable();
        unfit.dedup();
        let no_wallet = || {
            PayError::from(Code::NoRoute).because("the merchant has no wallet for this currency")
        };
        if fit.is_empty() { Err(rejection.unwrap_or_else(no_wallet)) } else { Ok(unfit) }
    }

    /// Why routing would reject a try through this wallet now.
    fn route_rejection(
        &self,
        merchant: u32,
        route: WalletRoute,
        amount: i64,
        currency: Currency,
        tags: Tags<'_>,
    ) -> Option<PayError> {
        const SOME_ADDRESS: [u8; 16] = [1; 16];
        let mut content = Vec::new();
        encode_fields([b"", b"", b""], Tags { count: tags.count + 1, ..tags }, &mut content);
        put_text(&mut content, WALLETS_TAG.as_bytes());
        put_text(&mut content, route.wallet.as_bytes());
        let input = RoutingInput {
            method: route.method,
            scene: Scene::Web,
            currency,
            amount,
            payer: Some((SOME_ADDRESS, content.as_slice())),
            flags: PayFlags::LINK | PayFlags::of_tags(tags),
            time_expire_ms: 0,
        };
        let choice = self.first_choice(merchant, &input);
        let (code, field) = (!choice.has_channel()).then(|| choice.rejection())?;
        Some(PayError(code.into(), field, self.rejection_detail(merchant, &choice, &input)))
    }
}

/// Reports a conflict, which is permanent, only if it is with committed state.
fn conflict(is_committed: bool) -> PayError {
    if is_committed { Code::IdempotencyConflict.into() } else { CANNOT_WAIT.into() }
}

fn explain(PayError(rejected, field, detail): &PayError) -> Rejection {
    match (rejected.0, *field) {
        (Code::Expired, _) | (_, Some("time_expire")) => {
            RejectKind::Invalid.because("a link must expire within 90 days")
        }
        (code @ (Code::NoRoute | Code::InvalidField), _) => match detail {
            Some(detail) => RejectKind::NoWallet.because(format!("{}: {detail}", code.name())),
            None => RejectKind::NoWallet.with_code(code),
        },
        (code, _) => RejectKind::of(code).with_code(code),
    }
}
