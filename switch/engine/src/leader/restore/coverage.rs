//! Checks that a transaction list imported after a restore belongs to its channel, and covers the
//! lost period at every account. A wrong or partial list would be taken as proof that nothing was
//! lost. An account is named `SIGNER` or `SIGNER/SUB_MERCHANT`, where the signer holds the keys.

use crate::settings::Kind;
use crate::{Engine, RejectKind, Rejection, RestoreStep, is_account, signer};
use protocol::id::{MchId, ShortText};
use std::collections::{BTreeMap, BTreeSet};

/// A period for which a list has all of a provider's lost charges and refunds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListPeriod {
    /// A wallet's kind, or `channel N`.
    pub provider: String,
    /// One of [`Engine::list_accounts`], or an [`exact_account`]. Empty means all accounts.
    pub account: String,
    /// Its start, Unix milliseconds.
    pub from_ms: u64,
    /// Its end, Unix milliseconds.
    pub to_ms: u64,
}

/// How a period names one account without the sub-merchants that share its keys.
pub fn exact_account(account: &str) -> String {
    if account.contains('/') { account.to_owned() } else { format!("{account}/") }
}

impl Engine {
    /// The kind of a wallet's channel.
    pub fn wallet_kind(&self, channel: u16) -> Option<ShortText> {
        let config = self.config.channels.get(usize::from(channel).wrapping_sub(1))?;
        // These kinds are protocols, which many providers share.
        let wallet = config.provider.as_ref().filter(|it| it.cards.is_none())?;
        Some(wallet.kind).filter(|kind| kind.as_str() != "http")
    }

    /// The kind of the wallet whose bills cover a channel. No bill covers global accounts, so a
    /// list for the whole wallet must not pass for theirs.
    pub fn bill_kind(&self, channel: u16) -> Option<ShortText> {
        self.wallet_kind(channel).filter(|_| !self.is_global(channel))
    }

    /// Returns the accounts at which the lost records may have moved money, as far as this shard
    /// and site know. An Alipay seller's account is paired with the merchant that has its token.
    ///
    /// Every account with keys counts: an earlier payment is refunded at its own account, and the
    /// lost log may have assigned others.
    pub fn list_accounts(&self, channel: u16) -> BTreeSet<(String, Option<MchId>)> {
        let mut all = BTreeSet::new();
        if self.provider(channel).is_none() {
            return all;
        }
        let mut signers = self.known_signers(channel);
        let has_sellers = self.has_sellers(channel);
        for (index, entry) in (0..).zip(self.state.merchants.entries()) {
            let accounts = || self.possible_accounts(index, channel).map(|it| &**it);
            signers.extend(accounts().map(signer));
            let tokens = entry.merchant.settings.of(Kind::AlipayToken).filter(|_| has_sellers);
            let assigned = accounts().filter(|it| has_sellers && it.contains('/'));
            let sellers = tokens.map(|it| it.name).chain(assigned);
            all.extend(sellers.map(|it| (it.to_owned(), Some(entry.merchant.mch_id))));
        }
        all.extend(signers.iter().filter(|it| !it.is_empty()).map(|it| (it.to_string(), None)));
        all
    }

    /// Whether each sub-merchant's account (one with a `/`) has its own bill, as at Alipay.
    fn has_sellers(&self, channel: u16) -> bool {
        self.wallet_kind(channel).is_some_and(|it| it.as_str() == "alipay")
    }

    /// Whether an account's transactions are only a part of its signer's bill. A list for such an
    /// account stands in for its failed queries, but `restore finish` still needs the whole bill.
    pub fn is_part_of_bill(&self, channel: u16, account: &str) -> bool {
        account.ends_with('/') || account.contains('/') && !self.has_sellers(channel)
    }

    /// Whether the channel's restore is finished, or its imports cover the account up to this time.
    pub(super) fn has_list(&self, channel: u16, account: &str, until_ms: u64) -> bool {
        let (window, signer) = (self.restore_window(), signer(account));
        let holder = if self.has_sellers(channel) { account } else { signer.as_str() };
        window.channels.get(&channel).is_none_or(|open| {
            let covers = |name: &str| window.covered_ms(channel, name) >= Some(until_ms);
            open.is_imported && (covers(holder) || covers(&exact_account(account)))
        })
    }

    /// When every lost offer has expired, Unix milliseconds.
    pub fn lost_orders_end_ms(&self) -> u64 {
        self.lost_orders_end_us() / 1000
    }

    /// The periods that concern the channel, oldest first.
    pub(crate) fn own_periods(
        &self,
        channel: u16,
        mut periods: Vec<ListPeriod>,
    ) -> Result<Vec<ListPeriod>, Rejection> {
        let (wallet, numbered) = (self.bill_kind(channel), format!("channel {channel}"));
        let expected = wallet.as_ref().map_or(numbered.as_str(), |kind| kind.as_str());
        let is_own = |it: &ListPeriod| it.provider == expected || it.provider == numbered;
        let is_named = periods.iter().any(is_own);
        let fits = |it: &ListPeriod| is_own(it) || is_named && it.provider.starts_with("channel ");
        if let Some(ListPeriod { provider, .. }) = periods.iter().find(|it| !fits(it)) {
            return Err(RejectKind::Invalid.because(format!(
                "the list is for provider `{provider}`, but this channel needs `{expected}`"
            )));
        }
        periods.retain(is_own);
        if self.lost_charges_end_ms(channel).is_some() {
            // No bill can show the charges that have yet to execute.
            let whole = periods.iter_mut().filter(|it| !self.is_part_of_bill(channel, &it.account));
            whole.for_each(|it| it.to_ms = it.to_ms.min(self.now.wall_us / 1000));
        }
        periods.sort_unstable_by_key(|it| it.from_ms);
        Ok(periods)
    }

    /// The steps that record each account's progress, and the channel's new `covered_ms`.
    pub(crate) fn coverage(
        &self,
        channel: u16,
        periods: &[ListPeriod],
        accounts: &[String],
    ) -> (Vec<RestoreStep>, u64) {
        let window = &self.state.restore;
        let Some(start_ms) = window.covered_ms(channel, "") else { return (Vec::new(), 0) };
        // payswitch does not know the accounts behind a channel without an adapter.
        let is_native = self.is_configured(channel)
            && self.config.channels[usize::from(channel) - 1].provider.is_none();
        let (mut common, mut named) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for period in periods {
            match is_native || period.account.is_empty() {
                true => common.push(period),
                false => named.entry(period.account.as_str()).or_default().push(period),
            }
        }
        let covered_to = |account: &str| {
            let mut own = [&common[..], named.get(account).map_or(&[], Vec::as_slice)].concat();
            own.sort_unstable_by_key(|it| it.from_ms);
            let known_ms = window.covered_ms(channel, account).unwrap_or(start_ms);
            own.iter().fold(known_ms, |ms, it| if it.from_ms <= ms { ms.max(it.to_ms) } else { ms })
        };
        let mut reached: Vec<_> = accounts.iter().map(|it| (it.as_str(), covered_to(it))).collect();
        for &part in named.keys().filter(|it| self.is_part_of_bill(channel, it)) {
            let holder = signer(part);
            let is_queried = !self.is_unqueryable(channel)
                && is_account(part.as_bytes())
                && accounts.iter().any(|it| it == holder.as_str());
            // A part that ends too early replaces no query, and would pass for a gap.
            if is_queried
                && covered_to(part) > covered_to(holder.as_str()).max(window.since_ms)
                && covered_to(part) >= self.list_end_ms(channel)
            {
                reached.push((part, covered_to(part)));
            }
        }
        let is_progress = |(account, ms): &(&str, u64)| {
            let known_ms = window.accounts.get(&channel).and_then(|it| it.get(*account));
            known_ms.map_or(!named.is_empty(), |known_ms| known_ms < ms)
        };
        let step = |(account, covered_ms): (&str, u64)| RestoreStep::Covered {
            account: account.into(),
            covered_ms,
        };
        // An account that becomes known later must not inherit the others' progress.
        (reached.into_iter().filter(is_progress).map(step).collect(), covered_to(""))
    }
}
