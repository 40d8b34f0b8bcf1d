//! Card channels: when they accept a purchase or refund, and what any leader needs to reverse one
//! (docs/internals/state-machine.md, C19). Each purchase and refund takes a trace number (STAN),
//! which must be unique within a configured period.

use crate::config::{CardConfig, CardRefunds};
use crate::leader::Rejected;
use crate::order::{Attempt, AttemptState, Purchase};
use crate::output::{CardRequest, Outputs};
use crate::record::Record;
use crate::routing::SkipReason;
use crate::{Engine, Now, TraceUsage};
use protocol::code::Code;
use std::sync::Arc;

/// Retry delays of a refund, milliseconds.
const NO_TRACE_RETRY_MS: u32 = 60_000;

impl Engine {
    /// Whether this site has not signed on at an acquirer in its routes, or has been disconnected
    /// for more than a moment. Another site should then lead: it can reverse what is in doubt here.
    pub fn lacks_host(&self, now: Now) -> bool {
        self.site.channels.iter().zip(&self.config.channels).any(|(live, config)| {
            let is_down = !live.up && now.mono_us >= live.outage.end;
            is_down && config.cards().is_some() && self.site.routes.uses_channel(config.id)
        })
    }

    /// The trace numbers that this shard has used at a channel in the current period. In the period
    /// of a restore, all count as used, because the lost log may have taken any.
    pub fn trace_usage(&self, channel: u16, now: Now) -> Option<TraceUsage> {
        let cards = self.cards(channel)?;
        let traces = if self.term.is_some() { &self.leader.traces } else { &self.state.traces };
        let mut usage = traces.usage(channel, cards, self.state.level, now.wall_us);
        usage.has_captures = self.contract(channel).authorise_max_us > 0;
        let period = cards.period.at(now.wall_us);
        // Also match a restore in the next period, because this leader's clock may be slow.
        let is_lost = |at_us| (period..=period + 1).contains(&cards.period.at(at_us));
        if self.state.ids.restored_us().is_some_and(is_lost) {
            usage.used = usage.share;
        }
        Some(usage)
    }

    /// Whether a card channel has an unused trace number in the current period.
    pub(crate) fn has_trace(&self, channel: u16, now: Now) -> bool {
        self.trace_usage(channel, now).is_some_and(|usage| usage.used < usage.share)
    }

    pub(crate) fn cards(&self, channel: u16) -> Option<&CardConfig> {
        self.contract(channel).cards()
    }

    /// Returns the reason, if any, why a card channel accepts no purchase now.
    pub(crate) fn card_skip_reason(&self, channel: u16) -> Option<SkipReason> {
        let usage = self.trace_usage(channel, self.now)?;
        (usage.used >= usage.purchases_max()).then_some(SkipReason::NoTrace)
    }

    /// Checks that a card channel accepts a refund or capture now. Other channels pass.
    pub(crate) fn check_card_follow_up(&self, attempt: &Attempt, now: Now) -> Result<(), Rejected> {
        let (channel, is_capture) = (attempt.channel, attempt.state == AttemptState::Awaiting);
        let Some(cards) = self.cards(channel) else { return Ok(()) };
        if cards.refunds == CardRefunds::Off && !is_capture {
            Err(Code::NoRoute.into())
        } else if self.trace_usage(channel, now).is_some_and(|it| it.used >= it.refunds_max()) {
            Err(Rejected(Code::ChannelUnavailable, NO_TRACE_RETRY_MS))
        } else {
            Ok(())
        }
    }

    /// Takes the trace number for a record about to be proposed; `None` at other channels.
    #[inline]
    pub(crate) fn take_trace(&mut self, channel: u16, now: Now, out: &mut Outputs) -> Option<u32> {
        let shards = self.cards(channel)?.shards;
        if let Some(range) = self.trace_usage(channel, now)?.new_range {
            self.leader.traces.set_range(channel, range);
            self.propose(now, &Record::TraceRange { channel, range }, out);
        }
        let trace = self.leader.traces.next(channel, self.config.shard, shards);
        self.leader.traces.take(channel, self.state.level, now.wall_us);
        Some(trace)
    }

    /// Returns the card data for a request about a purchase, or `None` for other attempts.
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
