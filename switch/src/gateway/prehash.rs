//! Hashes the payments of one received packet together, on CPUs where that is faster.
//!
//! `request` still makes every check, and computes any hash that is missing here. No request waits
//! for another, because they arrived together.

use hashing::{Batch, Message};
use protocol::frame::Splitter;
use protocol::message::{Pay, kind};

use crate::merchants::directory::{Directory, Signed};
use crate::queues::digests::{PayDigests, PendingDigests};

/// The hashes of one pay request.
#[derive(Clone, Copy)]
pub struct Prehashed<'a> {
    /// The signed bytes and their HMAC, unless the request names no HMAC key of its merchant.
    pub signed: Option<Signed<'a>>,
    /// The digests that the engine needs.
    pub digests: PayDigests,
}

/// The hashes of the piece of a stream that is being processed.
#[derive(Default)]
pub struct Prehasher {
    batch: Batch,
    /// For each frame of the piece: its canonical form and its digests.
    frames: Vec<Option<(Option<Message>, PendingDigests)>>,
}

impl Prehasher {
    /// Hashes the frames that `piece` completes, unless they are likely to be shed. `splitter` must
    /// see every piece of its stream. The results hold until `directory` changes.
    pub fn run(
        &mut self,
        splitter: &mut Splitter,
        piece: &[u8],
        directory: &Directory,
        sheds: bool,
    ) {
        self.batch.clear();
        self.frames.clear();
        // The stream's own splitter reports invalid frames.
        let _ = splitter.push(piece, |header, body| {
            let is_wanted = !sheds && matches!(header.kind, kind::PAY | kind::AUTHORISE);
            let pay = is_wanted.then(|| Pay::decode_with_parts(body).ok()).flatten();
            self.frames.push(pay.map(|(pay, _)| {
                let form = directory
                    .hmac_key(&pay.mch_id, pay.auth.key_id)
                    .map(|key| self.batch.add(Some(key), |out| pay.canonical_as(header.kind, out)));
                (form, PendingDigests::add(&mut self.batch, &pay))
            }));
        });
        self.batch.run();
    }

    /// The hashes of the piece's frame at this position.
    #[inline]
    pub fn get(&self, frame: usize) -> Option<Prehashed<'_>> {
        let (batch, (form, digests)) = (&self.batch, self.frames.get(frame)?.as_ref()?);
        let signed =
            form.map(|it| Signed { canonical: batch.bytes(it), tag: Some(batch.digest(it)) });
        Some(Prehashed { signed, digests: digests.read(batch) })
    }
}
