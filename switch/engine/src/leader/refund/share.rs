//! Profit sharing (docs/internals/state-machine.md, C21).
//!
//! A share pays part of a frozen payment to another receiver, and a finish unfreezes the rest. Both
//! are follow-ups, which are sent and resolved like refunds. Each takes one of the payment's
//! limited follow-up numbers (ordinals), and each send of its request is a copy. The provider moves
//! the money, so shares and finishes change neither a payment's state nor its refundable amount.

use crate::config::{FINISHES_MIN, REFUNDS_MAX_WITH_SHARING, SHARES_MAX};
use crate::input::{Now, ShareInput};
use crate::leader::pay::PayError;
use crate::leader::refund::NewFollowUp;
use crate::leader::{Owner, Postponed, Rejected};
use crate::merchant::MerchantStatus;
use crate::order::{AttemptState, Class, FollowUp, FollowUpKind, PayFlags, REVERSAL_ORDINAL};
use crate::payer::PayerDetails;
use crate::record::RefundedBy;
use crate::routing::{RoutingInput, SkipReason};
use crate::settings::sharing::ALIPAY;
use crate::{Engine, Mutation, Outputs};
use protocol::code::{Code, OrderState, RefundState};
use protocol::id::OutRefundNo;
use protocol::message::{Receiver, Share};
use protocol::money::{Amount, Currency};
use protocol::text;

impl ShareInput {
    fn kind(&self) -> FollowUpKind {
        if self.payout.is_some() { FollowUpKind::Share } else { FollowUpKind::Finish }
    }

    fn is_retry_of(&self, known: &FollowUp, currency: Currency) -> bool {
        let recorded = known.receiver.as_deref().map(|to| (known.amount, currency, to));
        recorded == self.payout.as_ref().map(|(amount, of, to)| (amount.minor(), *of, &**to))
    }
}

impl Engine {
    /// Checks that a channel can freeze a payment's money, and that the tag clearly asks for that.
    #[cold]
    pub(crate) fn can_freeze(
        &self,
        merchant: u32,
        channel: u16,
        input: &RoutingInput<'_>,
    ) -> Result<(), SkipReason> {
        let (name, yes) = protocol::message::Share::TAG;
        let tag = input.payer.and_then(|(ip, content)| {
            PayerDetails::read(input.method, input.scene, ip, content)?.encoded_tag(name)
        });
        if tag.is_some_and(|value| value != yes.as_bytes()) {
            Err(SkipReason::Unfit("tags: `profit_sharing` must be \"true\" or \"false\""))
        } else if !self.contract(channel).sharing {
            Err(SkipReason::Unsupported("the channel does not enable profit sharing"))
        } else if !self.shares_at(merchant, channel) {
            let why = "profit sharing needs a receiver there (`payswitch admin receiver add`)";
            Err(SkipReason::Unsupported(why))
        } else {
            Ok(())
        }
    }

    /// Whether a merchant may share at this channel's provider. Only Alipay needs an opt-in.
    #[cold]
    pub(crate) fn shares_at(&self, merchant: u32, channel: u16) -> bool {
        self.provider_kind(channel) != Some(ALIPAY)
            || self.state.merchants.at(merchant).merchant.settings.shares_at_alipay()
    }

    /// Whether a charge that a query on this channel has found may be frozen for sharing. Queries
    /// do not report that, and any channel to the same provider may have made the charge.
    pub(crate) fn may_be_frozen_at(&self, channel: u16) -> bool {
        let mut sharing = self.config.channels.iter().filter(|it| it.sharing);
        sharing.any(|it| self.provider_kind(it.id) == self.provider_kind(channel))
    }

    fn provider_kind(&self, channel: u16) -> Option<&str> {
        Some(self.channel(channel)?.provider.as_ref()?.kind.as_str())
    }

    /// Whether this is a share or finish that the provider's queries can miss. "Not found" then
    /// proves nothing, so a share fails only if its sole copy is rejected. A finish fails like a
    /// refund, because a second finish does no harm.
    pub(super) fn may_miss_share(&self, sequence: u64, kind: FollowUpKind) -> bool {
        kind.is_sharing()
            && self.contract(self.state.orders[sequence].attempt.channel).rules.may_miss_shares
    }

    /// Whether a restore may have lost an earlier copy of a share that queries can miss. The
    /// merchant can retry the share long after operators have finished the restore.
    pub(super) fn may_repeat_lost_share(&self, share: &FollowUp) -> bool {
        self.may_miss_share(share.sequence, share.kind)
            && (self.has_lost_records(share.sequence)
                || self.may_lack_shares(share.sequence)
                || self.restore_window().is_open(self.state.orders[share.sequence].attempt.channel))
    }

    /// Whether a share was open at a restore, and so is only queried. It may have failed in the
    /// lost log, and its merchant may then have paid the receiver under another ID.
    pub(crate) fn is_restored_share(&self, it: &FollowUp) -> bool {
        it.kind == FollowUpKind::Share && self.state.was_open_at_restore(it)
    }

    /// Whether a restore may have lost shares of this payment. The imported lists of lost charges
    /// have no shares, and Alipay's queries can miss one, so only the merchant's retry reveals it.
    pub(super) fn may_lack_shares(&self, sequence: u64) -> bool {
        let order = &self.state.orders[sequence];
        // After a recovery that does not search for lost payments, the retry of a lost payment
        // looks like a new payment. Such retries can arrive until every lost payment has expired.
        let may_be_retry = self.has_unlisted_losses()
            && order.created_ms < self.restored_ms() + self.config.expire_max_us / 1000;
        // A payment that is reversed after the restore may have been paid and shared before it.
        let is_unpaid = matches!(order.state, OrderState::Failed | OrderState::Closed)
            && order.attempt.state != AttemptState::Succeeded
            && (!order.attempt.may_be_reversed() || self.is_offer_closed_unpaid(sequence));
        order.flags.has(PayFlags::SHARING)
            && !is_unpaid
            && (self.has_lost_records(sequence) || may_be_retry)
    }

    /// Whether the provider's response proves that an ended offer was never paid. Providers close
    /// only unpaid offers, whereas reversing a barcode payment also refunds it.
    fn is_offer_closed_unpaid(&self, sequence: u64) -> bool {
        let order = &self.state.orders[sequence];
        // Alipay also reports a refunded trade as closed. That makes a payment MANUAL, unless it is
        // cancelled or adopted: the log then has the same outcome as for an unpaid trade.
        let may_be_refunded = self.is_adopted(sequence)
            || self.provider_kind(order.attempt.channel) == Some(ALIPAY)
                && self.must_refund(order, order.cancel);
        self.has_offers(order.attempt.channel)
            && (order.attempt.class == Class::NotFound
                || order.attempt.class == Class::Reversed && !may_be_refunded)
    }

    pub(crate) fn share(&mut self, input: &ShareInput, now: Now, out: &mut Outputs) {
        if let Err(PayError(rejected, field, _)) = self.try_share(input, now, out) {
            let mut reply =
                self.rejection_reply(&input.origin, &input.order, &input.digest, rejected);
            if rejected.0 == Code::InvalidField {
                reply.body.field_at_fault = field.or(Some(Share::TAG.0));
            }
            out.replies.push(reply);
        }
    }

    fn try_share(
        &mut self,
        input: &ShareInput,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), PayError> {
        let origin = &input.origin;
        let merchant = self.merchant_of(origin)?;
        let found = self.find_order(merchant, &input.order, &input.digest);
        let sequence = self.or_closed(found, &input.digest, Code::NotPaid, now)?;
        let known = self.find_share(sequence, &input.out_share_no);
        if let Some((slot, known)) = known.filter(|_| !self.mutated(Mutation::SharesTwice)) {
            let is_same = input.is_retry_of(known, self.state.orders[sequence].currency);
            return Ok(self.replay_follow_up(slot, is_same, origin, now, out)?);
        }
        let checked = self.check_sharing(sequence, input).map_err(Rejected::from);
        if self.is_finalizing(sequence)
            || checked.is_err_and(|rejected| self.depends_on_proposal(sequence, rejected))
        {
            self.leader.postponed.push(Postponed::Share(input.clone()));
            return Ok(());
        }
        checked?;
        let provider = self.provider_kind(self.state.orders[sequence].attempt.channel);
        let receiver = input.payout.as_ref().and_then(|(.., to)| Receiver::parse(to.as_bytes()));
        if receiver.zip(provider).is_some_and(|(to, provider)| to.provider() != provider) {
            return Err(PayError::invalid("receiver"));
        }
        let slot = self.start_share(sequence, input, None, now, out)?;
        self.attach(Owner::FollowUp(slot), origin.waiter, origin.wait_us, false, now);
        Ok(())
    }

    /// Proposes a share or finish that has passed [`Self::check_sharing`].
    pub(crate) fn start_share(
        &mut self,
        sequence: u64,
        input: &ShareInput,
        by: Option<RefundedBy<'_>>,
        now: Now,
        out: &mut Outputs,
    ) -> Result<u32, Rejected> {
        self.check_follow_up_channel(sequence, now)?;
        self.admit_in_window(sequence, now)?;
        self.admit_follow_up(sequence)?;
        self.take_refund_rate(self.state.orders[sequence].merchant, now)?;
        let order = &self.state.orders[sequence];
        // The record needs an amount. Only the provider knows how much a finish unfreezes.
        let payout = input.payout.as_ref().map(|(amount, _, to)| (amount.minor(), &**to));
        let (minor, receiver) = payout.unwrap_or((order.effective_amount(), ""));
        let spec = NewFollowUp::new(sequence, input.kind(), order.attempt.ordinal, minor);
        let description = text::decode(input.description.as_bytes());
        let named = Some((input.out_share_no, &*description));
        self.propose_follow_up(by, NewFollowUp { receiver, ..spec }, named, true, now, out)
    }

    pub(crate) fn check_sharing(&self, sequence: u64, input: &ShareInput) -> Result<(), Code> {
        let (order, kind) = (&self.state.orders[sequence], input.kind());
        let all = |kind| self.follow_ups(sequence, kind);
        let shares = all(FollowUpKind::Share).filter(|it| it.state != RefundState::Failed).count();
        let (is_share, free) = (kind == FollowUpKind::Share, self.free_sharing_ordinals(sequence));
        let kept_for_finishes =
            usize::from(FINISHES_MIN).saturating_sub(all(FollowUpKind::Finish).count()).max(1);
        let collides = self.collides(sequence, kind, &input.out_share_no);
        first_obstacle([
            (!order.state.is_final(), Code::OrderNotFinal),
            (order.state != OrderState::Paid, Code::NotPaid),
            (!order.flags.has(PayFlags::SHARING), Code::InvalidField),
            (
                self.is_adopted(sequence) && !self.may_share_adopted(sequence, is_share),
                Code::NoRoute,
            ),
            (collides && !self.mutated(Mutation::SharesTwice), Code::IdempotencyConflict),
            (
                all(FollowUpKind::Finish).any(|it| it.state == RefundState::Success),
                Code::WindowClosed,
            ),
            (all(FollowUpKind::Finish).any(FollowUp::is_open), Code::OrderNotFinal),
            (is_share && shares >= usize::from(SHARES_MAX), Code::RefundTooMany),
            (free == 0 || is_share && free <= kept_for_finishes, Code::RefundTooMany),
        ])?;
        match input.payout {
            Some((amount, currency, _)) => self.check_payout(sequence, amount, currency),
            // Refunds and suspensions never block a finish: a refund may need the money that it
            // unfreezes.
            None if all(FollowUpKind::Share).any(FollowUp::is_open) => Err(Code::OrderNotFinal),
            None => Ok(()),
        }
    }

    /// Whether a payment that was adopted (recreated after a restore) may be shared. Routing never
    /// checked its merchant's opt-in, and Alipay would pay a share even from money that is not
    /// frozen.
    fn may_share_adopted(&self, sequence: u64, is_share: bool) -> bool {
        let order = &self.state.orders[sequence];
        self.shares_at(order.merchant, order.attempt.channel) || !is_share
    }

    /// The ordinals that a payment has left, apart from those that its refunds may need.
    fn free_sharing_ordinals(&self, sequence: u64) -> usize {
        let refunds =
            self.follow_ups_of(sequence).filter(|(_, it)| it.kind.has_refund_id()).count();
        let refunds_max = self.config.refunds_per_order_max.min(REFUNDS_MAX_WITH_SHARING);
        let taken = usize::from(self.state.orders[sequence].follow_up_count)
            + usize::from(refunds_max).saturating_sub(refunds);
        usize::from(REVERSAL_ORDINAL - 1).saturating_sub(taken)
    }

    /// Whether this is a finish, and the payment has no ordinal left for another. It is then
    /// retried instead of failing, or the money would stay frozen.
    pub(super) fn is_last_finish(&self, sequence: u64, kind: FollowUpKind) -> bool {
        kind == FollowUpKind::Finish && self.free_sharing_ordinals(sequence) == 0
    }

    fn check_payout(&self, sequence: u64, amount: Amount, currency: Currency) -> Result<(), Code> {
        let order = &self.state.orders[sequence];
        let status = self.state.merchants.at(order.merchant).merchant.status_now();
        let live =
            |kind| self.follow_ups(sequence, kind).filter(|it| it.state != RefundState::Failed);
        let shared: i64 = live(FollowUpKind::Share)
            .filter(|it| !(it.is_open() && self.mutated(Mutation::OpenSharesDoNotCount)))
            .map(|it| it.amount)
            .sum();
        let taken = shared + order.refunded + order.reserved + order.reserving;
        first_obstacle([
            (order.currency != currency, Code::CurrencyMismatch),
            (
                matches!(status, MerchantStatus::Suspended | MerchantStatus::Dormant),
                Code::MerchantNotActive,
            ),
            (live(FollowUpKind::Reversal).next().is_some(), Code::OrderCancelling),
            (taken + amount.minor() > order.effective_amount(), Code::RefundExceedsPaid),
        ])
    }

    /// The payment's follow-ups of one kind, including proposed ones.
    pub(crate) fn follow_ups(
        &self,
        sequence: u64,
        kind: FollowUpKind,
    ) -> impl Iterator<Item = &FollowUp> {
        self.follow_ups_of(sequence).map(|(_, it)| it).filter(move |it| it.kind == kind)
    }

    /// The share or finish with this ID, and its slab index.
    pub(super) fn find_share(&self, sequence: u64, id: &OutRefundNo) -> Option<(u32, &FollowUp)> {
        self.follow_ups_of(sequence).find(|(_, it)| it.kind.is_sharing() && it.out_refund_no == *id)
    }
}

fn first_obstacle<const N: usize>(obstacles: [(bool, Code); N]) -> Result<(), Code> {
    obstacles.into_iter().find(|(applies, _)| *applies).map_or(Ok(()), |(_, code)| Err(code))
}
