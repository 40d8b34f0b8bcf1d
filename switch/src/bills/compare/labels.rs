//! Short texts by payment, such as the bill's description of each order. They identify a payment
//! that the books lack, because its ID at the provider is a hash.

use super::hashed::FastSet;
use super::ids::Digest;
use crate::channel::bill::printable;
use std::collections::HashMap;

#[derive(Default)]
pub(super) struct Labels {
    /// The texts of the whole bill share one buffer, because there may be millions.
    texts: Vec<u8>,
    payments: Vec<Digest>,
    lengths: Vec<u8>,
    kept: HashMap<Digest, String>,
}

impl Labels {
    pub(super) fn add(&mut self, payment: Digest, text: &[u8]) {
        if let Ok(length @ 1..) = u8::try_from(text.len()) {
            self.texts.extend_from_slice(text);
            self.payments.push(payment);
            self.lengths.push(length);
        }
    }

    /// Frees the labels added since the last call, except the first of each of these payments.
    pub(super) fn keep(&mut self, wanted: &FastSet<Digest>) {
        let mut kept = std::mem::take(&mut self.kept);
        for (payment, text) in self.added().filter(|it| wanted.contains(&it.0)) {
            kept.entry(payment).or_insert_with(|| printable(text));
        }
        *self = Self { kept, ..Self::default() };
    }

    /// The labels since the last [`Self::keep`].
    pub(super) fn added(&self) -> impl Iterator<Item = (Digest, &[u8])> {
        let mut rest = &self.texts[..];
        let texts = self.lengths.iter().map_while(move |it| rest.split_off(..usize::from(*it)));
        self.payments.iter().copied().zip(texts)
    }

    /// The label of a kept payment.
    pub(super) fn get(&self, payment: Digest) -> Option<&str> {
        self.kept.get(&payment).map(String::as_str)
    }
}
