//! Test fixtures: records, and sites that hold them.

mod cache;
mod encoding;
mod exports;
mod files;
mod long;
mod model;
mod providers;
mod queries;
mod receipts;

use crate::*;
use protocol::code::{Method, Reason, Scene};
use protocol::id::{ChannelNo, MchId, OutRefundNo, OutTradeNo, ShortText, TransactionId};
use protocol::money::Currency;
use tempfile::TempDir;

const SHARDS: u16 = 3;
/// 2026-12-17 00:00 UTC.
const MIDNIGHT: u64 = 1_797_465_600_000;
const HOUR: u64 = 3_600_000;
const CHAIN: ChainPosition = ChainPosition { last_block: 9, value: [7; 32] };

fn key() -> ReceiptKey {
    ReceiptKey::from_seed([1; 32])
}

fn mch(id: &str) -> MchId {
    MchId::parse(id.as_bytes()).unwrap()
}

fn short(text: &str) -> ShortText {
    ShortText::new(text.as_bytes()).unwrap()
}

/// Returns a paid payment with the sequence number `n`.
fn payment(merchant: &str, n: u64, at: u64) -> BookRecord {
    BookRecord {
        kind: Kind::Payment,
        at,
        created_at: at - 40,
        transaction_id: TransactionId::new(mch(merchant).shard(SHARDS), n),
        ordinal: 0,
        mch_id: mch(merchant),
        out_trade_no: OutTradeNo::parse(format!("order-{n}").as_bytes()).unwrap(),
        out_refund_no: None,
        state: State::Paid,
        reason: Reason::None,
        method: Method::Wallet,
        scene: Scene::App,
        currency: Currency::new(*b"CNY").unwrap(),
        amount: 1250,
        moved: 1250,
        net: 1250,
        channel: Some(1),
        account: Some("1900000109".into()),
        charge_no: ChannelNo::parse(format!("C{n}P01").as_bytes()).ok(),
        refund_no: None,
        channel_ref: Some(short(&format!("42000000002026121700{n:08}"))),
        capture_ref: None,
        refund_reason: None,
        receiver: None,
        origin: None,
        provider: None,
        tags: Some(Tags::new([("store", "12")])),
        block: Some(n),
    }
}

/// Returns a refund of 250 minor units.
fn refund(of: &BookRecord, ordinal: u8, at: u64) -> BookRecord {
    let n = of.transaction_id.sequence();
    BookRecord {
        kind: Kind::Refund,
        at,
        created_at: at - 40,
        ordinal,
        out_refund_no: OutRefundNo::parse(format!("r-{ordinal}").as_bytes()).ok(),
        state: State::Success,
        amount: 250,
        moved: 250,
        net: -250,
        refund_no: ChannelNo::parse(format!("C{n}R{ordinal}").as_bytes()).ok(),
        channel_ref: Some(short(&format!("R{n}-{ordinal}"))),
        refund_reason: Some("one cup too many".into()),
        ..of.clone()
    }
}

fn without_tags(records: &[BookRecord]) -> Vec<BookRecord> {
    records.iter().map(|record| BookRecord { tags: None, ..record.clone() }).collect()
}

/// Returns a file of records, which must share a day and a shard.
fn file(first_block: u64, records: &[BookRecord]) -> GrowingFile {
    let (day, shard) = (records[0].day(), records[0].transaction_id.shard());
    let mut file = GrowingFile::new(FileName { day, shard, part: Part::Block(first_block) });
    records.iter().for_each(|record| file.push(record.clone()));
    file
}

struct Site {
    books: Books,
    live: LiveState,
    _dir: TempDir,
}

impl Site {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let live = LiveState { shards: Some(SHARDS), ..LiveState::default() };
        Self { books: Books::create(dir.path().join("books")).unwrap(), live, _dir: dir }
    }

    fn seal(&self, first_block: u64, records: &[BookRecord]) -> FileName {
        let file = file(first_block, records);
        self.books.register_key(&key()).unwrap();
        self.books.seal(&file, CHAIN, &key()).unwrap();
        file.name()
    }

    fn view(&self) -> View {
        self.books.view(self.live.clone())
    }

    fn records(&self) -> Result<Vec<BookRecord>, Error> {
        self.view().all(&Filter::default())
    }

    fn export(&self, format: Format) -> Result<Vec<u8>, Error> {
        let query = ExportQuery { filter: Filter::default(), zone: Zone::Fixed(480), format };
        Ok(self.view().export(&query).collect::<Result<Vec<_>, _>>()?.concat())
    }

    fn totals(&self) -> Result<Totals, Error> {
        let query = TotalsQuery { filter: Filter::default(), zone: Zone::Fixed(0), by: None };
        self.view().totals(&query).finish()
    }

    fn problems(&self) -> Vec<String> {
        let verified = self.books.verify(&self.books.keys().unwrap()).unwrap();
        verified.problems.iter().map(ToString::to_string).collect()
    }
}
