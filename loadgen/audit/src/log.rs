//! The switch's log as `payswitch log dump` prints it: one JSON object a line.
//!
//! Parses lines into the few facts that the audit needs, and skips unknown fields and kinds that do
//! not concern money. An unreadable line is an error that names the line. Tested on lines as the
//! switch prints them.

use super::limits::{Change, Limits};
use super::table::{Cancel, State};
use loadgen_common::Failure;
use loadgen_common::interrupt::apart;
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
    /// The channel said no.
    Declined,
    /// Nothing was or can be charged.
    Void,
    /// The channel confirmed the reversal.
    Reversed,
    /// Waits for an operator's decision.
    Manual,
}

/// What a payment asks of its provider.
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
        /// Merchant.
        mch_id: &'a str,
        /// Its number.
        out_trade_no: &'a str,
        /// Number of the charge.
        charge_no: &'a str,
        /// Minor units.
        amount: i64,
        /// Three letters.
        currency: &'a str,
        mode: Mode,
        /// When it expires, Unix milliseconds; 0: the line does not say.
        expire_ms: u64,
        /// The pay was signed after the cancel that had shut its number.
        behind_cancel: bool,
        /// It is a try of a payment link or collection code.
        is_try: bool,
        /// A barcode or agreement, which the provider charges without an offer.
        is_direct: bool,
        /// The attempt that a restored log has found at its provider.
        adopted: Option<u8>,
    },
    /// A payment link's terms or, without an expiry, the ID at which one is closed.
    Marker { mch_id: &'a str, id: &'a str, amount: i64, currency: &'a str, expire_ms: u64 },
    /// A number was cancelled before its payment came.
    Shut {
        /// Merchant.
        mch_id: &'a str,
        /// Its number.
        out_trade_no: &'a str,
        /// When the cancel was signed, Unix milliseconds; 0: it was not.
        signed_ms: u64,
        /// Until when it is shut, Unix milliseconds.
        until_ms: u64,
    },
    /// A further attempt.
    Attempt(u8),
    /// An attempt ended.
    End {
        /// Which.
        attempt: u8,
        /// How.
        ending: Ending,
        /// Another attempt follows.
        goes_on: bool,
        /// The payment's new state according to the record; `None` if it names none.
        said: State,
    },
    /// Operators decided an attempt's outcome.
    Decided {
        /// Which.
        attempt: u8,
        /// The money moved.
        moved: bool,
        /// How much, minor units; 0: nothing, or the record does not say.
        amount: i64,
        /// It goes back, and the payment is closed.
        gives_back: bool,
    },
    /// No further attempt follows after all.
    RouteEnd {
        /// The payment's new state according to the record.
        said: State,
    },
    /// The payer must act.
    Awaiting,
    /// The payer must act on an offer.
    Offered,
    /// A cancel, and why.
    Cancel(Cancel),
    /// A refund's amount is reserved.
    Refund {
        /// Which.
        ordinal: u8,
        /// Attempt whose charge it gives back.
        attempt: u8,
        /// Minor units.
        amount: i64,
        /// The merchant's number; empty for our own.
        out_refund_no: &'a str,
        /// Its hashed number at the service; empty if the ordinal numbers it there.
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
    /// A share or finish was accepted. It ends like a refund.
    Share {
        ordinal: u8,
        amount: i64,
        /// The merchant's ID.
        out_share_no: &'a str,
        /// Its ID at the provider.
        share_no: &'a str,
        /// Empty for a finish.
        receiver: &'a str,
    },
    /// A refund ended.
    RefundEnd {
        /// Which.
        ordinal: u8,
        /// How.
        ending: Ending,
    },
    /// A merchant was created or replaced.
    Merchant {
        /// Which.
        mch_id: &'a str,
        /// May it pay, and up to what.
        status: Status,
        /// Its limits.
        limits: Limits,
    },
    /// Operators suspended a merchant, or let it pay again.
    Suspended {
        /// Which.
        mch_id: &'a str,
        /// It may not pay from here on.
        is: bool,
    },
    /// A merchant's limits changed.
    Limits {
        /// Which.
        mch_id: &'a str,
        /// New limits.
        limits: Limits,
        /// When the previous ones come back, Unix milliseconds; 0: never.
        until_ms: u64,
    },
    /// The switch gave up an event of a payment: the one with this number within it.
    EventGivenUp(u16),
    /// Something of a merchant's limits changed.
    LimitsChange {
        /// Which.
        mch_id: &'a str,
        /// The change.
        change: Change,
        /// When it ends, Unix milliseconds; 0: never.
        until_ms: u64,
    },
    /// The shard's records are made by the rules of this format level from here on.
    Level(u16),
    /// The same, and provider IDs have this namespace.
    Namespace { level: u16, namespace: u128 },
    /// The ids of the shard's later payments count from this one.
    FirstId(u64),
    /// The log has lost its end, and asks the providers about unknown orders.
    Restored,
    /// Says nothing about money.
    Other,
}

/// Whether and how much a merchant may pay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    /// Pay.
    Active,
    /// Pay half of the single limit.
    Limited,
    /// No pay.
    Shut,
}

/// A record and its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Line<'a> {
    /// Shard.
    pub(crate) shard: u16,
    /// Block.
    pub(crate) index: u64,
    /// Term that the block was written in.
    pub(crate) term: u64,
    /// Record within the block.
    pub(crate) record: u32,
    /// Unix microseconds.
    pub(crate) at_us: u64,
    /// Payment within the shard, from 1; 0 when it is about none.
    pub(crate) sequence: u64,
    /// The record's content.
    pub(crate) fact: Fact<'a>,
    /// A text in it looks like a card's number.
    pub(crate) card: bool,
    /// The account that an attempt charges; empty if the line names none.
    pub(crate) account: &'a str,
    /// The trace number of an attempt or refund at a card channel; 0 elsewhere.
    pub(crate) trace: u32,
}

/// All fields of all kinds.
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
pub(crate) fn parse(line: &str) -> Result<Line<'_>, String> {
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
            behind_cancel: raw.behind_cancel,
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
        "shut" => Fact::Shut {
            mch_id: raw.mch_id,
            out_trade_no: raw.out_trade_no,
            signed_ms: raw.signed_ms,
            until_ms: raw.until_ms,
        },
        "attempt" => Fact::Attempt(raw.attempt),
        "end" | "reopened" => {
            let ending = ending()?;
            let said = said(raw.order_state);
            Fact::End { attempt: raw.attempt, ending, goes_on: raw.goes_on, said }
        }
        "route_end" => Fact::RouteEnd { said: said(raw.order_state) },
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
        // Ten bits of the id number the events of a payment.
        "delivered" if !raw.taken => Fact::EventGivenUp((raw.event_id >> 44 & 1023) as u16),
        "merchant" => Fact::Merchant {
            mch_id: raw.mch_id,
            status: match raw.status {
                "Active" => Status::Active,
                "Limited" => Status::Limited,
                "Suspended" | "Dormant" => Status::Shut,
                other => return Err(format!("unknown status {other:?}")),
            },
            limits: raw.limits.ok_or("the record has no limits")?,
        },
        "suspended" | "resumed" => {
            Fact::Suspended { mch_id: raw.mch_id, is: raw.kind == "suspended" }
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
    // Check only free text. One in ten merchant and channel numbers would look like a card number
    // by chance.
    let texts = [&raw.operator, &raw.second, &raw.note, &raw.second_note];
    let card = texts.into_iter().any(|text| looks_like_card(text));
    let Raw { shard, index, term, record, at_us, sequence, account, trace, .. } = raw;
    Ok(Line { shard, index, term, record, at_us, sequence, fact, card, account, trace })
}

/// A payment's state by its name.
fn said(name: &str) -> State {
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
        // A date or an amount may stand before it.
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
    let weigh = |(at, digit): (usize, &u8)| match (at % 2, u32::from(digit - b'0')) {
        (0, digit) => digit,
        (_, digit) => digit * 2 / 10 + digit * 2 % 10,
    };
    let sum: u32 = digits.iter().rev().enumerate().map(weigh).sum();
    sum > 0 && sum.is_multiple_of(10)
}

/// An operator's decision ends the attempt or refund that it concerns.
fn decided<'a>(raw: &Raw<'a>) -> Fact<'a> {
    let (ordinal, moved) = (raw.ordinal, raw.success);
    if raw.refund {
        let ending = if moved { Ending::Succeeded } else { Ending::Declined };
        Fact::RefundEnd { ordinal, ending }
    } else {
        let (amount, gives_back) = (raw.moved, raw.give_back);
        Fact::Decided { attempt: ordinal, moved, amount, gives_back }
    }
}

/// Where lines come from; can be read more than once.
#[derive(Clone, Debug)]
pub enum Source {
    /// Files with the output of `payswitch log dump`.
    File {
        /// Records.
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

    /// Hands every record's line to `take`, with its number from 1.
    pub fn read(
        &self,
        take: &mut dyn FnMut(u64, &str) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.read_lines(false, take)
    }

    /// Hands every frame's line to `take`, with its number from 1.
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
                check_whole(data)?;
                let mut dump = Command::new(payswitch);
                dump.args(["log", "dump"]).args(of_frames.then_some("--frames")).arg(data);
                printed("log dump", &mut dump, data, take)
            }
        }
    }
}

/// Runs the command `name` of `payswitch` about `path`, and hands each line that it prints to
/// `take`.
pub(super) fn printed(
    name: &str,
    command: &mut Command,
    path: &Path,
    take: &mut dyn FnMut(u64, &str) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let payswitch = PathBuf::from(command.get_program());
    let child = apart(command).stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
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

/// The audit proves every acknowledgement by the log, which must therefore
/// reach back to the first payment.
fn check_whole(data: &Path) -> Result<(), Failure> {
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
        let expected = Fact::End { attempt, ending, goes_on: true, said: State::None };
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
        let shut = r#"{"shard":0,"index":1,"term":1,"record":0,"at_us":1,"kind":"shut","mch_id":"M1","out_trade_no":"a|b","signed_ms":0,"until_ms":9}"#;
        let (mch_id, out_trade_no) = ("M1", "a|b");
        let expected = Fact::Shut { mch_id, out_trade_no, signed_ms: 0, until_ms: 9 };
        assert_eq!(parse(shut).unwrap().fact, expected);
        let unread = r#"{"shard":0,"index":1,"term":1,"record":0,"at_us":1,"kind":"doubt","sequence":4,"attempt":1}"#;
        assert_eq!(parse(unread).unwrap().fact, Fact::Other);
        assert!(parse("{").is_err() && parse(r#"{"kind":"end"}"#).is_err());
    }

    #[test]
    fn card_numbers_in_texts_are_noticed_and_other_numbers_are_not() {
        let note = |note: &str| {
            let line = format!(
                r#"{{"shard":0,"index":1,"term":1,"record":0,"at_us":1,"kind":"decided","sequence":2,"ordinal":1,"refund":false,"success":true,"operator":"a","second":"b","note":"{note}"}}"#
            );
            parse(&line).unwrap().card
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
    fn a_log_without_its_beginning_is_no_proof() {
        let data = tempfile::tempdir().unwrap();
        let worker = data.path().join("worker-0");
        std::fs::create_dir(&worker).unwrap();
        assert!(check_whole(data.path()).is_ok());
        let make = |name: &str| std::fs::write(worker.join(name), b"").unwrap();
        ["released", "0000000000000003.wal", "0000000000000002.wal.zst"].into_iter().for_each(make);
        let refused = check_whole(data.path()).unwrap_err();
        let is_named = ["segment 1 ", "keep_mib"].map(|part| refused.message.contains(part));
        assert_eq!(is_named, [true; 2], "{}", refused.message);
        make("0000000000000001.wal.zst");
        assert!(check_whole(data.path()).is_ok(), "it was compressed");
    }

    #[test]
    fn a_decision_ends_what_it_is_about() {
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
