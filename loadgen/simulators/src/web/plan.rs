//! The fault options that only the HTTPS simulators have.

use super::quota::Quota;
use super::reject::Reject;
use super::server::down::Down;
use crate::faults::Late;
use crate::pending::Slow;
use clap::Args;
use loadgen_common::rng::Stream;
use loadgen_common::units::{SECONDS, parse_percent, whole};

/// IDs of independent random streams. They follow those that all simulators use.
pub(crate) mod stream {
    pub(crate) const SYSTEM_ERROR: u64 = 20;
    pub(crate) const DUPLICATED: u64 = 21;
    pub(crate) const BAD_SIGNATURE: u64 = 22;
    pub(crate) const ABNORMAL: u64 = 23;
    pub(crate) const ABNORMAL_TIMES: u64 = 24;
    pub(crate) const CLOSED: u64 = 25;
    pub(crate) const UNFUNDED: u64 = 26;
    pub(crate) const UNFUNDED_TIMES: u64 = 27;
    pub(crate) const FORGED: u64 = 28;
    pub(crate) const FORGED_KINDS: u64 = 29;
    pub(crate) const CALLBACK_LOST: u64 = 30;
    pub(crate) const CALLBACK_LATE: u64 = 31;
    pub(crate) const CALLBACK_TWICE: u64 = 32;
    pub(crate) const KINDS: u64 = 33;
    pub(crate) const BILL_FAULTS: u64 = 34;
    pub(crate) const REJECTED: u64 = 35;
    pub(crate) const OTHER_SUITE: u64 = 36;
    pub(crate) const QUERY_MISSES: u64 = 70;
    pub(crate) const OLDER_FORMS: u64 = 71;
}

/// The faults to inject into HTTPS services only.
#[derive(Args, Clone, Debug, PartialEq)]
#[command(next_help_heading = "HTTPS providers only")]
pub(crate) struct WebFaults {
    /// An address that fails: ADDRESS:WAY or ADDRESS:WAY:FROM:UNTIL. ADDRESS counts from 1 through
    /// `listen` and `also_listen`, or is `all`. WAY is refuse, hang or 502. May be repeated.
    #[arg(long, value_parser = Down::parse)]
    pub(crate) down: Vec<Down>,
    /// All but UnionPay: requests per second that each account or sub-merchant may send:
    /// charges:N, queries:N or refunds:N. With :ACCOUNT, only that one. May be repeated.
    #[arg(long, value_parser = Quota::parse)]
    pub(crate) quota: Vec<Quota>,
    /// All but UnionPay: requests that are rejected at random and not executed:
    /// all:PERCENT:WAY or charges:PERCENT:WAY. WAY is throttle (as for --quota), an unsigned 429 or
    /// 503, or hang.
    #[arg(long, value_parser = Reject::parse)]
    pub(crate) reject: Option<Reject>,
    /// All but UnionPay: write each valid request to KIND-requests.jsonl, beside the ledger.
    /// Read only at the start.
    #[arg(long)]
    pub(crate) log_requests: bool,
    /// Barcode payments whose payer must confirm, and how long that takes: PERCENT:TIME.
    /// --payers and its variants then apply only to other payments.
    #[arg(long, value_parser = Slow::parse)]
    pub(crate) barcode_payers: Option<Slow>,
    /// Do not simulate payers for payment links, so that you can pay them with `loadgen phone`.
    #[arg(long)]
    pub(crate) manual_payers: bool,
    /// Payments and refunds that are executed but return SYSTEM_ERROR or BANK_ERROR, in percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(crate) system_error: f64,
    /// Payments that reach the provider twice, in percent: the payer is charged once, and the
    /// response is the second one's, ORDERPAID or OUT_TRADE_NO_USED.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(crate) heard_twice: f64,
    /// Alipay, UnionPay and QFPay: the code of barcode payments that are declined at once, such as
    /// ACQ.BUYER_NOT_EXIST or 88. WeChat Pay: the code of recurring charges that fail. It may be one
    /// that no document lists.
    #[arg(long, value_name = "CODE", value_parser = parse_code)]
    pub(crate) decline_code: Option<&'static str>,
    /// Refunds, shares and finishes get this code and are not executed, such as
    /// ACQ.TRADE_SETTLE_ERROR.
    #[arg(long, value_name = "CODE", value_parser = parse_code)]
    pub(crate) follow_up_code: Option<&'static str>,
    /// An account, sub-merchant or card terminal whose payments are all declined. May be repeated.
    #[arg(long, value_name = "ID")]
    pub(crate) blocked: Vec<String>,
    /// UnionPay: accepted barcode payments that no query finds (34) until they are reversed, in
    /// percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(crate) query_misses: f64,
    /// UnionPay: reversals are accepted without effect until their purchase is this old.
    #[arg(long, default_value_t = 0, value_name = "SECONDS")]
    #[arg(value_parser = whole(SECONDS, 0..=u32::MAX))]
    pub(crate) reversal_lag: u32,
    /// Alipay: callbacks in GBK, and refunds that queries report without `refund_status`, in
    /// percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(crate) older_forms: f64,
    /// Alipay: payers cannot sign an agreement without paying, as may be true for new merchants.
    #[arg(long)]
    pub(crate) no_standalone_signing: bool,
    /// Alipay: another reading of its documents on profit sharing. May be repeated.
    #[arg(long, value_name = "READING")]
    pub(crate) sharing: Vec<crate::alipay::Reading>,
    /// Responses whose signature is missing, wrong, old or a probe, in percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(crate) bad_signature: f64,
    /// Refunds that end as ABNORMAL, and how long it takes until the merchant names another
    /// account: PERCENT:TIME.
    #[arg(long, value_parser = Slow::parse)]
    pub(crate) refund_abnormal: Option<Slow>,
    /// Refunds that end as CLOSED: the money stays with the merchant. In percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(crate) refund_closed: f64,
    /// Refunds for which the merchant has no money at first (NOT_ENOUGH), and for how long:
    /// PERCENT:TIME.
    #[arg(long, value_parser = Slow::parse)]
    pub(crate) refund_unfunded: Option<Slow>,
    /// Orders that immediately get a forged callback reporting them as paid, in percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(crate) notice_forged: f64,
    /// Callbacks that do not arrive, in percent of all attempts.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(crate) notice_lost: f64,
    /// Every Nth order gets no callback, not even a retry.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) notice_never: Option<u32>,
    /// WeChat Pay and Alipay: callbacks that are signed with RSA instead of SM2, or the reverse, in
    /// percent. This may happen to an account with keys of both kinds.
    #[arg(long = "notice-other-suite", value_name = "PERCENT", default_value = "0%")]
    #[arg(value_parser = parse_percent)]
    pub(crate) other_suite: f64,
    /// Callbacks that come late: PERCENT:MILLISECONDS.
    #[arg(long, value_parser = Late::parse)]
    pub(crate) notice_late: Option<Late>,
    /// Divide the provider's waiting times by this factor: between retries of a callback (15 s and
    /// more), and between partial refunds of an order (1 min).
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) time_lapse: u32,
    /// Which configured platform certificate signs. Merchants can download it and earlier ones. To
    /// rotate the key while running, raise this in --plan and send SIGHUP.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) platform_certificate: u32,
    /// From this second on the next platform certificate signs.
    #[arg(long, value_name = "SECOND", value_parser = whole(SECONDS, 0..=u64::MAX))]
    pub(crate) rotate_at: Option<u64>,
}

/// Responses hold static codes, and plans are few, so the text is leaked.
pub(crate) fn parse_code(text: &str) -> Result<&'static str, &'static str> {
    match !text.is_empty()
        && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it))
    {
        true => Ok(text.to_owned().leak()),
        false => Err("expected letters, digits, '.', '_' or '-'"),
    }
}

/// Whether a fault with probability `share` occurs for `key` in a random stream.
pub(crate) fn hit(seed: u64, stream: u64, key: u64, share: f64) -> bool {
    share > 0.0 && Stream::new(seed, stream).unit(key) < share
}
