//! Tests limits and timing. The system tests send these commands through HTTP API servers.

use super::stores::{REPLAY_MS, Stores};
use super::*;
use crate::secret::Kek;

#[test]
fn a_merchants_changes_are_limited_without_affecting_others() {
    let (rates, start) = (RateLimiter::default(), Instant::now());
    let flood = |mch: &[u8], seconds| {
        let (mch_id, now) = (MchId::parse(mch).unwrap(), start + Duration::from_secs(seconds));
        (0..100).filter(|_| rates.take(mch_id, false, now).is_ok()).count()
    };
    assert_eq!(
        [flood(b"M1", 0), flood(b"M2", 0), flood(b"M1", 3), flood(b"M1", 86_400)],
        [60, 60, 3, 60]
    );
    assert_eq!(rates.0.lock().unwrap().len(), 1);
}

#[test]
fn a_days_changes_are_bounded_but_revocations_still_work() {
    let (rates, start, mch_id) =
        (RateLimiter::default(), Instant::now(), MchId::parse(b"M1").unwrap());
    let take =
        |revokes, second| rates.take(mch_id, revokes, start + Duration::from_secs(second)).is_ok();
    assert_eq!((0..=86_400).filter(|second| take(false, *second)).count(), 600 + 24 * 12);
    assert!(!take(false, 86_401) && take(true, 86_401));
}

#[test]
fn a_merchant_leaves_space_for_staff_and_can_always_revoke() {
    let tags = Value::from_iter((0..6).map(|it| (it.to_string(), " ".repeat(128))));
    let terms = serde_json::from_value(serde_json::json!({ "mch": "", "tags": tags })).unwrap();
    let mut seen = Settings::default();
    let last = (0..256).find_map(|at| {
        let (code, changes) = create_code(&seen, &at.to_string(), &terms).unwrap();
        assert!(seen.free_bytes() >= RESERVED_BYTES);
        let is_rejected = check_capacity(&seen, &changes).is_err();
        seen = seen.with(&changes);
        is_rejected.then_some(code)
    });
    let seen = seen.with(&[Change::set(Kind::Token, "staff", "", &[0; 8_000])]);
    check_capacity(&seen, &revoke_code(&seen, &last.unwrap().id()).unwrap().1).unwrap();
}

#[test]
fn a_stores_url_is_repeated_for_an_hour_and_never_revived() {
    let (kek, mut seen) = (Kek::new(&[1; 32]), Settings::default());
    let mut issue = |replaces: Option<u64>, now_ms: u64| {
        let stores = Stores { kek: &kek, checkout_url: "", mch: "M1", seen: &seen, now_ms };
        let (response, changes) = stores.issue("a", replaces).ok()?;
        seen = seen.with(&changes);
        Some(response["url"].clone())
    };
    let first = issue(None, 100);
    assert!(first.is_some() && issue(None, 99 + REPLAY_MS) == first);
    assert_eq!(issue(None, 100 + REPLAY_MS), None);
    // The clock has jumped backwards.
    let second = issue(Some(100), 50);
    assert!(second.is_some() && second != first && issue(Some(100), 200) == second);
    assert!(issue(Some(101), 300).is_some());
    assert_eq!([None, Some(100)].map(|late| issue(late, 400)), [None, None]);
}
