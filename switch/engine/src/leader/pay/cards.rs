//! Card channels: when they take a purchase or refund, and what any leader needs to undo one
//! (docs/internals/state-machine.md, C19). From format level 7 on.
//!
//! An acquirer's host cannot be queried, so a leader that leaves in the middle of a purchase makes
//! its successor reverse it. Before a handover to a site that takes no forwarded responses, the
//! leader therefore winds down.
//!
//! Tested in `tests/rules/providers/cards.rs`.

use crate::config::{CardConfig, CardRefunds};
use crate::leader::Refused;
use crate::order::{Attempt, AttemptState, Purchase};
use crate::output::{CardRequest, Outputs};
use crate::record::Record;
use crate::routing::Passed;
use crate::{Engine, Now, TraceUsage};
use protocol::code::Code;
use std::sync::Arc;

/// Retry delays of a refund, milliseconds.
const HANDOVER_RETRY_MS: u32 = 200;
const NO_TRACE_RETRY_MS: u32 = 60_000;

impl Engine {
    /// The longest reply time-out of the card channels, microseconds; `None`: there are none.
    pub fn card_timeout_us(&self) -> Option<u64> {
        let cards = self.config.channels.iter().filter(|channel| channel.cards().is_some());
        cards.map(|channel| channel.reply_timeout_us).max()
    }

    /// Whether this site has not signed on at a host that its routes name, or has lost it for more
    /// than a moment. Another site should then lead: it can reverse what is in doubt here.
    pub fn lacks_host(&self, now: Now) -> bool {
        self.site.channels.iter().zip(&self.config.channels).any(|(live, config)| {
            let is_missed = !live.up && now.mono_us >= live.outage.end;
            is_missed && config.cards().is_some() && self.site.routes.names(config.number)
        })
    }

    /// While it winds down, a leader starts nothing at card channels.
    pub fn wind_down(&mut self, winds_down: bool) {
        self.leader.winds_down = winds_down;
    }

    /// Whether a handover now would put a purchase or refund in doubt.
    pub fn awaits_host(&self) -> bool {
        self.leader.at_host.iter().any(|sequence| self.is_at_host(*sequence))
    }

    /// The trace numbers that this shard has used at a channel in the current period. In that of a
    /// restore all count as used, because the lost log may have taken any.
    pub fn trace_usage(&self, channel: u16, now: Now) -> Option<TraceUsage> {
        let cards = self.cards(channel)?;
        let traces = if self.term.is_some() { &self.leader.traces } else { &self.state.traces };
        let mut usage = traces.usage(channel, cards, self.state.level, now.wall_us);
        usage.has_captures = self.contract(channel).authorise_max_us > 0;
        let period = cards.period.at(now.wall_us);
        // This leader's clock may still be in the period before.
        let is_lost = |at_us| (period..=period + 1).contains(&cards.period.at(at_us));
        if self.state.ids.restored_us().is_some_and(is_lost) {
            usage.used = usage.share;
        }
        Some(usage)
    }

    /// Whether a card channel has a trace number that is new in the current period.
    pub(crate) fn has_trace(&self, channel: u16, now: Now) -> bool {
        self.trace_usage(channel, now).is_some_and(|usage| usage.used < usage.share)
    }

    pub(crate) fn cards(&self, channel: u16) -> Option<&CardConfig> {
        self.contract(channel).cards()
    }

    /// Why a card channel takes no purchase now.
    pub(crate) fn refuses_purchase(&self, channel: u16) -> Option<Passed> {
        let usage = self.trace_usage(channel, self.now)?;
        if usage.used >= usage.purchases_max() {
            return Some(Passed::NoTrace);
        }
        self.leader.winds_down.then_some(Passed::Handover)
    }

    /// Checks that a card channel takes a merchant's refund or capture now. Other channels pass.
    pub(crate) fn judge_card_refund(&self, attempt: &Attempt, now: Now) -> Result<(), Refused> {
        let (channel, is_capture) = (attempt.channel, attempt.state == AttemptState::Awaiting);
        let Some(cards) = self.cards(channel) else { return Ok(()) };
        if cards.refunds == CardRefunds::Off && !is_capture {
            Err(Code::NoRoute.into())
        } else if self.trace_usage(channel, now).is_some_and(|it| it.used >= it.refunds_max()) {
            Err(Refused(Code::ChannelUnavailable, NO_TRACE_RETRY_MS))
        } else if self.leader.winds_down {
            Err(Refused(Code::ChannelUnavailable, HANDOVER_RETRY_MS))
        } else {
            Ok(())
        }
    }

    /// Takes the trace number for a record about to be proposed; `None` at other channels.
    #[inline]
    pub(crate) fn take_trace(
        &mut self,
        channel: u16,
        sequence: u64,
        now: Now,
        out: &mut Outputs,
    ) -> Option<u32> {
        let shards = self.cards(channel)?.shards;
        if let Some(range) = self.trace_usage(channel, now)?.new_range {
            self.leader.traces.set_range(channel, range);
            self.propose(now, &Record::TraceRange { channel, range }, out);
        }
        let trace = self.leader.traces.next(channel, self.config.shard, shards);
        self.leader.traces.take(channel, self.state.level, now.wall_us);
        while self.leader.at_host.front().is_some_and(|first| !self.is_at_host(*first)) {
            self.leader.at_host.pop_front();
        }
        self.leader.at_host.push_back(sequence);
        Some(trace)
    }

    /// Whether the first request of the payment or of a refund has no committed result yet.
    fn is_at_host(&self, sequence: u64) -> bool {
        let Some(order) = self.state.orders.get(sequence) else { return false };
        let mut refunds = self.refunds_of(sequence);
        order.live.starting
            || order.attempt.state == AttemptState::Started
            || refunds.any(|(_, it)| {
                it.proposed || it.live.ending || self.awaits_first_answer(it.live.case)
            })
    }

    /// What a request about a purchase carries; `None` for other attempts.
    pub(super) fn card_request(&self, sequence: u64, ordinal: u8) -> Option<CardRequest> {
        let Purchase { trace, token } = self.state.orders.purchase(sequence, ordinal)?;
        let order = &self.state.orders[sequence];
        let authorised = order.is_authorisation().then_some(order.amount);
        Some(CardRequest {
            token: Arc::clone(token),
            trace: *trace,
            purchase_trace: *trace,
            authorised,
        })
    }
}
