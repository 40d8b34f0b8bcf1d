//! Tests each risk rule's defaults: at its threshold, at midnight, and with a clock that steps
//! back. A *finding* is a triggered rule. `takings` compares a day's sum and count with the
//! merchant's daily mean, and `night` counts small payments at night.

use std::ops::Range;

use protocol::code::{Method, Scene};
use protocol::message::Tags;

use super::*;
use crate::engine::payer::PayerDetails;

/// Makes each step's payments, and compares the notes of their findings.
#[track_caller]
fn check(watcher: &mut Watcher, steps: &[(Vec<Payment>, &str)]) {
    for (step, (payments, expected)) in steps.iter().enumerate() {
        let found = pay(watcher, payments.clone());
        let notes: Vec<_> = found.iter().map(|it| it.figures.note().to_string()).collect();
        assert_eq!(notes.join(", "), *expected, "step {step}");
    }
}

/// A watcher whose merchant has had 20 payments on each of `days` days before today.
fn after_days(days: u64) -> Watcher {
    let mut watcher = watcher("");
    let past = (1..=days).rev().flat_map(|back| times(20, at(NOON - back * DAY_MS, PRICE)));
    assert_eq!(pay(&mut watcher, past), []);
    watcher
}

fn from_networks(at_ms: u64, networks: Range<u16>) -> Vec<Payment> {
    let source = |network| Source { network: Some(network), ..Source::default() };
    networks.map(|it| Payment { source: source(it), ..at(at_ms, PRICE) }).collect()
}

fn by_device(device: u64, at_ms: u64, merchants: Range<u16>) -> Vec<Payment> {
    let source = Source { device: Some(device), ..Source::default() };
    merchants.map(|it| Payment { mch_id: mch(it), source, ..at(at_ms, PRICE) }).collect()
}

#[test]
fn takings_at_its_bounds() {
    let today = |count, amount| times(count, at(NOON, amount));
    let sum = [(today(20, 2 * PRICE), ""), (today(1, 1), "takings 201%"), (today(99, PRICE), "")];
    check(&mut after_days(7), &sum);
    check(&mut after_days(7), &[(today(40, 1), ""), (today(1, 1), "takings 205%")]);
    let few = [(today(19, 9 * PRICE), ""), (today(1, 9 * PRICE), "takings 900%")];
    check(&mut after_days(7), &few);
    check(&mut after_days(6), &[(today(999, PRICE), "")]);
}

#[test]
fn takings_at_midnight() {
    let (last, next) = (at(MIDNIGHT + DAY_MS - 1, PRICE), at(MIDNIGHT + DAY_MS, PRICE));
    let full = (times(40, at(MIDNIGHT, PRICE)), "");
    check(&mut after_days(7), &[full.clone(), (vec![last], "takings 205%")]);
    // The day that has ended raises the mean to 22.5 payments.
    check(&mut after_days(7), &[full, (times(45, next), ""), (vec![next], "takings 205%")]);
}

#[test]
fn takings_with_a_clock_that_steps_back() {
    let (today, yesterday) = (at(MIDNIGHT, PRICE), at(MIDNIGHT - 1, PRICE));
    // The backdated payments count for yesterday, and so raise the mean to 21.
    let (full, back) = ((times(40, today), ""), (times(8, yesterday), ""));
    let mut watcher = after_days(8);
    check(&mut watcher, &[full, back, (times(2, today), ""), (vec![today], "takings 205%")]);
    check(&mut watcher, &[(times(50, yesterday), ""), (times(99, today), "")]);
}

#[test]
fn the_mean_covers_the_last_28_days_with_takings_in_one_currency() {
    let mut watcher = watcher("");
    let days = (1..=40).rev().map(|back| at(NOON - 3 * back * DAY_MS, 100 * back));
    let foreign =
        |code: &[u8; 3]| Payment { currency: Currency::new(*code).unwrap(), ..at(NOON, 7) };
    pay(&mut watcher, days.chain([b"USD", b"EUR", b"JPY", b"CNY", b"GBP"].map(foreign)));
    let means = watcher.means(mch(1), OFFSET_MIN, NOON);
    let kept: Vec<_> = means.iter().map(|it| it.currency.0.as_str()).collect();
    assert_eq!(kept, ["CNY", "EUR", "GBP", "JPY"]);
    let Means { sum, days, mean_sum, mean_count, .. } = means[0];
    assert_eq!((sum, days, mean_sum, mean_count), (7, 28, 1_450, 1));
    assert_eq!(watcher.means(mch(1), OFFSET_MIN, NOON + DAY_MS)[0].days, 28);
}

#[test]
fn the_largest_sums_overflow_nothing() {
    let steps = [
        (vec![at(NOON - DAY_MS, 1)], ""),
        (times(20, at(NOON, u64::MAX)), "takings 18446744073709551615%"),
    ];
    check(&mut watcher("takings.days_min = 1"), &steps);
}

#[test]
fn night_at_its_bounds() {
    let dollars = Payment { currency: Currency::new(*b"USD").unwrap(), ..at(NIGHT, 1) };
    for (last, expected) in [
        (at(NIGHT + WINDOW_MS - 1, 1_000), "night 30 payments"),
        (at(NIGHT + WINDOW_MS, 1_000), ""),
        (at(NIGHT, 1_001), ""),
        (dollars, ""),
    ] {
        check(&mut watcher(""), &[(times(29, at(NIGHT, 1)), ""), (vec![last], expected)]);
    }
}

#[test]
fn night_at_midnight_and_at_its_other_hours() {
    for (hours, at_ms, is_night) in [
        ("0, 6", MIDNIGHT - 1, false),
        ("0, 6", MIDNIGHT, true),
        ("0, 6", MIDNIGHT + 6 * HOUR_MS - 1, true),
        ("0, 6", MIDNIGHT + 6 * HOUR_MS, false),
        ("22, 5", MIDNIGHT - 2 * HOUR_MS - 1, false),
        ("22, 5", MIDNIGHT - 2 * HOUR_MS, true),
        ("22, 5", MIDNIGHT, true),
        ("22, 5", MIDNIGHT + 5 * HOUR_MS, false),
        ("0, 24", MIDNIGHT - 1, true),
    ] {
        let found = pay(&mut watcher(&format!("night.hours = [{hours}]")), times(30, at(at_ms, 1)));
        assert_eq!(found.len(), usize::from(is_night), "{hours} at {at_ms}");
    }
    let burst = |at_ms| times(29, at(at_ms, 1));
    check(&mut watcher(""), &[(burst(MIDNIGHT - 1), ""), (burst(MIDNIGHT), "")]);
}

#[test]
fn night_with_a_clock_that_steps_back() {
    let burst = |count, at_ms| times(count, at(at_ms, 1));
    let (mut watcher, found) = (watcher(""), "night 30 payments");
    check(&mut watcher, &[(burst(29, NIGHT + HOUR_MS), ""), (burst(29, NIGHT + 9), "")]);
    check(&mut watcher, &[(burst(1, NIGHT), found), (burst(30, NIGHT - HOUR_MS), "")]);
    // A clock that was a year ahead does not silence the rule for a year.
    let (ahead, tomorrow) = (burst(30, NIGHT + 365 * DAY_MS), burst(30, NIGHT + DAY_MS));
    check(&mut watcher, &[(ahead, found), (tomorrow, found)]);
}

#[test]
fn addresses_at_its_bound() {
    let known = (from_networks(NOON, 0..29), "");
    for (after_ms, expected) in [(WINDOW_MS - 1, "addresses 30 networks"), (WINDOW_MS, "")] {
        let last = (from_networks(NOON + after_ms, 29..30), expected);
        check(&mut watcher(""), &[known.clone(), known.clone(), last]);
    }
    let most = [(from_networks(NOON, 0..999), "addresses 64 networks")];
    check(&mut watcher("addresses.networks = 64"), &most);
}

#[test]
fn addresses_at_midnight() {
    let steps = [
        (from_networks(NOON - DAY_MS, 0..30), "addresses 30 networks"),
        (from_networks(MIDNIGHT - 1, 0..30), ""),
        // The window continues, and the new day has had no finding.
        (from_networks(MIDNIGHT, 30..31), "addresses 31 networks"),
    ];
    check(&mut watcher(""), &steps);
}

#[test]
fn addresses_with_a_clock_that_steps_back() {
    let steps = [
        (from_networks(NIGHT, 0..29), ""),
        (from_networks(MIDNIGHT + 9, 29..58), ""),
        (from_networks(MIDNIGHT, 0..1), "addresses 30 networks"),
        (from_networks(MIDNIGHT - 1, 0..30), ""),
        (from_networks(NIGHT, 0..30), ""),
    ];
    check(&mut watcher(""), &steps);
}

#[test]
fn device_at_its_bound() {
    let first = (by_device(7, NOON, 0..5), "");
    for (device, after_ms, expected) in
        [(7, WINDOW_MS - 1, "device 6 merchants"), (7, WINDOW_MS, ""), (8, 0, "")]
    {
        let sixth = (by_device(device, NOON + after_ms, 5..6), expected);
        check(&mut watcher(""), &[first.clone(), sixth, first.clone()]);
    }
    let found = pay(&mut watcher("device.merchants = 8"), by_device(7, NOON, 0..10));
    assert_eq!(Vec::from_iter(found.iter().map(|it| it.mch_id.0)), [mch(8), mch(9)]);
}

#[test]
fn device_at_midnight() {
    let steps = [
        (by_device(7, NOON - DAY_MS, 0..6), "device 6 merchants"),
        (by_device(7, MIDNIGHT - 1, 0..6), ""),
        (by_device(7, MIDNIGHT, 5..6), "device 6 merchants"),
    ];
    check(&mut watcher(""), &steps);
}

#[test]
fn device_with_a_clock_that_steps_back() {
    let steps = [
        (by_device(7, NOON, 0..5), ""),
        (by_device(7, NOON - 1, 5..10), ""),
        // Another shard's clock was right all along.
        (by_device(7, NOON, 5..6), "device 6 merchants"),
        (by_device(7, MIDNIGHT - 1, 0..6), ""),
    ];
    check(&mut watcher(""), &steps);
}

#[test]
fn short_devices_and_distant_payers_have_no_source() {
    let source = |scene, address: &str, device_id| {
        let (method, client_ip, tags) = (Method::Wallet, address.parse().ok(), Tags::default());
        let payer = PayerDetails { method, scene, client_ip, payer_token: "", device_id, tags };
        Source::of_payer(&payer, 7)
    };
    assert_eq!(source(Scene::Web, "::ffff:192.0.2.1", "elevenchars"), Source::default());
    assert_eq!(
        source(Scene::Pos, "", "twelve-chars"),
        Source { device: Some(7), ..Source::default() }
    );
    for (one, other, is_same) in [
        ("::ffff:10.1.0.0", "::ffff:10.1.255.255", true),
        ("::ffff:10.1.0.0", "::ffff:10.2.0.0", false),
        ("2001:db8::1", "2001:db8:ffff::2:2", true),
        ("2001:db8::1", "2001:db9::1", false),
        ("2001:db8::1", "2002:db8::1", false),
    ] {
        assert_eq!(source(Scene::Pos, one, "") == source(Scene::Unattended, other, ""), is_same);
    }
}

fn by_card(address: &str, device_id: &str) -> Payment {
    let (method, scene, client_ip, tags) =
        (Method::Card, Scene::Web, address.parse().ok(), Tags::default());
    let payer = PayerDetails { method, scene, client_ip, payer_token: "", device_id, tags };
    Payment { source: Source::of_payer(&payer, 7), ..at(NOON, PRICE) }
}

#[test]
fn card_testing_is_found_by_its_payer() {
    // Which of 200 declines give a finding, after the given number of approvals.
    let found = |approvals, payment: &dyn Fn(u16) -> Payment| {
        let mut watcher = watcher("");
        pay(&mut watcher, times(approvals, payment(0)));
        Vec::from_iter((1..=200).filter(|nth| watcher.count_declined(1, &payment(*nth)).is_some()))
    };
    let same = by_card("::ffff:192.0.2.1", "");
    assert_eq!(found(0, &|_| same), [20]);
    assert_eq!(found(150, &|_| same), [151]);
    assert_eq!(found(0, &|nth| Payment { mch_id: mch(nth % 3), ..same }), [20, 21, 22]);
    assert_eq!(found(0, &|nth| by_card(&format!("2001:db8::{nth}"), "")), [20]);
    assert_eq!(found(0, &|_| by_card("", "twelve-chars")), [20]);
    assert!(found(0, &|nth| by_card(&format!("::ffff:192.0.2.{nth}"), "")).is_empty());
    assert!(found(0, &|_| by_card("::ffff:127.0.0.1", "")).is_empty());
    assert!(
        found(0, &|nth| Payment { at_ms: NOON + u64::from(nth) * MINUTE_MS, ..same }).is_empty()
    );
}

#[test]
fn placeholders_are_not_devices() {
    for id in [
        "00000000-0000-0000-0000-000000000000",
        "FFFFFFFFFFFFFFFF",
        "02:00:00:00:00:00",
        "9774d56d682e549c",
        "UNKNOWN_DEVICE",
        "not-available",
        "------------",
    ] {
        assert_eq!(by_card("", id).source, Source::default(), "{id}");
    }
    for id in ["6d92078a-8246-4ba4-ae5b-76104861e7dc", "device-000017", "356938035643809"] {
        assert_eq!(by_card("", id).source.device, Some(7), "{id}");
    }
}

#[test]
fn each_rule_obeys_its_own_mode_and_exceptions() {
    let past = (1..=7).map(|back| at(NOON - back * DAY_MS, PRICE)).collect();
    let (device, sixth) = (by_device(7, NOON, 2..7), by_device(7, NOON, 1..2));
    let all = [past, times(30, at(NIGHT, 1)), from_networks(NOON, 0..30), device, sixth].concat();
    for rule in Rule::ALL {
        for (setting, expected) in [
            ("mode = 'off'", None),
            ("except = ['M1']", None),
            ("except = ['M99']", Some(Outcome::Observed)),
            ("mode = 'alarm'", Some(Outcome::Alarmed)),
        ] {
            let mut watcher = watcher(&format!("{}.{setting}", rule.name()));
            let mut found = pay(&mut watcher, all.clone());
            found.extend(
                (0..20).filter_map(|_| watcher.count_declined(1, &by_card("::ffff:192.0.2.1", ""))),
            );
            let of = |rule| found.iter().find(|it| it.figures.rule() == rule).map(|it| it.outcome);
            let wanted = |other| if other == rule { expected } else { Some(Outcome::Observed) };
            assert_eq!(Rule::ALL.map(of), Rule::ALL.map(wanted), "{rule:?}: {setting}");
            assert_eq!(watcher.poll_freezes(NIGHT, |_| true).freezes, []);
        }
    }
}

proptest::proptest! {
    #[test]
    fn the_order_of_payments_does_not_change_the_means(
        payments in proptest::collection::vec((0..60_u64, 1..PRICE), 1..120),
    ) {
        let (mut watcher, mut sums) = (watcher(""), std::collections::BTreeMap::new());
        for (back, amount) in payments {
            pay(&mut watcher, [at(NOON - back * DAY_MS, amount)]);
            *sums.entry(back).or_insert(0) += amount;
        }
        let today = sums.remove(&0).unwrap_or(0);
        let (total, days) = (sums.values().take(28).sum::<u64>(), sums.len().min(28));
        let mean = (total as f64 / days.max(1) as f64).round() as u64;
        let is = watcher.means(mch(1), OFFSET_MIN, NOON)[0];
        proptest::prop_assert_eq!((is.sum, is.days as usize, is.mean_sum), (today, days, mean));
    }
}
