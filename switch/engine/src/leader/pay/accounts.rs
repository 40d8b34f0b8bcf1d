//! Merchants' accounts at providers, and the payer details that providers need.
//!
//! Each channel uses one set of accounts, in which a merchant has at most one. A merchant uses the
//! set's default account only if it has no account at that kind of provider in any set, nor, if the
//! provider is a wallet, at another wallet. An attempt (one charge on one channel) keeps the account
//! that was current when it started, and every later request about it goes there.
//!
//! The leader keeps the payer details in memory until the payment ends. Followers keep them too,
//! for a later attempt or a charge that the leader fails to send, unless the payment begins at a
//! card channel or the log omits its token.

use crate::config::{ChannelConfig, ProviderConfig};
use crate::input::{Now, Operation, PayInput};
use crate::order::{FollowUp, PayFlags};
use crate::output::{CardRequest, Payer, ProviderRequest};
use crate::payer::is_in_person;
use crate::record::{AccountPut, Begin, ProviderData};
use crate::routing::SkipReason;
use crate::settings::Kind;
use crate::state::Accounts;
use crate::{ACCOUNT_MAX, Engine, RejectKind, Rejection, is_account};
use protocol::code::Method;
use protocol::money::Amount;
use std::sync::Arc;

impl Engine {
    /// Returns the account for a new charge on this channel, which is empty if the channel needs
    /// none. Returns `None` if the merchant cannot use the channel.
    #[inline]
    pub(crate) fn account(&self, merchant: u32, channel_id: u16) -> Option<&Arc<str>> {
        self.account_among(
            &self.state.merchants.at(merchant).accounts,
            &self.state.default_accounts,
            channel_id,
        )
    }

    /// As [`Self::account`], given the merchant's accounts and the defaults.
    #[inline]
    pub(crate) fn account_among<'a>(
        &'a self,
        own: &'a Accounts,
        defaults: &'a Accounts,
        channel_id: u16,
    ) -> Option<&'a Arc<str>> {
        let contract = self.contract(channel_id);
        let Some(provider) = &contract.provider else {
            return Some(self.state.accounts.text(0));
        };
        let account = own.of(&provider.set).or_else(|| {
            let default = defaults.of(&provider.set)?;
            (!contract.rules.needs_own_account && own.allows_default(&provider.set))
                .then_some(default)
        });
        account.filter(|account| match &provider.cards {
            Some(cards) => cards.serves_account(account),
            None => !self.is_other_kind(channel_id, account),
        })
    }

    /// Explains why the merchant has no [account](Self::account) at a channel.
    pub(crate) fn why_no_account(&self, merchant: u32, channel_id: u16) -> SkipReason {
        let own = &self.state.merchants.at(merchant).accounts;
        let (none, defaults) = (Accounts::default(), &self.state.default_accounts);
        let is_withheld = self.provider(channel_id).is_some_and(|it| own.loses_wallet(&it.set))
            && self.account_among(&none, defaults, channel_id).is_some();
        if is_withheld { SkipReason::NoDefault } else { SkipReason::NoAccount }
    }

    /// Returns the channel's provider settings, or `None` if it uses payswitch's own protocol.
    pub(crate) fn provider(&self, channel_id: u16) -> Option<&ProviderConfig> {
        self.contract(channel_id).provider.as_ref()
    }

    /// The account and client address for the BEGIN record, if the payment may be charged at a
    /// provider, on its first channel or a later one, or if a risk rule needs the address.
    pub(super) fn provider_data(
        &self,
        merchant: u32,
        channel: u16,
        pay: &PayInput<'_>,
    ) -> Option<(Arc<str>, [u8; 16])> {
        let has_rule = self.site.routes.logs_addresses && is_in_person(pay.scene)
            || self.site.routes.logs_card_addresses && pay.method == Method::Card;
        let is_watched = has_rule && pay.client_ip != [0; 16];
        (is_watched || self.may_need_payer(merchant)).then_some(())?;
        Some((Arc::clone(self.account(merchant, channel)?), pay.client_ip))
    }

    /// Whether a channel that the merchant can use takes payer details.
    fn may_need_payer(&self, merchant: u32) -> bool {
        let serves = |channel: &ChannelConfig| {
            channel.needs_payer() && self.account(merchant, channel.id).is_some()
        };
        self.config.channels.iter().any(serves)
    }

    /// Keeps the payer details of a committed payment, if a channel may need them. Followers keep
    /// them for a later attempt, or for a charge that the leader fails to send.
    pub(crate) fn remember_payer(&mut self, begin: &Begin<'_>, merchant: u32) {
        let unlogged = self.take_unlogged(begin.sequence);
        if unlogged.is_none() && self.omits_token(begin) {
            return;
        }
        let may_continue = || self.site.ended.is_none() && self.cards(begin.channel).is_none();
        if let Some(ProviderData { account, client_ip, .. }) = begin.provider
            && (self.term.is_some() || may_continue())
            && (!account.is_empty() || self.may_need_payer(merchant))
        {
            let payer =
                Payer { client_ip, content: unlogged.unwrap_or_else(|| begin.content.into()) };
            self.site.payers.insert(begin.sequence, Arc::new(payer));
        }
    }

    /// The extra data for a request about an attempt; `None` if the channel needs none.
    #[inline]
    pub(crate) fn request_data(
        &self,
        channel: u16,
        sequence: u64,
        operation: Operation,
        ordinal: u8,
    ) -> Option<Arc<ProviderRequest>> {
        self.contract(channel).needs_payer().then_some(())?;
        self.provider_request(sequence, operation, ordinal)
    }

    fn provider_request(
        &self,
        sequence: u64,
        operation: Operation,
        ordinal: u8,
    ) -> Option<Arc<ProviderRequest>> {
        let (order, attempt) =
            (&self.state.orders[sequence], self.state.orders.attempt(sequence, ordinal)?);
        let payer = self.site.payers.get(&sequence).filter(|_| operation == Operation::Charge);
        let charged = if attempt.charged > 0 { attempt.charged } else { order.amount };
        let account = self.state.accounts.text(attempt.account);
        let store = (operation == Operation::Charge)
            .then(|| self.profile_at(order.merchant, attempt.channel, account));
        let card = self.card_request(sequence, ordinal);
        let reverses_purchase = card.is_some() && operation == Operation::Reverse;
        Some(Arc::new(ProviderRequest {
            account: Arc::clone(account),
            grant: self.grant(order.merchant, account),
            total: Amount::new(charged)?,
            begun_ms: attempt.began_ms,
            charge_begun_ms: attempt.began_ms,
            freezes: order.flags.has(PayFlags::SHARING),
            store: store.flatten().map(|it| Arc::new(it.owned())),
            receiver: None,
            method: order.method,
            scene: order.scene,
            channel_ref: match matches!(operation, Operation::Query | Operation::Reverse)
                && attempt.has_appid()
            {
                true => attempt.channel_ref,
                false => attempt.reference().0,
            },
            reason: None,
            mch_id: self.state.merchants.at(order.merchant).merchant.mch_id,
            out_trade_no: order.out_trade_no,
            may_be_retry: reverses_purchase && !self.is_only_copy(order.live.case)
                || operation == Operation::Charge && self.is_repeated(sequence),
            card,
            payer: payer.map(|payer| (order.method, order.scene, Arc::clone(payer))),
        }))
    }

    /// Returns the account's Alipay token. It is not cached, as a new one invalidates the last.
    pub(crate) fn grant(&self, merchant: u32, account: &str) -> Option<Arc<[u8]>> {
        let settings = &self.state.merchants.at(merchant).merchant.settings;
        settings.get(Kind::AlipayToken, account).map(|it| it.secret.into())
    }

    /// As [`Self::request_data`], for a refund. `again` means that it may have been sent before.
    pub(crate) fn follow_up_request_data(
        &self,
        channel: u16,
        refund: &FollowUp,
        again: bool,
    ) -> Option<Arc<ProviderRequest>> {
        let base =
            self.request_data(channel, refund.sequence, Operation::QueryFollowUp, refund.attempt)?;
        let (begun_ms, reason) = (refund.created_ms, refund.reason_text.clone());
        let card = base.card.clone().zip(refund.trace);
        let card = card.map(|(card, trace)| CardRequest { trace, ..card });
        Some(Arc::new(ProviderRequest {
            begun_ms,
            may_be_retry: again,
            reason,
            receiver: refund.receiver.clone(),
            card,
            ..ProviderRequest::clone(&base)
        }))
    }

    /// The time of the first query about a charge that the channel is still processing.
    pub(crate) fn first_query_us(&self, channel: u16, now: Now) -> u64 {
        let contract = self.contract(channel);
        let pause = contract.rules.first_query_waits.then_some(contract.first_query_after_us);
        now.mono_us.saturating_add(pause.unwrap_or_default())
    }

    /// Validates a command that sets a merchant's account or the default account.
    pub(crate) fn check_account(&self, put: &AccountPut) -> Result<(), Rejection> {
        if put.kind.is_empty() || !is_account(put.account.as_bytes()) {
            return Err(RejectKind::Invalid
                .because(format!("an account has at most {ACCOUNT_MAX} printable characters")));
        }
        if put.mch_id.as_ref().is_some_and(|mch_id| self.state.merchants.find(mch_id).is_none()) {
            return Err(RejectKind::NoMerchant.into());
        }
        Ok(())
    }
}
