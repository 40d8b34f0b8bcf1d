//! The codec and the engine allocate nothing for a payment, once they are warm.

use protocol::channel::{ChannelStatus, charge_number, order_digest};
use protocol::code::{Method, Scene};
use protocol::id::{MchId, OutTradeNo, ShortText};
use protocol::message::{Auth, Pay, Tags, kind};
use protocol::money::{Amount, Currency};
use protocol::sign::{MerchantKey, SigningKey};
use switch::engine::config::{ChannelConfig, EngineConfig, Rules};
use switch::engine::input::{
    AdminCommand, AdminInput, Discount, Evidence, Operation, OperationId, Origin, PayInput, Phase,
    Waiter,
};
use switch::engine::merchant::{Limits, Merchant, MerchantStatus};
use switch::engine::{Engine, IfExists, Input, Level, Now, Outputs};

const BATCH: u64 = 64;
const WARM_UP: u64 = 1_000;
const MEASURED: u64 = 500;

fn config() -> EngineConfig {
    let channel = ChannelConfig {
        id: 1,
        name: "native-1".into(),
        idempotent_pay: true,
        queryable: true,
        reversible: true,
        fence_on_cancel: true,
        max_msg_life_us: 0,
        reply_timeout_us: 5_000_000,
        reply_grace_us: 0,
        first_query_after_us: 1_000_000,
        query_plan_us: vec![1_000_000],
        payer_plan_us: vec![1_000_000],
        slow_poll_us: 0,
        reverse_after_us: 0,
        authorise_max_us: 0,
        sharing: false,
        share_after_us: 0,
        in_doubt_alarm_us: 60_000_000,
        manual_after_us: 7_200_000_000,
        in_flight_max: 100_000,
        bulk_in_flight_max: u32::MAX,
        resolver_per_second: 1_000,
        refund_plan_us: Vec::new(),
        rules: Rules::NATIVE,
        provider: None,
        takes_payer_details: false,
    };
    EngineConfig {
        shard: 0,
        cell: Default::default(),
        sync_wait_us: 5_000_000,
        orders_max: 1_000_000,
        history_cache_us: 10_000_000,
        verifies_copies: false,
        waiters_per_order_max: 4,
        refunds_per_order_max: 50,
        refund_window_us: u64::MAX / 4,
        reverse_window_us: u64::MAX / 4,
        expire_max_us: 7 * 86_400_000_000,
        outbox_max: 1_000,
        event_retry_us: 1_000_000,
        event_tries_max: 15,
        event_batch_max: 1_024,
        webhook_attempts_max: 1_024,
        leader_change_batch: 512,
        checkout_gateways: Vec::new(),
        utc_offset_min: 0,
        gateways: Vec::new(),
        channels: vec![channel],
        routes: Vec::new(),
        default_route: vec![1],
    }
}

fn merchant(mch_id: MchId) -> Merchant {
    let limits = Limits {
        pay_per_minute: 100_000_000,
        query_per_minute: 100_000_000,
        refund_per_minute: 100_000_000,
        burst: 10_000_000,
        daily_cap: 0,
        single_max: 0,
        second_signature_from: 0,
        ..Limits::default()
    };
    Merchant {
        mch_id,
        status: MerchantStatus::Active,
        keys: Vec::new(),
        gateways: Vec::new(),
        addresses: Vec::new(),
        limits,
        temporary: Vec::new(),
        suspended: None,
        settings: Default::default(),
    }
}

/// One shard with its buffers, driven as a worker drives it.
struct Bench {
    engine: Engine,
    out: Outputs,
    block: Vec<u8>,
    index: u64,
    now: Now,
    mch_id: MchId,
    key: MerchantKey,
    signing: SigningKey,
    frame: Vec<u8>,
    canonical: Vec<u8>,
    next: u64,
}

impl Bench {
    fn commit(&mut self) {
        std::mem::swap(&mut self.block, &mut self.out.block);
        self.out.block_records = 0;
        self.index += 1;
        let input = Input::Committed { index: self.index, term: 1, block: &self.block };
        self.engine.handle(input, self.now, &mut self.out).expect("it applies");
        self.block.clear();
    }

    fn pay(&mut self, index: u64) {
        let mut digits = *b"N000000000000";
        let mut rest = index;
        for digit in digits[1..].iter_mut().rev() {
            *digit = b'0' + (rest % 10) as u8;
            rest /= 10;
        }
        let request = Pay {
            mch_id: self.mch_id,
            out_trade_no: OutTradeNo::parse(&digits).expect("a number"),
            amount: Amount::new(100).expect("an amount"),
            currency: Currency::new(*b"CNY").expect("a currency"),
            method: Method::Wallet,
            scene: Scene::App,
            payer_token: b"tok",
            device_id: b"",
            client_ip: [0; 16],
            time_expire_ms: self.now.wall_us / 1000 + 600_000,
            notify: b"",
            wait_ms: 0,
            tags: Tags::default(),
            auth: Auth { key_id: 1, timestamp_ms: 1, nonce: index, signature: &[] },
            second: Auth::NONE,
        };
        self.canonical.clear();
        request.canonical(&mut self.canonical);
        let mut signature = [0; 64];
        let len = self.signing.sign(&self.canonical, &mut signature);
        self.frame.clear();
        let auth = Auth { signature: &signature[..len], ..request.auth };
        Pay { auth, ..request }.encode(&mut self.frame);

        let pay = Pay::decode(&self.frame).expect("it decodes");
        self.canonical.clear();
        pay.canonical(&mut self.canonical);
        assert!(self.key.verify(&self.canonical, pay.auth.signature));
        let waiter = Waiter { kind: kind::PAY, correlation: index, ..Waiter::default() };
        let input = PayInput {
            origin: Origin {
                waiter,
                mch_id: pay.mch_id,
                gateway: 1,
                wait_us: 0,
                term: 0,
                checkout: None,
            },
            out_trade_no: pay.out_trade_no,
            digest: order_digest(&pay.mch_id, &pay.out_trade_no),
            fingerprint: pay.fingerprint(),
            amount: pay.amount,
            currency: pay.currency,
            method: pay.method,
            scene: pay.scene,
            time_expire_ms: pay.time_expire_ms,
            client_ip: pay.client_ip,
            payer_hash: 1,
            device_hash: 0,
            notify: false,
            flags: Default::default(),
            second_signature: false,
            signed_ms: pay.auth.timestamp_ms,
            forbidden_token: false,
            forbidden_tags: false,
            // Without events, tags are not copied.
            content: b"\0\x03tok\0\x01\x04cart\x017",
        };
        self.engine.handle(Input::Pay(input), self.now, &mut self.out).expect("no block");
    }

    /// Runs a batch of payments from request frame to response.
    fn batch(&mut self) {
        self.now.mono_us += 1_000;
        self.now.wall_us += 1_000;
        let first = self.next;
        self.next += BATCH;
        for index in first..self.next {
            self.pay(index);
        }
        self.commit();
        assert_eq!(self.out.sends.len() as u64, BATCH);
        for at in 0..self.out.sends.len() {
            let send = self.out.sends[at].clone();
            let evidence = Evidence::Response {
                status: ChannelStatus::Success,
                detail: 0,
                charge_no: send.request.charge_no,
                amount: 100,
                currency: send.request.currency,
                channel_ref: ShortText::EMPTY,
                discount: Some(Discount::ZERO),
            };
            let input = Input::Evidence { operation: send.operation, evidence };
            self.engine.handle(input, self.now, &mut self.out).expect("no block");
        }
        self.out.sends.clear();
        self.commit();
        assert_eq!(self.out.replies.len() as u64, BATCH);
        self.frame.clear();
        for reply in self.out.replies.drain(..) {
            if let switch::engine::output::Fields::Order(body) = reply.body.fields {
                self.frame.clear();
                body.encode_frame(
                    kind::PAY | kind::REPLY,
                    reply.waiter.correlation,
                    &mut self.frame,
                );
            }
        }
        self.engine.handle(Input::Tick, self.now, &mut self.out).expect("no block");
    }
}

pub(super) fn check() {
    let mch_id = MchId::parse(b"M1").expect("an id");
    let mut bench = Bench {
        engine: Engine::new(config()),
        out: Outputs::default(),
        block: Vec::new(),
        index: 0,
        now: Now { mono_us: 1_000, wall_us: 1_700_000_000_000_000 },
        mch_id,
        key: MerchantKey::hmac(b"secret"),
        signing: SigningKey::hmac(b"secret"),
        frame: Vec::with_capacity(4096),
        canonical: Vec::with_capacity(4096),
        next: 0,
    };
    let command =
        AdminCommand::PutMerchant { merchant: merchant(mch_id), existing: IfExists::Replaced };
    let admin = AdminInput { ticket: 1, operator: ShortText::EMPTY, command };
    let mut handle = |input: Input<'_>| {
        bench.engine.handle(input, bench.now, &mut bench.out).expect("no block");
    };
    handle(Input::Lead { term: 1 });
    handle(Input::ChannelUp { channel: 1, up: true });
    handle(Input::Admin(admin));
    bench.commit();
    bench.engine.raise_level(Level::NEWEST, bench.now, &mut bench.out);
    while !bench.out.block.is_empty() {
        bench.commit();
    }
    let known = OperationId {
        shard: 0,
        sequence: 1,
        operation: Operation::Charge,
        ordinal: 1,
        phase: Phase::Open,
    };
    assert_eq!(OperationId::unpack(known.pack()), known);
    assert_ne!(charge_number(&[1; 16], 1), charge_number(&[1; 16], 2));

    for _ in 0..WARM_UP {
        bench.batch();
    }
    let before = super::allocations();
    for _ in 0..MEASURED {
        bench.batch();
    }
    let allocations = super::allocations() - before;
    let payments = MEASURED * BATCH;
    println!("{allocations} allocations for {payments} payments");
    // The remaining allocations are table growth: chunks and index tables, by the thousand.
    assert!(allocations * 100 < payments, "{allocations} allocations for {payments} payments");
}
