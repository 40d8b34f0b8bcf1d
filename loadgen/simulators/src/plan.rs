//! The fault plan: the faults that a simulator injects, as options on the command line or in a
//! file.

use super::acquirer::CardFaults;
use super::faults::{Distribution, Faults, Late, Outage};
use super::pending::Slow;
use super::qfpay::QfPayFaults;
use super::web::bill::BillFaults;
use super::web::plan::WebFaults;
use super::wechatpay::WechatFaults;
use clap::{Args, Parser};
use loadgen_common::Failure;
use loadgen_common::units::parse_percent;
use std::path::Path;

/// The faults to inject.
#[derive(Args, Clone, Debug)]
pub struct FaultArgs {
    /// How long a response takes: none, 2ms, uniform:1ms..5ms, exp:3ms (to about 1 ms).
    #[arg(long, default_value = "none", value_parser = Distribution::parse)]
    pub(crate) latency: Distribution,
    /// How many requests are worked on at once, each for its --latency. The others queue, and are
    /// worked on even if their callers have left. By default, nothing queues.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) workers: Option<u32>,
    /// Charges that are declined, in percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(crate) decline: f64,
    /// Requests lost before they are processed, in percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(crate) drop_request: f64,
    /// Responses lost after the request was processed, in percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(crate) drop_reply: f64,
    /// Delayed responses: PERCENT:MILLISECONDS.
    #[arg(long, value_parser = Late::parse)]
    pub(crate) late: Option<Late>,
    /// Responses that are delayed and arrive out of order: PERCENT:TIME, with TIME as for
    /// --latency. They report the state at the time of the request.
    #[arg(long, value_parser = Slow::parse)]
    pub(crate) stragglers: Option<Slow>,
    /// Responses sent twice, in percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(crate) duplicate: f64,
    /// Charge responses with a wrong amount, in percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(crate) wrong_amount: f64,
    /// The native channel executes charges of exactly this amount, in minor units, but never
    /// reports them. Only operators can resolve such a payment.
    #[arg(long, value_name = "AMOUNT")]
    pub(crate) mute_amount: Option<i64>,
    /// No response at all from second FROM to UNTIL: FROM:UNTIL.
    #[arg(long, value_parser = Outage::parse)]
    pub(crate) outage: Option<Outage>,
    /// Everything rejected as unavailable from second FROM to UNTIL: FROM:UNTIL.
    #[arg(long, value_parser = Outage::parse)]
    pub(crate) unavailable: Option<Outage>,
    /// Payers who must act before they are charged, and how long they take: PERCENT:TIME, with TIME
    /// as for --latency, or TIME for all. A payer who has not acted by the payment's time_expire is
    /// not charged.
    #[arg(long, visible_alias = "payer-after", value_parser = Slow::parse)]
    pub(crate) payers: Option<Slow>,
    /// Of --payers, how many act in the last half second before time_expire, in percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(crate) payers_last: f64,
    /// Of --payers, how many never act, in percent.
    #[arg(
        long,
        visible_alias = "payer-never",
        requires = "payers",
        default_value = "0%",
        value_parser = parse_percent
    )]
    pub(crate) payers_never: f64,
    /// Refunds that are pending at first, and for how long: PERCENT:TIME.
    #[arg(long, value_parser = Slow::parse)]
    pub(crate) slow_refunds: Option<Slow>,
    /// Charges whose refunds are paid without validation, in percent: even if the charge is
    /// reversed, unknown or too small. WeChat Pay still needs the order to exist.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(crate) unchecked_refunds: f64,
    /// Maximum operations per second; more are rejected as unavailable.
    #[arg(long)]
    pub(crate) rate_limit: Option<u64>,
    /// For the sandbox: some amounts select a payment's outcome at wallets and the acquirer.
    #[arg(long, hide = true)]
    pub(crate) test_values: bool,
    #[command(flatten)]
    pub(crate) web: WebFaults,
    #[command(flatten)]
    pub(crate) bills: BillFaults,
    #[command(flatten)]
    pub(crate) qfpay: QfPayFaults,
    #[command(flatten)]
    pub(crate) wechat: WechatFaults,
    #[command(flatten)]
    pub(crate) cards: CardFaults,
}

/// A plan of faults as it stands in a file.
#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct PlanFile {
    #[command(flatten)]
    faults: FaultArgs,
}

/// The maximum size of a plan file, in bytes.
const PLAN_MAX: u64 = 64 << 10;

impl FaultArgs {
    /// Parses a plan: command-line options, ignoring lines that begin with `#`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let lines = text.lines().map(str::trim);
        let options = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        PlanFile::try_parse_from(options.flat_map(str::split_whitespace))
            .map(|plan| plan.faults)
            .map_err(|error| {
                let text = error.to_string();
                // The first paragraph: a missing argument is named on its second line.
                let lines = text.lines().map(str::trim).take_while(|line| !line.is_empty());
                lines.collect::<Vec<_>>().join(" ").trim_start_matches("error: ").to_owned()
            })
    }

    pub(super) fn load(path: &Path) -> Result<Self, Failure> {
        let failed = |reason: &dyn std::fmt::Display| {
            Failure::usage(format_args!("plan {}: {reason}", path.display()))
        };
        let size = std::fs::metadata(path).map_err(|error| failed(&error))?.len();
        if size > PLAN_MAX {
            return Err(failed(&format_args!("larger than {PLAN_MAX} bytes")));
        }
        let text = std::fs::read_to_string(path).map_err(|error| failed(&error))?;
        Self::parse(&text).map_err(|reason| failed(&reason))
    }

    pub(super) fn faults(&self, seed: u64) -> Faults {
        Faults {
            seed,
            latency: self.latency,
            workers: self.workers,
            decline: self.decline,
            drop_request: self.drop_request,
            drop_reply: self.drop_reply,
            late: self.late,
            stragglers: self.stragglers,
            duplicate: self.duplicate,
            wrong_amount: self.wrong_amount,
            mute_amount: self.mute_amount,
            outage: self.outage,
            unavailable: self.unavailable,
            payers: self.payers,
            payers_last: self.payers_last,
            payers_never: self.payers_never,
            slow_refunds: self.slow_refunds,
            unchecked_refunds: self.unchecked_refunds,
            rate_limit: self.rate_limit,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_file_is_parsed_as_options_and_errors_fit_one_line() {
        let plan = "# slow\n--latency=2ms\n\n--late=1%:300\n--outage=0:5\n--payers=9%:1s\n";
        let faults = FaultArgs::parse(plan).unwrap().faults(7);
        assert_eq!((faults.seed, faults.latency), (7, Distribution::Constant(2_000_000)));
        assert_eq!(faults.late, Late::parse("1%:300").ok());
        assert_eq!(faults.payers, Slow::parse("9%:1s").ok());
        assert_eq!(FaultArgs::parse("").unwrap().faults(1), Faults::none());
        let plan = FaultArgs::parse("--payer-after=5s\n--payer-never=10%").unwrap().faults(1);
        assert_eq!((plan.payers, plan.payers_never), (Slow::parse("100%:5s").ok(), 0.1));
        let missing = FaultArgs::parse("--payer-never=10%").unwrap_err();
        assert!(missing.ends_with("not provided: --payers <PAYERS>"), "{missing}");
        for bad in ["--latency=soon", "--colour=1", "--drop-reply=101%", "no"] {
            let reason = FaultArgs::parse(bad).err().unwrap();
            assert!(!reason.contains('\n') && !reason.is_empty(), "{reason}");
        }
    }
}
