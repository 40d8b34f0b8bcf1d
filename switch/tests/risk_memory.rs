//! Bounds the memory of the risk rules, with 100,000 worst-case merchants and ten million devices.
//! This is a separate program, because nothing else may allocate during the measurement.
#![allow(unsafe_code, reason = "a counting allocator must implement GlobalAlloc")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::hash::RandomState;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use protocol::id::MchId;
use protocol::money::Currency;
use switch::bookkeeper::risk::{FINDINGS_MAX, Payment, Source, Watcher};
use switch::risk::Rules;

const MERCHANTS: usize = 100_000;
const DEVICES: u64 = 10_000_000;
const SHARDS: u16 = 12;

struct CountingAllocator;

static LIVE_BYTES: AtomicUsize = AtomicUsize::new(0);

// SAFETY: every call goes to the system allocator unchanged.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        LIVE_BYTES.fetch_add(layout.size(), Relaxed);
        // SAFETY: the caller's contract is handed on.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        LIVE_BYTES.fetch_sub(layout.size(), Relaxed);
        // SAFETY: the caller's contract is handed on.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn rules(text: &str) -> Rules {
    toml::from_str(text).unwrap()
}

fn payment(merchant: usize) -> (u16, Payment) {
    let mch_id = MchId::parse(format!("M{merchant}").as_bytes()).unwrap();
    let payment = Payment {
        mch_id,
        utc_offset_min: 0,
        is_suspended: false,
        is_renewal: false,
        at_ms: 1_800_000_000_000,
        amount: 100,
        currency: Currency::new(*b"CNY").unwrap(),
        source: Source::default(),
    };
    (mch_id.shard(SHARDS), payment)
}

fn growth(work: impl FnOnce()) -> usize {
    let before = LIVE_BYTES.load(Relaxed);
    work();
    LIVE_BYTES.load(Relaxed) - before
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn memory_is_bounded() {
    let all: Vec<_> = (0..MERCHANTS).map(payment).collect();
    let mut watcher = Watcher::new(Rules::default(), SHARDS, RandomState::new());
    // These are more currencies than are tracked. A currency's first payment allocates all its
    // days.
    let takings = growth(|| {
        for code in [b"CNY", b"USD", b"EUR", b"JPY", b"GBP"] {
            let currency = Currency::new(*code).unwrap();
            for (shard, payment) in &all {
                watcher.count_paid(*shard, &Payment { currency, ..*payment });
            }
        }
    });

    // Ten million payments, each by a new device, and from 100 networks at each merchant.
    // `takings` stays on: without it the merchants' days would be freed meanwhile.
    watcher.set_rules(rules("night.mode = 'off'"));
    let pay = |watcher: &mut Watcher, merchant: usize, device, network| {
        let (shard, payment) = all[merchant];
        watcher.count_paid(
            shard,
            &Payment {
                source: Source { device: Some(device), network, card_payer: None },
                ..payment
            },
        )
    };
    let devices = growth(|| (0..5).for_each(|at| drop(pay(&mut watcher, at, DEVICES, None))));
    let mut found = 0;
    let rest = growth(|| {
        for device in 0..DEVICES {
            let (merchant, network) = (device as usize / 100, (device % 100) as u16);
            found += pay(&mut watcher, merchant, device, Some(network)).len();
        }
    });

    println!("takings {takings}, devices {devices}, networks and findings {rest} bytes");
    assert!(devices <= 16 << 20);
    assert!(takings + rest <= MERCHANTS * 2_048);
    assert_eq!(found, MERCHANTS, "each by its networks, and none by a device");
    assert_eq!(watcher.findings().count(), FINDINGS_MAX);
    assert!(watcher.take_evicted() > DEVICES - (1 << 18));
    assert_eq!(pay(&mut watcher, 5, DEVICES, None).len(), 1, "the flood has spared the suspect");
}
