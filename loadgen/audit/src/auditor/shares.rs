//! Checks profit sharing: each share is paid once, to its receiver, out of a frozen payment.

use super::bookings::CLOCK_SLACK_MS;
use super::{Auditor, refund_key};
use crate::log::{DumpLine, Ending, Fact};
use crate::rule::Rule;
use crate::table::State;
use loadgen_common::outbound_id::{OutboundId, REVERSAL_ORDINAL};
use loadgen_simulators::web::bill::fee;
use loadgen_simulators::web::{book, entry};
use protocol::code::RefundState;

/// A logged share, or a finish, which unfreezes the rest of the payment.
#[derive(Debug)]
pub(crate) struct Share {
    pub(crate) ordinal: u8,
    /// The ID that was sent to the provider.
    id: String,
    /// The receiver, which is empty for a finish.
    pub(crate) receiver: String,
    /// The amount in minor units, or 0 for a finish.
    pub(crate) amount: i64,
    begun_ms: u64,
    /// The outcome, or `None` while the share is open.
    pub(crate) succeeded: Option<bool>,
    /// How often the provider has paid it.
    payouts: u32,
}

impl Share {
    pub(super) fn is_finish(&self) -> bool {
        self.receiver.is_empty()
    }

    /// Whether the provider's `id` refers to this share. A finish is matched by the first 27 of its
    /// 32 characters, because each retry at Alipay changes the last five.
    fn has_id(&self, id: &str) -> bool {
        self.id == id
            || self.is_finish()
                && self.succeeded != Some(false)
                && id.get(..27).is_some_and(|stem| self.id.starts_with(stem))
    }
}

impl Auditor {
    pub(crate) fn share(&self, row: u32, ordinal: u8) -> Option<&Share> {
        self.shares.get(&row)?.iter().find(|share| share.ordinal == ordinal)
    }

    /// Checks a record against the payment's shares. Returns whether no other rule applies to it.
    pub(super) fn check_sharing_record(&mut self, row: u32, line: &DumpLine<'_>) -> bool {
        match line.fact {
            Fact::Share { ordinal, amount, out_share_no, share_no, receiver } => {
                let share = Share {
                    ordinal,
                    id: share_no.to_owned(),
                    receiver: receiver.to_owned(),
                    amount: if receiver.is_empty() { 0 } else { amount },
                    begun_ms: line.at_us / 1_000,
                    succeeded: None,
                    payouts: 0,
                };
                self.begin_share(row, share, out_share_no);
                true
            }
            Fact::RefundEnd { ordinal, ending } => self.end_share(row, ordinal, ending),
            Fact::Refund { ordinal: REVERSAL_ORDINAL, .. } => {
                if self.shares.get(&row).is_some_and(|all| !all.iter().all(Share::is_finish)) {
                    let detail = "the payment was reversed after profit sharing".to_owned();
                    self.report(Rule::ShareTotal, row, detail);
                }
                false
            }
            _ => false,
        }
    }

    fn begin_share(&mut self, row: u32, share: Share, id: &str) {
        if let Some(obstacle) = self.obstacle(row, &share) {
            self.report(Rule::ShareTotal, row, format!("{id} began although {obstacle}"));
        }
        let key = refund_key(&self.table.get(row).digest, id.as_bytes());
        let all = self.shares.entry(row).or_default();
        let is_used = self.refund_requests.insert(key, (row, share.ordinal)).is_some()
            || all.iter().any(|it| it.ordinal == share.ordinal || it.id == share.id);
        all.push(share);
        if is_used {
            self.report(Rule::ShareOnce, row, format!("{id} began twice"));
        }
    }

    fn obstacle(&self, row: u32, new: &Share) -> Option<&'static str> {
        let Some(all) = self.shares.get(&row) else {
            return Some("the payment's funds are not frozen for sharing");
        };
        let live = || all.iter().filter(|it| it.succeeded != Some(false));
        let refunds = self.totals.get(&row).map_or(0, |totals| totals.reserved + totals.refunded);
        let taken = live().map(|it| it.amount).sum::<i64>() + refunds + new.amount;
        let reversal = self.refunds.get(&(row, REVERSAL_ORDINAL));
        let is_reversed = reversal.is_some_and(|it| it.state != RefundState::Failed);
        let obstacles = [
            (self.table.get(row).state != State::Paid, "the payment is not paid"),
            (live().any(Share::is_finish), "sharing is finished"),
            (new.is_finish() && live().any(|it| it.succeeded.is_none()), "a share is open"),
            (!new.is_finish() && is_reversed, "the payment is reversed"),
            (!new.is_finish() && taken > self.amount_of(row), "it exceeds the payment"),
        ];
        obstacles.into_iter().find(|(applies, _)| *applies).map(|(_, text)| text)
    }

    fn end_share(&mut self, row: u32, ordinal: u8, ending: Ending) -> bool {
        let mut all = self.shares.get_mut(&row).into_iter().flatten();
        let Some(share) = all.find(|it| it.ordinal == ordinal) else { return false };
        let succeeded = (ending != Ending::Manual).then_some(ending == Ending::Succeeded);
        let before = std::mem::replace(&mut share.succeeded, succeeded);
        if before.is_some() && before != succeeded {
            let detail = format!("share {ordinal} was final and became {ending:?}");
            self.report(Rule::StaysFinal, row, detail);
        }
        true
    }

    /// Checks a share of this charge in the provider's ledger.
    pub(crate) fn check_share_entry(&mut self, charge: OutboundId, booked: &book::Share) {
        self.checked.ledger_entries += 1;
        let charge = OutboundId { digest: self.unmasked(charge.digest), ..charge };
        let all = self.table.find(&charge.digest).and_then(|row| self.shares.get_mut(&row));
        let logged = all.into_iter().flatten().find(|it| {
            it.has_id(&booked.id)
                && it.receiver == booked.receiver.as_deref().unwrap_or_default()
                && (it.is_finish() || it.amount == booked.amount)
                && it.begun_ms <= booked.created_ms + CLOCK_SLACK_MS
        });
        match logged {
            Some(share) => share.payouts += u32::from(booked.end.1 == entry::State::Success),
            None => {
                let detail = format!("the provider recorded {booked:?} before it was logged");
                self.violation(Rule::ShareOnce, Some(charge.digest), detail);
            }
        }
    }

    pub(super) fn finish_shares(&mut self, drained: bool) {
        let mut broken = Vec::new();
        for (row, all) in &self.shares {
            // The provider books no finish if only its fee is left after refunds and shares.
            let refunded = self.totals.get(row).map_or(0, |totals| totals.channel_refunded);
            let shared: i64 = all.iter().map(|it| it.amount * i64::from(it.payouts)).sum();
            let is_empty = self.amount_of(*row) - refunded - shared <= fee(self.amount_of(*row));
            for share in all {
                self.checked.shares += u64::from(share.payouts > 0 && !share.is_finish());
                let rule = match (share.succeeded, share.payouts) {
                    (None, 0 | 1) if drained => Rule::RefundEnds,
                    (None | Some(false), 0) | (None | Some(true), 1) => continue,
                    (Some(true), 0) if share.is_finish() && is_empty => continue,
                    _ => Rule::ShareOnce,
                };
                let detail =
                    format!("a share is open, or its payouts contradict the log: {share:?}");
                broken.push((rule, *row, detail));
            }
        }
        broken.into_iter().for_each(|(rule, row, detail)| self.report(rule, row, detail));
    }
}
