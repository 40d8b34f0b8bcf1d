//! The hashes of a pay request that the engine needs, computed alone or in a batch.

use hashing::{Batch, Digest, Message, Sha256};
use protocol::channel::{order_digest, order_digest_input};
use protocol::message::Pay;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PayDigests {
    pub order: [u8; 16],
    pub fingerprint: [u8; 16],
    pub payer: u64,
    pub device: u64,
}

impl PayDigests {
    #[inline]
    pub fn of(pay: &Pay<'_>) -> Self {
        let [payer, device] = texts(pay).map(|text| short(text.map(Sha256::digest)));
        let order = order_digest(&pay.mch_id, &pay.out_trade_no);
        Self { order, fingerprint: pay.fingerprint(), payer, device }
    }
}

/// [`PayDigests`] in a batch.
pub struct PendingDigests {
    order: Message,
    fingerprint: Message,
    texts: [Option<Message>; 2],
}

impl PendingDigests {
    pub fn add(batch: &mut Batch, pay: &Pay<'_>) -> Self {
        let order = order_digest_input(&pay.mch_id, &pay.out_trade_no);
        Self {
            order: batch.add(None, |out| order.into_iter().for_each(|it| out.extend(it))),
            fingerprint: batch.add(None, |out| pay.fingerprint_input(|it| out.extend(it))),
            texts: texts(pay).map(|text| text.map(|it| batch.add(None, |out| out.extend(it)))),
        }
    }

    /// Returns the digests. The batch must have run.
    pub fn read(&self, batch: &Batch) -> PayDigests {
        let [order, fingerprint] = [self.order, self.fingerprint].map(|it| head(batch.digest(it)));
        let [payer, device] = self.texts.map(|text| short(text.map(|it| batch.digest(it))));
        PayDigests { order, fingerprint, payer, device }
    }
}

/// The payer's token and the device's ID, unless they are empty.
fn texts<'a>(pay: &Pay<'a>) -> [Option<&'a [u8]>; 2] {
    [pay.payer_token, pay.device_id].map(|text| (!text.is_empty()).then_some(text))
}

fn short(digest: Option<Digest>) -> u64 {
    digest.map_or(0, |digest| u64::from_le_bytes(head(digest)))
}

fn head<const N: usize>(digest: Digest) -> [u8; N] {
    std::array::from_fn(|at| digest[at])
}
