//! A quick check after a load of only payments, in one bit of memory for each.
//!
//! The payments acknowledged as paid must be exactly the provider's charges, and each site's books
//! must have their count and sum. This check does not read the log, and a difference is not yet a
//! violation, because a charged payment's response may have timed out. The full audit must then
//! decide.

use super::auditor::responses::final_state;
use super::log::{self, Source};
use super::table::State;
use super::{AUDIT, Evidence, open_run};
use loadgen_common::{Failure, Watch};
use loadgen_load::acks::{self, Tally};
use loadgen_simulators::native::ledger;
use protocol::channel::{ChannelStatus, kind};
use serde::Deserialize;
use std::path::Path;
use std::process::Command;

/// The paid payments, if all the evidence agrees on them. The sites must have stopped.
pub fn tally(evidence: &Evidence) -> Result<Option<Tally>, Failure> {
    let watch = Watch::new();
    let paid = acknowledged(&evidence.acks)?;
    watch.check(AUDIT)?;
    if paid.payments == 0 || charged(&evidence.ledger)? != Some(paid) {
        return Ok(None);
    }
    for source in &evidence.logs {
        watch.check(AUDIT)?;
        let Source::Dump { payswitch, data } = source else { return Ok(None) };
        if booked(payswitch, data)? != (paid.payments, paid.amount) {
            return Ok(None);
        }
    }
    Ok(Some(paid))
}

fn acknowledged(dir: &Path) -> Result<Tally, Failure> {
    let mut tally = Tally::default();
    for path in acks::logs_of(dir)? {
        let (run, log) = open_run(&path)?;
        // A request that was retried at another site has two responses.
        let mut seen: Vec<u64> = Vec::new();
        log.each(|ack| {
            let (word, bit) = (ack.n as usize / 64, 1_u64 << (ack.n % 64));
            seen.resize(seen.len().max(word + 1), 0);
            if ack.is_ok() && final_state(&ack) == State::Paid && seen[word] & bit == 0 {
                seen[word] |= bit;
                tally.add(run.digest(ack.n), ack.amount);
            }
        })?;
    }
    Ok(tally)
}

/// Tallies the provider's charges. Returns `None` if its ledger has anything else.
fn charged(dir: &Path) -> Result<Option<Tally>, Failure> {
    let (mut tally, mut only_charges) = (Tally::default(), true);
    ledger::read(dir, |entry| {
        only_charges &= entry.operation == kind::CHARGE && entry.status == ChannelStatus::Success;
        tally.add(entry.charge.digest, entry.amount);
    })?;
    Ok(only_charges.then_some(tally))
}

/// The count and sum of the paid payments in a site's books.
fn booked(payswitch: &Path, data: &Path) -> Result<(u64, i64), Failure> {
    #[derive(Deserialize)]
    struct Totals {
        groups: Vec<Day>,
    }
    #[derive(Deserialize)]
    struct Day {
        paid_count: u64,
        net: i64,
    }
    let (dir, mut json) = (data.join("books"), String::new());
    let mut command = Command::new(payswitch);
    command.args(["books", "totals", "--json", "--dir"]).arg(&dir);
    log::read_output("books totals", &mut command, &dir, &mut |_, line| {
        json.push_str(line);
        Ok(())
    })?;
    let Totals { groups } = serde_json::from_str(&json).map_err(|error| {
        Failure::environment(format_args!("totals of {}: {error}", dir.display()))
    })?;
    Ok((groups.iter().map(|day| day.paid_count).sum(), groups.iter().map(|day| day.net).sum()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Run;
    use loadgen_common::outbound_id::OutboundId;
    use loadgen_load::acks::{Ack, AckWriter};
    use loadgen_load::plan::Plan;
    use loadgen_load::testing::params;
    use loadgen_simulators::native::book::Entry;
    use loadgen_simulators::native::ledger::Ledger;
    use protocol::code::{Code, OrderState};

    /// Whether these acknowledgements and ledger entries agree. Both are payments with amounts.
    fn agree(paid: &[(u64, i64)], entries: &[(u64, i64)], operation: u8) -> bool {
        let temporary = tempfile::tempdir().unwrap();
        let (dir, run) = (temporary.path(), Plan::new(params()).and_then(Run::new).unwrap());
        let mut acks = AckWriter::create(dir, &params()).unwrap();
        let (code, state) = (Code::Ok.wire(), OrderState::Paid.wire());
        for &(n, amount) in paid {
            acks.push(&Ack {
                n,
                transaction: n,
                amount,
                refunded: 0,
                at_us: 0,
                code,
                state,
                flags: 0,
            });
        }
        let mut ledger = Ledger::open(dir, |_| {}).unwrap();
        for &(n, amount) in entries {
            ledger.push(&Entry {
                operation,
                charge: OutboundId::new(run.digest(n), b'P', 1),
                refund: None,
                status: ChannelStatus::Success,
                detail: 0,
                steps: 0,
                amount,
                currency: *b"CNY",
                at_ms: 0,
            });
        }
        acks.flush().and(ledger.flush()).unwrap();
        let evidence = Evidence { acks: dir.into(), ledger: dir.into(), logs: Vec::new(), cell: 0 };
        tally(&evidence).unwrap().is_some()
    }

    #[test]
    fn only_the_same_payments_with_the_same_amounts_agree() {
        let (paid, charges) = ([(1, 5), (2, 5), (70, 9), (1, 5)], [(70, 9), (2, 5), (1, 5)]);
        assert!(agree(&paid, &charges, kind::CHARGE));
        assert!(!agree(&paid, &charges, kind::REVERSE));
        assert!(!agree(&paid, &charges[1..], kind::CHARGE), "never charged");
        assert!(!agree(&paid, &paid, kind::CHARGE), "charged twice");
        assert!(!agree(&paid, &[(1, 5), (1, 5), (70, 9)], kind::CHARGE), "both, with equal sums");
        assert!(!agree(&paid, &[(1, 9), (2, 5), (70, 5)], kind::CHARGE), "swapped amounts");
        assert!(!agree(&[], &[], kind::CHARGE), "no data");
    }
}
