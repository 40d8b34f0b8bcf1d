//! Simulated honest providers with ledgers, for the engine's model and the cluster simulation.
//!
//! They act on every request that arrives, even a repeated or late one. They even refund a charge
//! that they have reversed, so only the switch keeps a payer from being repaid twice. Wallets are
//! in `wallet`, acquirers in `host`, and native channels (payswitch's own protocol) here.

mod authorisations;
mod host;
pub mod shares;
mod wallet;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use protocol::channel::{ChannelRequest, ChannelStatus, kind};
use protocol::code::RefundState;
use protocol::id::{ChannelNo, ShortText};
use protocol::message::Offer;

use self::authorisations::Authorisation;
use super::driver::SECOND;
use super::mix::Mix;
use super::random::Random;
use crate::OrderView;
use crate::config::ChannelConfig;
use crate::input::{Evidence, Operation};
use crate::order::FollowUpKind;
use crate::output::Send;

/// A channel's ledger entry for one charge ID.
#[derive(Clone, Debug, Default)]
pub struct Charge {
    pub state: Option<ChannelStatus>,
    pub amount: i64,
    /// How often the money was taken. More than once is a double charge.
    pub charged: u32,
    pub refunds: BTreeMap<String, (i64, ChannelStatus)>,
    /// The wallet account that every request about the charge must name.
    pub account: Option<Arc<str>>,
    pub began_ms: u64,
    /// When the charge and each refund began, by ID, according to their first request.
    pub times_ms: BTreeMap<String, u64>,
    /// Whether an irrevocable offer or a delayed charge is open, before the provider has an order.
    pub offered: bool,
    /// Whether a payer has seen the offer.
    pub shown: bool,
    /// Whether the provider has accepted a delayed charge. Nobody can stop it.
    pub is_delayed: bool,
    /// Whether that charge has failed, but stays open until it is closed.
    is_stuck: bool,
    /// Whether an operator found the charge paid, so that an acquirer rejects later reversals.
    pub confirmed: bool,
    authorisation: Authorisation,
    /// The entries of `refunds` that are profit shares, with their receivers. A finish, which ends
    /// the sharing, has no receiver.
    pub shares: BTreeMap<String, Option<Arc<str>>>,
}

impl Charge {
    /// Whether the ID can never be charged. A provider that `fences` blocks every reversed ID.
    fn is_blocked(&self, fences: bool) -> bool {
        fences && self.state == Some(ChannelStatus::Reversed)
    }

    /// Whether the charge can still succeed, through its payer or after its delay.
    pub fn waits_for_payer(&self) -> bool {
        self.state.map_or(self.offered, |state| state == ChannelStatus::Pending)
    }

    /// Whether a payer has its offer and can pay it, or the provider may yet execute it.
    pub fn is_payable(&self) -> bool {
        (self.shown || self.is_delayed) && self.waits_for_payer()
    }

    /// Takes the money, declines, or waits for the payer.
    fn try_charge(&mut self, request: &mut Request) {
        let status = if request.has_expired() || request.does("decline", 20) {
            ChannelStatus::Declined
        } else if request.does("ask the payer", 20) {
            ChannelStatus::Pending
        } else {
            ChannelStatus::Success
        };
        request.later = (status == ChannelStatus::Pending).then_some(Later::Payer);
        self.amount = request.minor();
        self.charged += u32::from(status == ChannelStatus::Success);
        self.state = Some(status);
    }

    /// Undoes the charge unless it has refunds. With `fences`, a charge that has not arrived yet is
    /// blocked too.
    fn reverse(&mut self, fences: bool) -> ChannelStatus {
        if !self.refunds.is_empty() {
            return ChannelStatus::Declined;
        }
        if fences || self.state.is_some() {
            (self.state, self.charged) = (Some(ChannelStatus::Reversed), 0);
        }
        ChannelStatus::Reversed
    }

    fn refund_status(&self, request: &Request) -> ChannelStatus {
        self.refunds.get(&request.refund_no()).map_or(ChannelStatus::NotFound, |refund| refund.1)
    }

    fn is_exceeded_by(&self, request: &Request) -> bool {
        let refunds = self.refunds.iter().filter(|(id, it)| {
            matches!(it.1, ChannelStatus::Success | ChannelStatus::Pending)
                && !self.shares.contains_key(*id)
        });
        request.send.request.kind == kind::REFUND
            && !self.refunds.contains_key(&request.refund_no())
            && refunds.map(|(_, it)| it.0).sum::<i64>() + request.minor() > self.amount
    }

    /// Money that was taken, and not undone by a reversal.
    pub fn taken(&self) -> i64 {
        self.amount * i64::from(self.charged)
    }

    pub fn refunded(&self) -> i64 {
        let refunds = self.refunds.iter().filter(|(id, _)| !self.shares.contains_key(*id));
        refunds.filter(|(_, it)| it.1 == ChannelStatus::Success).map(|(_, it)| it.0).sum()
    }

    /// The amount that remains charged after refunds.
    pub fn net_amount(&self) -> i64 {
        match self.state {
            Some(ChannelStatus::Success) => self.taken() - self.refunded(),
            _ => 0,
        }
    }
}

/// How a channel's provider is set up.
#[derive(Clone, Copy)]
pub struct ProviderSetup<'a> {
    pub channel: &'a ChannelConfig,
    /// See [`crate::config::Contract::defers_outcomes`].
    pub defers_outcomes: bool,
    /// Whether every payment is an authorisation.
    pub authorises: bool,
    /// Whether every payment is frozen for profit sharing.
    pub shares: bool,
    /// Whether an acquirer may approve only a part of a purchase.
    pub approves_parts: bool,
    /// How far the provider's clock may be behind the leader's, which sets the deadlines.
    pub clock_lag_ms: u64,
}

/// A request as it arrives.
struct Request<'a> {
    send: &'a Send,
    /// The provider's clock.
    wall_ms: u64,
    /// `None` if the provider approves everything.
    mix: Option<Mix>,
    random: &'a mut Random,
    /// The ledger's ID of the follow-up (such as a refund) that the request is about.
    refund_id: Option<String>,
    /// See [`Channels::expects_restore`].
    may_repeat_id: bool,
    /// The event that the request triggers later.
    later: Option<Later>,
    /// See [`Handled::has_failed`].
    has_failed: bool,
}

impl Request<'_> {
    /// Draws whether the provider shows this behaviour now.
    fn does(&mut self, behaviour: &str, usual_percent: u64) -> bool {
        self.mix.is_some_and(|mix| mix.happens(self.random, behaviour, usual_percent))
    }

    /// As [`Self::does`], for a behaviour that keeps the switch from making progress.
    fn fails(&mut self, behaviour: &str, usual_percent: u64) -> bool {
        let fails = self.does(behaviour, usual_percent);
        self.has_failed |= fails;
        fails
    }

    fn minor(&self) -> i64 {
        self.send.request.amount.minor()
    }

    fn has_expired(&self) -> bool {
        self.wall_ms >= self.send.request.time_expire_ms
    }

    fn refund_no(&self) -> String {
        self.refund_id.clone().expect("a refund has an ID")
    }
}

/// An event that happens at a provider some time after a request.
#[derive(Debug)]
pub enum Later {
    /// The provider reports the success of a charge that it had only accepted.
    Callback,
    /// The payer confirms the charge, or rejects it.
    Payer,
    /// The payer opens an irrevocable offer, and the provider learns of the order.
    PayerOpens,
    /// An irrevocable offer expires.
    OfferEnds,
    /// A delayed charge executes or fails. The caller picks a time before its deadline.
    Execution,
    /// The refund with this ID ends.
    Refund(String),
}

/// A simulated provider's response.
pub enum SimReply {
    Status(ChannelStatus),
    /// The payer can pay through this offer.
    Offer(Offer),
    /// A query finds a barcode payment that its payer has not confirmed yet.
    Unpaid,
    /// The provider has failed, and may have processed the request.
    Error,
    /// The rejection of a repeated request, which says nothing about the earlier one.
    RejectedAgain,
    /// The charge has failed, and is to be reversed.
    NeedsReversal,
    /// The refund is not accepted for now. Any text is advice for operators.
    RetryLater(Option<&'static str>),
    /// The refund is accepted, and a person must act.
    Stuck,
    /// Only this much of a purchase is approved.
    Partial(i64),
    /// This much is reserved.
    Authorised(i64),
    /// This much of an authorisation was taken.
    Captured(i64),
}

impl SimReply {
    /// Converts the response to the engine's input. `detail` is the reason for a rejection.
    pub fn evidence(self, request: &ChannelRequest, detail: u16) -> Evidence {
        let charge_no = request.charge_no;
        let amount = match self {
            Self::Status(ChannelStatus::Success) => request.amount.minor(),
            Self::Partial(amount) | Self::Captured(amount) => amount,
            _ => 0,
        };
        let (status, detail) = match self {
            Self::Offer(offer) => return Evidence::Offered { charge_no, offer: Arc::new(offer) },
            Self::NeedsReversal => return Evidence::NeedsReversal { detail },
            Self::RetryLater(advice) => return Evidence::RetryLater { advice },
            Self::Stuck => {
                return Evidence::Stuck { advice: "help", channel_ref: ShortText::EMPTY };
            }
            Self::Authorised(amount) => {
                let (currency, channel_ref) = (request.currency, ShortText::EMPTY);
                return Evidence::Authorised { charge_no, amount, currency, channel_ref };
            }
            Self::Captured(_) => (ChannelStatus::Success, 0),
            Self::Partial(_) => (ChannelStatus::Unavailable, 0),
            Self::Unpaid => (ChannelStatus::Unavailable, Evidence::UNPAID),
            Self::Error => (ChannelStatus::Unavailable, Evidence::PROVIDER_ERROR),
            Self::RejectedAgain => (ChannelStatus::Unavailable, detail),
            Self::Status(ChannelStatus::Declined) => (ChannelStatus::Declined, detail),
            Self::Status(status) => (status, 0),
        };
        Evidence::Response {
            status,
            detail,
            charge_no,
            amount,
            currency: request.currency,
            channel_ref: ShortText::EMPTY,
            discount: None,
        }
    }
}

/// The outcome of a request.
pub struct Handled {
    pub evidence: Evidence,
    /// What follows, and after how many microseconds.
    pub later: Option<(u64, Later)>,
    /// Whether the provider has not served the request, or has hidden its result.
    pub has_failed: bool,
    /// Whether the provider has made an offer, even if its response hides that.
    pub has_offered: bool,
}

/// The simulated providers of all channels.
pub struct Channels {
    /// Indexed by channel ID - 1.
    ledgers: Vec<BTreeMap<String, Charge>>,
    journal: host::Journal,
    /// Whether every charge is approved, and none is declined or left to the payer.
    pub approves: bool,
    /// The weights of the providers' behaviours.
    mix: Mix,
    /// Whether a restored log may send an ID again, with another account or time.
    pub expects_restore: bool,
    /// For how long an acquirer recognises the repeat of a refund.
    pub repeat_memory_ms: u64,
}

impl Channels {
    pub fn new(count: usize, mix: Mix) -> Self {
        Self {
            ledgers: vec![BTreeMap::new(); count],
            journal: host::Journal::default(),
            approves: false,
            mix,
            expects_restore: false,
            repeat_memory_ms: u64::MAX,
        }
    }

    /// Every charge whose ID begins with `prefix`.
    pub fn charges<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Charge> {
        self.entries(prefix).map(|(.., charge)| charge)
    }

    /// As [`Self::charges`], each with its channel and its ID in that ledger.
    pub fn entries<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (u16, &'a str, &'a Charge)> {
        self.ledgers.iter().zip(1..).flat_map(move |(ledger, channel)| {
            let later = ledger.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
            let matching = later.take_while(move |(id, _)| id.starts_with(prefix));
            matching.map(move |(id, charge)| (channel, id.as_str(), charge))
        })
    }

    /// Returns the ledger's ID of a charge or refund. After a restore, an ID may be sent again with
    /// another account or time. Another account makes it a different transaction, and at UnionPay
    /// and acquirers so does another time.
    pub fn id(
        &self,
        channel: &ChannelConfig,
        sent: ChannelNo,
        account: &str,
        at_ms: u64,
    ) -> String {
        match self.expects_restore && channel.provider.is_some() {
            true if channel.rules.held_after_restore => format!("{sent} {account} {at_ms}"),
            true => format!("{sent} {account}"),
            false => sent.as_str().to_owned(),
        }
    }

    /// The ledger's ID of the charge that a request is about.
    pub fn charge_id(&self, channel: &ChannelConfig, send: &Send) -> String {
        let sent = send.request.charge_no;
        let Some(details) = &send.provider else { return sent.as_str().to_owned() };
        // A refund names its charge by the provider's transaction ID, so it finds the paid charge
        // even if a restore has lost the charge's original time.
        let mut paid = self.entries(sent.as_str()).filter(|(channel_id, _, it)| {
            *channel_id == send.channel
                && it.charged > 0
                && it.account.as_ref() == Some(&details.account)
        });
        match send.request.refund_no.and_then(|_| paid.next()) {
            Some((_, id, _)) => id.to_owned(),
            None => self.id(channel, sent, &details.account, details.charge_begun_ms),
        }
    }

    /// Whether a channel has taken any money.
    pub fn has_taken(&self, channel: u16) -> bool {
        self.ledgers[usize::from(channel) - 1].values().any(|charge| charge.taken() > 0)
    }

    pub fn charge_mut(&mut self, channel: u16, id: &str) -> &mut Charge {
        self.ledgers[usize::from(channel) - 1].entry(id.to_owned()).or_default()
    }

    /// Handles a request at its channel's provider.
    pub fn handle(
        &mut self,
        send: &Send,
        wall_ms: u64,
        setup: ProviderSetup,
        faults: bool,
        random: &mut Random,
    ) -> Handled {
        let (channel, memory_ms) = (setup.channel, self.repeat_memory_ms);
        let is_host = channel.cards().is_some();
        // A capture has no ID of its own, so invariant 28 checks its trace number.
        if is_host && send.request.kind != kind::CAPTURE && !self.expects_restore {
            self.journal.note(send);
        }
        let begun_ms = send.provider.as_ref().map_or(0, |it| it.begun_ms);
        let mut request = Request {
            send,
            wall_ms,
            mix: (!self.approves).then_some(self.mix),
            random,
            refund_id: send.request.refund_no.map(|it| self.id(channel, it, "", begun_ms)),
            may_repeat_id: self.expects_restore,
            later: None,
            has_failed: false,
        };
        let is_busy = faults && self.mix.happens(request.random, "act but respond busy", 5);
        let charge = self.charge_mut(send.channel, &self.charge_id(channel, send));
        let special = match setup {
            // Only the provider can count the refunds that a restore has lost.
            _ if request.may_repeat_id && !is_host && charge.is_exceeded_by(&request) => {
                charge
                    .refunds
                    .insert(request.refund_no(), (request.minor(), ChannelStatus::Declined));
                None
            }

            ProviderSetup { shares: true, .. } => shares::handle(channel, charge, &mut request),
            ProviderSetup { authorises: true, .. } => {
                authorisations::handle(channel, charge, &mut request)
            }
            _ => None,
        };
        let reply = special.unwrap_or_else(|| match channel.provider {
            _ if is_host => host::handle(setup, memory_ms, charge, &mut request),
            Some(_) => wallet::handle(setup, charge, &mut request),
            None => SimReply::Status(native(channel, charge, &mut request)),
        });
        let has_offered = matches!(reply, SimReply::Offer(_));
        let reply = if is_busy { SimReply::Status(ChannelStatus::Unavailable) } else { reply };
        // The reason for a decline: 1 is insufficient funds, and 4 is a plain decline.
        let detail = if request.does("blame the payer", 10) { 1 } else { 4 };
        let mut evidence = reply.evidence(&send.request, detail);
        // A query for a transaction that a restore has lost lacks the amount, so use the ledger's.
        if let Evidence::Response { status: ChannelStatus::Success, amount, .. } = &mut evidence {
            let refund = request.refund_id.and_then(|id| charge.refunds.get(&id));
            *amount = refund.map_or(charge.amount, |it| it.0);
        }
        let later = request.later.map(|later| (request.random.below(3 * SECOND), later));
        Handled { evidence, later, has_failed: request.has_failed || is_busy, has_offered }
    }

    /// An operator's inquiry about a charge: returns whether money moved. Operators close an order
    /// that waits for its payer, but cannot stop a request that is still in transit.
    pub fn decide_charge(&mut self, channel: u16, id: &str) -> bool {
        let charge = self.charge_mut(channel, id);
        charge.confirmed = charge.charged == 1;
        if charge.waits_for_payer() && (charge.is_stuck || !charge.is_delayed) {
            charge.state = Some(ChannelStatus::Reversed);
        }
        charge.confirmed
    }

    /// As [`Self::decide_charge`], for a capture.
    pub fn decide_capture(&mut self, channel: u16, id: &str) -> bool {
        self.charge_mut(channel, id).authorisation.capture == Some(ChannelStatus::Success)
    }

    /// As [`Self::decide_charge`], for a refund or profit share.
    pub fn decide_follow_up(&mut self, channel: u16, charge: &str, id: &str) -> bool {
        // Operators wait for a refund that the provider is working on.
        self.end_refund(channel, charge, id, true);
        let found = self.charge_mut(channel, charge).refunds.get(id);
        found.is_some_and(|(_, status)| *status == ChannelStatus::Success)
    }

    /// Records that a payer has seen the offer of a charge.
    pub fn show_offer(&mut self, channel: u16, id: &str) {
        self.charge_mut(channel, id).shown = true;
    }

    pub fn payer_opens(&mut self, channel: u16, id: &str) {
        let charge = self.charge_mut(channel, id);
        if charge.waits_for_payer() {
            charge.state = Some(ChannelStatus::Pending);
        }
    }

    /// The provider closes an order that was opened and not paid, or `forgets` it.
    pub fn end_offer(&mut self, channel: u16, id: &str, forgets: bool) {
        let charge = self.charge_mut(channel, id);
        charge.offered = false;
        if charge.waits_for_payer() {
            charge.state = (!forgets).then_some(ChannelStatus::Reversed);
        }
    }

    /// The payer of a pending charge pays or does not. Returns whether money moved.
    pub fn payer_acts(&mut self, channel: u16, id: &str, pays: bool) -> bool {
        let charge = self.charge_mut(channel, id);
        let waits = charge.waits_for_payer();
        if waits {
            charge.charged = u32::from(pays);
            charge.state = Some(outcome(pays));
        }
        waits && pays
    }

    /// Ends a delayed charge. One that fails may stay absent, or open until it is closed. Returns
    /// whether money moved.
    pub fn execute_delayed(&mut self, channel: u16, id: &str, random: &mut Random) -> bool {
        if self.mix.happens(random, "leave a delayed charge open", 10) {
            let charge = self.charge_mut(channel, id);
            if charge.waits_for_payer() {
                (charge.state, charge.is_stuck) = (Some(ChannelStatus::Pending), true);
            }
            return false;
        }
        if self.mix.happens(random, "forget a delayed charge", 30) {
            self.end_offer(channel, id, true);
        }
        self.payer_acts(channel, id, self.approves || random.percent(75))
    }

    /// Ends a pending refund, with success if `pays`.
    pub fn end_refund(&mut self, channel: u16, charge: &str, refund: &str, pays: bool) {
        let refund = self.charge_mut(channel, charge).refunds.get_mut(refund);
        if let Some((_, status @ ChannelStatus::Pending)) = refund {
            *status = outcome(pays);
        }
    }
}

fn outcome(pays: bool) -> ChannelStatus {
    if pays { ChannelStatus::Success } else { ChannelStatus::Declined }
}

fn native(contract: &ChannelConfig, charge: &mut Charge, request: &mut Request) -> ChannelStatus {
    match request.send.operation.operation {
        Operation::Charge => {
            let again = charge.state.is_some() && contract.idempotent_pay;
            if !again && !charge.is_blocked(contract.fence_on_cancel) {
                charge.try_charge(request);
            }
            charge.state.unwrap_or(ChannelStatus::Unavailable)
        }
        Operation::Query => charge.state.unwrap_or(ChannelStatus::NotFound),
        Operation::Reverse => charge.reverse(contract.fence_on_cancel),
        Operation::FollowUp => {
            let refund = (request.minor(), outcome(!request.does("decline a refund", 10)));
            charge.refunds.entry(request.refund_no()).or_insert(refund).1
        }
        Operation::QueryFollowUp => charge.refund_status(request),
    }
}

/// Checks that a payment's refunds stay within its amount, and exclude a reversal. These are
/// invariants 8 and 10 of docs/internals/state-machine.md.
pub fn check_follow_ups(key: usize, view: &OrderView) {
    let live = view.follow_ups.iter().filter(|it| it.state != RefundState::Failed);
    let held: i64 = live.filter(|it| it.kind.reduces_payment()).map(|it| it.amount).sum();
    assert!(held <= view.amount, "8: {key} holds {held} of {}", view.amount);
    let merchants = view.follow_ups.iter().position(|r| r.kind == FollowUpKind::Merchant);
    let reversal = view.follow_ups.iter().position(|r| r.kind == FollowUpKind::Reversal);
    if let (Some(refund), Some(reversal)) = (merchants, reversal) {
        assert!(refund > reversal, "10: {key} was reversed after a refund");
        let failed = view.follow_ups[reversal].state == RefundState::Failed;
        assert!(failed, "10: {key} was refunded after a reversal");
    }
}
