//! Writes books of N records into a new directory, and measures typical queries.
//!
//! `cargo run --release -p books --example measure -- DIR 100000000`. If DIR has books of that size
//! already, only the queries run. `docs/internals/benchmarks.md` has results.

use books::{
    BookRecord, Books, ChainPosition, Day, FILE_RECORDS, FileName, Filter, GroupBy, GrowingFile,
    Kind, ListQuery, LiveState, Part, ReceiptKey, State, Tags, TotalsQuery,
};
use protocol::channel::{NumberKind, channel_number};
use protocol::code::{Method, Reason, Scene};
use protocol::id::{MchId, OutRefundNo, OutTradeNo, ShortText, TransactionId};
use protocol::money::Currency;
use std::error::Error;
use std::time::{Duration, Instant};

const SHARDS: u16 = 12;
const MERCHANTS: f64 = 100_000.0;
/// The days that the records span. A list's default range covers all of them.
const DAYS: u64 = 7;
/// 2026-12-11 00:00 UTC.
const START_MS: u64 = 1_796_947_200_000;
const ROUNDS: u64 = 20;

type Fallible<T = ()> = Result<T, Box<dyn Error>>;

fn main() -> Fallible {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [dir, count] = &arguments[..] else { return Err("usage: measure DIR LINES".into()) };
    let data = Dataset { count: count.parse()? };
    if Books::create(dir)?.days()?.is_empty() {
        write(&Books::open(dir)?, &data)?;
    }
    println!("| question | first, ms | median, ms | slowest, ms | median processor time, ms |");
    pages(dir, &data)?;
    lookups(dir, &data)?;
    totals(dir, &data)
}

/// Derives each record from its index, so that every query result can be checked.
struct Dataset {
    count: u64,
}

impl Dataset {
    /// Every twentieth record is a refund of the payment before it.
    fn record(&self, n: u64) -> BookRecord {
        let at = START_MS
            + (u128::from(n) * u128::from(DAYS * 86_400_000) / u128::from(self.count)) as u64;
        let is_refund = n % 20 == 19;
        let sequence = n - u64::from(is_refund);
        let random = |stream: u64| mix(sequence * 8 + stream);
        // Zipf's law: the largest merchant has a sixteenth of all records.
        let mch_id = merchant(MERCHANTS.powf(random(0) as f64 / u64::MAX as f64) as u64);
        let digest = (u128::from(random(1)) << 64 | u128::from(random(2))).to_le_bytes();
        let amount = 100 + (random(3) % 500 * (random(4) % 40)) as i64;
        let paid = random(5) % 25 != 0 || sequence % 20 == 18;
        let moved = if paid { amount } else { 0 };
        let order = format!("202612{sequence:09}{:06}", random(6) % 1_000_000);
        let payment = BookRecord {
            kind: Kind::Payment,
            at,
            created_at: at - mix(n) % 900,
            transaction_id: TransactionId::new(mch_id.shard(SHARDS), sequence),
            ordinal: 0,
            mch_id,
            out_trade_no: OutTradeNo::parse(order.as_bytes()).expect("digits are valid"),
            out_refund_no: None,
            state: if paid { State::Paid } else { State::Failed },
            reason: if paid { Reason::None } else { Reason::InsufficientFunds },
            method: Method::ALL[random(3) as usize % 5],
            scene: Scene::ALL[random(4) as usize % 3],
            currency: Currency::new(*b"CNY").expect("three capitals"),
            amount,
            moved,
            net: moved,
            channel: Some(1 + (random(5) % 3) as u16),
            account: Some(format!("19{}", &mch_id.as_str()[1..]).into()),
            charge_no: Some(channel_number(&digest, NumberKind::Charge, 1)),
            refund_no: None,
            channel_ref: ShortText::new(
                format!("420000000020261217{:010}", mix(!n) % 10_000_000_000).as_bytes(),
            ),
            capture_ref: None,
            refund_reason: None,
            receiver: None,
            origin: None,
            provider: None,
            tags: Some(Tags::new([
                ("store", (random(7) % 40).to_string()),
                ("till", (random(6) % 6).to_string()),
            ])),
            block: Some(n / 100 + 1),
        };
        if !is_refund {
            return payment;
        }
        BookRecord {
            kind: Kind::Refund,
            ordinal: 1,
            out_refund_no: OutRefundNo::parse(format!("R{order}").as_bytes()).ok(),
            state: State::Success,
            net: -moved,
            refund_no: Some(channel_number(&digest, NumberKind::Refund, 1)),
            refund_reason: Some("商品质量问题".into()),
            ..payment
        }
    }

    /// Returns a random refund, because a refund has every kind of ID.
    fn sample(&self, round: u64) -> BookRecord {
        self.record(mix(round + 1) % (self.count / 20) * 20 + 19)
    }
}

fn write(books: &Books, data: &Dataset) -> Fallible {
    let key = ReceiptKey::from_seed([1; 32]);
    books.register_key(&key)?;
    let mut growing: Vec<Option<GrowingFile>> = vec![None; SHARDS.into()];
    let (mut spent, mut files, mut bytes) = (Timings::default(), 0, 0);
    let mut seal = |file: GrowingFile| -> Fallible {
        books.seal(&file, ChainPosition { last_block: 0, value: [0; 32] }, &key)?;
        files += 1;
        bytes += std::fs::metadata(books.path(file.name()))?.len();
        Ok(())
    };
    for first in (0..data.count).step_by(10_000) {
        let records: Vec<_> =
            (first..data.count.min(first + 10_000)).map(|n| data.record(n)).collect();
        spent.add(|| {
            for record in records {
                let (day, shard) = (record.day(), record.transaction_id.shard());
                let slot = &mut growing[usize::from(shard)];
                let ended =
                    |file: &mut GrowingFile| file.len() == FILE_RECORDS || file.name().day != day;
                slot.take_if(ended).map_or(Ok(()), &mut seal)?;
                let name = FileName { day, shard, part: Part::Block(record.block.unwrap_or(0)) };
                slot.get_or_insert_with(|| GrowingFile::new(name)).push(record);
            }
            Ok(())
        })?;
    }
    spent.add(|| growing.into_iter().flatten().try_for_each(&mut seal))?;
    let rate = |time: Duration| data.count as f64 / time.as_secs_f64();
    println!(
        "{} lines in {files} files, {} bytes a line; written at {:.0} lines/s, {:.0} by processor time",
        data.count,
        bytes / data.count,
        rate(spent.wall),
        rate(spent.cpu),
    );
    Ok(())
}

fn pages(dir: &str, data: &Dataset) -> Fallible {
    let last_day = Day::of(START_MS).plus(DAYS as i32 - 1).start_ms();
    for (name, first) in [("large", 1), ("middling", 1_000), ("small", 90_000)] {
        measure(dir, &format!("a page of a {name} merchant"), |books, round| {
            let filter = Filter { mch: Some(merchant(first + round)), ..Filter::default() };
            let page = view(books).page(&ListQuery::of(filter), None)?;
            check(page.records.len() == 50 || page.next.is_none())
        })?;
    }
    measure(dir, "a page of all merchants", |books, round| {
        let filter = Filter { to: Some(last_day + (round + 1) * 3_600_000), ..Filter::default() };
        check(view(books).page(&ListQuery::of(filter), None)?.records.len() == 50)
    })?;
    measure(dir, "a payment's tags, for its refund", |books, round| {
        let record = data.record(data.sample(round).transaction_id.sequence());
        check(view(books).tags(record.mch_id, record.transaction_id, record.at)? == record.tags)
    })
}

/// Measures lookups by an ID of unspecified kind, across all days.
fn lookups(dir: &str, data: &Dataset) -> Fallible {
    type GetId = fn(&BookRecord) -> Option<ShortText>;
    let kinds: [(&str, GetId); 6] = [
        ("transaction_id", |record| ShortText::new(record.transaction_id.to_string().as_bytes())),
        ("out_trade_no", |record| Some(record.out_trade_no.into())),
        ("out_refund_no", |record| record.out_refund_no.map(Into::into)),
        ("charge_no", |record| record.charge_no.map(Into::into)),
        ("refund_no", |record| record.refund_no.map(Into::into)),
        ("channel_ref", |record| record.channel_ref),
    ];
    kinds.into_iter().try_for_each(|(name, id_of)| {
        measure(dir, &format!("a lookup by `{name}`"), |books, round| {
            let record = data.sample(round);
            let filter = Filter { any_id: id_of(&record), ..Filter::default() };
            check(view(books).page(&ListQuery::of(filter), None)?.records.contains(&record))
        })
    })
}

fn totals(dir: &str, data: &Dataset) -> Fallible {
    let query = TotalsQuery {
        filter: Filter::default(),
        zone: books::Zone::Fixed(480),
        by: Some(GroupBy::Method),
    };
    let mut spent = Timings::default();
    spent.add(|| {
        let groups = view(&Books::open(dir)?).totals(&query).finish()?.groups;
        let counts = groups.iter().map(|it| it.paid_count + it.failed_count + it.refund_count);
        check(counts.sum::<u64>() == data.count)
    })?;
    println!("totals of all lines: {:.1?}, processor time {:.1?}", spent.wall, spent.cpu);
    Ok(())
}

/// Times a query and prints a table row. The first round runs with an empty footer cache.
fn measure(dir: &str, name: &str, query: impl Fn(&Books, u64) -> Fallible) -> Fallible {
    let books = Books::open(dir)?;
    let (mut wall, mut cpu) = (Vec::new(), Vec::new());
    for round in 0..=ROUNDS {
        let mut spent = Timings::default();
        spent.add(|| query(&books, round))?;
        wall.push(spent.wall);
        cpu.push(spent.cpu);
    }
    let first = wall.remove(0);
    wall.sort();
    cpu.sort();
    let times = [first, wall[wall.len() / 2], wall[wall.len() - 1], cpu[cpu.len() / 2]];
    let times = times.map(|time| format!("{:.1}", time.as_secs_f64() * 1e3));
    println!("| {name} | {} |", times.join(" | "));
    Ok(())
}

#[derive(Default)]
struct Timings {
    wall: Duration,
    cpu: Duration,
}

impl Timings {
    fn add(&mut self, work: impl FnOnce() -> Fallible) -> Fallible {
        let (before, began) = (cpu_time()?, Instant::now());
        work()?;
        self.wall += began.elapsed();
        self.cpu += cpu_time()? - before;
        Ok(())
    }
}

/// Returns the thread's CPU time. Yielding first makes the scheduler update it.
fn cpu_time() -> Fallible<Duration> {
    std::thread::yield_now();
    let statistics = std::fs::read_to_string("/proc/thread-self/schedstat")?;
    Ok(Duration::from_nanos(statistics.split(' ').next().unwrap_or_default().parse()?))
}

fn view(books: &Books) -> books::View {
    books.view(LiveState { shards: Some(SHARDS), ..LiveState::default() })
}

fn check(correct: bool) -> Fallible {
    if correct { Ok(()) } else { Err("a wrong answer".into()) }
}

fn merchant(rank: u64) -> MchId {
    MchId::parse(format!("M{rank:06}").as_bytes()).expect("a letter and digits are valid")
}

/// SplitMix64.
fn mix(seed: u64) -> u64 {
    let mut bits = seed.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}
