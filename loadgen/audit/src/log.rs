//! The switch's log as `payswitch log dump` prints it: one JSON object a line.
//!
//! Parses lines into the few facts that the audit needs, and skips unknown fields and kinds that do
//! not concern money. An unreadable line is an error that names the line.

use super::limits::{Change, Limits};
use super::table::{Cancel, State};
use loadgen_common::Failure;
use loadgen_common::interrupt::in_own_group;
use serde::Deserialize;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// How an attempt or refund ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Ending {
    /// The money moved.
    Succeeded,
    /// The provider declined.
    Declined,
    /// Nothing was or can be charged.
    Void,
    /// The channel confirmed the reversal.
    Reversed,
    /// Waits for an operator's decision.
    Manual,
}

/// The operation that a payment requests from its provider.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    #[default]
    Charge,
    Authorise,
    /// A charge whose money is frozen for profit sharing.
    Freeze,
}

/// The content of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fact<'a> {
    /// A payment and its first attempt.
    Begin {
        mch_id: &'a str,
        out_trade_no: &'a str,
        /// The charge ID that is sent to the provider.
        charge_no: &'a str,
        /// The amount in minor units.
        amount: i64,
        currency: &'a str,
        mode: Mode,
        /// The expiry in Unix milliseconds, or 0 if the record has none.
        expire_ms: u64,
        /// Whether the request was signed after the cancel that blocked its order ID.
        after_cancel: bool,
        /// Whether this is one of the payments behind a payment link or collection code.
        is_try: bool,
        /// Whether the provider charges it without an offer, by barcode or agreement.
        is_direct: bool,
        /// The attempt that was imported from the provider after a restore, if any.
        adopted: Option<u8>,
    },
    /// A payment link's terms. If `expire_ms` is 0, the record closes a link instead, by blocking
    /// the order ID `id`.
    Marker { mch_id: &'a str, id: &'a str, amount: i64, currency: &'a str, expire_ms: u64 },
    /// An order ID was cancelled before its payment arrived.
    Tombstone {
        mch_id: &'a str,
        out_trade_no: &'a str,
        /// When the cancel was signed, in Unix milliseconds, or 0 if it was unsigned.
        signed_ms: u64,
        /// The time until which the order ID is blocked, in Unix milliseconds.
        until_ms: u64,
    },
    /// A further attempt.
    Attempt(u8),
    /// An attempt ended.
    End {
        attempt: u8,
        ending: Ending,
        /// Another attempt follows.
        retries: bool,
        /// The payment's new state according to the record; `None` if it names none.
        logged: State,
    },
    /// Operators decided an attempt's outcome.
    Decided {
        attempt: u8,
        /// The money moved.
        moved: bool,
        /// The amount that moved in minor units, or 0 if none did or the record omits it.
        amount: i64,
        /// Whether the charge is refunded and the payment closed.
        refunds: bool,
    },
    /// No further attempt follows after all.
    RouteEnd {
        /// The payment's new state according to the record.
        logged: State,
    },
    /// The payer must act.
    Awaiting,
    /// The payer must act on an offer.
    Offered,
    /// A cancel, and why.
    Cancel(Cancel),
    /// A refund's amount is reserved.
    Refund {
        ordinal: u8,
        /// The attempt whose charge is refunded.
        attempt: u8,
        /// The amount in minor units.
        amount: i64,
        /// The merchant's refund ID, or empty if the switch began the refund.
        out_refund_no: &'a str,
        /// The hashed refund ID sent to the provider, or empty if that ID uses the ordinal.
        refund_no: &'a str,
    },
    /// An external refund, which is final at once.
    External {
        origin: &'a str,
        ordinal: u8,
        attempt: u8,
        amount: i64,
        out_refund_no: &'a str,
        refund_no: &'a str,
    },
    /// A share was accepted, or a *finish*, which unfreezes the rest. Both end with `RefundEnd`.
    Share {
        ordinal: u8,
        amount: i64,
        /// The merchant's ID for the share.
        out_share_no: &'a str,
        /// Its ID at the provider.
        share_no: &'a str,
        /// Empty for a finish.
        receiver: &'a str,
    },
    /// A refund ended.
    RefundEnd { ordinal: u8, ending: Ending },
    /// A merchant was created or replaced.
    Merchant { mch_id: &'a str, status: Status, limits: Limits },
    /// Operators suspended a merchant, or resumed it.
    Suspended { mch_id: &'a str, suspended: bool },
    /// A merchant's limits changed.
    Limits {
        mch_id: &'a str,
        limits: Limits,
        /// When the previous limits return, in Unix milliseconds, or 0 for never.
        until_ms: u64,
    },
    /// The switch abandoned the delivery of the payment's event with this sequence.
    EventGivenUp(u16),
    /// Some of a merchant's limits changed.
    LimitsChange {
        mch_id: &'a str,
        change: Change,
        /// When the change expires, in Unix milliseconds, or 0 for never.
        until_ms: u64,
    },
    /// The shard's later records follow the rules of this format level.
    Level(u16),
    /// A format level, together with the namespace of the IDs that are sent to providers.
    Namespace { level: u16, namespace: u128 },
    /// The transaction IDs of the shard's later payments count from this one.
    FirstId(u64),
    /// A restore lost the end of the log, so providers are queried about unknown orders.
    Restored,
    /// A record that does not concern money.
    Other,
}

/// Whether a merchant may accept payments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    /// Payments are allowed.
    Active,
    /// Payments are allowed up to half of the limit per payment.
    Limited,
    /// The merchant is suspended or dormant.
    Blocked,
}

/// One line of the dump: a record and its position in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DumpLine<'a> {
    pub(crate) shard: u16,
    /// The index of the record's block.
    pub(crate) index: u64,
    /// Term that the block was written in.
    pub(crate) term: u64,
    /// The record's index within the block.
    pub(crate) record: u32,
    /// The record's time, in Unix microseconds.
    pub(crate) at_us: u64,
    /// The payment's sequence in the shard, from 1, or 0 if the record concerns no payment.
    pub(crate) sequence: u64,
    /// The record's content.
    pub(crate) fact: Fact<'a>,
    /// Whether a text in the record looks like a card number.
    pub(crate) has_card_number: bool,
    /// The account that receives an attempt's money, or empty if the line names none.
    pub(crate) account: &'a str,
    /// The trace number of an attempt or refund at a card channel; 0 elsewhere.
    pub(crate) trace: u32,
}

/// The union of the JSON fields of all kinds of record.
#[derive(Deserialize)]
struct Raw<'a> {
    shard: u16,
    index: u64,
    #[serde(default)]
    term: u64,
    record: u32,
    at_us: u64,
    kind: &'a str,
    #[serde(default)]
    sequence: u64,
    #[serde(default)]
    attempt: u8,
    #[serde(default)]
    ordinal: u8,
    #[serde(default)]
    amount: i64,
    #[serde(default)]
    mch_id: &'a str,
    #[serde(default)]
    out_trade_no: &'a str,
    #[serde(default)]
    charge_no: &'a str,
    #[serde(default)]
    currency: &'a str,
    #[serde(default)]
    time_expire_ms: u64,
    #[serde(default)]
    out_refund_no: &'a str,
    #[serde(default)]
    refund_no: &'a str,
    #[serde(default, rename = "for")]
    purpose: &'a str,
    #[serde(default)]
    origin: &'a str,
    #[serde(default)]
    receiver: &'a str,
    #[serde(default)]
    authorise: bool,
    #[serde(default)]
    sharing: bool,
    #[serde(default)]
    adopted: bool,
    #[serde(default)]
    step: &'a str,
    #[serde(default)]
    offer: &'a str,
    #[serde(default)]
    first_id: u64,
    #[serde(default)]
    cause: &'a str,
    #[serde(default)]
    account: &'a str,
    #[serde(default)]
    trace: u32,
    ending: Option<Ending>,
    #[serde(default)]
    goes_on: bool,
    #[serde(default)]
    order_state: &'a str,
    #[serde(default)]
    refund: bool,
    #[serde(default)]
    success: bool,
    #[serde(default)]
    event_id: u64,
    #[serde(default)]
    taken: bool,
    #[serde(default)]
    moved: i64,
    #[serde(default)]
    give_back: bool,
    #[serde(default)]
    status: &'a str,
    #[serde(default)]
    until_ms: u64,
    #[serde(default)]
    signed_ms: u64,
    #[serde(default)]
    behind_cancel: bool,
    #[serde(default)]
    link: bool,
    #[serde(default)]
    code: bool,
    #[serde(default)]
    level: u16,
    #[serde(default)]
    namespace: &'a str,
    #[serde(default)]
    method: &'a str,
    #[serde(default)]
    scene: &'a str,
    #[serde(default)]
    limits: Option<Limits>,
    #[serde(default)]
    change: Option<Change>,
    #[serde(default, borrow)]
    operator: Cow<'a, str>,
    #[serde(default, borrow)]
    second: Cow<'a, str>,
    #[serde(default, borrow)]
    note: Cow<'a, str>,
    #[serde(default, borrow)]
    second_note: Cow<'a, str>,
}

/// Reads one line.
pub(crate) fn parse(line: &str) -> Result<DumpLine<'_>, String> {
    let raw: Raw<'_> = serde_json::from_str(line).map_err(|error| error.to_string())?;
    let ending = || raw.ending.ok_or_else(|| "the record has no outcome".to_owned());
    let fact = match raw.kind {
        "begin" => Fact::Begin {
            mch_id: raw.mch_id,
            out_trade_no: raw.out_trade_no,
            charge_no: raw.charge_no,
            amount: raw.amount,
            currency: raw.currency,
            mode: match (raw.authorise, raw.sharing) {
                (true, _) => Mode::Authorise,
                (_, true) => Mode::Freeze,
                _ => Mode::Charge,
            },
            expire_ms: raw.time_expire_ms,
            after_cancel: raw.behind_cancel,
            adopted: raw.adopted.then_some(raw.attempt),
            is_try: raw.link || raw.code,
            is_direct: matches!((raw.method, raw.scene), ("MICROPAY", _) | ("WALLET", "RECURRING")),
        },
        "link" | "link_closed" => Fact::Marker {
            mch_id: raw.mch_id,
            id: raw.out_trade_no,
            amount: raw.amount,
            currency: raw.currency,
            expire_ms: raw.time_expire_ms,
        },
        "shut" => Fact::Tombstone {
            mch_id: raw.mch_id,
            out_trade_no: raw.out_trade_no,
            signed_ms: raw.signed_ms,
            until_ms: raw.until_ms,
        },
        "attempt" => Fact::Attempt(raw.attempt),
        "end" | "reopened" => {
            let ending = ending()?;
            let logged = parse_state(raw.order_state);
            Fact::End { attempt: raw.attempt, ending, retries: raw.goes_on, logged }
        }
        "route_end" => Fact::RouteEnd { logged: parse_state(raw.order_state) },
        "awaiting" if raw.offer.is_empty() => Fact::Awaiting,
        "awaiting" => Fact::Offered,
        "cancel" => Fact::Cancel(match raw.cause {
            "gave_up" => Cancel::GaveUp,
            "expired" => Cancel::Expired,
            _ => Cancel::Merchant,
        }),
        "refund" if matches!(raw.purpose, "SHARE" | "FINISH") => Fact::Share {
            ordinal: raw.ordinal,
            amount: raw.amount,
            out_share_no: raw.out_refund_no,
            share_no: raw.refund_no,
            receiver: raw.receiver,
        },
        "refund" if raw.purpose == "EXTERNAL" => Fact::External {
            origin: raw.origin,
            ordinal: raw.ordinal,
            attempt: raw.attempt,
            amount: raw.amount,
            out_refund_no: raw.out_refund_no,
            refund_no: raw.refund_no,
        },
        "refund" => Fact::Refund {
            ordinal: raw.ordinal,
            attempt: raw.attempt,
            amount: raw.amount,
            out_refund_no: raw.out_refund_no,
            refund_no: raw.refund_no,
        },
        "refund_end" => Fact::RefundEnd { ordinal: raw.ordinal, ending: ending()? },
        "decided" => decided(&raw),
        // Ten bits of the event ID hold the event's sequence within its payment.
        "delivered" if !raw.taken => Fact::EventGivenUp((raw.event_id >> 44 & 1023) as u16),
        "merchant" => Fact::Merchant {
            mch_id: raw.mch_id,
            status: match raw.status {
                "Active" => Status::Active,
                "Limited" => Status::Limited,
                "Suspended" | "Dormant" => Status::Blocked,
                other => return Err(format!("unknown status {other:?}")),
            },
            limits: raw.limits.ok_or("the record has no limits")?,
        },
        "suspended" | "resumed" => {
            Fact::Suspended { mch_id: raw.mch_id, suspended: raw.kind == "suspended" }
        }
        "limits" => Fact::Limits {
            mch_id: raw.mch_id,
            limits: raw.limits.ok_or("the record has no limits")?,
            until_ms: raw.until_ms,
        },
        "limits_change" => Fact::LimitsChange {
            mch_id: raw.mch_id,
            change: raw.change.ok_or("the record has no change")?,
            until_ms: raw.until_ms,
        },
        "level" if raw.namespace.is_empty() => Fact::Level(raw.level),
        "level" => Fact::Namespace {
            level: raw.level,
            namespace: u128::from_str_radix(raw.namespace, 16).map_err(|_| "invalid namespace")?,
        },
        "restore" if raw.step == "open" => Fact::Restored,
        "ids" => Fact::FirstId(raw.first_id),
        _ => Fact::Other,
    };
    // Check only free text. One in ten order IDs and providers' IDs would look like a card number
    // by chance.
    let texts = [&raw.operator, &raw.second, &raw.note, &raw.second_note];
    let has_card_number = texts.into_iter().any(|text| looks_like_card(text));
    let Raw { shard, index, term, record, at_us, sequence, account, trace, .. } = raw;
    Ok(DumpLine {
        shard,
        index,
        term,
        record,
        at_us,
        sequence,
        fact,
        has_card_number,
        account,
        trace,
    })
}

fn parse_state(name: &str) -> State {
    match name {
        "PROCESSING" => State::Processing,
        "PAID" => State::Paid,
        "FAILED" => State::Failed,
        "CLOSED" => State::Closed,
        "MANUAL" => State::Manual,
        _ => State::None,
    }
}

/// Whether a text holds 13 to 19 digits, perhaps in groups, whose last one is the
/// check digit of the others.
fn looks_like_card(text: &str) -> bool {
    if text.len() < 13 {
        return false;
    }
    let grouped = |byte: u8| byte.is_ascii_digit() || matches!(byte, b' ' | b'-');
    text.as_bytes().split(|byte| !grouped(*byte)).any(|run| {
        let groups: Vec<&[u8]> =
            run.split(|byte| !byte.is_ascii_digit()).filter(|group| !group.is_empty()).collect();
        // A date or an amount may precede the card number.
        (0..groups.len()).any(|first| {
            let mut digits = Vec::new();
            groups[first..].iter().any(|group| {
                digits.extend_from_slice(group);
                is_card(&digits)
            })
        })
    })
}

fn is_card(digits: &[u8]) -> bool {
    if !(13..=19).contains(&digits.len()) {
        return false;
    }
    let luhn = |(at, digit): (usize, &u8)| match (at % 2, u32::from(digit - b'0')) {
        (0, digit) => digit,
        (_, digit) => digit * 2 / 10 + digit * 2 % 10,
    };
    let sum: u32 = digits.iter().rev().enumerate().map(luhn).sum();
    sum > 0 && sum.is_multiple_of(10)
}

/// An operator's decision ends the attempt or refund that it concerns.
fn decided<'a>(raw: &Raw<'a>) -> Fact<'a> {
    let (ordinal, moved) = (raw.ordinal, raw.success);
    if raw.refund {
        let ending = if moved { Ending::Succeeded } else { Ending::Declined };
        Fact::RefundEnd { ordinal, ending }
    } else {
        let (amount, refunds) = (raw.moved, raw.give_back);
        Fact::Decided { attempt: ordinal, moved, amount, refunds }
    }
}

/// The source of a log dump. It can be read more than once.
#[derive(Clone, Debug)]
pub enum Source {
    /// Files with the output of `payswitch log dump`.
    File {
        /// The dump of the records.
        records: PathBuf,
        /// Frames (`--frames`), which distinguish a block from its replacement. Needed when there
        /// are several sites.
        frames: Option<PathBuf>,
    },
    /// A data directory, dumped by this binary.
    Dump {
        /// The binary `payswitch`.
        payswitch: PathBuf,
        /// A site's data directory.
        data: PathBuf,
    },
}

impl Source {
    /// Whether its frames can be read.
    pub(crate) fn has_frames(&self) -> bool {
        matches!(self, Self::Dump { .. } | Self::File { frames: Some(_), .. })
    }

    /// Calls `take` with the line number (from 1) and text of every record.
    pub fn read(
        &self,
        take: &mut dyn FnMut(u64, &str) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.read_lines(false, take)
    }

    /// Calls `take` with the line number (from 1) and text of every frame.
    pub(crate) fn read_frames(
        &self,
        take: &mut dyn FnMut(u64, &str) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.read_lines(true, take)
    }

    fn read_lines(
        &self,
        of_frames: bool,
        take: &mut dyn FnMut(u64, &str) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        match self {
            Self::File { records, frames } => {
                let path = if of_frames { frames.as_ref() } else { Some(records) };
                let path = path.ok_or_else(|| {
                    Failure::usage(
                        "with several --dump files, pass one --frames for each, in the same order",
                    )
                })?;
                let file = File::open(path).map_err(|error| unreadable(path, &error))?;
                lines(path, BufReader::with_capacity(1 << 20, file), take)
            }
            Self::Dump { payswitch, data } => {
                check_complete(data)?;
                let mut dump = Command::new(payswitch);
                dump.args(["log", "dump"]).args(of_frames.then_some("--frames")).arg(data);
                read_output("log dump", &mut dump, data, take)
            }
        }
    }
}

/// Runs the `payswitch` command `name` on `path`, and passes each line of output to `take`.
pub(super) fn read_output(
    name: &str,
    command: &mut Command,
    path: &Path,
    take: &mut dyn FnMut(u64, &str) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let payswitch = PathBuf::from(command.get_program());
    let child = in_own_group(command).stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
    let mut child = child.map_err(|error| unreadable(&payswitch, &error))?;
    let output = child.stdout.take().map(|output| BufReader::with_capacity(1 << 20, output));
    let read = output.map_or(Ok(()), |output| lines(path, output, take));
    let ended = child.wait().map_err(|error| unreadable(&payswitch, &error))?;
    read?;
    if ended.success() {
        return Ok(());
    }
    Err(Failure::environment(format_args!("`payswitch {name} {}` failed", path.display())))
}

/// Checks that the log reaches back to the first payment, as every acknowledgement needs it.
fn check_complete(data: &Path) -> Result<(), Failure> {
    let failed = |error| unreadable(data, &error);
    for worker in std::fs::read_dir(data).map_err(failed)? {
        let worker = worker.map_err(failed)?.path();
        if !worker.join("released").exists() {
            continue;
        }
        // Compacted segments are either archived or gone.
        let mut segments = BTreeSet::new();
        for entry in std::fs::read_dir(&worker).map_err(failed)? {
            let name = entry.map_err(failed)?.file_name().to_string_lossy().into_owned();
            let number = name.strip_suffix(".zst").unwrap_or(&name).strip_suffix(".wal");
            segments.extend(number.and_then(|digits| u64::from_str_radix(digits, 16).ok()));
        }
        if let Some((missing, _)) = (1..).zip(&segments).find(|(nth, found)| nth != *found) {
            return Err(Failure::usage(format_args!(
                "segment {missing} of the log in {} was deleted (log.keep_mib, log.archive_mib); \
                 the audit needs the complete log",
                data.display()
            )));
        }
    }
    Ok(())
}

fn lines(
    path: &Path,
    mut reader: impl BufRead,
    take: &mut dyn FnMut(u64, &str) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (mut line, mut number) = (String::new(), 0);
    loop {
        line.clear();
        if reader.read_line(&mut line).map_err(|error| unreadable(path, &error))? == 0 {
            return Ok(());
        }
        number += 1;
        if !line.trim().is_empty() {
            take(number, line.trim_end())?;
        }
    }
}

fn unreadable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::environment(format_args!("cannot read {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_the_switch_are_read() {
        let begin = r#"{"shard":3,"index":9,"term":1,"record":0,"at_us":5,"kind":"begin","sequence":4,"attempt":1,"channel":1,"mch_id":"M1","out_trade_no":"a|b","charge_no":"X","amount":77,"currency":"CNY","method":"CARD","time_expire_ms":1,"notify":false}"#;
        let line = parse(begin).unwrap();
        assert_eq!((line.shard, line.index, line.sequence), (3, 9, 4));
        assert!(matches!(line.fact, Fact::Begin { amount: 77, out_trade_no: "a|b", .. }));
        let end = r#"{"shard":3,"index":9,"term":1,"record":1,"at_us":5,"kind":"end","attempt":1,"sequence":4,"ending":"declined","reason":"NONE","channel_ref":"","goes_on":true}"#;
        let (attempt, ending) = (1, Ending::Declined);
        let expected = Fact::End { attempt, ending, retries: true, logged: State::None };
        assert_eq!(parse(end).unwrap().fact, expected);
        let refund = r#"{"shard":11,"index":335,"term":1,"record":0,"at_us":5,"kind":"refund","sequence":1,"ordinal":1,"attempt":1,"amount":6455,"out_refund_no":"R1"}"#;
        assert!(matches!(parse(refund).unwrap().fact, Fact::Refund { amount: 6455, .. }));
        let hashed = refund.replace('}', r#","refund_no":"N"}"#);
        assert!(matches!(parse(&hashed).unwrap().fact, Fact::Refund { refund_no: "N", .. }));
        let ids =
            r#"{"shard":1,"index":7,"term":2,"record":0,"at_us":5,"kind":"ids","first_id":64}"#;
        assert_eq!(parse(ids).unwrap().fact, Fact::FirstId(64));
        let merchant = r#"{"shard":0,"index":1,"term":1,"record":0,"at_us":1,"kind":"merchant","operator":"boot\"strap","mch_id":"M1","status":"Limited","keys":1,"limits":{"pay_per_minute":60,"query_per_minute":9,"refund_per_minute":9,"burst":1,"daily_cap":7,"single_max":5,"second_signature_from":0}}"#;
        let limits = Limits {
            pay_per_minute: 60,
            burst: 1,
            daily_cap: 7,
            single_max: 5,
            ..Limits::default()
        };
        let status = Status::Limited;
        let expected = Fact::Merchant { mch_id: "M1", status, limits };
        assert_eq!(parse(merchant).unwrap().fact, expected);
        let tombstone = r#"{"shard":0,"index":1,"term":1,"record":0,"at_us":1,"kind":"shut","mch_id":"M1","out_trade_no":"a|b","signed_ms":0,"until_ms":9}"#;
        let (mch_id, out_trade_no) = ("M1", "a|b");
        let expected = Fact::Tombstone { mch_id, out_trade_no, signed_ms: 0, until_ms: 9 };
        assert_eq!(parse(tombstone).unwrap().fact, expected);
        let unread = r#"{"shard":0,"index":1,"term":1,"record":0,"at_us":1,"kind":"doubt","sequence":4,"attempt":1}"#;
        assert_eq!(parse(unread).unwrap().fact, Fact::Other);
        assert!(parse("{").is_err() && parse(r#"{"kind":"end"}"#).is_err());
    }

    #[test]
    fn only_card_numbers_are_detected_in_texts() {
        let note = |note: &str| {
            let line = format!(
                r#"{{"shard":0,"index":1,"term":1,"record":0,"at_us":1,"kind":"decided","sequence":2,"ordinal":1,"refund":false,"success":true,"operator":"a","second":"b","note":"{note}"}}"#
            );
            parse(&line).unwrap().has_card_number
        };
        for card in ["4111111111111111", "card 4111 1111 1111 1111.", "4111-1111-1111-1111"] {
            assert!(note(card), "{card}");
            assert!(note(&format!("2026-11-26 {card} 12")), "{card}");
        }
        for other in ["4111111111111112", "411111111111", "41111111111111114111111111111111", ""] {
            assert!(!note(other), "{other}");
        }
    }

    #[test]
    fn a_log_without_its_beginning_is_rejected() {
        let data = tempfile::tempdir().unwrap();
        let worker = data.path().join("worker-0");
        std::fs::create_dir(&worker).unwrap();
        assert!(check_complete(data.path()).is_ok());
        let make = |name: &str| std::fs::write(worker.join(name), b"").unwrap();
        ["released", "0000000000000003.wal", "0000000000000002.wal.zst"].into_iter().for_each(make);
        let error = check_complete(data.path()).unwrap_err();
        let is_named = ["segment 1 ", "keep_mib"].map(|part| error.message.contains(part));
        assert_eq!(is_named, [true; 2], "{}", error.message);
        make("0000000000000001.wal.zst");
        assert!(check_complete(data.path()).is_ok(), "it was compressed");
    }

    #[test]
    fn a_decision_ends_its_attempt_or_refund() {
        let decided = |refund: bool, success: bool| {
            let line = format!(
                r#"{{"shard":0,"index":1,"term":1,"record":0,"at_us":1,"kind":"decided","sequence":2,"ordinal":1,"refund":{refund},"success":{success},"operator":"a","second":"b","note":""}}"#
            );
            let fact = parse(&line).unwrap().fact;
            match fact {
                Fact::Decided { attempt: 1, moved, .. } => (false, moved),
                Fact::RefundEnd { ordinal: 1, ending: Ending::Succeeded } => (true, true),
                Fact::RefundEnd { ordinal: 1, ending: Ending::Declined } => (true, false),
                other => panic!("{other:?}"),
            }
        };
        for (refund, success) in [(false, true), (false, false), (true, true), (true, false)] {
            assert_eq!(decided(refund, success), (refund, success));
        }
    }
}
