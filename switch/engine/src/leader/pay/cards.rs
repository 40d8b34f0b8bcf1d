//! Card channels: when they take a purchase or refund, and what any leader needs to undo one
//! (docs/internals/state-machine.md, C19). From format level 7 on.
//!
//! An acquirer's host cannot be queried, so a leader that leaves in the middle of a purchase makes
//! its successor reverse it. Before a handover to a site that takes no forwarded responses, the
//! leader therefore winds down.
//!
//! Tested in `tests/rules/cards.rs`.

use super::Engine;
use super::admit::Refused;
use super::config::{CardConfig, CardRefunds};
use super::input::Now;
use super::order::{Attempt, AttemptState};
use super::output::{CardRequest, Outputs};
use super::record::Record;
use super::routing::Passed;
use super::traces::TraceUsage;
use protocol::code::Code;
use std::sync::Arc;

/// Retry delays of a refund, milliseconds.
const HANDOVER_RETRY_MS: u32 = 200;
const NO_TRACE_RETRY_MS: u32 = 60_000;

/// What a payment keeps of its attempt at a card channel, which is always its last.
pub(super) struct Purchase {
    pub(super) trace: u32,
    /// The vault's token.
    pub(super) token: Arc<str>,
}

impl Engine {
    /// The longest reply time-out of the card channels, microseconds; `None`: there are none.
    pub fn card_timeout_us(&self) -> Option<u64> {
        let cards = self.config.channels.iter().filter(|channel| channel.cards().is_some());
        cards.map(|channel| channel.reply_timeout_us).max()
    }

    /// Whether this site has not signed on at a host that its routes name, or has lost it for more
    /// than a moment. Another site should then lead: it can reverse what is in doubt here.
    pub fn lacks_host(&self, now: Now) -> bool {
        self.channels.iter().zip(&self.config.channels).any(|(live, config)| {
            let is_missed = !live.up && now.mono_us >= live.missed_us;
            is_missed && config.cards().is_some() && self.routes.names(config.number)
        })
    }

    /// While it winds down, a leader starts nothing at card channels.
    pub fn wind_down(&mut self, winds_down: bool) {
        self.leading.winds_down = winds_down;
    }

    /// Whether a handover now would put a purchase or refund in doubt.
    pub fn awaits_host(&self) -> bool {
        self.leading.at_host.iter().any(|sequence| self.is_at_host(*sequence))
    }

    /// The trace numbers that this shard has used at a channel in the current period. In that of a
    /// restore all count as used, because the lost log may have taken any.
    pub fn trace_usage(&self, channel: u16, now: Now) -> Option<TraceUsage> {
        let cards = self.cards(channel)?;
        let traces = if self.term.is_some() { &self.leading.traces } else { &self.traces };
        let mut usage = traces.usage(channel, cards, self.level, now.wall_us);
        usage.has_captures = self.contract(channel).authorise_max_us > 0;
        let period = cards.period.at(now.wall_us);
        // This leader's clock may still be in the period before.
        let is_lost = |at_us| (period..=period + 1).contains(&cards.period.at(at_us));
        if self.ids.restored_us().is_some_and(is_lost) {
            usage.used = usage.share;
        }
        Some(usage)
    }

    /// Whether a card channel has a trace number that is new in the current period.
    pub(super) fn has_trace(&self, channel: u16, now: Now) -> bool {
        self.trace_usage(channel, now).is_some_and(|usage| usage.used < usage.share)
    }

    pub(super) fn cards(&self, channel: u16) -> Option<&CardConfig> {
        self.contract(channel).cards()
    }

    /// Why a card channel takes no purchase now.
    pub(super) fn refuses_purchase(&self, channel: u16) -> Option<Passed> {
        let usage = self.trace_usage(channel, self.now)?;
        if usage.used >= usage.purchases_max() {
            return Some(Passed::NoTrace);
        }
        self.leading.winds_down.then_some(Passed::Handover)
    }

    /// Checks that a card channel takes a merchant's refund or capture now. Other channels pass.
    pub(super) fn judge_card_refund(&self, attempt: &Attempt, now: Now) -> Result<(), Refused> {
        let (channel, is_capture) = (attempt.channel, attempt.state == AttemptState::Awaiting);
        let Some(cards) = self.cards(channel) else { return Ok(()) };
        if cards.refunds == CardRefunds::Off && !is_capture {
            Err(Code::NoRoute.into())
        } else if self.trace_usage(channel, now).is_some_and(|it| it.used >= it.refunds_max()) {
            Err(Refused(Code::ChannelUnavailable, NO_TRACE_RETRY_MS))
        } else if self.leading.winds_down {
            Err(Refused(Code::ChannelUnavailable, HANDOVER_RETRY_MS))
        } else {
            Ok(())
        }
    }

    /// Takes the trace number for a record about to be proposed; `None` at other channels.
    #[inline]
    pub(super) fn take_trace(
        &mut self,
        channel: u16,
        sequence: u64,
        now: Now,
        out: &mut Outputs,
    ) -> Option<u32> {
        let shards = self.cards(channel)?.shards;
        if let Some(range) = self.trace_usage(channel, now)?.new_range {
            self.leading.traces.set_range(channel, range);
            self.propose(now, &Record::TraceRange { channel, range }, out);
        }
        let trace = self.leading.traces.next(channel, self.config.shard, shards);
        self.leading.traces.take(channel, self.level, now.wall_us);
        while self.leading.at_host.front().is_some_and(|first| !self.is_at_host(*first)) {
            self.leading.at_host.pop_front();
        }
        self.leading.at_host.push_back(sequence);
        Some(trace)
    }

    /// Whether the first request of the payment or of a refund has no committed result yet.
    fn is_at_host(&self, sequence: u64) -> bool {
        let Some(order) = self.orders.get(sequence) else { return false };
        let mut refunds = self.orders.refunds_of(sequence);
        order.live.starting
            || order.attempt.state == AttemptState::Started
            || refunds.any(|(_, it)| it.proposed || it.ending || self.awaits_first_answer(it.case))
    }

    /// What a request about a purchase carries; `None` for other attempts.
    pub(super) fn card_request(&self, sequence: u64, ordinal: u8) -> Option<CardRequest> {
        let Purchase { trace, token } = self.orders.purchase(sequence, ordinal)?;
        let order = &self.orders[sequence];
        let authorised = order.is_authorisation().then_some(order.amount);
        Some(CardRequest {
            token: Arc::clone(token),
            trace: *trace,
            purchase_trace: *trace,
            authorised,
        })
    }
}
