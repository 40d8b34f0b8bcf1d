//! Payment links after a restore: those that are provably new, and those that the log has lost. A
//! *try* is one of a link's payments, and each scan of a collection code (a printed QR code) gets
//! its own link. A *probe* searches the providers for an order that the log may have lost.

use super::probe::{Probe, ProbeQuery, Topic};
use super::verdict::{State, UNKNOWN, Verdict};
use crate::Engine;
use crate::input::{Input, Origin};
use crate::order::PayFlags;
use crate::state::restore::Digest;
use protocol::channel::order_digest;
use protocol::code::Code;
use protocol::id::OutTradeNo;
use protocol::message::CheckoutRole;

/// The length of the link ID that a scan of a collection code gets. The ID begins with `Q`.
const SCAN_ID_LENGTH: usize = 25;

/// Returns the suffix of every scan's link ID after this restore. An HTTP API server learns it only
/// from the restored cluster, so it proves without a clock that a scan is newer.
pub fn restore_stamp(restored_ms: u64) -> String {
    const BASE32: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
    (0..8).map(|at| char::from(BASE32[(restored_ms >> (5 * at)) as usize % 32])).collect()
}

/// Splits a try's order ID, `LINK*N`, into the link ID and the ASCII digit N.
pub(crate) fn split_try(id: &OutTradeNo) -> Option<(&[u8], u8)> {
    let [link @ .., b'*', ordinal @ b'1'..=b'9'] = id.as_bytes() else { return None };
    Some((link, *ordinal))
}

/// The flags of an order that is known only by its ID.
pub(super) fn flags_by_id(id: &OutTradeNo) -> PayFlags {
    match split_try(id) {
        Some((link @ [b'Q', ..], _)) if link.len() == SCAN_ID_LENGTH => PayFlags::CODE,
        Some(_) => PayFlags::LINK,
        None => PayFlags::NONE,
    }
}

impl Engine {
    /// Whether payswitch has generated the ID of the try's link since the restore, so that no lost
    /// log can have used it.
    pub(super) fn is_new_try(&self, probe: &Probe, origin: &Origin) -> bool {
        let Some(((link, _), checkout)) = split_try(&probe.out_trade_no).zip(origin.checkout)
        else {
            return false;
        };
        // Only our HTTP API server sends this role, and it takes the ID from a tamper-proof URL.
        if checkout.role == CheckoutRole::Code {
            // The two times differ if this restore's clock was behind an earlier restore's.
            let restored_ms = self.restored_ms();
            return restored_ms == self.state.restore.since_ms
                && link.ends_with(restore_stamp(restored_ms).as_bytes());
        }
        self.find_in_memory(probe.merchant, &origin.mch_id, link).is_some_and(|sequence| {
            let marker = &self.state.orders[sequence];
            marker.is_link()
                && marker.gateway == Origin::of_staff(origin.mch_id).gateway
                && !self.state.ids.predates_restore(sequence)
        })
    }

    /// Returns the digests of a link's tries, starting at the ASCII digit `first`.
    pub(super) fn tries_from(&self, merchant: u32, link: &[u8], first: u8) -> Vec<Digest> {
        let mch_id = &self.state.merchants.at(merchant).merchant.mch_id;
        let id = |ordinal: u8| OutTradeNo::parse(&[link, &[b'*', ordinal][..]].concat()).ok();
        (first..=b'9').filter_map(id).map(|id| order_digest(mch_id, &id)).collect()
    }

    /// Whether a try of this link may still be adopted. A listed one in the history counts too.
    pub(crate) fn may_adopt_try(&self, merchant: u32, link: &OutTradeNo) -> bool {
        let tries = self.tries_from(merchant, link.as_bytes(), b'1');
        tries.iter().any(|it| self.may_adopt(it) && self.view_by_digest(it).is_none())
    }

    /// Returns the verdict on a request for an order that no provider knows. If the ID belongs to a
    /// lost payment link, a cancellation gets a conflict, as it did before the restore. Responding
    /// CLOSED would be wrong if one of the link's tries is paid.
    pub(super) fn lost_link_verdict(
        &self,
        probe: &Probe,
        input: Option<&Input<'_>>,
    ) -> Result<Verdict, Verdict> {
        let cancels = matches!(input, Some(Input::Close(of) | Input::Reverse(of))
            if of.origin.checkout.is_none());
        if !cancels || self.state.tombstones.since_restore.contains_key(&probe.digest) {
            return Ok(Verdict::Proceed);
        }
        let conflict = Verdict::Reject(Code::IdempotencyConflict.into());
        let tries = self.tries_from(probe.merchant, probe.out_trade_no.as_bytes(), b'1');
        let is_known = |digest: &Digest| {
            self.restore_window().charges(*digest).next().is_some()
                || self.view_by_digest(digest).is_some_and(|it| self.is_adopted(it.sequence))
        };
        if self.state.tombstones.lost_links.contains(&probe.digest) || tries.iter().any(is_known) {
            return Ok(conflict);
        }
        let channels = self.possible_channels(probe.merchant, None, true);
        let charges = self.charge_queries(probe, &channels);
        // Like a link's query, check two tries: a provider may not know an unscanned first one.
        let queries = tries.iter().take(2).flat_map(|digest| {
            charges.iter().map(move |it| ProbeQuery { topic: Topic::NextTry(*digest), ..*it })
        });
        let queries: Vec<_> = queries.collect();
        // A try that is paid later is refunded.
        Ok(match probe.results(&queries)?.iter().map(|it| it.state).max() {
            None | Some(State::Absent) => Verdict::Proceed,
            Some(State::Unknown) => UNKNOWN,
            Some(_) => conflict,
        })
    }
}
