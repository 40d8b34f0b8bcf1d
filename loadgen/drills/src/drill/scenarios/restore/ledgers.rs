//! The money that has moved for each payment, according to the providers.

use super::shops::Sale;
use crate::stage::Stage;
use loadgen_common::Failure;
use loadgen_simulators::acquirer::ledger::{self as cards, BookingKind, Entry};
use loadgen_simulators::native::ledger;
use protocol::channel::{ChannelStatus, order_digest};
use protocol::id::{MchId, OutTradeNo};
use std::collections::HashMap;

/// A successful charge or refund that the provider has not reversed.
#[derive(Clone, Debug)]
pub(super) struct Movement {
    /// Our ID at the provider, or a card's time and trace number.
    pub(super) id: String,
    /// Negative for a refund.
    pub(super) amount: i64,
    pub(super) at_ms: u64,
}

/// Returns the amount that the provider keeps: charges less refunds.
pub(super) fn net(movements: &[Movement]) -> i64 {
    movements.iter().map(|it| it.amount).sum()
}

pub(super) fn count(movements: &[Movement], amount: i64) -> usize {
    movements.iter().filter(|it| it.amount == amount).count()
}

#[derive(Default)]
pub(super) struct Ledgers {
    /// By the hash of merchant and order ID, which the IDs sent to providers contain.
    by_digest: HashMap<[u8; 16], Vec<Movement>>,
    /// By the purchase's amount, which is unique to each sale. Acquirers see no order ID.
    cards_by_amount: HashMap<i64, Vec<Movement>>,
}

impl Ledgers {
    pub(super) fn read(stage: &Stage) -> Result<Self, Failure> {
        let (dir, mut all) = (&stage.deployment.gateway.channel_ledger_dir, Self::default());
        ledger::read(dir, |entry| all.add(entry))?;
        let mut purchases = HashMap::new();
        cards::read(dir, |entry| {
            let Entry::Booking { at_ms, did, terms } = entry else { return };
            let purchase = (terms.purchase.time, terms.purchase.trace);
            let paid = *purchases.entry(purchase).or_insert(terms.amount);
            let movements = all.cards_by_amount.entry(paid).or_default();
            let name = terms.refund.unwrap_or(terms.purchase);
            let id = format!("{}{:06}", name.time, name.trace);
            let amount = if terms.refund.is_some() { -terms.amount } else { terms.amount };
            match did {
                BookingKind::Approved => movements.push(Movement { id, amount, at_ms }),
                BookingKind::Reversed => movements.retain(|it| it.id != id),
                _ => {}
            }
        })?;
        Ok(all)
    }

    /// Everything that the native channel has moved.
    pub(super) fn native(stage: &Stage) -> Result<Vec<Movement>, Failure> {
        let mut all = Self::default();
        ledger::read_native(&stage.deployment.gateway.channel_ledger_dir, |entry| all.add(entry))?;
        Ok(all.by_digest.into_values().flatten().collect())
    }

    fn add(&mut self, entry: &loadgen_simulators::native::book::Entry) {
        let movements = self.by_digest.entry(entry.charge.digest).or_default();
        let id = entry.refund.unwrap_or(entry.charge).text();
        let amount = if entry.refund.is_some() { -entry.amount } else { entry.amount };
        match entry.status {
            ChannelStatus::Success => movements.push(Movement { id, amount, at_ms: entry.at_ms }),
            ChannelStatus::Reversed => movements.retain(|it| it.id != id),
            _ => {}
        }
    }

    pub(super) fn of(&self, sale: &Sale) -> &[Movement] {
        match sale.is_by_card() {
            true => self.cards_by_amount.get(&sale.amount()).map_or(&[], Vec::as_slice),
            false => self.of_order(sale.merchant(), &sale.order()),
        }
    }

    pub(super) fn of_order(&self, merchant: &str, order: &str) -> &[Movement] {
        let merchant = MchId::parse(merchant.as_bytes()).expect("the drill's IDs are valid");
        let order = OutTradeNo::parse(order.as_bytes()).expect("the drill's IDs are valid");
        self.by_digest.get(&order_digest(&merchant, &order)).map_or(&[], Vec::as_slice)
    }
}
