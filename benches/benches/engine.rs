//! Measures the engine alone: the cost of one payment on the leader, and of replaying its records
//! on a follower. No I/O and no wire codec.

use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use protocol::channel::ChannelStatus;
use protocol::code::{Method, Scene};
use protocol::id::{MchId, OutTradeNo, ShortText};
use protocol::message::kind;
use protocol::money::{Amount, Currency};
use std::hint::black_box;
use std::time::{Duration, Instant};
use switch::engine::config::{ChannelConfig, EngineConfig, Rules};
use switch::engine::input::{AdminCommand, AdminInput, Evidence, Origin, PayInput, Waiter};
use switch::engine::merchant::{Limits, Merchant, MerchantStatus};
use switch::engine::{CheckpointProgress, Engine, IfExists, Input, Now, Outputs};

/// Payments per block, as a busy worker batches them.
const BATCH: u64 = 64;
const SECOND: u64 = 1_000_000;

fn config() -> EngineConfig {
    EngineConfig {
        shard: 0,
        cell: Default::default(),
        sync_wait_us: 5 * SECOND,
        orders_max: u64::MAX,
        history_cache_us: 10_000_000,
        verifies_copies: false,
        waiters_per_order_max: 4,
        refunds_per_order_max: 50,
        refund_window_us: 365 * 86_400 * SECOND,
        reverse_window_us: 86_400 * SECOND,
        expire_max_us: 7 * 86_400 * SECOND,
        outbox_max: 1 << 20,
        event_retry_us: 5 * SECOND,
        event_tries_max: 10,
        event_batch_max: 1_024,
        webhook_attempts_max: 1_024,
        leader_change_batch: 512,
        checkout_gateways: Vec::new(),
        utc_offset_min: 0,
        gateways: Vec::new(),
        channels: vec![ChannelConfig {
            id: 1,
            name: "native".into(),
            idempotent_pay: true,
            queryable: true,
            reversible: true,
            fence_on_cancel: true,
            max_msg_life_us: 60 * SECOND,
            reply_timeout_us: 5 * SECOND,
            reply_grace_us: 0,
            first_query_after_us: SECOND,
            query_plan_us: vec![SECOND],
            payer_plan_us: vec![SECOND],
            slow_poll_us: 0,
            reverse_after_us: 0,
            authorise_max_us: 0,
            sharing: false,
            share_after_us: 0,
            in_doubt_alarm_us: 60 * SECOND,
            manual_after_us: 7200 * SECOND,
            in_flight_max: 1 << 20,
            bulk_in_flight_max: u32::MAX,
            resolver_per_second: 500,
            refund_plan_us: Vec::new(),
            rules: Rules::NATIVE,
            provider: None,
            takes_payer_details: false,
        }],
        routes: Vec::new(),
        default_route: vec![1],
    }
}

fn merchant(index: u64) -> MchId {
    MchId::parse(format!("merchant-{index}").as_bytes()).expect("valid")
}

const MERCHANTS: u64 = 64;

struct Bench {
    engine: Engine,
    out: Outputs,
    now: Now,
    payments: u64,
    index: u64,
    merchants: Vec<MchId>,
    /// The committed blocks, if `keep_log` was set.
    log: Option<Vec<Vec<u8>>>,
}

impl Bench {
    fn new(keep_log: bool) -> Self {
        let mut bench = Self {
            engine: Engine::new(config()),
            out: Outputs::default(),
            now: Now { mono_us: SECOND, wall_us: 1_764_000_000 * SECOND },
            payments: 0,
            index: 0,
            merchants: (0..MERCHANTS).map(merchant).collect(),
            log: keep_log.then(Vec::new),
        };
        bench.feed(Input::Lead { term: 1 });
        bench.feed(Input::ChannelUp { channel: 1, up: true });
        for mch_id in bench.merchants.clone() {
            bench.feed(Input::Admin(put_merchant(mch_id)));
        }
        bench.commit();
        bench
    }

    fn feed(&mut self, input: Input<'_>) {
        self.engine.handle(input, self.now, &mut self.out).expect("sound");
    }

    fn commit(&mut self) {
        let mut block = std::mem::take(&mut self.out.block);
        self.index += 1;
        self.feed(Input::Committed { index: self.index, term: 1, block: &block });
        if let Some(log) = &mut self.log {
            log.push(block.clone());
        }
        block.clear();
        self.out.block = block;
        self.out.block_records = 0;
    }

    /// Returns a batch of requests, already parsed and hashed, as the engine receives them.
    fn requests(&mut self) -> Vec<PayInput<'static>> {
        (0..BATCH).map(|_| self.request()).collect()
    }

    fn request(&mut self) -> PayInput<'static> {
        self.payments += 1;
        let mut digest = [0; 16];
        // Any well-mixed bytes will do, because the real digest is computed outside the engine.
        let mixed =
            u128::from(self.payments).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
        digest.copy_from_slice(&mixed.rotate_left(64).to_be_bytes());
        let text = format!("order-{:020}", self.payments);
        let correlation = self.payments;
        PayInput {
            origin: Origin {
                checkout: None,
                waiter: Waiter { connection: 1, stream: 0, kind: kind::PAY, correlation },
                mch_id: self.merchants[(self.payments % MERCHANTS) as usize],
                gateway: 1,
                term: 0,
                wait_us: 0,
            },
            out_trade_no: OutTradeNo::parse(text.as_bytes()).expect("valid"),
            digest,
            fingerprint: digest,
            amount: Amount::new(100).expect("positive"),
            currency: Currency::new(*b"CNY").expect("letters"),
            method: Method::Wallet,
            scene: Scene::App,
            time_expire_ms: (self.now.wall_us + 600 * SECOND) / 1000,
            client_ip: [0; 16],
            payer_hash: 1,
            device_hash: 2,
            notify: false,
            flags: Default::default(),
            second_signature: false,
            signed_ms: self.now.wall_us / 1000,
            forbidden_token: false,
            forbidden_tags: false,
            content: b"token-0123456789abcdef",
        }
    }

    fn pay(&mut self, requests: &[PayInput<'static>]) {
        for pay in requests {
            self.feed(Input::Pay(*pay));
        }
        self.commit();
    }

    fn respond(&mut self) {
        let sends = std::mem::take(&mut self.out.sends);
        for send in &sends {
            let evidence = Evidence::Response {
                status: ChannelStatus::Success,
                detail: 0,
                charge_no: send.request.charge_no,
                amount: 100,
                currency: send.request.currency,
                channel_ref: ShortText::new(b"ch-0123456789").expect("short"),
                discount: None,
            };
            self.feed(Input::Evidence { operation: send.operation, evidence });
        }
        self.out.sends = sends;
        self.out.sends.clear();
        self.commit();
        assert_eq!(self.out.replies.len(), BATCH as usize);
        black_box(&self.out.replies);
        self.out.replies.clear();
        self.now.mono_us += 300;
        self.now.wall_us += 300;
    }
}

fn put_merchant(mch_id: MchId) -> AdminInput {
    let limits = Limits {
        pay_per_minute: u32::MAX,
        query_per_minute: u32::MAX,
        refund_per_minute: u32::MAX,
        burst: u32::MAX,
        daily_cap: 0,
        single_max: 0,
        second_signature_from: 0,
        ..Limits::default()
    };
    AdminInput {
        ticket: 0,
        operator: ShortText::EMPTY,
        command: AdminCommand::PutMerchant {
            merchant: Merchant {
                mch_id,
                status: MerchantStatus::Active,
                keys: Vec::new(),
                gateways: Vec::new(),
                addresses: Vec::new(),
                limits,
                temporary: Vec::new(),
                suspended: None,
                settings: Default::default(),
            },
            existing: IfExists::Replaced,
        },
    }
}

/// Runs batches of payments. Returns the time spent on requests, and on providers' responses.
fn run_batches(bench: &mut Bench, batches: u64) -> (Duration, Duration) {
    let (mut begin, mut end) = (Duration::ZERO, Duration::ZERO);
    for _ in 0..batches {
        let requests = bench.requests();
        let start = Instant::now();
        bench.pay(&requests);
        let middle = Instant::now();
        bench.respond();
        begin += middle - start;
        end += middle.elapsed();
    }
    (begin, end)
}

fn payments(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("engine");
    group.throughput(Throughput::Elements(BATCH));
    let mut bench = Bench::new(false);
    group.bench_function("pay 64: admit and apply BEGIN", |b| {
        b.iter_custom(|batches| run_batches(&mut bench, batches).0);
    });
    group.bench_function("pay 64: evidence and apply END", |b| {
        b.iter_custom(|batches| run_batches(&mut bench, batches).1);
    });
    let mut source = Bench::new(true);
    run_batches(&mut source, 256);
    let log = source.log.take().expect("kept");
    group.throughput(Throughput::Elements(256 * BATCH));
    group.bench_function("replay of 16384 payments", |b| {
        b.iter_batched(
            || (Engine::new(config()), Outputs::default()),
            |(mut engine, mut out)| {
                for (at, block) in log.iter().enumerate() {
                    engine.apply(at as u64 + 1, 1, block, Now::default(), &mut out).expect("sound");
                }
                engine
            },
            BatchSize::PerIteration,
        );
    });
    group.finish();
}

/// The number of payments in the shard that is checkpointed.
const PAYMENTS: u64 = 1600 * BATCH;
/// The number of payments that a checkpoint writes in one step.
const SLICE: u64 = 512;

fn checkpoints(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("checkpoint");
    group.sample_size(10);
    let mut bench = Bench::new(false);
    run_batches(&mut bench, PAYMENTS / BATCH);
    let mut chunks = Vec::new();
    bench.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    let bytes: usize = chunks.iter().map(Vec::len).sum();
    println!("{PAYMENTS} payments take {bytes} bytes in {} chunks", chunks.len());
    group.throughput(Throughput::Elements(PAYMENTS));
    group.bench_function("write 102400 payments", |b| {
        b.iter(|| {
            bench.engine.checkpoint(&mut |chunk| {
                black_box(chunk.len());
            })
        });
    });
    group.bench_function("restore 102400 payments", |b| {
        b.iter(|| Engine::restore(config(), &chunks).map(|engine| engine.applied()));
    });
    group.throughput(Throughput::Elements(SLICE));
    group.bench_function("write a slice of 512 payments", |b| {
        b.iter_custom(|slices| {
            let mut elapsed = Duration::ZERO;
            for _ in 0..slices {
                let start = Instant::now();
                let slice = bench.engine.checkpoint_slice(SLICE, &mut |chunk| {
                    black_box(chunk.len());
                });
                elapsed += start.elapsed();
                if slice != CheckpointProgress::More {
                    bench.engine.begin_checkpoint(&mut |_| ());
                }
            }
            elapsed
        });
    });
    group.finish();
}

criterion_group!(benches, payments, checkpoints);
criterion_main!(benches);
