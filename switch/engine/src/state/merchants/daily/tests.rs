use super::*;
use proptest::prelude::*;

const MINUTE_MS: u64 = 60_000;
/// Midnight of a day in UTC.
const MIDNIGHT_MS: u64 = 20_000 * DAY_MS;
const BEIJING_MIN: i16 = 480;

fn currency(code: &[u8; 3]) -> Currency {
    Currency::new(*code).expect("letters")
}

/// The amount counted against the cap at `at_ms`.
fn used(sums: &mut Sums, at_ms: u64, code: &[u8; 3], offset: i16) -> i64 {
    let today = sums.realign(at_ms, offset);
    sums.on(today, currency(code))
}

#[test]
fn at_level_1_a_clock_set_back_over_midnight_resets_no_cap() {
    let (mut sum, midnight) = (DailySum::default(), MIDNIGHT_MS * 1000);
    sum.add(midnight, 70);
    assert_eq!(sum.on(midnight - 1).1, 70);
    sum.add(midnight - 1, 30);
    assert_eq!(sum.on(midnight).1, 100);
    assert_eq!(sum.on(midnight + DAY_MS * 1000).1, 0);
}

#[test]
fn a_clock_that_falls_back_over_midnight_and_recovers_gives_no_second_cap() {
    let (mut sums, cny) = (Sums::default(), currency(b"CNY"));
    let (past, before) = (MIDNIGHT_MS + 30 * MINUTE_MS, MIDNIGHT_MS - 90 * MINUTE_MS);
    sums.add(past, 70, cny, 0);
    assert_eq!(used(&mut sums, before, b"CNY", 0), 70, "it counts while the clock is behind");
    sums.add(before, 20, cny, 0);
    assert_eq!(used(&mut sums, past + MINUTE_MS, b"CNY", 0), 70, "and when it is right again");
    assert_eq!(used(&mut sums, before, b"CNY", 0), 90);
    assert_eq!(used(&mut sums, past + DAY_MS, b"CNY", 0), 0);
}

#[test]
fn the_day_begins_at_the_merchants_midnight() {
    let beijing = Limits { utc_offset_min: BEIJING_MIN, ..Limits::default() };
    let noon_us = (MIDNIGHT_MS + DAY_MS / 2) * 1000;
    assert_eq!(until_tomorrow_ms(noon_us, &Limits::default()), 12 * HOUR_MS as u32);
    assert_eq!(until_tomorrow_ms(noon_us, &beijing), 4 * HOUR_MS as u32);
    assert_eq!(until_tomorrow_ms(noon_us + 1, &beijing), 4 * HOUR_MS as u32, "never too short");
    let (mut sums, midnight) = (Sums::default(), MIDNIGHT_MS + 16 * HOUR_MS);
    sums.add(midnight - 1, 70, currency(b"CNY"), BEIJING_MIN);
    assert_eq!(used(&mut sums, midnight - 1, b"CNY", BEIJING_MIN), 70);
    assert_eq!(used(&mut sums, midnight, b"CNY", BEIJING_MIN), 0);
    assert_eq!(used(&mut sums, midnight - 1, b"CNY", BEIJING_MIN), 70, "back by a millisecond");
}

#[test]
fn a_changed_utc_offset_keeps_the_amount_spent() {
    let (mut sums, five) = (Sums::default(), MIDNIGHT_MS + 17 * HOUR_MS);
    sums.add(five - HOUR_MS, 70, currency(b"CNY"), 0);
    assert_eq!(used(&mut sums, five, b"CNY", BEIJING_MIN), 70);
    sums.release(five - HOUR_MS, 70, currency(b"CNY"));
    assert_eq!(used(&mut sums, five, b"CNY", BEIJING_MIN), 0);
}

#[test]
fn a_level_1_sum_counts_for_each_currency() {
    let mut daily = DailyTotals::Combined(DailySum { day: MIDNIGHT_MS / DAY_MS, sum: 50 });
    daily.split();
    let DailyTotals::ByCurrency(mut sums) = daily else { panic!("{daily:?}") };
    sums.add(MIDNIGHT_MS, 10, currency(b"CNY"), 0);
    let both =
        |sums: &mut Sums| [b"CNY", b"KWD"].map(|code| used(sums, MIDNIGHT_MS + MINUTE_MS, code, 0));
    assert_eq!(both(&mut sums), [60, 50]);
    // 30 of the 50 were yuan. Freeing them must not free the part that dinars may have used.
    sums.release(MIDNIGHT_MS, 30, currency(b"CNY"));
    assert_eq!(both(&mut sums), [30, 30]);
    assert_eq!(used(&mut sums, MIDNIGHT_MS + DAY_MS, b"CNY", 0), 0);
}

/// A payment in the reference model: time, currency, amount, and whether it still counts.
type Paid = (u64, &'static [u8; 3], i64, bool);

fn reference_sum(paid: &[Paid], at_ms: u64, code: &[u8; 3], offset: i16) -> i64 {
    let today = day_start(at_ms, offset);
    let counts = paid
        .iter()
        .filter(|(at, of, _, counts)| day_start(*at, offset) == today && *of == code && *counts);
    counts.map(|(_, _, amount, _)| amount).sum()
}

proptest! {
    /// However payments are spaced, and while clocks of sites differ by less than an hour, a day's
    /// sum is the total accepted on that day, less the payments that ended unpaid.
    #[test]
    fn sums_match_the_reference_model(
        offset in -720_i16..=840,
        steps in prop::collection::vec(
            (0_u64..20 * HOUR_MS, 0..HOUR_MS, any::<bool>(), 1_i64..1000, any::<prop::sample::Index>(), 0..3),
            1..60,
        ),
    ) {
        let (mut sums, mut now, mut paid) = (Sums::default(), MIDNIGHT_MS, Vec::<Paid>::new());
        for (passed, behind, yuan, amount, which, ends) in steps {
            now += passed;
            let (at, code) = (now - behind, if yuan { b"CNY" } else { b"KWD" });
            prop_assert_eq!(used(&mut sums, at, code, offset), reference_sum(&paid, at, code, offset));
            sums.add(at, amount, currency(code), offset);
            paid.push((at, code, amount, true));
            if ends == 0 {
                let which = which.index(paid.len());
                let (at, code, amount, counts) = &mut paid[which];
                if std::mem::take(counts) {
                    sums.release(*at, *amount, currency(code));
                }
            }
            prop_assert!(sums.0.len() <= 2 * SUMS_MAX);
            prop_assert_eq!(used(&mut sums, at, code, offset), reference_sum(&paid, at, code, offset));
        }
    }

    /// Across a change of the UTC offset, a payment that ends unpaid counts as an amount of 0.
    #[test]
    fn a_released_amount_leaves_no_trace(
        offsets in [-720_i16..=840, -720_i16..=840],
        change_at in 0_usize..8,
        steps in prop::collection::vec((0..8 * HOUR_MS, 1_i64..1000, any::<bool>()), 1..9),
        newest_first: bool,
    ) {
        let (mut sums, mut without, cny) = (Sums::default(), Sums::default(), currency(b"CNY"));
        let (mut now, mut offset, mut unpaid) = (MIDNIGHT_MS, offsets[0], Vec::new());
        for (at, (passed, amount, is_paid)) in steps.into_iter().enumerate() {
            (now, offset) = (now + passed, offsets[usize::from(at >= change_at)]);
            sums.add(now, amount, cny, offset);
            without.add(now, if is_paid { amount } else { 0 }, cny, offset);
            unpaid.extend((!is_paid).then_some((now, amount)));
        }
        if newest_first {
            unpaid.reverse();
        }
        for (at, amount) in unpaid {
            sums.release(at, amount, cny);
        }
        let [left, expected] = [sums, without].map(|mut sums| used(&mut sums, now, b"CNY", offset));
        prop_assert_eq!(left, expected);
    }

    /// A payment stamped by a clock that was briefly ahead counts for the day on which the clock is
    /// right again, for the day of its stamp, and for no other. If it ends unpaid, it is subtracted
    /// from both.
    #[test]
    fn a_briefly_fast_clock_uses_no_cap_of_the_days_between(
        hour in 0_u64..24, ahead_h in 1_u64..2000, days in 1_u64..100, ends: bool,
    ) {
        let (mut sums, cny) = (Sums::default(), currency(b"CNY"));
        let now = MIDNIGHT_MS + hour * HOUR_MS;
        let wrong = now + ahead_h * HOUR_MS;
        sums.add(now, 5, cny, 0);
        sums.add(wrong, 60, cny, 0);
        let begins = day_start(wrong, 0);
        // Near midnight such a skew is tolerated, and the sum counts for tomorrow.
        let tomorrows = begins > now && begins - now <= HOUR_MS;
        let counted = if tomorrows { 5 } else { 65 };
        prop_assert_eq!(used(&mut sums, now, b"CNY", 0), counted);
        if ends {
            sums.release(wrong, 60, cny);
            prop_assert_eq!(used(&mut sums, now, b"CNY", 0), 5);
        }
        let later = MIDNIGHT_MS + days * DAY_MS + hour * HOUR_MS;
        let left = if later / DAY_MS == wrong / DAY_MS && !ends { 60 } else { 0 };
        prop_assert_eq!(used(&mut sums, later, b"CNY", 0), left);
    }
}
