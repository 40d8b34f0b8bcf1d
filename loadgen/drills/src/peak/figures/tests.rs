use super::*;

const START_MS: u64 = 1_000_000;
const PAID: WalletView = WalletView {
    requests: 2,
    throttled: 0,
    charged_ms: Some(START_MS),
    has_payer: true,
    confirmed_ms: None,
};
const UNPAID: WalletView = WalletView { has_payer: false, ..PAID };

fn sale(product: Product, state: OrderState) -> Sale {
    Sale {
        phase: 0,
        is_bystander: true,
        product,
        shard: 0,
        digest: [0; 16],
        sent_ms: START_MS,
        responded_ms: Some(START_MS + 300),
        ended_ms: None,
        state,
        error: None,
        is_reported: state.is_final(),
        refund: None,
    }
}

#[test]
fn only_an_order_that_its_payer_left_is_abandoned() {
    for state in [OrderState::WaitPayer, OrderState::Closed] {
        let (order, failed) = (sale(Product::QrOrder, state), Outcome::Failed(state.name()));
        assert_eq!(order.outcome(UNPAID), Outcome::Abandoned);
        assert_eq!(order.outcome(PAID), failed);
        assert_eq!(order.outcome(WalletView::default()), failed, "it reached no wallet");
        assert_eq!(sale(Product::WechatBarcode, state).outcome(UNPAID), failed);
    }
    let open = sale(Product::QrOrder, OrderState::WaitPayer);
    assert_eq!([open.awaits_event(PAID), open.awaits_event(UNPAID)], [true, false]);
}

#[test]
fn a_rejection_must_leave_no_trace_and_a_result_must_come_in_time() {
    let error = Some(("CHANNEL_UNAVAILABLE".into(), true));
    let rejected = Sale { error, ..sale(Product::QrOrder, OrderState::None) };
    assert_eq!(rejected.outcome(WalletView::default()), Outcome::Rejected("CHANNEL_UNAVAILABLE"));
    assert!(matches!(rejected.outcome(UNPAID), Outcome::Failed(_)));
    let logged = Sale { state: OrderState::Failed, ..rejected };
    assert!(matches!(logged.outcome(WalletView::default()), Outcome::Failed(_)));
    let paid = sale(Product::AlipayBarcode, OrderState::Paid);
    assert_eq!(paid.outcome(PAID), Outcome::Completed);
    let late = Sale { responded_ms: Some(START_MS + PAYER_WAIT_MS + 1), ..paid };
    assert_eq!(late.outcome(PAID), Outcome::Failed("no result in time"));
    let slow_payer = WalletView { confirmed_ms: Some(START_MS + 1), ..PAID };
    assert_eq!(late.outcome(slow_payer), Outcome::Completed);
    let late_offer = Sale { product: Product::QrOrder, ..late };
    assert_eq!(late_offer.outcome(slow_payer), Outcome::Failed("no result in time"));
}

#[test]
fn a_kill_excuses_only_its_own_shards_payments_in_flight() {
    let failed = sale(Product::WechatBarcode, OrderState::Failed);
    let hits = |at_ms, shard| Kill { at_ms, shards: vec![shard] }.hits(&failed);
    assert!(hits(START_MS + 100, 0));
    assert!(!hits(START_MS + 100, 1));
    assert!(!hits(START_MS + 301, 0), "it had failed before");
    assert!(!hits(START_MS - FAILOVER_MS, 0), "it began after the failover");
}

#[test]
fn a_phase_counts_its_own_sales_and_capacity_after_the_learning_time() {
    let (mut sales, mut evidence) = (Vec::new(), Evidence::new());
    for second in 0..12_u8 {
        let state = if second == 5 { OrderState::Failed } else { OrderState::Paid };
        let (phase, digest) = (usize::from(second / 10), [second; 16]);
        let sale = sale(Product::WechatBarcode, state);
        sales.push(Sale { phase, digest, is_bystander: second == 3, ..sale });
        let charged_ms = Some(START_MS + u64::from(second) * 1_000);
        evidence.insert(digest, WalletView { charged_ms, ..PAID });
    }
    sales[0].is_reported = false;
    let refund = |reported_ms| Some(Refund { phase: 0, state: RefundState::Success, reported_ms });
    (sales[1].refund, sales[11].refund) = (refund(Some(START_MS)), refund(None));
    let capacity = Some(Capacity {
        per_second: 1.0,
        product: Product::WechatBarcode,
        scope: Scope::BusyMerchant,
        length: Duration::from_secs(10),
    });
    let phase = Phase { name: "", from_ms: START_MS, cpu_s: Some(0.9), capacity };
    let day = Day::new(&[phase], &sales, &evidence, None, 0);
    let it = &day.phases[0];
    let busy = it.busy_merchant;
    assert_eq!([busy.offered, busy.completed, busy.failed, it.bystanders.completed], [9, 8, 1, 1]);
    assert_eq!(it.capacity_used, Some(6.0 / 8.0));
    assert_eq!((it.requests_per_sale, it.cpu_ms_per_sale), (Some(20.0 / 9.0), Some(100.0)));
    assert_eq!([it.refunds, it.refunds_succeeded, day.missing_events], [2, 1, 1]);
}

#[test]
fn a_phase_shows_the_tail_of_its_bystanders_waits() {
    let waiting =
        |ms| Sale { responded_ms: Some(START_MS + ms), ..sale(Product::QrOrder, OrderState::Paid) };
    let sales = Vec::from_iter((0..2_000).map(waiting));
    let phase = Phase { name: "", from_ms: START_MS, cpu_s: None, capacity: None };
    let day = Day::new(&[phase], &sales, &Evidence::new(), None, 0);
    let it = &day.phases[0];
    let waits = [it.bystanders_p50_ms, it.bystanders_p99_ms, it.bystanders_p999_ms];
    assert_eq!(waits, [1_000, 1_980, 1_998].map(Some));
    assert!(day.to_string().contains("    1000    1980      1998"), "{day}");
}
