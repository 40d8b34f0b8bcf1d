//! Keeps the agreement numbers of recurring payments out of the log, as they allow new charges.
//!
//! Only the leader that accepted a payment sends its first charge, and no other request needs the
//! number. So the number, which is the request's payer token, is left out rather than encrypted.
//! The request's fingerprint, a hash that identifies its retries, still covers it.

use crate::payer::encode_without_token;
use crate::record::{Begin, Record};
use crate::{Engine, Now, Outputs};
use protocol::code::{Method, Scene};
use std::collections::BTreeMap;

/// What a leader has left out of its proposals.
#[derive(Default)]
pub(crate) struct Unlogged {
    /// Each payment's payer details, including the token, until its record is applied.
    contents: BTreeMap<u64, Box<[u8]>>,
    buffer: Vec<u8>,
}

impl Engine {
    #[inline]
    pub(crate) fn propose_begin(&mut self, begin: Begin<'_>, now: Now, out: &mut Outputs) {
        if !self.omits_token(&begin) {
            self.propose(now, &Record::Begin(begin), out);
            return;
        }
        if begin.provider.is_some() {
            self.leader.unlogged.contents.insert(begin.sequence, begin.content.into());
        }
        let mut content = std::mem::take(&mut self.leader.unlogged.buffer);
        content.clear();
        encode_without_token(begin.content, &mut content);
        // Omit the payer hash too: it is unsalted, so brute force would reveal the numbers.
        self.propose(now, &Record::Begin(Begin { content: &content, payer_hash: 0, ..begin }), out);
        self.leader.unlogged.buffer = content;
    }

    /// The full content of a record without its token, if this leader has proposed it.
    pub(super) fn take_unlogged(&mut self, sequence: u64) -> Option<Box<[u8]>> {
        self.leader.unlogged.contents.remove(&sequence)
    }

    pub(super) fn omits_token(&self, begin: &Begin<'_>) -> bool {
        (begin.method, begin.scene) == (Method::Wallet, Scene::Recurring)
            && self.state.level.omits_agreements()
    }
}
