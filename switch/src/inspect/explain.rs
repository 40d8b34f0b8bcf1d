//! Builds the time line of a merchant's number: its state from the engine and its records from the
//! log. Also lists the events whose delivery was given up.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, RangeInclusive};
use std::path::{Path, PathBuf};

use protocol::channel::order_digest;
use protocol::code::{OrderState, Reason};
use protocol::id::{MchId, OutTradeNo};
use protocol::message::Event;
use storage::{Frame, FrameKind, VerifyError, WholeLog};

use super::doubt::said_of_charge;
use super::engines::Engines;
use super::log_time::places_of;
use super::story::Payment;
use crate::admin::api::{Explain, ExplainRecord, ExplainText, GivenUpEvent, Story, StoryAttempt};
use crate::admin::control::ControlError;
use crate::clock;
use crate::engine::payer::PayerDetails;
use crate::engine::record::{Record, Records, Stamped};
use crate::engine::{Engine, HistoryKey, OrderView};

/// A log of at most this many segments is read in full.
const WHOLE_MAX: usize = 16;
/// In a longer log, the window read before and after each of the payment's own timestamps,
/// milliseconds. Sites' clocks may differ, and events are delivered after the payment ends.
const AROUND_MS: (u64, u64) = (1_000, 10_000);

/// What the log says of a number that was cancelled before its pay came.
const SHUT: &str = "The merchant cancelled the order before its payment request arrived.";

/// The story and the records of a merchant's number, as this site has them.
///
/// # Errors
/// Nobody has used the number, or history or log cannot be read.
pub async fn explain(
    engines: Engines,
    log_dir: PathBuf,
    (mch_id, out_trade_no): (MchId, OutTradeNo),
) -> Result<Explain, ControlError> {
    let shard = mch_id.shard(engines.shards);
    let subject = Subject::load(&engines, mch_id, out_trade_no).await?;
    // Reads the log: on a thread that may block.
    let read = tokio::task::spawn_blocking(move || time_line(&log_dir, shard, &subject)).await;
    let known = read.unwrap_or_else(|_| Err("the log reader failed".into()));
    known.map_err(ControlError::Refused)?.ok_or(ControlError::NotFound)
}

/// A payment's attempts, as this site has them.
///
/// # Errors
/// There is no such payment, or the history cannot be read.
pub async fn attempts(
    engines: Engines,
    (mch_id, out_trade_no): (MchId, OutTradeNo),
) -> Result<Vec<StoryAttempt>, ControlError> {
    match Subject::load(&engines, mch_id, out_trade_no).await? {
        Subject::Payment(payment) => Ok(payment.story(|_| None).attempts),
        Subject::Number { .. } => Err(ControlError::NotFound),
    }
}

/// The subject that a merchant's number refers to.
enum Subject {
    /// A payment.
    Payment(Box<Payment>),
    /// A number for which the engine holds no payment.
    Number {
        /// Merchant.
        mch_id: MchId,
        /// The merchant's number.
        out_trade_no: OutTradeNo,
        /// It was cancelled before its pay came, and counts as such until then, Unix
        /// milliseconds.
        shut_until_ms: Option<u64>,
    },
}

impl Subject {
    async fn load(engines: &Engines, mch_id: MchId, id: OutTradeNo) -> Result<Self, ControlError> {
        let wanted = HistoryKey::Digest(order_digest(&mch_id, &id));
        let look = move |engine: &Engine| Self::find(engine, &mch_id, &id);
        engines.look_with(mch_id.shard(engines.shards), wanted, look).await
    }

    /// Looks the number up in the engine.
    fn find(engine: &Engine, mch_id: &MchId, out_trade_no: &OutTradeNo) -> Self {
        match engine.order_view(mch_id, out_trade_no) {
            Some(order) => Self::Payment(Box::new(Payment::new(engine, order))),
            None => Self::Number {
                mch_id: *mch_id,
                out_trade_no: *out_trade_no,
                shut_until_ms: engine.blocked_until_ms(mch_id, out_trade_no, clock::now()),
            },
        }
    }

    fn is_subject_of(&self, record: &Record<'_>) -> bool {
        match (self, record) {
            (Self::Payment(payment), record) => {
                record.sequence() == Some(payment.teller.order.sequence)
            }
            (Self::Number { mch_id, out_trade_no, .. }, Record::Tombstone(shut)) => {
                (&shut.mch_id, &shut.out_trade_no) == (mch_id, out_trade_no)
            }
            (Self::Number { .. }, _) => false,
        }
    }

    fn sentence(&self, record: &Record<'_>) -> String {
        match self {
            Self::Payment(payment) => payment.sentence(record),
            Self::Number { .. } => SHUT.to_owned(),
        }
    }
}

/// Events that were given up, of a merchant or of all, the last one first.
pub fn given_up_events(engine: &Engine, of: Option<&MchId>, limit: usize) -> Vec<GivenUpEvent> {
    let events = engine.given_up_events(of, limit).into_iter();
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

/// The segments to look into, in order; `None`: all.
fn places(log: &mut WholeLog, subject: &Subject) -> Result<Option<BTreeSet<u64>>, VerifyError> {
    let (begins, segments) = (log.first_segment()?, log.segments()?);
    if segments.len() <= WHOLE_MAX {
        return Ok(None);
    }
    // The newest segments may hold records of an open payment, or the cancel of a bare number.
    let newest = segments.iter().copied().filter(|segment| *segment >= begins);
    let Subject::Payment(payment) = subject else { return Ok(Some(newest.collect())) };
    let payment = &payment.teller.order;
    let mut ends = vec![payment.finished_at_ms];
    ends.extend(payment.refunds.iter().map(|refund| refund.finished_at_ms));
    let mut places = BTreeSet::new();
    if ends.contains(&0) {
        places.extend(newest);
    }
    let begins = payment.refunds.iter().map(|refund| refund.created_at_ms);
    let times = begins.chain([payment.created_at_ms]).chain(ends);
    for at_ms in times.filter(|at_ms| *at_ms > 0) {
        let (before_ms, after_ms) = AROUND_MS;
        let around = (at_ms.saturating_sub(before_ms) * 1_000, (at_ms + after_ms) * 1_000);
        places.extend(&segments[places_of(log, &segments, around)?]);
    }
    Ok(Some(places))
}

/// The records about a subject, in the blocks that consensus has not replaced.
#[derive(Default)]
struct Found {
    records: Vec<FoundRecord>,
    /// The sequence number belongs to another payment, which was never committed.
    is_foreign: bool,
}

struct FoundRecord {
    line: ExplainRecord,
    /// The end of the number's cancel, if the record is that.
    shut_until_ms: Option<u64>,
    /// An event's id and whether it was acknowledged, if the record says that.
    delivered: Option<(u64, bool)>,
    texts: Vec<ExplainText>,
}

impl Found {
    fn take(&mut self, frame: &Frame<'_>, subject: &Subject) {
        let last_kept = match frame.kind {
            FrameKind::Block => frame.index.saturating_sub(1),
            FrameKind::Base => frame.index,
            _ => return,
        };
        while self.records.pop_if(|record| record.line.index > last_kept).is_some() {}
        if frame.kind == FrameKind::Base {
            // A snapshot replaces uncommitted blocks without saying which.
            self.is_foreign = false;
            return;
        }
        let records = Records::new(frame.payload).into_iter().flatten().flatten();
        for stamped in records.filter(|stamped| subject.is_subject_of(&stamped.record)) {
            let (mut shut_until_ms, mut delivered) = (None, None);
            match (&stamped.record, subject) {
                (Record::Begin(begin), Subject::Payment(payment)) => {
                    let it = &payment.teller.order;
                    self.is_foreign =
                        (begin.mch_id, begin.out_trade_no) != (it.mch_id, it.out_trade_no);
                }
                (Record::Tombstone(shut), _) => shut_until_ms = Some(shut.until_ms),
                (Record::Delivered { event_id, acked: taken }, _) => {
                    delivered = Some((*event_id, *taken))
                }
                _ => {}
            }
            if !self.is_foreign {
                let line = line(frame, &stamped, subject);
                self.records.push(FoundRecord {
                    line,
                    shut_until_ms,
                    delivered,
                    texts: texts(&stamped.record),
                });
            }
        }
    }
}

/// Reads the log for every record about a merchant's number. `None`: no record of it was found.
/// The error is the log's, as text for people.
fn time_line(log_dir: &Path, shard: u16, subject: &Subject) -> Result<Option<Explain>, String> {
    let mut found = Found::default();
    let mut take = |at: storage::FrameAt<'_>| {
        if at.frame.shard == shard {
            found.take(&at.frame, subject);
        }
        ControlFlow::Continue(())
    };
    let mut read = || -> Result<bool, VerifyError> {
        let mut log = WholeLog::open(log_dir)?;
        let places = places(&mut log, subject)?;
        let mut read = |range: RangeInclusive<u64>| log.read(range, &mut take).map(drop);
        match &places {
            None => read(1..=u64::MAX)?,
            Some(places) => places.iter().try_for_each(|segment| read(*segment..=*segment))?,
        }
        Ok(places.is_some())
    };
    let excerpt = read().map_err(|error| error.to_string())?;
    let last_shut_ms = found.records.iter().rev().find_map(|record| record.shut_until_ms);
    let taken: BTreeMap<_, _> = found.records.iter().filter_map(|it| it.delivered).collect();
    let texts = found.records.iter().flat_map(|record| record.texts.clone()).collect();
    let records: Vec<_> = found.records.into_iter().map(|record| record.line).collect();
    let starts_with_it = records.first().is_some_and(|it| matches!(&*it.kind, "begin" | "shut"));
    let explain = Explain {
        shard,
        // The first records' segments were deleted, so the state comes from a checkpoint.
        beginning_gone: !starts_with_it,
        excerpt,
        texts,
        records,
        ..Explain::default()
    };
    Ok(match subject {
        Subject::Payment(payment) => {
            let story = payment.story(|event_id| taken.get(&event_id).copied());
            let story = Story { tags_known: starts_with_it, ..story };
            Some(of_payment(&payment.teller.order, Explain { story, ..explain }))
        }
        Subject::Number { mch_id, out_trade_no, shut_until_ms } => {
            shut_until_ms.or(last_shut_ms).map(|until_ms| Explain {
                mch_id: mch_id.to_string(),
                out_trade_no: out_trade_no.to_string(),
                // The same values that gateways get.
                transaction_id: "0".into(),
                state: OrderState::Closed.name().into(),
                reason: Reason::Cancelled.name().into(),
                shut_until_ms: Some(until_ms),
                story: Story {
                    sentence: format!("There is no payment. {SHUT}"),
                    tags_known: true,
                    ..Story::default()
                },
                ..explain
            })
        }
    })
}

fn of_payment(view: &OrderView, mut explain: Explain) -> Explain {
    // The state keeps the reasons, also when the log no longer has their records.
    explain.texts.extend(view.refunds.iter().filter_map(|refund| {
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
        said: view.attempts.last().and_then(said_of_charge),
        ..explain
    }
}

/// The tags or notes in a record.
fn texts(record: &Record<'_>) -> Vec<ExplainText> {
    match record {
        Record::Begin(begin) => {
            let details = PayerDetails::read(begin.method, begin.scene, [0; 16], begin.content);
            let tags = details.into_iter().flat_map(|details| details.tags.texts());
            tags.map(|(name, value)| text("tag", &name, &value)).collect()
        }
        Record::RefundStart(start) => {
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

fn line(block: &Frame<'_>, stamped: &Stamped<'_>, subject: &Subject) -> ExplainRecord {
    let mut text = String::new();
    match subject {
        Subject::Payment(payment) => stamped.to_json_in(payment.namespace, &mut text),
        Subject::Number { .. } => stamped.to_json(&mut text),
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
    use crate::inspect::sentences::Teller;
    use crate::inspect::sentences::tests::order;

    fn small_log(dir: &Path) -> Log {
        let sizes =
            LogConfig { segment_bytes: 1 << 20, reserve_bytes: 0, ..LogConfig::new(dir, 7, 0) };
        let config = LogConfig { batch_max_bytes: 64 << 10, ..sizes };
        Log::open(config, Notify::new().unwrap(), &mut |_| Ok(())).unwrap().0
    }

    /// The engine forgets it within minutes, the log does not.
    #[test]
    fn a_number_that_was_cancelled_long_ago_is_told_from_one_that_nobody_used() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = small_log(dir.path());
        let mch_id = MchId::parse(b"merchant").unwrap();
        let [used, unused] = [&b"early"[..], b"never"].map(|no| OutTradeNo::parse(no).unwrap());
        let shut = TombstonePut { mch_id, out_trade_no: used, signed_ms: 0, until_ms: 5 };
        let mut payload = Vec::new();
        append(&mut payload, 1, &Record::Tombstone(shut));
        let (kind, chain) = (FrameKind::Block, chain_next(&CHAIN_START, &payload));
        let block = Frame { kind, shard: 3, term: 1, index: 1, chain, payload: &payload };
        log.append(&block).unwrap();
        log.close().unwrap();
        let explain = |out_trade_no| {
            let subject = Subject::Number { mch_id, out_trade_no, shut_until_ms: None };
            time_line(dir.path(), 3, &subject).unwrap()
        };
        let told = explain(used).expect("it was cancelled");
        assert_eq!((told.state.as_str(), told.shut_until_ms), ("CLOSED", Some(5)));
        assert_eq!((told.records.len(), told.beginning_gone), (1, false));
        assert_eq!(explain(unused), None);
    }

    /// Payment 7 of shard 3, which began and ended in this second.
    fn payment(second: u64) -> Subject {
        let at_ms = second * 1_000;
        let order = OrderView { created_at_ms: at_ms, finished_at_ms: at_ms, ..order() };
        let teller = Teller::named(order, |_| String::new());
        Subject::Payment(Box::new(Payment {
            skipped: Vec::new(),
            teller,
            events: Vec::new(),
            waits: Vec::new(),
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
        let told = time_line(dir.path(), 3, &payment(1)).unwrap().unwrap();
        let blocks: Vec<_> = told.records.iter().map(|it| (it.term, it.index)).collect();
        assert_eq!(blocks, [(1, 1), (2, 3)]);
    }

    /// A block a second, three of them in a segment, and the older half is compressed.
    #[test]
    fn of_a_long_log_only_what_is_near_the_payment_is_read() {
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
            let told = time_line(dir.path(), 3, &payment(second)).unwrap().unwrap();
            let seconds: Vec<u64> =
                told.records.iter().map(|record| record.at_ms / 1_000).collect();
            assert!(told.excerpt && seconds.contains(&second), "{seconds:?}");
            assert!(seconds.iter().all(|second| near.contains(second)), "{seconds:?}");
        }
    }
}
