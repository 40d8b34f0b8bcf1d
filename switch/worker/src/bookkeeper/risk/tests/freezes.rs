//! Tests of when a finding (a triggered risk rule) becomes a freeze (an automatic suspension of the
//! merchant), and of everything that prevents one. A *release* is an operator's resumption.

use protocol::id::ShortText;

use super::*;
use crate::engine::record::Suspend;
use crate::engine::text::Note;

const FREEZING: &str = "night.mode = 'freeze'\nfreezes_per_hour_max = 2\n";

/// Triggers the rule `night` with 30 small payments, and returns the finding's outcome.
fn find(watcher: &mut Watcher, merchant: u16, at_ms: u64) -> Outcome {
    pay(watcher, times(30, Payment { mch_id: mch(merchant), ..at(at_ms, 1) }))[0].outcome
}

/// Feeds the watcher a log record that suspends or resumes the merchant.
fn log(watcher: &mut Watcher, operator: &str, merchant: u16, suspended: bool, at_ms: u64) {
    let (operator, mch_id) = (ShortText::new(operator.as_bytes()).unwrap(), mch(merchant));
    let note = Note::parse("night 30 payments").unwrap();
    watcher.apply_suspend(shard(mch_id), &Suspend { operator, mch_id, note, suspended }, at_ms);
}

fn sent(watcher: &mut Watcher, now_ms: u64) -> Vec<MchId> {
    watcher.poll_freezes(now_ms, |_| true).freezes.iter().map(|it| it.mch_id).collect()
}

fn outcome(watcher: &Watcher, merchant: u16) -> Outcome {
    watcher.findings().find(|it| it.mch_id.0 == mch(merchant)).unwrap().outcome
}

fn restarted(before: &Watcher) -> Watcher {
    let mut after = watcher(FREEZING);
    (0..2).for_each(|shard| after.load(shard, 9, Some(&before.save(shard)), [].iter()));
    after
}

#[test]
fn a_freeze_stays_pending_until_its_record_is_read() {
    let mut watcher = watcher(FREEZING);
    assert_eq!(find(&mut watcher, 1, NIGHT), Outcome::Pending);
    assert_eq!(watcher.poll_freezes(NIGHT, |shard| shard == 0).freezes, [], "another site leads");
    for read in [7, 8] {
        watcher.mark_read(1, read);
        let note = Note::parse("night 30 payments").unwrap();
        assert_eq!(
            watcher.poll_freezes(NIGHT, |_| true).freezes,
            [Freeze { mch_id: mch(1), note, read }]
        );
    }
    let mut watcher = restarted(&watcher);
    assert_eq!(sent(&mut watcher, NIGHT), [mch(1)]);
    assert_eq!(pay(&mut watcher, times(30, at(NIGHT, 1))), [], "once a day");
    log(&mut watcher, OPERATOR, 1, true, NIGHT);
    assert_eq!((sent(&mut watcher, NIGHT), outcome(&watcher, 1)), (vec![], Outcome::Frozen));
    assert_eq!(watcher.frozen().count(), 1);
    log(&mut watcher, "anna", 1, true, NIGHT);
    assert_eq!(watcher.frozen().count(), 0, "a suspension replaces the freeze");
}

#[test]
fn a_release_holds_for_24_hours() {
    for (at_ms, expected) in [
        (NIGHT - HOUR_MS, Outcome::Released),
        (NIGHT + DAY_MS - 1, Outcome::Released),
        (NIGHT + DAY_MS, Outcome::Pending),
    ] {
        let mut watcher = watcher(FREEZING);
        log(&mut watcher, OPERATOR, 1, true, NIGHT);
        log(&mut watcher, "anna", 1, false, NIGHT);
        assert_eq!(watcher.frozen().count(), 0);
        assert_eq!(find(&mut restarted(&watcher), 1, at_ms), expected);
    }
}

#[test]
fn an_operators_record_ends_a_pending_freeze() {
    for (suspended, expected) in [(true, Outcome::Suspended), (false, Outcome::Released)] {
        let mut watcher = watcher(FREEZING);
        find(&mut watcher, 1, NIGHT);
        log(&mut watcher, "anna", 1, suspended, NIGHT);
        assert_eq!((sent(&mut watcher, NIGHT), outcome(&watcher, 1)), (vec![], expected));
        assert_eq!(watcher.frozen().count(), 0);
    }
    let open = times(30, Payment { is_suspended: true, ..at(NIGHT, 1) });
    assert_eq!(pay(&mut watcher(FREEZING), open)[0].outcome, Outcome::Suspended);
}

#[test]
fn a_sale_freezes_no_more_shops_than_the_cap() {
    let mut watcher = watcher(FREEZING);
    assert!((0..50).all(|merchant| find(&mut watcher, merchant, NIGHT) == Outcome::Pending));
    assert_eq!(sent(&mut watcher, NIGHT), [mch(0), mch(1)]);
    log(&mut watcher, OPERATOR, 0, true, NIGHT);
    assert_eq!(sent(&mut watcher, NIGHT), [mch(1)], "the one under way counts");
    log(&mut watcher, OPERATOR, 1, true, NIGHT);
    let Due { freezes, withheld } = watcher.poll_freezes(NIGHT, |_| true);
    assert_eq!((freezes.len(), withheld.len(), outcome(&watcher, 2)), (0, 48, Outcome::Capped));
    // Another leader had already proposed this freeze.
    log(&mut watcher, OPERATOR, 2, true, NIGHT);
    assert_eq!(outcome(&watcher, 2), Outcome::Frozen);
    for (at_ms, expected) in [(NIGHT - 1, 0), (NIGHT + HOUR_MS - 1, 0), (NIGHT + HOUR_MS, 1)] {
        let mut watcher = restarted(&watcher);
        find(&mut watcher, 99, at_ms);
        assert_eq!(sent(&mut watcher, at_ms).len(), expected);
    }
}

#[test]
fn a_finding_freezes_for_ten_minutes() {
    let mut watcher = watcher(FREEZING);
    find(&mut watcher, 1, NIGHT);
    assert_eq!(sent(&mut watcher, NIGHT + WINDOW_MS), [mch(1)]);
    assert_eq!(sent(&mut watcher, NIGHT + WINDOW_MS + 1), []);
    assert_eq!(outcome(&watcher, 1), Outcome::Late);
}

#[test]
fn new_rules_cancel_a_pending_freeze() {
    for rules in [String::new(), format!("{FREEZING}night.except = ['M1']")] {
        let mut watcher = watcher(FREEZING);
        find(&mut watcher, 1, NIGHT);
        watcher.set_rules(toml::from_str(&rules).unwrap());
        assert_eq!((sent(&mut watcher, NIGHT), outcome(&watcher, 1)), (vec![], Outcome::Alarmed));
    }
}

#[test]
fn a_shard_with_unread_blocks_waits_for_a_day() {
    for saved in [None, Some("of another version")] {
        let mut watcher = watcher(FREEZING);
        watcher.load(0, 0, saved, [].iter());
        watcher.load(1, 9, saved, [].iter());
        assert_eq!(find(&mut watcher, 0, NIGHT), Outcome::Pending, "replayed from block 1");
        assert_eq!(find(&mut watcher, 1, NIGHT), Outcome::Filled);
        watcher.end_recount(1, NIGHT);
        let mut watcher = restarted(&watcher);
        assert_eq!(find(&mut watcher, 3, NIGHT + DAY_MS - 1), Outcome::Filled);
        assert_eq!(find(&mut watcher, 5, NIGHT + DAY_MS), Outcome::Pending);
    }
}

#[test]
fn takings_finds_nothing_until_its_means_are_complete() {
    let mut watcher = watcher("takings.days_min = 1");
    watcher.load(1, 9, None, [].iter());
    watcher.advance_recount(1, &[at(NOON - DAY_MS, PRICE)], watcher.recount(1).unwrap());
    assert_eq!(pay(&mut watcher, times(20, at(NOON, PRICE))), []);
    watcher.end_recount(1, NOON);
    assert_eq!(pay(&mut watcher, [at(NOON, PRICE)]).len(), 1);
}

#[test]
fn no_certificate_can_name_the_watcher() {
    assert_eq!(switch_base::tls::Identity::parse(&format!("{OPERATOR}.admin.payswitch")), None);
}

#[test]
fn a_shop_that_grew_while_takings_was_off_is_not_compared_with_its_old_days() {
    let on = "takings.mode = 'freeze'";
    let all_off = Rule::ALL.map(|rule| format!("{}.mode = 'off'", rule.name())).join("\n");
    for off in ["takings.except = ['M1']", all_off.as_str()] {
        let mut watcher = watcher(on);
        for (rules, days, count) in [(on, 0..7, 20), (off, 7..40, 50), (on, 40..47, 50)] {
            watcher.set_rules(toml::from_str(rules).unwrap());
            let payments = days.flat_map(|day: u64| times(count, at(NOON + day * DAY_MS, PRICE)));
            assert_eq!(pay(&mut watcher, payments), []);
        }
        assert_eq!(pay(&mut watcher, times(101, at(NOON + 47 * DAY_MS, PRICE))).len(), 1);
    }
}

#[test]
fn the_day_on_which_takings_is_switched_on_does_not_lower_the_mean() {
    let on = "takings.mode = 'freeze'";
    let all_off = Rule::ALL.map(|rule| format!("{}.mode = 'off'", rule.name())).join("\n");
    let of_day = |day: u64, count| times(count, at(NOON + day * DAY_MS, PRICE));
    for off in ["takings.except = ['M1']", all_off.as_str()] {
        let mut watcher = watcher(off);
        pay(&mut watcher, of_day(0, 19));
        let mut watcher = restarted(&watcher);
        watcher.set_rules(toml::from_str(on).unwrap());
        pay(&mut watcher, of_day(0, 1));
        pay(&mut watcher, (1..=7).flat_map(|day| of_day(day, 20)));
        assert_eq!(pay(&mut watcher, of_day(8, 40)), []);
        assert_eq!(pay(&mut watcher, of_day(8, 1)).len(), 1);
    }
}
