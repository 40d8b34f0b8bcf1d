//! Builds an order's timeline: its state from the engine and its records from the log. Also lists
//! the events whose delivery was given up.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, RangeInclusive};
use std::path::{Path, PathBuf};

use protocol::channel::order_digest;
use protocol::code::{OrderState, Reason};
use protocol::id::{MchId, OutTradeNo};
use protocol::message::Event;
use storage::{Frame, FrameKind, VerifyError, WholeLog};

use super::doubt::describe_charge_status;
use super::engines::Engines;
use super::log_time::segments_between;
use super::story::Payment;
use crate::admin::api::{Explain, ExplainRecord, ExplainText, GivenUpEvent, Story, StoryAttempt};
use crate::admin::control::ControlError;
use crate::clock;
use crate::engine::payer::PayerDetails;
use crate::engine::record::{Record, Records, Stamped};
use crate::engine::{Engine, HistoryKey, OrderView};

/// A log of at most this many segments is read in full.
const FULL_SCAN_MAX: usize = 16;
/// How far a longer log is read before and after each of the payment's timestamps. Sites' clocks
/// may differ, and events are delivered after the payment ends.
const MARGINS_MS: (u64, u64) = (1_000, 10_000);

const EARLY_CANCEL: &str = "The merchant cancelled the order before its payment request arrived.";

/// Returns an order's summary and log records, as this site has them.
///
/// # Errors
/// The order ID was never used, or the history or the log cannot be read.
pub async fn explain(
    engines: Engines,
    log_dir: PathBuf,
    mch_id: MchId,
    out_trade_no: OutTradeNo,
) -> Result<Explain, ControlError> {
    let shard = mch_id.shard(engines.shards);
    let subject = Subject::load(&engines, mch_id, out_trade_no).await?;
    let read = tokio::task::spawn_blocking(move || timeline(&log_dir, shard, &subject)).await;
    let result = read.unwrap_or_else(|_| Err("the log reader failed".into()));
    result.map_err(ControlError::Failed)?.ok_or(ControlError::NotFound)
}

/// Returns a payment's attempts, as this site has them.
///
/// # Errors
/// There is no such payment, or the history cannot be read.
pub async fn attempts(
    engines: Engines,
    mch_id: MchId,
    out_trade_no: OutTradeNo,
) -> Result<Vec<StoryAttempt>, ControlError> {
    match Subject::load(&engines, mch_id, out_trade_no).await? {
        Subject::Payment(payment) => Ok(payment.story(|_| None).attempts),
        Subject::OrderId { .. } => Err(ControlError::NotFound),
    }
}

/// What an order ID refers to.
enum Subject {
    Payment(Box<Payment>),
    /// An order ID for which the engine holds no payment.
    OrderId {
        mch_id: MchId,
        out_trade_no: OutTradeNo,
        /// Until when the ID is closed, if it was cancelled before its payment request arrived.
        closed_until_ms: Option<u64>,
    },
}

impl Subject {
    async fn load(engines: &Engines, mch_id: MchId, id: OutTradeNo) -> Result<Self, ControlError> {
        let key = HistoryKey::Digest(order_digest(&mch_id, &id));
        let read = move |engine: &Engine| Self::find(engine, &mch_id, &id);
        engines.read_payment(mch_id.shard(engines.shards), key, read).await
    }

    fn find(engine: &Engine, mch_id: &MchId, out_trade_no: &OutTradeNo) -> Self {
        match engine.order_view(mch_id, out_trade_no) {
            Some(order) => Self::Payment(Box::new(Payment::new(engine, order))),
            None => Self::OrderId {
                mch_id: *mch_id,
                out_trade_no: *out_trade_no,
                closed_until_ms: engine.blocked_until_ms(mch_id, out_trade_no, clock::now()),
            },
        }
    }

    fn is_subject_of(&self, record: &Record<'_>) -> bool {
        match (self, record) {
            (Self::Payment(payment), record) => {
                record.sequence() == Some(payment.narrator.order.sequence)
            }
            (Self::OrderId { mch_id, out_trade_no, .. }, Record::Tombstone(tombstone)) => {
                (&tombstone.mch_id, &tombstone.out_trade_no) == (mch_id, out_trade_no)
            }
            (Self::OrderId { mch_id, out_trade_no, .. }, Record::Begin(begin)) => {
                begin.is_marker() && (&begin.mch_id, &begin.out_trade_no) == (mch_id, out_trade_no)
            }
            (Self::OrderId { .. }, _) => false,
        }
    }

    fn sentence(&self, record: &Record<'_>) -> String {
        match self {
            Self::Payment(payment) => payment.sentence(record),
            Self::OrderId { .. } => EARLY_CANCEL.to_owned(),
        }
    }
}

/// Lists the events whose delivery was given up, newest first, for one merchant or all.
pub fn given_up_events(engine: &Engine, mch_id: Option<&MchId>, limit: usize) -> Vec<GivenUpEvent> {
    let events = engine.given_up_events(mch_id, limit).into_iter();
    let item = |(event, given_up_at_ms): (Event, u64)| GivenUpEvent {
        event_id: event.event_id.to_string(),
        mch_id: event.mch_id.to_string(),
        out_trade_no: event.out_trade_no.to_string(),
        out_refund_no: event.out_refund_no.to_string(),
        transaction_id: event.transaction_id.to_string(),
        shard: engine.shard(),
        sequence: event.sequence,
        state: event.state.name().into(),
        refund_state: event.refund_state.name().into(),
        reason: event.reason.name().into(),
        amount: event.amount,
        currency: event.currency.to_string(),
        at_ms: event.at_ms,
        given_up_at_ms,
    };
    events.map(item).collect()
}

/// Returns the segments that may hold the subject's records, or `None` to read them all.
fn segments_to_read(
    log: &mut WholeLog,
    subject: &Subject,
) -> Result<Option<BTreeSet<u64>>, VerifyError> {
    let (begins, segments) = (log.first_segment()?, log.segments()?);
    if segments.len() <= FULL_SCAN_MAX {
        return Ok(None);
    }
    // The newest segments may hold the records of an open payment, or a recent close.
    let newest = segments.iter().copied().filter(|segment| *segment >= begins);
    let Subject::Payment(payment) = subject else { return Ok(Some(newest.collect())) };
    let payment = &payment.narrator.order;
    let mut ends = vec![payment.finished_at_ms];
    ends.extend(payment.follow_ups.iter().map(|refund| refund.finished_at_ms));
    let mut selected = BTreeSet::new();
    if ends.contains(&0) {
        selected.extend(newest);
    }
    let begins = payment.follow_ups.iter().map(|refund| refund.created_at_ms);
    let times = begins.chain([payment.created_at_ms]).chain(ends);
    for at_ms in times.filter(|at_ms| *at_ms > 0) {
        let (before_ms, after_ms) = MARGINS_MS;
        let around = (at_ms.saturating_sub(before_ms) * 1_000, (at_ms + after_ms) * 1_000);
        selected.extend(&segments[segments_between(log, &segments, around)?]);
    }
    Ok(Some(selected))
}

/// The records about a subject, in the blocks that consensus has not replaced.
#[derive(Default)]
struct RecordCollector {
    records: Vec<FoundRecord>,
    /// Whether the sequence number belongs to another payment, which was never committed.
    is_foreign: bool,
}

struct FoundRecord {
    entry: ExplainRecord,
    /// The expiry time, if the record is a tombstone.
    closed_until_ms: Option<u64>,
    /// The event's ID and whether it was acknowledged, if the record is of a delivery.
    delivered: Option<(u64, bool)>,
    texts: Vec<ExplainText>,
}

impl RecordCollector {
    fn add_frame(&mut self, frame: &Frame<'_>, subject: &Subject) {
        let last_kept = match frame.kind {
            FrameKind::Block => frame.index.saturating_sub(1),
            FrameKind::Base => frame.index,
            _ => return,
        };
        while self.records.pop_if(|record| record.entry.index > last_kept).is_some() {}
        if frame.kind == FrameKind::Base {
            // A snapshot replaces uncommitted blocks without saying which.
            self.is_foreign = false;
            return;
        }
        let records = Records::new(frame.payload).into_iter().flatten().flatten();
        for stamped in records.filter(|stamped| subject.is_subject_of(&stamped.record)) {
            let (mut closed_until_ms, mut delivered) = (None, None);
            match (&stamped.record, subject) {
                (Record::Begin(begin), Subject::Payment(payment)) => {
                    let it = &payment.narrator.order;
                    self.is_foreign =
                        (begin.mch_id, begin.out_trade_no) != (it.mch_id, it.out_trade_no);
                }
                (Record::Tombstone(tombstone), _) => closed_until_ms = Some(tombstone.until_ms),
                (Record::Delivered { event_id, acked }, _) => delivered = Some((*event_id, *acked)),
                _ => {}
            }
            if !self.is_foreign {
                let entry = explain_record(frame, &stamped, subject);
                self.records.push(FoundRecord {
                    entry,
                    closed_until_ms,
                    delivered,
                    texts: texts(&stamped.record),
                });
            }
        }
    }
}

/// Reads the subject's records from the log. Returns `None` for an order ID that was never used.
fn timeline(log_dir: &Path, shard: u16, subject: &Subject) -> Result<Option<Explain>, String> {
    let mut found = RecordCollector::default();
    let mut visit = |at: storage::FrameAt<'_>| {
        if at.frame.shard == shard {
            found.add_frame(&at.frame, subject);
        }
        ControlFlow::Continue(())
    };
    let mut read = || -> Result<bool, VerifyError> {
        let mut log = WholeLog::open(log_dir)?;
        let selected = segments_to_read(&mut log, subject)?;
        let mut read = |range: RangeInclusive<u64>| log.read(range, &mut visit).map(drop);
        match &selected {
            None => read(1..=u64::MAX)?,
            Some(selected) => selected.iter().try_for_each(|segment| read(*segment..=*segment))?,
        }
        Ok(selected.is_some())
    };
    let excerpt = read().map_err(|error| error.to_string())?;
    let logged_until_ms = found.records.iter().rev().find_map(|record| record.closed_until_ms);
    let acked: BTreeMap<_, _> = found.records.iter().filter_map(|it| it.delivered).collect();
    let texts = found.records.iter().flat_map(|record| record.texts.clone()).collect();
    let records: Vec<_> = found.records.into_iter().map(|record| record.entry).collect();
    let has_beginning =
        records.first().is_some_and(|it| matches!(&*it.kind, "begin" | "shut" | "link_closed"));
    let explain = Explain {
        shard,
        // The first records' segments were deleted, so the state comes from a checkpoint.
        beginning_gone: !has_beginning,
        excerpt,
        texts,
        records,
        ..Explain::default()
    };
    Ok(match subject {
        Subject::Payment(payment) => {
            let story = payment.story(|event_id| acked.get(&event_id).copied());
            let story = Story { tags_known: has_beginning, ..story };
            Some(with_payment(&payment.narrator.order, Explain { story, ..explain }))
        }
        Subject::OrderId { mch_id, out_trade_no, closed_until_ms } => {
            closed_until_ms.or(logged_until_ms).map(|until_ms| Explain {
                mch_id: mch_id.to_string(),
                out_trade_no: out_trade_no.to_string(),
                // The same values that gateways get.
                transaction_id: "0".into(),
                state: OrderState::Closed.name().into(),
                reason: Reason::Cancelled.name().into(),
                closed_until_ms: Some(until_ms),
                story: Story {
                    sentence: format!("There is no payment. {EARLY_CANCEL}"),
                    tags_known: true,
                    ..Story::default()
                },
                ..explain
            })
        }
    })
}

fn with_payment(view: &OrderView, mut explain: Explain) -> Explain {
    // The state keeps the reasons, also when the log no longer has their records.
    explain.texts.extend(view.follow_ups.iter().filter_map(|refund| {
        Some(text("reason", refund.out_refund_no.as_str(), refund.reason_text.as_deref()?))
    }));
    Explain {
        mch_id: view.mch_id.to_string(),
        out_trade_no: view.out_trade_no.to_string(),
        transaction_id: view.transaction_id.to_string(),
        state: view.state.name().into(),
        reason: view.reason.name().into(),
        amount: view.amount,
        currency: view.currency.to_string(),
        refunded: view.refunded,
        reserved: view.reserved,
        evidence: view.attempts.last().and_then(describe_charge_status),
        ..explain
    }
}

/// Returns the tags or notes in a record.
fn texts(record: &Record<'_>) -> Vec<ExplainText> {
    match record {
        Record::Begin(begin) => {
            let details = PayerDetails::read(begin.method, begin.scene, [0; 16], begin.content);
            let tags = details.into_iter().flat_map(|details| details.tags.texts());
            tags.map(|(name, value)| text("tag", &name, &value)).collect()
        }
        Record::FollowUpStart(start) => {
            let by = start.by.and_then(|by| Some((by.operator, by.confirmation?)));
            let notes =
                by.into_iter().flat_map(|(first, it)| [first, it.second].into_iter().zip(it.notes));
            notes.map(|(operator, note)| text("note", operator, note)).collect()
        }
        Record::Decision(it) => [(it.operator, it.note), (it.second, it.second_note)]
            .iter()
            .map(|(operator, note)| text("note", operator.as_str(), note.as_str()))
            .filter(|note| !note.text.is_empty())
            .collect(),
        _ => Vec::new(),
    }
}

fn text(kind: &str, of: &str, text: &str) -> ExplainText {
    ExplainText { kind: kind.into(), of: of.into(), text: text.into() }
}

fn explain_record(block: &Frame<'_>, stamped: &Stamped<'_>, subject: &Subject) -> ExplainRecord {
    let mut text = String::new();
    match subject {
        Subject::Payment(payment) => stamped.to_json_in(payment.namespace, &mut text),
        Subject::OrderId { .. } => stamped.to_json(&mut text),
    }
    ExplainRecord {
        index: block.index,
        term: block.term,
        at_ms: stamped.at_us / 1000,
        kind: stamped.record.name().into(),
        text,
        sentence: subject.sentence(&stamped.record),
    }
}

#[cfg(test)]
mod tests {
    use storage::{CHAIN_START, Checkpoint, Log, LogConfig, Notify, chain_next};

    use super::*;
    use crate::engine::record::{TombstonePut, append};
    use crate::inspect::sentences::Narrator;
    use crate::inspect::sentences::tests::order;

    fn small_log(dir: &Path) -> Log {
        let sizes =
            LogConfig { segment_bytes: 1 << 20, reserve_bytes: 0, ..LogConfig::new(dir, 7, 0) };
        let config = LogConfig { batch_max_bytes: 64 << 10, ..sizes };
        Log::open(config, Notify::new().unwrap(), &mut |_| Ok(())).unwrap().0
    }

    /// The engine forgets an expired tombstone, but the log keeps it.
    #[test]
    fn an_order_id_cancelled_long_ago_differs_from_an_unused_one() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = small_log(dir.path());
        let mch_id = MchId::parse(b"merchant").unwrap();
        let [used, unused] = [&b"early"[..], b"never"].map(|no| OutTradeNo::parse(no).unwrap());
        let tombstone = TombstonePut { mch_id, out_trade_no: used, signed_ms: 0, until_ms: 5 };
        let mut payload = Vec::new();
        append(&mut payload, 1, &Record::Tombstone(tombstone));
        let (kind, chain) = (FrameKind::Block, chain_next(&CHAIN_START, &payload));
        let block = Frame { kind, shard: 3, term: 1, index: 1, chain, payload: &payload };
        log.append(&block).unwrap();
        log.close().unwrap();
        let explain = |out_trade_no| {
            let subject = Subject::OrderId { mch_id, out_trade_no, closed_until_ms: None };
            timeline(dir.path(), 3, &subject).unwrap()
        };
        let found = explain(used).expect("it was cancelled");
        assert_eq!((found.state.as_str(), found.closed_until_ms), ("CLOSED", Some(5)));
        assert_eq!((found.records.len(), found.beginning_gone), (1, false));
        assert_eq!(explain(unused), None);
    }

    /// Returns payment 7 of shard 3, which began and ended in the given second.
    fn payment(second: u64) -> Subject {
        let at_ms = second * 1_000;
        let order = OrderView { created_at_ms: at_ms, finished_at_ms: at_ms, ..order() };
        let narrator = Narrator::with_names(order, |_| String::new());
        Subject::Payment(Box::new(Payment {
            skipped: Vec::new(),
            narrator,
            events: Vec::new(),
            in_doubt: Vec::new(),
            deliveries: Vec::new(),
            namespace: Default::default(),
        }))
    }

    /// A new leader gives the same sequence number to another payment.
    #[test]
    fn blocks_that_consensus_replaced_are_left_out() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, mut chains) = (small_log(dir.path()), vec![CHAIN_START]);
        for (term, index, sequence) in [(1, 1, 7), (1, 2, 7), (1, 3, 7), (2, 2, 8), (2, 3, 7)] {
            let mut payload = Vec::new();
            append(&mut payload, 1, &Record::Doubt { sequence, attempt: 1 });
            chains.truncate(index as usize);
            let (kind, chain) = (FrameKind::Block, chain_next(chains.last().unwrap(), &payload));
            chains.push(chain);
            log.append(&Frame { kind, shard: 3, term, index, chain, payload: &payload }).unwrap();
        }
        log.close().unwrap();
        let found = timeline(dir.path(), 3, &payment(1)).unwrap().unwrap();
        let blocks: Vec<_> = found.records.iter().map(|it| (it.term, it.index)).collect();
        assert_eq!(blocks, [(1, 1), (2, 3)]);
    }

    /// The log has one block per second and three per segment. Its older half is compressed.
    #[test]
    fn a_long_log_is_read_only_near_the_payment() {
        let dir = tempfile::tempdir().unwrap();
        let config = LogConfig {
            segment_bytes: 128 << 10,
            batch_max_bytes: 64 << 10,
            reserve_bytes: 0,
            ..LogConfig::new(dir.path(), 7, 0)
        };
        let notify = Notify::new().unwrap();
        let (mut log, _) = Log::open(config, notify.clone(), &mut |_| Ok(())).unwrap();
        let mut chains = vec![CHAIN_START];
        for second in 1..=100 {
            let mut payload = Vec::new();
            for sequence in std::iter::once(7).chain(std::iter::repeat_n(8, 1_500)) {
                append(&mut payload, second * 1_000_000, &Record::Doubt { sequence, attempt: 1 });
            }
            let chain = chain_next(chains.last().unwrap(), &payload);
            chains.push(chain);
            let (kind, shard, index) = (FrameKind::Block, 3, second);
            log.append(&Frame { kind, shard, term: 1, index, chain, payload: &payload }).unwrap();
            while log.unsubmitted() || log.in_flight() {
                log.submit().unwrap();
                if log.poll().unwrap().is_none() {
                    notify.wait(10_000);
                }
            }
        }
        let checkpoint = Checkpoint { shard: 3, index: 50, term: 1, chain: chains[50] };
        let mut release = log.plan_release(&[checkpoint]).unwrap().unwrap();
        release.archive(0).unwrap();
        release.run().unwrap();
        for (second, near) in [(20, 10..35), (90, 80..101)] {
            let found = timeline(dir.path(), 3, &payment(second)).unwrap().unwrap();
            let seconds: Vec<u64> =
                found.records.iter().map(|record| record.at_ms / 1_000).collect();
            assert!(found.excerpt && seconds.contains(&second), "{seconds:?}");
            assert!(seconds.iter().all(|second| near.contains(second)), "{seconds:?}");
        }
    }
}
