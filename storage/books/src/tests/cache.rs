//! Tests what repeated totals read, and that they never differ from those without a cache.

use super::*;
use std::fs;

fn payments(sequences: std::ops::Range<u64>) -> Vec<BookRecord> {
    sequences.map(|n| payment("M1", n, MIDNIGHT + n)).collect()
}

fn parse(query: &str, now_ms: u64) -> TotalsQuery {
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    TotalsQuery::parse(pairs, Defaults { now_ms, utc_offset_min: 0 }).unwrap()
}

/// Checks the result against that without a cache, and returns the number of runs that were read.
fn reads_of(site: &Site, cache: &TotalsCache, query: &TotalsQuery) -> usize {
    let mut scan = site.view().cached_totals(query, cache);
    loop {
        if let Some(totals) = scan.step().unwrap() {
            assert_eq!(totals, site.view().totals(query).finish().unwrap());
            return scan.runs_read();
        }
    }
}

fn reads(site: &Site, cache: &TotalsCache, query: &str) -> usize {
    reads_of(site, cache, &parse(query, MIDNIGHT + HOUR))
}

#[test]
fn a_reload_of_the_overview_reads_only_what_is_new() {
    let (mut site, cache) = (Site::new(), TotalsCache::default());
    let mut now_ms = MIDNIGHT + HOUR;
    let mut reload = |site: &Site| {
        now_ms += 5_000;
        reads_of(site, &cache, &parse("day=2026-12-17&utc_offset=+08:00&by=channel", now_ms))
    };
    // The local day begins within the first file.
    let start = MIDNIGHT - 8 * HOUR;
    site.seal(1, &[payment("M1", 9_000, start - 1), payment("M1", 9_001, start)]);
    site.seal(2, &payments(0..10));
    // These are three chunks, and the last one is not full.
    site.live.growing.push(file(3, &payments(10..1_100)));
    assert_eq!([reload(&site), reload(&site)], [5, 0]);

    site.live.growing[0].extend(&payments(1_100..1_110));
    assert_eq!([reload(&site), reload(&site)], [1, 0]);

    site.live.growing.clear();
    site.seal(3, &payments(10..1_110));
    assert_eq!([reload(&site), reload(&site)], [1, 0]);
}

#[test]
fn a_rewritten_or_removed_file_leaves_no_stale_sum() {
    let (site, cache) = (Site::new(), TotalsCache::default());
    let first = site.seal(1, &payments(0..3));
    let second = site.seal(4, &payments(3..6));
    assert_eq!(reads(&site, &cache, ""), 2);
    site.seal(1, &payments(0..2));
    assert_eq!(reads(&site, &cache, ""), 1);
    site.books.remove(first).unwrap();
    assert_eq!(reads(&site, &cache, ""), 0);

    let totals = || site.view().cached_totals(&parse("", MIDNIGHT + HOUR), &cache).finish();
    assert_eq!(totals().unwrap().groups[0].paid_count, 3);
    // Only the content shows this change.
    let path = site.books.path(second);
    let before = fs::metadata(&path).unwrap();
    fs::write(&path, vec![0_u8; before.len() as usize]).unwrap();
    let overwritten = fs::File::options().write(true).open(&path).unwrap();
    overwritten.set_modified(before.modified().unwrap()).unwrap();
    assert!(matches!(totals(), Err(Error::Damaged { .. })));
    fs::remove_file(&path).unwrap();
    assert!(matches!(totals(), Err(Error::Missing { .. })));
}

#[test]
fn sums_serve_only_an_equal_query() {
    let (mut site, cache) = (Site::new(), TotalsCache::default());
    let other = BookRecord { mch_id: mch("M2"), net: 7, ..payment("M1", 2, MIDNIGHT + 1) };
    site.live.shards = None;
    site.seal(1, &[payment("M1", 1, MIDNIGHT), other]);
    let later = format!("from={}", MIDNIGHT + 1);
    let queries = ["", "mch=M1", "mch=M2", "by=provider", "utc_offset=-01:00", later.as_str()];
    assert_eq!(queries.map(|query| reads(&site, &cache, query)), [1; 6]);
    assert_eq!(queries.map(|query| reads(&site, &cache, query)), [0; 6]);
    site.live.providers = providers::providers();
    assert_eq!(reads(&site, &cache, "by=provider"), 1);
}

#[test]
fn cached_sums_include_shares() {
    let (site, cache, paid) = (Site::new(), TotalsCache::default(), payment("M1", 1, MIDNIGHT));
    site.seal(1, &[BookRecord { kind: Kind::Share, net: 0, ..refund(&paid, 1, MIDNIGHT) }]);
    assert_eq!([reads(&site, &cache, ""), reads(&site, &cache, "")], [1, 0]);
}

#[test]
fn an_abandoned_query_keeps_only_the_files_that_it_has_finished() {
    let (site, cache) = (Site::new(), TotalsCache::default());
    site.seal(1, &payments(0..3));
    // This file has two row groups.
    site.seal(4, &payments(3..9_000));
    let mut scan = site.view().cached_totals(&parse("", MIDNIGHT + HOUR), &cache);
    while scan.runs_read() < 2 {
        assert_eq!(scan.step().unwrap(), None);
    }
    drop(scan);
    assert_eq!([reads(&site, &cache, ""), reads(&site, &cache, "")], [2, 0]);
}

#[test]
fn a_merchant_evicts_only_its_own_queries_and_merchants_never_the_sites() {
    let (site, cache) = (Site::new(), TotalsCache::default());
    site.seal(1, &payments(0..3));
    site.seal(1, &[payment("M2", 1, MIDNIGHT - 1)]);
    let all = || ["", "mch=M1", "mch=M2"].map(|query| reads(&site, &cache, query));
    let start = |query: String| drop(site.view().cached_totals(&parse(&query, MIDNIGHT), &cache));
    assert_eq!(all(), [2, 1, 1]);
    (0..1_100).for_each(|n| start(format!("mch=M1&amount_min={n}")));
    assert_eq!(all(), [0, 1, 0]);
    (0..1_100).for_each(|n| start(format!("mch=other{n}")));
    assert_eq!(all(), [0, 1, 1]);
}

#[test]
fn sums_beyond_the_limit_of_a_query_are_read_every_time() {
    let (mut site, cache) = (Site::new(), TotalsCache::default());
    let mut records = payments(0..5_120);
    for (n, record) in records.iter_mut().enumerate() {
        record.tags = Some(Tags::new([("n", n.to_string())]));
    }
    site.live.growing.push(file(1, &records));
    let [first, second, third] = [(); 3].map(|()| reads(&site, &cache, "mch=M1&by=tag.n"));
    assert_eq!((first, second), (10, third));
    assert!((1..10).contains(&second), "{second}");
}
