use super::slots::{ALL_MAX, MERCHANTS_MAX};
use super::*;
use books::ReceiptKey;
use std::sync::atomic::{AtomicBool, Ordering};

fn merchant(index: usize) -> Querier {
    Querier::Merchant(MchId::parse(format!("M{index}").as_bytes()).unwrap())
}

fn runner() -> (tempfile::TempDir, QueryRunner) {
    let dir = tempfile::tempdir().unwrap();
    let view = View::of_directory(dir.path(), ReceiptKey::from_seed([7; 32]));
    (dir, QueryRunner::start(view).unwrap())
}

async fn complete_up_to(runner: &QueryRunner, as_of: u64) {
    let view = runner.run(Querier::Operator, |view| Ok(view.clone())).await.unwrap();
    view.metrics().as_of_ms.set(as_of);
}

#[test]
fn merchants_leave_slots_for_each_other_and_for_operators() {
    let slots = Slots::default();
    let take = |caller| slots.take(caller, SlotKind::Short);
    let mut taken: Vec<_> = (0..MERCHANTS_MAX).map(|at| take(merchant(at / 2)).unwrap()).collect();
    assert_eq!(take(merchant(0)).err(), Some(QueueFull::Merchant));
    assert_eq!(take(merchant(9)).err(), Some(QueueFull::Merchants));
    taken.extend((MERCHANTS_MAX..ALL_MAX).map(|_| take(Querier::Operator).unwrap()));
    assert_eq!(take(Querier::Operator).err(), Some(QueueFull::All));
    taken.swap_remove(0);
    assert_eq!(take(merchant(1)).err(), Some(QueueFull::Merchant));
    assert!(take(merchant(0)).is_ok());
}

#[test]
fn exports_leave_slots_for_other_queries() {
    let slots = Slots::default();
    let export = |caller| slots.take(caller, SlotKind::Export);
    let callers = (0..4).map(merchant).chain([Querier::Operator; 4]);
    let _taken: Vec<_> = callers.map(|caller| export(caller).unwrap()).collect();
    assert_eq!(export(merchant(0)).err(), Some(QueueFull::OwnExport));
    assert_eq!(export(merchant(9)).err(), Some(QueueFull::Exports));
    assert_eq!(export(Querier::Operator).err(), Some(QueueFull::Exports));
    for caller in [merchant(0), merchant(9), Querier::Operator] {
        assert!(slots.take(caller, SlotKind::Short).is_ok());
    }
}

#[tokio::test]
async fn a_long_query_and_an_unread_export_yield() {
    static PAGE_DONE: AtomicBool = AtomicBool::new(false);
    let (_dir, runner) = runner();
    complete_up_to(&runner, u64::MAX).await;
    let mut export = runner.export(Querier::Operator, Vec::new()).await.unwrap();
    let long = runner.admit(Querier::Operator, SlotKind::Short).unwrap();
    // The long query starts first, and ends only after the page was returned.
    let long = long.finish((), |()| Ok(PAGE_DONE.load(Ordering::Relaxed).then_some(())));
    let page = async {
        runner.page(Querier::Operator, Vec::new()).await.unwrap();
        PAGE_DONE.store(true, Ordering::Relaxed);
    };
    tokio::join!(long, page).0.unwrap();
    let mut file = Vec::new();
    while let Some(bytes) = export.next().await.unwrap() {
        file.extend(bytes);
    }
    assert!(file.starts_with(b"kind,"));
}

#[tokio::test]
async fn a_page_yields_and_fails_if_its_day_is_deleted_meanwhile() {
    let (dir, runner) = runner();
    let day = dir.path().join("lines/day=2020-01-01");
    std::fs::create_dir(&day).unwrap();
    // The thread waits until the page's first job and the deletion are both in the queue.
    let (resume, paused) = mpsc::channel::<()>();
    let pause = runner.run(Querier::Operator, move |_| Ok(paused.recv().is_ok()));
    let page = runner.page(Querier::Operator, vec![("day".into(), "2020-01-01".into())]);
    let delete = runner.run(Querier::Operator, move |_| Ok(std::fs::remove_dir(day).is_ok()));
    let (_, page, deleted, ()) = tokio::join!(pause, page, delete, async { drop(resume) });
    assert!(deleted.unwrap());
    assert!(matches!(page, Err(ReportError::Books(books::Error::Changed { .. }))));
}

#[tokio::test]
async fn the_thread_has_low_priority_and_survives_a_panic() {
    let (_dir, runner) = runner();
    for _ in 0..=ALL_MAX {
        let failed = runner.run(Querier::Operator, |_| -> Reply<()> { panic!("a defect") });
        assert!(matches!(failed.await, Err(ReportError::Panicked)));
    }
    let nice = runner.run(Querier::Operator, |_| Ok(rustix::process::getpriority_process(None)));
    assert_eq!(nice.await.unwrap(), Ok(19));
}

#[tokio::test]
async fn only_operators_can_query_books_that_have_not_caught_up() {
    let (_dir, runner) = runner();
    assert_eq!(runner.page(Querier::Operator, Vec::new()).await.unwrap().as_of, None);
    let totals = runner.totals(merchant(1), Vec::new(), Totals::clone).await;
    assert!(matches!(totals, Err(ReportError::Incomplete)));
}

#[tokio::test]
async fn an_operator_gets_no_export_that_lacks_records() {
    let (_dir, runner) = runner();
    let rejection = async |name: &str, day: &str| {
        let export = runner.export(Querier::Operator, vec![(name.into(), day.into())]).await;
        export.err().map(|error| error.to_string()).unwrap_or_default()
    };
    assert!(rejection("day", "2020-01-01").await.contains("catching up"));
    complete_up_to(&runner, "2020-01-02".parse::<books::Day>().unwrap().start_ms()).await;
    assert_eq!(rejection("day", "2020-01-01").await, "");
    for (name, day) in [("day", "2020-01-02"), ("from", "2020-01-01")] {
        assert!(rejection(name, day).await.contains("only up to 2020-01-02T00:00:00.000Z"));
    }
}

#[tokio::test]
async fn a_merchant_gets_no_report_from_a_site_that_is_behind() {
    let ((_dir, runner), caller) = (runner(), merchant(1));
    let is_behind = |error| matches!(error, Some(ReportError::Behind(_)));
    let as_of = clock::now().wall_us / 1000 - LAG_MAX_MS - 1;
    complete_up_to(&runner, as_of).await;
    for (name, time, expected) in
        [("to", as_of, false), ("to", as_of + 1, true), ("from", as_of, true)]
    {
        let period = || vec![(name.into(), time.to_string())];
        let errors = [
            runner.page(caller, period()).await.err(),
            runner.totals(caller, period(), Totals::clone).await.err(),
            runner.export(caller, period()).await.err(),
        ];
        assert_eq!(errors.map(|it| it.map(Some).map(is_behind)), [expected.then_some(true); 3]);
    }
    let (mch_id, out_trade_no) = (MchId::parse(b"M1").unwrap(), OutTradeNo::parse(b"a").unwrap());
    assert!(is_behind(runner.refunds(caller, mch_id, out_trade_no, None).await.err()));
    let wanted = ReceiptQuery { mch_id, out_trade_no, out_refund_no: None, at: None };
    assert!(is_behind(runner.receipt(caller, wanted).await.err()));
}

#[tokio::test]
async fn a_report_of_many_queries_holds_one_of_its_merchants_slots() {
    let (_dir, runner) = runner();
    assert!(matches!(runner.reserve(merchant(0)).await, Err(ReportError::Incomplete)));
    complete_up_to(&runner, u64::MAX).await;
    let first = runner.reserve(merchant(0)).await.unwrap();
    let _second = runner.reserve(merchant(0)).await.unwrap();
    let third = runner.page(merchant(0), Vec::new()).await;
    assert!(matches!(third, Err(ReportError::Full(QueueFull::Merchant))));
    // Its queries need no operator's slot.
    let _rest = Vec::from_iter(std::iter::from_fn(|| {
        runner.slots.take(Querier::Operator, SlotKind::Short).ok()
    }));
    first.totals(Querier::Operator, Vec::new(), Totals::clone).await.unwrap();
    drop(first);
    runner.page(merchant(0), Vec::new()).await.unwrap();
}
