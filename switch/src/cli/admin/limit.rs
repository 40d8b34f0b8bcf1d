//! `payswitch admin limit set`: changes a merchant's limits, permanently or temporarily.

use super::Failure;
use super::show::Screen;
use crate::admin::api::{LimitDone, LimitRequest};
use crate::admin::client::Client;
use crate::cli::duration::duration_ms;
use crate::cli::print_err;
use clap::Args;
use std::io::Write;

#[derive(Args, Debug)]
#[group(id = "limit", required = true, multiple = true)]
struct Limits {
    /// Payments per minute; 0 blocks all.
    #[arg(long, value_name = "N")]
    pay_per_minute: Option<u32>,
    /// Queries per minute; 0 blocks all.
    #[arg(long, value_name = "N")]
    query_per_minute: Option<u32>,
    /// Refunds, shares and reversals of paid payments per minute; 0 blocks all.
    #[arg(long, value_name = "N")]
    refund_per_minute: Option<u32>,
    /// Requests allowed in a burst before the rate limits apply.
    #[arg(long, value_name = "N")]
    burst: Option<u32>,
    /// Maximum sum of payments per day and currency, in minor units; 0: no limit.
    #[arg(long, value_name = "AMOUNT", value_parser = minor_units)]
    daily_cap: Option<i64>,
    /// Largest single payment, in minor units; 0: no limit.
    #[arg(long, value_name = "AMOUNT", value_parser = minor_units)]
    single_max: Option<i64>,
    /// Require a second signature for payments of at least this amount; 0: never.
    #[arg(long, value_name = "AMOUNT", value_parser = minor_units)]
    second_signature_from: Option<i64>,
    /// First reset the amount limits of --currency to the merchant's general ones.
    #[arg(long, requires = "currency")]
    forget: bool,
    /// The merchant's time zone, such as +08:00. Daily limits reset at its midnight.
    #[arg(long, value_name = "HH:MM", allow_hyphen_values = true)]
    utc_offset: Option<String>,
}

#[derive(Args, Debug)]
pub(super) struct LimitArgs {
    /// Merchant.
    mch: String,
    #[command(flatten)]
    limits: Limits,
    /// The currency that the amounts apply to. Default: every currency without limits of its own.
    #[arg(long, value_name = "CODE")]
    currency: Option<String>,
    /// Restore the previous limits at this time, in Unix milliseconds.
    #[arg(long, default_value_t = 0, value_name = "MS")]
    until_ms: u64,
    /// Restore the previous limits after this duration, such as 90m, 2h or 3d.
    #[arg(long = "for", value_name = "DURATION", value_parser = duration_ms)]
    #[arg(conflicts_with = "until_ms")]
    for_ms: Option<u64>,
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    args: LimitArgs,
) -> Result<(), Failure> {
    let response: LimitDone = client.post("/v1/limit", &args.request())?;
    screen.show(&response, |response| format!("{}\n", response.done))?;
    if let Some(warning) = response.warning {
        print_err(format_args!("warning: {warning}"));
    }
    Ok(())
}

pub(super) fn minor_units(text: &str) -> Result<i64, &'static str> {
    text.parse().map_err(|_| "expected a whole number of minor units, such as 1250 for 12.50")
}

impl LimitArgs {
    fn request(self) -> LimitRequest {
        LimitRequest {
            mch: self.mch,
            for_ms: self.for_ms,
            until_ms: self.until_ms,
            pay_per_minute: self.limits.pay_per_minute,
            query_per_minute: self.limits.query_per_minute,
            refund_per_minute: self.limits.refund_per_minute,
            burst: self.limits.burst,
            daily_cap: self.limits.daily_cap,
            single_max: self.limits.single_max,
            second_signature_from: self.limits.second_signature_from,
            currency: self.currency,
            forget: self.limits.forget,
            utc_offset: self.limits.utc_offset,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::merchant::Limits;
    use clap::Parser;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        args: LimitArgs,
    }

    fn request(options: &str) -> Option<LimitRequest> {
        let args = ["set", "M1"].into_iter().chain(options.split(' '));
        Command::try_parse_from(args).ok().map(|command| command.args.request())
    }

    #[test]
    fn a_change_ends_after_a_duration_or_at_a_time() {
        let cases = [
            ("", Some(0)),
            (" --until-ms 7", Some(7)),
            (" --for 2h", Some(7_201_000)),
            (" --for 1h30m", Some(5_401_000)),
            (" --for 3d", Some(259_201_000)),
            (" --for 2", None),
            (" --for 0s", None),
            (" --for=-2h", None),
            (" --for 1mo", None),
            (" --for 2h --until-ms 7", None),
        ];
        for (options, until_ms) in cases {
            let request = request(&format!("--burst 3{options}"));
            assert_eq!(request.map(|request| request.end_ms(1_000)), until_ms, "{options}");
        }
    }

    #[test]
    fn a_burst_above_a_minute_of_a_new_rate_is_warned_of() {
        let known = Limits {
            pay_per_minute: 100,
            query_per_minute: 300,
            refund_per_minute: 50,
            burst: 1_000,
            ..Limits::default()
        };
        let cases = [
            (
                "--pay-per-minute 60",
                Some("1000 payments are allowed at once before the limit of 60"),
            ),
            ("--pay-per-minute 60 --query-per-minute 9", Some("a burst of 9 or less")),
            ("--burst 51", Some("51 refunds are allowed")),
            ("--pay-per-minute 60 --burst 50", None),
            ("--pay-per-minute 1000", None),
            ("--pay-per-minute 0", None),
            ("--daily-cap 5", None),
        ];
        for (options, expected) in cases {
            let warning = request(options).unwrap().burst_warning(&known);
            assert_eq!(warning.is_some(), expected.is_some(), "{options}: {warning:?}");
            assert!(
                warning.unwrap_or_default().contains(expected.unwrap_or_default()),
                "{options}"
            );
        }
    }
}
