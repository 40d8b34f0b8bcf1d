//! Adoption: recreates a payment whose charge exists at the provider, but whose log records a
//! restore has lost. The charge is never sent again. A *probe* has found it, by querying the
//! providers or in the *list* of lost charges that imports and callbacks build.

use super::UNAVAILABLE;
use super::links::flags_by_id;
use super::probe::Probe;
use super::screen::HeldRequest;
use super::verdict::{ProbeResult, State};
use crate::Engine;
use crate::input::{Input, Now, PayInput};
use crate::leader::{Postponed, Statement};
use crate::order::{AttemptState, CancelCause, Class, Order, PayFlags};
use crate::output::{AlarmKind, Outputs, raise};
use crate::record::{Begin, ProviderData};
use crate::state::restore::Digest;
use protocol::code::Reason;
use protocol::money::Amount;
use std::sync::Arc;

/// Content without a notify target, payer token, device or tags.
const NO_CONTENT: &[u8] = &[0; 4];

impl Begin<'_> {
    /// Whether the payment was adopted without its request, so that its tags are unknown.
    pub fn has_lost_content(&self) -> bool {
        self.flags.has(PayFlags::ADOPTED) && self.content == NO_CONTENT
    }
}

impl Engine {
    /// Proposes the payment. Expiry and limits do not apply to money that has already moved.
    pub(super) fn adopt(
        &mut self,
        mut probe: Probe,
        found: ProbeResult,
        now: Now,
        out: &mut Outputs,
    ) {
        let account = self.probed_account(probe.merchant, found.query).map(Arc::clone);
        let is_possible = !self.is_full() && self.channel(found.query.channel).is_some();
        let Some(account) = account.filter(|_| is_possible) else {
            return probe.reject(UNAVAILABLE, out);
        };
        let mut begin = self.adoption_record(&probe, &found, &account, now);
        if let Some(Input::Pay(pay)) = probe.request.as_ref().map(HeldRequest::input) {
            begin = match pay.flags.has(PayFlags::MARKER) {
                true => Begin { flags: begin.flags.without(PayFlags::LINK), ..begin },
                false => with_request(begin, &pay, found.state),
            };
        }
        begin.notify |= self.always_notifies(probe.merchant, begin.flags);
        if found.is_ambiguous {
            begin.flags = begin.flags | PayFlags::AMBIGUOUS;
        }
        let sequence = self.state.propose_order(&begin, probe.merchant);
        self.leader.payer_usage.opened(&self.state.orders[sequence]);
        if begin.flags.has(PayFlags::AUTHORISE) {
            self.leader.authorisations.insert(sequence);
        }
        let entry = self.state.admission(probe.merchant);
        let limits = entry.merchant.limits_at(now.wall_us / 1000);
        entry.admitted.daily.add(now.wall_us, begin.amount.minor(), begin.currency, limits);
        self.propose_begin(begin, now, out);
        probe.adopted = Some(found);
        self.leader.probes.open.insert(probe.digest, probe);
    }

    /// Builds the `Begin` record from the provider's response and the configuration.
    fn adoption_record<'a>(
        &self,
        probe: &Probe,
        found: &ProbeResult,
        account: &'a str,
        now: Now,
    ) -> Begin<'a> {
        let (channel, origin) = (found.query.channel, probe.request.as_ref().map(|it| it.origin));
        let (contract, (method, scene, currency)) =
            (self.contract(channel), self.typical_payment(channel));
        // Only a closed payment of a payment link can stay without an amount.
        let (amount, currency) =
            found.money.unwrap_or((Amount::new(1).expect("positive"), currency));
        let is_authorised = found.state == State::Authorised;
        let checkout = origin.and_then(|it| it.checkout);
        let is_code = PayFlags::of_checkout(checkout) == PayFlags::CODE;
        let flags = [
            (is_authorised, PayFlags::AUTHORISE),
            (self.may_be_frozen_at(channel), PayFlags::SHARING),
            (checkout.is_some(), if is_code { PayFlags::CODE } else { PayFlags::LINK }),
            // Its event must name the payment link, as if the checkout had sent the request.
            (probe.is_claim, flags_by_id(&probe.out_trade_no)),
        ];
        let flags = flags.into_iter().filter(|(is_set, _)| *is_set);
        Begin {
            sequence: self.state.orders.len(),
            ordinal: found.query.ordinal,
            mch_id: self.state.merchants.at(probe.merchant).merchant.mch_id,
            out_trade_no: probe.out_trade_no,
            digest: probe.digest,
            fingerprint: [0; 16],
            amount,
            currency,
            method,
            scene,
            channel,
            gateway: origin.map_or(0, |it| it.gateway),
            time_expire_ms: match is_authorised {
                true => self.state.restore.since_ms + contract.authorise_max_us / 1000,
                false => now.wall_us / 1000,
            },
            payer_hash: 0,
            device_hash: 0,
            notify: self.has_audience(probe.merchant),
            second_signature: false,
            after_cancel: false,
            hashed_refunds: self.hashes_lost_refunds(channel),
            flags: flags.fold(PayFlags::ADOPTED, |all, (_, flag)| all | flag),
            provider: (!account.is_empty()).then_some(ProviderData {
                account,
                client_ip: [0; 16],
                trace: None,
            }),
            content: NO_CONTENT,
        }
    }

    /// Records what the probe has found. After a failover, a query or operators find it again.
    pub(crate) fn conclude_adoption(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let Order { digest, amount: charged, .. } = self.state.orders[sequence];
        self.leader.postponed.push(Postponed::Adopted(sequence, digest));
        let found = self.leader.probes.open.get(&digest).and_then(|probe| probe.adopted);
        let Some(found) = found else { return self.mark_in_doubt(sequence, 0, now, out) };
        let (to, class, reason, amount) = match (found.state, found.decline) {
            (State::Paid, _) => (AttemptState::Succeeded, Class::Success, Reason::None, charged),
            (State::PaidTwice, _) => {
                (AttemptState::Manual, Class::Silent, Reason::Integrity, charged)
            }
            (State::Listed, _) => (AttemptState::Manual, Class::Silent, Reason::BudgetSpent, 0),
            (State::Closed, Some(reason)) => (AttemptState::Declined, Class::Declined, reason, 0),
            (State::Closed, None) => (AttemptState::Void, Class::Reversed, Reason::Cancelled, 0),
            _ => return self.mark_in_doubt(sequence, 0, now, out),
        };
        if to == AttemptState::Manual {
            raise(out, AlarmKind::Manual, sequence, found.query.ordinal);
        }
        let plain = Statement::plain(class, reason);
        let statement =
            Statement { amount, discount: found.discount, channel_ref: found.reference, ..plain };
        self.conclude(sequence, to, &statement, now, out);
    }

    /// Runs the requests that waited, once the adoption's result is committed.
    pub(crate) fn end_adoption(
        &mut self,
        sequence: u64,
        digest: Digest,
        now: Now,
        out: &mut Outputs,
    ) {
        if self.state.orders[sequence].live.ending {
            self.leader.postponed.push(Postponed::Adopted(sequence, digest));
        } else if let Some(probe) = self.leader.probes.remove(&digest) {
            self.screen_again(probe.request.into_iter().chain(probe.waiting).collect(), now, out);
        }
    }

    /// Whether only operators can resolve an adopted attempt, because a query would not find its
    /// charge, or would not show a second charge or a refund.
    #[inline]
    pub(crate) fn adoption_needs_operators(&self, sequence: u64, class: Class) -> bool {
        let Order { attempt, flags, cancel, .. } = &self.state.orders[sequence];
        self.is_adopted(sequence)
            && match attempt.state {
                AttemptState::Manual if attempt.class == Class::Silent => true,
                _ if self.is_unqueryable(attempt.channel) => true,
                _ if flags.has(PayFlags::AMBIGUOUS) && *cancel != CancelCause::Operators => true,
                _ => {
                    let mut listed =
                        self.restore_window().charges(self.state.orders[sequence].digest);
                    class == Class::NotFound && listed.next().is_some()
                }
            }
    }

    /// Whether a pay request is a retry of an adopted payment, which has no content hash.
    pub(crate) fn repeats_adopted(&self, sequence: u64, pay: &PayInput<'_>) -> bool {
        let order = &self.state.orders[sequence];
        let is_captured = pay.flags.has(PayFlags::AUTHORISE) && !order.is_authorisation();
        let amount = pay.amount.minor();
        // Such a payment's amount comes only from an imported list, and may be mistyped. So any
        // amount matches: after a conflict, the merchant would charge again under a new ID.
        let is_unconfirmed = order.attempt.state == AttemptState::Manual
            && order.attempt.charged == 0
            && self.is_unqueryable(order.attempt.channel);
        is_unconfirmed
            || order.currency == pay.currency
                && (self.has_amount(sequence, amount) || is_captured && order.amount < amount)
    }
}

/// Adds the details of a retried pay request. The provider's amount counts if money has moved.
fn with_request<'a>(mut begin: Begin<'a>, pay: &PayInput<'a>, state: State) -> Begin<'a> {
    if state < State::Authorised {
        (begin.amount, begin.currency) = (pay.amount, pay.currency);
        begin.flags = pay.flags | PayFlags::ADOPTED;
    } else if !pay.flags.has(PayFlags::SHARING) {
        // The request did not freeze the money for sharing, but Alipay would still execute a share.
        begin.flags = begin.flags.without(PayFlags::SHARING);
    }
    if !pay.forbidden_token && !pay.forbidden_tags {
        (begin.content, begin.payer_hash) = (pay.content, pay.payer_hash);
    }
    let PayInput { method, scene, time_expire_ms, device_hash, .. } = *pay;
    Begin {
        method,
        scene,
        time_expire_ms,
        device_hash,
        notify: begin.notify || pay.notify,
        ..begin
    }
}
