//! Markers: the log records of payment links (docs/internals/state-machine.md, C22).
//!
//! A marker is a `Begin` record that occupies an order ID but is not a payment. It is final at
//! once, and moves to the history. Under a link's ID it holds the link's terms. Under the ID of a
//! try, which is one of the payments behind a link, it closes the link. Under any other ID, it
//! closes that ID (C10).

use crate::input::{Input, Now, OrderInput, Origin, PayInput, Waiter};
use crate::leader::cancel::tombstones::Caller;
use crate::leader::staff::action::PendingAction;
use crate::leader::{Postponed, Rejected, named_order};
use crate::order::{Order, PayFlags};
use crate::output::{AdminError, Fields, Outputs, Reply};
use crate::payer::{PayerDetails, encode_fields};
use crate::record::Begin;
use crate::{Engine, RejectKind};
use protocol::channel::order_digest;
use protocol::code::{Code, Method, Scene};
use protocol::id::{MchId, OutTradeNo, ShortText};
use protocol::message::{Checkout, LinkTerms, LinkValidity, Marker, OrderRef, Tags, kind};
use protocol::money::{Amount, Currency};

/// The hosted checkout lets each try expire after this time.
const TRY_LIFE_MS: u64 = 180_000;
/// A lost try counts as payable for at least this long after its expiry.
const LOST_TRY_MARGIN_MIN_MS: u64 = 120_000;

/// A request that gets its response from a committed marker.
pub(crate) enum Requester {
    /// A LINK request whose terms match the marker's.
    Creator { waiter: Waiter, replayed: bool },
    /// An operator's command, by its ID.
    Staff(u64),
    /// Any other request for the marker's order ID.
    Other(Caller),
}

impl Requester {
    pub(crate) fn reject_not_leader(self, out: &mut Outputs) {
        match self {
            Self::Creator { waiter, .. } | Self::Other(Caller { waiter, .. }) => {
                out.replies.push(Reply::rejection(waiter, Code::NotLeader, 0));
            }
            Self::Staff(ticket) => out.admin.push((ticket, Err(AdminError::NotLeader))),
        }
    }
}

/// The content of a marker's record.
pub(super) struct NewMarker<'a> {
    pub(super) id: OutTradeNo,
    pub(super) money: (Amount, Currency),
    /// The link's expiry in Unix milliseconds, or 0 if the marker closes its ID.
    pub(super) expire_ms: u64,
    pub(super) tags: Tags<'a>,
    /// The member of staff who creates the marker, or empty.
    pub(super) operator: ShortText,
}

impl Order {
    #[inline]
    pub(crate) fn is_marker(&self) -> bool {
        self.flags.has(PayFlags::MARKER)
    }

    pub(crate) fn is_link(&self) -> bool {
        self.is_marker() && self.time_expire_ms > 0
    }
}

impl Begin<'_> {
    /// Whether this record creates a payment link or closes an order ID, and starts no payment.
    #[inline]
    pub fn is_marker(&self) -> bool {
        self.flags.has(PayFlags::MARKER)
    }

    /// The member of staff who created or closed this link. The name replaces the device ID.
    pub fn link_operator(&self) -> Option<&str> {
        self.is_marker().then_some(())?;
        Some(details(self.content)?.device_id).filter(|name| !name.is_empty())
    }
}

fn details(content: &[u8]) -> Option<PayerDetails<'_>> {
    PayerDetails::read(Method::QrCode, Scene::Web, [0; 16], content)
}

pub(crate) fn tags_of(content: &[u8]) -> Tags<'_> {
    details(content).map(|it| it.tags).unwrap_or_default()
}

pub(crate) fn encode_tags(tags: Tags<'_>) -> Box<[u8]> {
    [&[tags.count], tags.encoded].concat().into()
}

impl Engine {
    /// Responds if the request names a marker, so that no handler mistakes it for a payment.
    #[inline]
    pub(crate) fn intercept_marker(&mut self, input: &Input<'_>, out: &mut Outputs) -> bool {
        if self.state.orders.markers.is_empty() {
            return false;
        }
        let Some((origin, (order, digest))) = input.origin().zip(named_order(input)) else {
            return false;
        };
        let found = self.merchant_of(origin).and_then(|it| self.find_order(it, &order, &digest));
        let Some(sequence) = found.ok().filter(|it| self.state.orders[*it].is_marker()) else {
            return false;
        };
        match order {
            OrderRef::OutTradeNo(_) => {
                self.report_marker(sequence, Requester::Other(Caller::later(origin.waiter)), out);
            }
            OrderRef::TransactionId(_) => {
                out.replies.push(Reply::rejection(origin.waiter, Code::OrderNotFound, 0));
            }
        }
        true
    }

    /// Responds once the marker is committed.
    pub(crate) fn report_marker(&mut self, sequence: u64, to: Requester, out: &mut Outputs) {
        let Some(marker) = self.state.orders.committed(sequence) else {
            return self.leader.postponed.push(Postponed::Marker(sequence, to));
        };
        let (mut reply, part) = match to {
            Requester::Staff(ticket) => {
                return out.admin.push((ticket, Ok(marker.created_ms.to_string())));
            }
            Requester::Creator { waiter, replayed } => {
                let mut reply = Reply::rejection(waiter, Code::Ok, 0);
                if let Fields::Order(fields) = &mut reply.body.fields {
                    fields.replayed = replayed;
                }
                let mut terms = self.link_terms(sequence);
                let unfit =
                    self.unfit_wallets(marker.merchant, terms.amount, terms.currency, terms.tags());
                terms.unfit_wallets = unfit.unwrap_or_default();
                (reply, Marker::Link(terms))
            }
            Requester::Other(caller) if marker.is_link() => {
                let reply = Reply::rejection(caller.waiter, Code::IdempotencyConflict, 0);
                (reply, Marker::Link(self.link_terms(sequence)))
            }
            Requester::Other(caller) => (closed_reply(marker, caller), Marker::Closed),
        };
        reply.body.rare.get_or_insert_default().marker = Some(part);
        out.replies.push(reply);
    }

    /// Adds the terms of the link that a query for the merchant's profile names. Unlike other
    /// queries, this one never goes to a provider after a restore.
    pub(crate) fn with_link(&self, mut reply: Reply, query: &OrderInput) -> Reply {
        let merchant = self.merchant_of(&query.origin);
        let found = merchant.and_then(|it| self.find_order(it, &query.order, &query.digest));
        let link =
            found.ok().filter(|it| self.state.orders.committed(*it).is_some_and(Order::is_link));
        reply.body.rare.get_or_insert_default().marker =
            link.map(|it| Marker::Link(self.link_terms(it)));
        reply
    }

    pub(crate) fn link_terms(&self, sequence: u64) -> LinkTerms {
        let marker = &self.state.orders[sequence];
        LinkTerms {
            validity: self.validity(marker),
            amount: marker.amount,
            currency: marker.currency,
            created_ms: marker.created_ms,
            expire_ms: marker.time_expire_ms,
            encoded_tags: self.state.orders.markers[&sequence].to_vec(),
            unfit_wallets: Vec::new(),
        }
    }

    /// How long a try that a restore has lost may stay payable. Some providers learn of a try only
    /// when its payer acts, so no query proves its end. Its channel is unknown, so the longest
    /// margin applies, even that of a channel which this site cannot use.
    pub(crate) fn lost_try_ms(&self) -> u64 {
        let margins_ms = self.config.channels.iter().map(|it| it.payable_margin_us() / 1000);
        TRY_LIFE_MS + margins_ms.fold(LOST_TRY_MARGIN_MIN_MS, u64::max)
    }

    fn validity(&self, link: &Order) -> LinkValidity {
        let (expire_ms, restored_ms) = (link.time_expire_ms, self.restored_ms());
        let (end_ms, end) = if link.created_ms >= restored_ms {
            (expire_ms, LinkValidity::Expired)
        } else if expire_ms <= restored_ms {
            (expire_ms + self.lost_try_ms(), LinkValidity::Expired)
        } else {
            (restored_ms + self.lost_try_ms(), LinkValidity::Restored)
        };
        if self.now.wall_us / 1000 >= end_ms { end } else { LinkValidity::Valid }
    }

    /// Checks a try against its link. The HTTP API server has done that too, with the history, but
    /// may have missed a marker that is still in memory.
    pub(crate) fn check_terms(
        &self,
        merchant: u32,
        pay: &PayInput<'_>,
        checkout: &Checkout,
    ) -> Result<(), Code> {
        let [id @ .., b'*', _] = pay.out_trade_no.as_bytes() else { return Ok(()) };
        let link =
            self.find_in_memory(merchant, &pay.origin.mch_id, id).map(|it| &self.state.orders[it]);
        let valid = link.filter(|it| it.is_link()).is_none_or(|link| {
            link.created_ms == checkout.time_ms
                && (link.amount, link.currency) == (pay.amount.minor(), pay.currency)
                && link.time_expire_ms >= pay.time_expire_ms
        });
        if valid { Ok(()) } else { Err(Code::Expired) }
    }

    pub(crate) fn find_in_memory(&self, merchant: u32, mch_id: &MchId, id: &[u8]) -> Option<u64> {
        let id = OutTradeNo::parse(id).ok()?;
        self.state.orders.find(&order_digest(mch_id, &id), merchant, &id)
    }

    /// Closes a link at its first unused try. No rate limit applies, as a link closes only once.
    pub(crate) fn close_link(
        &mut self,
        merchant: u32,
        close: &OrderInput,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejected> {
        let OrderRef::OutTradeNo(id) = close.order else { return Err(Code::OrderNotFound.into()) };
        let sequence =
            self.propose_link_end(merchant, &close.origin, id, ShortText::EMPTY, now, out)?;
        self.report_marker(sequence, Requester::Other(Caller::first(close.origin.waiter)), out);
        Ok(())
    }

    /// Checks that staff may close a link. A link from before a restore may have lost tries, and
    /// staff commands do not query the providers for those, so the close is rejected.
    pub(crate) fn check_closable_link(&self, found: Option<u64>) -> Result<(), RejectKind> {
        match found.map(|it| &self.state.orders[it]).filter(|it| it.is_link()) {
            None => Err(RejectKind::NoLink),
            Some(link) if link.created_ms < self.restored_ms() => Err(RejectKind::LinkRestored),
            Some(_) => Ok(()),
        }
    }

    /// As [`Self::close_link`]. `found` is whatever has the try's order ID.
    pub(crate) fn staff_close_link(
        &mut self,
        merchant: u32,
        found: Option<u64>,
        &PendingAction { request, operator, ticket, .. }: &PendingAction,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), AdminError> {
        let sequence = match found.map(|it| (it, &self.state.orders[it])) {
            Some((sequence, it)) if it.is_marker() && !it.is_link() => sequence,
            Some((_, it)) if it.flags.has(PayFlags::CHECKOUT) => {
                return Err(RejectKind::TryExists.into());
            }
            Some(_) => return Err(RejectKind::IdInUse.into()),
            None => self.propose_link_end(
                merchant,
                &Origin::of_staff(request.mch_id),
                request.out_trade_no,
                operator,
                now,
                out,
            )?,
        };
        self.report_marker(sequence, Requester::Staff(ticket), out);
        Ok(())
    }

    fn propose_link_end(
        &mut self,
        merchant: u32,
        origin: &Origin,
        id: OutTradeNo,
        operator: ShortText,
        now: Now,
        out: &mut Outputs,
    ) -> Result<u64, Rejected> {
        // A restore may have lost a try with this ID that is still payable. If a marker took the ID
        // and the payer then paid, the try could not be recreated.
        let payable_until_ms = self.state.restore.since_ms().map(|it| it + self.lost_try_ms());
        if payable_until_ms.is_some_and(|it| now.wall_us / 1000 < it) {
            return Err(Rejected(Code::ChannelUnavailable, 10_000));
        }
        self.check_marker_space()?;
        Ok(self.propose_closed(merchant, origin, id, operator, now, out))
    }

    /// Proposes the marker that closes an unused order ID for ever.
    pub(crate) fn propose_closed(
        &mut self,
        merchant: u32,
        origin: &Origin,
        id: OutTradeNo,
        operator: ShortText,
        now: Now,
        out: &mut Outputs,
    ) -> u64 {
        // The record needs an amount. XXX is the ISO 4217 code for "no currency".
        let money = Amount::new(1).zip(Currency::new(*b"XXX")).expect("valid constants");
        let marker = NewMarker { id, money, expire_ms: 0, tags: Tags::default(), operator };
        self.propose_marker(merchant, origin, &marker, now, out)
    }

    pub(crate) fn check_marker_space(&self) -> Result<(), Code> {
        if self.is_full() {
            return Err(Code::CapacityReached);
        }
        Ok(())
    }

    pub(super) fn propose_marker(
        &mut self,
        merchant: u32,
        origin: &Origin,
        marker: &NewMarker<'_>,
        now: Now,
        out: &mut Outputs,
    ) -> u64 {
        let mut content = Vec::new();
        encode_fields([b"", b"", marker.operator.as_bytes()], marker.tags, &mut content);
        let begin = Begin {
            sequence: self.state.orders.len(),
            ordinal: 1,
            mch_id: origin.mch_id,
            out_trade_no: marker.id,
            digest: order_digest(&origin.mch_id, &marker.id),
            fingerprint: [0; 16],
            amount: marker.money.0,
            currency: marker.money.1,
            method: Method::QrCode,
            scene: Scene::Web,
            channel: 0,
            gateway: origin.gateway,
            time_expire_ms: marker.expire_ms,
            payer_hash: 0,
            device_hash: 0,
            notify: false,
            flags: PayFlags::MARKER,
            second_signature: false,
            hashed_refunds: false,
            after_cancel: false,
            provider: None,
            content: &content,
        };
        let sequence = begin.sequence;
        self.state.propose_link(&begin, merchant, encode_tags(marker.tags));
        self.propose_begin(begin, now, out);
        sequence
    }
}

/// Builds the response for a closed order ID, as for a cancelled payment.
fn closed_reply(marker: &Order, caller: Caller) -> Reply {
    let code = match caller.waiter.kind {
        kind::LINK => Code::IdempotencyConflict,
        kind::REFUND | kind::CAPTURE | kind::SHARE => Code::NotPaid,
        kind::QUERY_REFUND | kind::QUERY_SHARE => Code::RefundNotFound,
        _ => return caller.reply(&marker.out_trade_no, marker.finished_ms),
    };
    Reply::rejection(caller.waiter, code, 0)
}
