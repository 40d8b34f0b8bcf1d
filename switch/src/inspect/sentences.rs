//! Describes a payment, its attempts, its refunds and its log records in English sentences.
//!
//! The sentences contain amounts, channel names and IDs, but never a time, a payer's token or an
//! offer.

use protocol::code::{Method, OrderState, Reason, RefundState, Scene};
use protocol::message::RefundOrigin;

use crate::engine::order::{AttemptState, CancelCause, Class, FollowUpKind, PayFlags};
use crate::engine::record::{CancelStart, Decision, FollowUpStart, Outcome, Record};
use crate::engine::{AttemptView, Engine, FollowUpView, OrderView};

/// Builds the sentences for one payment.
pub struct Narrator {
    /// The payment.
    pub order: OrderView,
    /// The name of each attempt's channel.
    channels: Vec<String>,
}

/// The state of an attempt or a refund, with the class and reason of the result that led to it.
type Status<State> = (State, Class, Reason);

fn describe_external(origin: RefundOrigin, amount: &str, channel: &str) -> String {
    match origin {
        RefundOrigin::Chargeback => format!("a chargeback of {amount} at {channel}"),
        RefundOrigin::Lost => format!("a refund of {amount} that was lost in a restore"),
        RefundOrigin::Provider => {
            format!("a refund of {amount} made at {channel}, outside payswitch")
        }
    }
}

impl Narrator {
    /// Takes the channels' names from the engine.
    pub fn new(engine: &Engine, order: OrderView) -> Self {
        Self::with_names(order, |channel_id| engine.channel_name(channel_id))
    }

    /// Takes the channels' names from `name`, which returns an empty string for an unknown channel.
    pub fn with_names(order: OrderView, name: impl Fn(u16) -> String) -> Self {
        let name = |attempt: &AttemptView| match name(attempt.channel) {
            name if name.is_empty() => format!("channel {}", attempt.channel),
            name => name,
        };
        Self { channels: order.attempts.iter().map(name).collect(), order }
    }

    /// The name of an attempt's channel.
    pub fn channel(&self, attempt: u8) -> &str {
        let name = self.channels.get(usize::from(attempt).wrapping_sub(1));
        name.map_or("the provider", String::as_str)
    }

    /// Whether the payment began by only reserving its amount.
    pub fn is_authorisation(&self) -> bool {
        self.order.flags.has(PayFlags::AUTHORISE)
    }

    /// Whether the payment is waiting for its capture.
    pub fn is_authorised(&self) -> bool {
        self.is_authorisation() && self.order.state == OrderState::WaitPayer
    }

    /// Formats an amount with the payment's currency.
    pub fn money(&self, minor: i64) -> String {
        self.order.currency.display(minor).to_string()
    }

    /// Returns what an attempt charged, in minor units. Old records do not keep the amount.
    pub fn charged(&self, attempt: &AttemptView) -> i64 {
        match attempt.state {
            AttemptState::Succeeded if attempt.charged > 0 => attempt.charged,
            AttemptState::Succeeded => self.order.amount,
            _ => 0,
        }
    }

    /// Describes the payment's state, the reason for it, and any refunds.
    pub fn payment(&self) -> String {
        let order = &self.order;
        let mut sentences = vec![self.state()];
        let capture = order.follow_ups.iter().find(|it| it.kind == FollowUpKind::Capture);
        sentences.extend(
            capture.filter(|it| it.state != RefundState::Success).map(|it| self.refund(it)),
        );
        if order.refunded > 0 {
            sentences.push(format!("Refunded {}.", self.money(order.refunded)));
        }
        if order.reserved > 0 {
            sentences.push(format!("Refunds of {} are pending.", self.money(order.reserved)));
        }
        let orphans = order.follow_ups.iter().filter(|refund| refund.kind == FollowUpKind::Orphan);
        sentences.extend(orphans.clone().map(|orphan| self.refund(orphan)));
        let is_unpaid = matches!(order.state, OrderState::Failed | OrderState::Closed);
        if is_unpaid && orphans.clone().all(|orphan| orphan.state == RefundState::Success) {
            sentences.push("No charge remains.".to_owned());
        }
        sentences.join(" ")
    }

    fn state(&self) -> String {
        let order = &self.order;
        let (amount, last) = (self.money(order.amount), order.attempts.last());
        let detail = last.map(|attempt| self.attempt(attempt)).unwrap_or_default();
        match (order.state, last) {
            (OrderState::Paid, Some(attempt)) => self.paid(attempt),
            (OrderState::Failed, Some(it))
                if (order.method, order.reason, it.class)
                    == (Method::Card, Reason::NotSent, Class::Reversed) =>
            {
                format!(
                    "The payment of {amount} failed: it was sent to {}, and reversed because no full \
                     approval was recorded in time. The payer may see it on their card for a \
                     while.",
                    self.channel(it.ordinal)
                )
            }
            (OrderState::Failed, _) => {
                format!("The payment of {amount} failed{}.", why_unpaid(order.reason))
            }
            (OrderState::Closed, _) => {
                format!("The payment of {amount} is closed{}.", why_unpaid(order.reason))
            }
            _ if self.is_authorised() => {
                format!("The payment of {amount} is authorised and awaiting capture.")
            }
            (OrderState::WaitPayer, _) => {
                format!("The payment of {amount} is waiting for the payer.")
            }
            (OrderState::Processing, Some(it)) if order.executes_by_ms.is_some() => {
                self.waiting(it)
            }
            (OrderState::Manual, _) => {
                format!("The payment of {amount} needs a manual decision. {detail}")
            }
            _ => format!("The payment of {amount} is not final yet. {detail}"),
        }
    }

    /// Describes a payment whose delayed charge may still execute.
    fn waiting(&self, attempt: &AttemptView) -> String {
        let (amount, channel) = (self.money(self.order.amount), self.channel(attempt.ordinal));
        match self.order.is_cancelled {
            true => format!(
                "The payment of {amount} is cancelled, but {channel} may still execute its charge. \
                 payswitch would then refund it."
            ),
            false if self.order.lacks_acceptance => format!(
                "No acceptance of the payment of {amount} was seen, but {channel} may still \
                 execute its charge."
            ),
            false => {
                format!("The payment of {amount} is waiting for {channel} to execute its charge.")
            }
        }
    }

    fn paid(&self, attempt: &AttemptView) -> String {
        let (charged, channel) = (self.charged(attempt), self.channel(attempt.ordinal));
        let paid = self.order.payer_amount.unwrap_or(charged);
        let mut text = format!("The payer paid {} through {channel}", self.money(paid));
        if paid != charged {
            text += &format!(", and discounts covered the rest of {}", self.money(charged));
        }
        if self.is_authorisation() {
            text += &format!(", of {} authorised", self.money(self.order.amount));
        } else if charged != self.order.amount {
            text += &format!(", although {} was requested", self.money(self.order.amount));
        }
        text + match self.order.reason {
            Reason::Operator => ". Operators confirmed this manually.",
            Reason::CancelRefused => ". It was cancelled too late, and could not be reversed.",
            _ => ".",
        }
    }

    /// Describes an attempt's state.
    pub fn attempt(&self, attempt: &AttemptView) -> String {
        let status = (attempt.state, attempt.class, attempt.reason);
        self.charge(attempt.ordinal, status, attempt.charged)
    }

    /// Describes a charge. `reported` is the amount in its result, or 0 if there is none.
    fn charge(&self, attempt: u8, status: Status<AttemptState>, reported: i64) -> String {
        use AttemptState as S;
        let channel = self.channel(attempt);
        let amount = self.money(if reported > 0 { reported } else { self.order.amount });
        if let Some(why) = why_adoption_is_manual(&self.order, status) {
            return format!("The charge at {channel} was lost in a restore, and {why}.");
        }
        match status {
            (S::Succeeded, _, Reason::Operator) => {
                format!("Operators decided that {channel} charged {amount}.")
            }
            (S::Void, Class::Declined, Reason::Operator) => {
                format!("Operators decided that {channel} charged nothing.")
            }
            (S::Awaiting, ..) if self.is_authorisation() => {
                format!("{channel} authorised {amount}.")
            }
            (S::Reversing, ..) if self.is_authorisation() => {
                format!("payswitch is voiding the authorisation at {channel}.")
            }
            (S::Void, Class::Reversed, _) if self.is_authorisation() => {
                format!("{channel} released the authorisation.")
            }
            (S::Manual, Class::Integrity, _) if self.is_authorisation() => format!(
                "{channel} reports a charge, but payswitch has recorded no successful capture."
            ),
            (S::Started, ..) => format!("{channel} has not responded yet."),
            (S::Awaiting, Class::NotFound, _) => {
                format!("{channel} has not confirmed the charge, but may still execute it.")
            }
            // A recurring charge needs nothing from its payer.
            (S::Awaiting, ..) if self.order.scene == Scene::Recurring => {
                format!("{channel} has accepted the charge, but has not executed it yet.")
            }
            (S::Awaiting, ..) => format!("{channel} is waiting for the payer."),
            (S::Succeeded, ..) => format!("{channel} charged {amount}."),
            (S::Declined, _, reason) | (S::Void, Class::Declined, reason) => {
                format!("{channel} declined{}.", why_declined(reason))
            }
            (S::Void, Class::NotSent, reason) => {
                format!("Nothing was sent to {channel}{}.", why_not_sent(reason))
            }
            (S::Void, Class::NotFound, _) => {
                format!("{channel} has no record of the charge, and the request has expired.")
            }
            (S::Void, Class::Pending, _) => {
                format!("No offer from {channel} was shown; payswitch is closing its order.")
            }
            (S::Void, ..) => format!("The charge was closed or reversed at {channel}."),
            (S::Unknown, ..) => {
                format!("{channel} has not confirmed the result; payswitch keeps querying.")
            }
            (S::Reversing, ..) => {
                format!("payswitch is closing or reversing the charge at {channel}.")
            }
            (S::Manual, Class::Integrity, _) => self.mismatch(channel, reported),
            (S::Manual, Class::Declined, _) => format!("{channel} declined to reverse the charge."),
            (S::Manual, Class::Success, _) => {
                format!("{channel} reports that it charged {amount}.")
            }
            (S::Manual, ..) => format!("{channel} did not confirm the result in time."),
        }
    }

    /// The log does not keep the currency that the provider reported, so the amount has none.
    fn mismatch(&self, channel: &str, reported: i64) -> String {
        let text = format!("{channel} reported a different amount, currency or ID than requested");
        match reported {
            0 => text + ".",
            reported => {
                format!("{text}; the reported amount is {}.", self.order.currency.decimal(reported))
            }
        }
    }

    /// Describes a refund's state.
    pub fn refund(&self, refund: &FollowUpView) -> String {
        self.refund_as(refund, (refund.state, refund.class, refund.reason))
    }

    fn refund_as(&self, refund: &FollowUpView, status: Status<RefundState>) -> String {
        use RefundState as S;
        let (amount, channel) = (self.money(refund.amount), self.channel(refund.attempt));
        let it = match refund.kind {
            FollowUpKind::External(origin) => {
                return format!("This is {}.", describe_external(origin, &amount, channel));
            }
            FollowUpKind::Capture => format!("The capture of {amount}"),
            FollowUpKind::Merchant => format!("The refund of {amount}"),
            FollowUpKind::Reversal => format!("The reversal of {amount}"),
            FollowUpKind::Orphan => format!("The refund of a late charge of {amount}"),
            FollowUpKind::Share => format!(
                "The share of {amount} for {}",
                refund.receiver.as_deref().unwrap_or_default()
            ),
            FollowUpKind::Finish => "The request to finish profit sharing".to_owned(),
        };
        match status {
            (S::Success, _, Reason::Operator) => {
                format!("{it} was marked successful by operators.")
            }
            (S::Failed, _, Reason::Operator) => format!("{it} was marked failed by operators."),
            (S::Success, ..) => format!("{it} succeeded at {channel}."),
            (S::Failed, _, reason) => {
                format!("{it} failed at {channel}{}.", why_refund_failed(reason))
            }
            (S::Manual, Class::Integrity, _) | (S::Manual, _, Reason::Integrity) => {
                format!(
                    "{it} needs a manual decision: {channel} reported a different amount or \
                     currency."
                )
            }
            (S::Manual, Class::Declined, _) => {
                format!("{it} needs a manual decision: {channel} declined it.")
            }
            (S::Manual, ..) => {
                format!(
                    "{it} needs a manual decision: {channel} did not confirm the result in time."
                )
            }
            (S::Processing, Class::NotSent, _) if refund.kind.is_sharing() => {
                format!("{it} is waiting to be sent to {channel}.")
            }
            (S::Processing, Class::NotSent, _) => {
                format!("{it} is waiting for maintenance at {channel} to end.")
            }
            (S::Processing | S::None, ..) => format!("{it} is in progress at {channel}."),
        }
    }

    /// Describes a log record of the payment. `event` names an event, given its ID in the log.
    pub fn record(&self, record: &Record<'_>, event: impl Fn(u64) -> String) -> String {
        match record {
            Record::Begin(it) if it.flags.has(crate::engine::order::PayFlags::ADOPTED) => format!(
                "The payment of {} was lost in a restore, and recreated from the records of {}.",
                self.money(it.amount.minor()),
                self.channel(it.ordinal)
            ),
            Record::Begin(it) => format!(
                "The payment of {} was created and routed to {}.",
                self.money(it.amount.minor()),
                self.channel(1)
            ),
            Record::NextAttempt(it) => {
                format!("Attempt {} began at {}.", it.ordinal, self.channel(it.ordinal))
            }
            Record::Outcome(it) => self.outcome(it),
            Record::CancelStart(it) => self.cancel(it),
            Record::FollowUpStart(it) => self.refund_start(it),
            Record::FollowUpOutcome(it) => {
                let refund =
                    self.order.follow_ups.iter().find(|refund| refund.ordinal == it.ordinal);
                let unknown = || format!("Refund {} became {}.", it.ordinal, it.state.name());
                let status = (it.state, it.class, it.reason);
                refund.map_or_else(unknown, |refund| self.refund_as(refund, status))
            }
            Record::Doubt { attempt, .. } => {
                format!(
                    "The result at {} is unknown, so the charge is in doubt.",
                    self.channel(*attempt)
                )
            }
            Record::TradeEnd { attempt, .. } => format!(
                "payswitch stopped tracking the abandoned order at {}.",
                self.channel(*attempt)
            ),
            Record::Delivered { event_id, acked: true } => {
                format!("{} was delivered.", event(*event_id))
            }
            Record::Delivered { event_id, .. } => {
                format!("{} could not be delivered.", event(*event_id))
            }
            Record::Resent { event_id, .. } => {
                format!("{} was resent by an operator.", event(*event_id))
            }
            Record::Staff(it) if it.event.is_some() => format!("{} resent an event.", it.operator),
            Record::Staff(it) => format!("{} asked to close the payment.", it.operator),
            Record::Decision(it) => self.decision(it),
            // No other record is about a payment.
            _ => String::new(),
        }
    }

    fn outcome(&self, it: &Outcome) -> String {
        let text = match it.class {
            Class::Noted => {
                let channel = self.channel(it.attempt);
                return format!(
                    "{channel} contradicted its earlier final result. The payment is unchanged."
                );
            }
            Class::RouteEnded => "No other channel was tried.".to_owned(),
            class => self.charge(it.attempt, (it.attempt_state, class, it.reason), it.amount),
        };
        match it.order_state {
            OrderState::Paid => text + " The payment is paid.",
            OrderState::Failed => text + " The payment failed.",
            OrderState::Closed => text + " The payment is closed.",
            OrderState::Manual => text + " The payment needs a manual decision.",
            _ => text,
        }
    }

    fn cancel(&self, it: &CancelStart) -> String {
        let cause = match it.cause {
            CancelCause::Merchant => "The payment was cancelled on request.",
            CancelCause::Expired => "The payment expired.",
            CancelCause::GaveUp => "payswitch stopped waiting for this attempt.",
            CancelCause::Operators | CancelCause::None => "The payment was cancelled.",
        };
        match it.reversing {
            true if self.is_authorisation() => {
                format!("{cause} Requesting a void from {}.", self.channel(it.attempt))
            }
            true => format!(
                "{cause} Asking {} to close or reverse the charge.",
                self.channel(it.attempt)
            ),
            false => cause.to_owned(),
        }
    }

    fn refund_start(&self, it: &FollowUpStart<'_>) -> String {
        let who = it.by.map_or("The merchant", |by| by.operator);
        let (amount, channel) = (self.money(it.amount.minor()), self.channel(it.attempt));
        match it.kind {
            FollowUpKind::External(origin) => {
                let what = describe_external(origin, &amount, channel);
                match it.by.and_then(|by| Some((by.operator, by.confirmation?.second))) {
                    Some((first, second)) => format!("{first} and {second} recorded {what}."),
                    None => format!("The provider reported {what}."),
                }
            }
            FollowUpKind::Capture => format!("{who} requested a capture of {amount}."),
            FollowUpKind::Merchant => {
                format!("{who} requested refund {} of {amount}.", it.out_refund_no)
            }
            FollowUpKind::Reversal => format!("Reversing the charge with a refund of {amount}."),
            FollowUpKind::Orphan => format!(
                "{channel} charged {amount} after the attempt had ended. payswitch is refunding it."
            ),
            FollowUpKind::Share => {
                format!(
                    "The merchant requested share {} of {amount} for {}.",
                    it.out_refund_no, it.receiver
                )
            }
            FollowUpKind::Finish => format!("{who} asked to finish profit sharing."),
        }
    }

    fn decision(&self, it: &Decision) -> String {
        let who = match it.second.is_empty() {
            true => it.operator.to_string(),
            false => format!("{} and {}", it.operator, it.second),
        };
        let charged = self.money(it.money.map_or(self.order.amount, |money| money.moved));
        let follow_up = self.order.follow_ups.iter().find(|known| known.ordinal == it.ordinal);
        let noun = follow_up.map_or("refund", |known| known.kind.label());
        let what = match (it.is_refund, it.success) {
            (true, true) => format!("the {noun} succeeded"),
            (true, false) => format!("the {noun} failed"),
            (false, false) => "nothing was charged".to_owned(),
            _ if it.money.is_some_and(|money| money.refund_payer) => {
                format!("{charged} was charged and must be refunded")
            }
            _ => format!("{charged} was charged"),
        };
        format!("{who} decided that {what}.")
    }
}

/// Why operators must decide a charge that was adopted after a restore. Its reason may be
/// `BUDGET_SPENT` although no request has timed out.
pub(super) fn why_adoption_is_manual(
    order: &OrderView,
    (state, class, reason): Status<AttemptState>,
) -> Option<&'static str> {
    match (class, reason) {
        _ if state != AttemptState::Manual || !order.flags.has(PayFlags::ADOPTED) => None,
        (Class::Silent, Reason::Integrity) => Some("the order was charged more than once"),
        (Class::Silent | Class::BudgetSpent, _) => Some("no query can confirm its result"),
        _ => None,
    }
}

/// Why a payment ended unpaid, as the end of a sentence.
fn why_unpaid(reason: Reason) -> &'static str {
    match reason {
        Reason::ChannelDeclined => ": the provider declined it",
        Reason::NotSent => ": it never reached a provider, or was reversed there",
        Reason::Cancelled => ": it was cancelled on request",
        Reason::Expired => ": it expired",
        Reason::Operator => ": operators decided it manually",
        reason => why_declined(reason),
    }
}

fn why_declined(reason: Reason) -> &'static str {
    match reason {
        Reason::InsufficientFunds => ": the payer has insufficient funds",
        Reason::ChannelRisk => ": the provider's risk controls blocked it",
        Reason::PayerInvalid => ": the provider rejected the payer's barcode or token",
        _ => "",
    }
}

fn why_not_sent(reason: Reason) -> &'static str {
    match reason {
        Reason::Cancelled => " before the payment was cancelled",
        Reason::Expired => " before the payment expired",
        _ => {
            ": the channel was down or full, or the site could not send the request. A request \
              that the provider throttled also counts as not sent"
        }
    }
}

fn why_refund_failed(reason: Reason) -> &'static str {
    match reason {
        Reason::InsufficientFunds => ": the merchant's balance is insufficient",
        Reason::ChannelRisk => ": the provider's risk controls blocked it",
        Reason::NotSent => ": the request never arrived",
        _ => "",
    }
}

#[cfg(test)]
pub(super) mod tests;
