//! Bills of a log with a namespace.

use super::*;

/// A payment whose ID has the namespace.
fn masked(payment: u64) -> BookRecord {
    let sent = Namespace::from_bytes(*b"0123456789abcdef").mask(&digest(payment));
    let charge_no = Some(channel_number(&sent, NumberKind::Charge, 1));
    BookRecord { charge_no, ..paid(payment, at(HOUR), at(HOUR)) }
}

fn only_finding(booked: &[&BookRecord], billed: [&BookRecord; 2]) -> Finding {
    let mut all = World::of(booked, &billed.map(|it| bill_row(Kind::Charge, it, it.at))).findings();
    assert_eq!(Vec::from_iter(all.iter().map(|(_, it)| it.class)), [Class::OnlyThere]);
    all.remove(0).1
}

#[test]
fn another_deployments_charge_for_the_same_order_is_not_ours() {
    let (ours, theirs) = (masked(1), paid(1, at(HOUR), at(HOUR)));
    let Finding { id: number, text, .. } = only_finding(&[&ours], [&ours, &theirs]);
    assert!(number == charge(1, 1).as_str() && text.contains("Another deployment"), "{text}");
}

#[test]
fn a_double_charge_is_recognised_after_a_failover_to_a_native_channel() {
    let (other, first) = (masked(1), masked(2));
    let native =
        BookRecord { account: None, channel: Some(1), charge_no: Some(charge(2, 2)), ..masked(2) };
    let Finding { id: number, text, .. } = only_finding(&[&other, &native], [&other, &first]);
    assert_eq!(number, first.charge_no.unwrap().as_str());
    assert!(text.ends_with("by another attempt."), "{text}");
}
