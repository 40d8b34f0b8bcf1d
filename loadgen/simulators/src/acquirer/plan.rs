//! Command-line options for the faults that only the acquirer's host and vault have.

use crate::faults::Late;
use crate::web::plan::parse_code;
use clap::Args;
use loadgen_common::units::parse_percent;

/// The index of each fault's random stream. They follow those of the HTTPS providers.
pub(super) mod stream {
    pub(in super::super) const PARTIAL: u64 = 60;
    pub(in super::super) const HELD: u64 = 61;
    pub(in super::super) const CUT: u64 = 62;
    pub(in super::super) const GARBLED: u64 = 63;
    pub(in super::super) const VAULT_UNKNOWN: u64 = 64;
    pub(in super::super) const VAULT_ERROR: u64 = 65;
    pub(in super::super) const VAULT_LATE: u64 = 66;
    pub(in super::super) const REFUND_DECLINED: u64 = 67;
    pub(in super::super) const BLANKS: u64 = 68;
    pub(in super::super) const REVERSES: u64 = 69;
}

/// The faults to inject into host and vault only.
#[derive(Args, Clone, Debug, PartialEq)]
#[command(next_help_heading = "Acquirer and vault only")]
pub(crate) struct CardFaults {
    /// Purchases of which half the amount is approved (code 10), in percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(super) host_partial: f64,
    /// Purchases that are processed late, so that their reversal can arrive first:
    /// PERCENT:MILLISECONDS.
    #[arg(long, value_parser = Late::parse)]
    pub(super) host_held: Option<Late>,
    /// Responses cut off by a disconnect, in percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(super) host_cut: f64,
    /// Responses that are complete but cannot be decoded, in percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(super) host_garbled: f64,
    /// Refunds that are declined with 46, and whose retries get 94, in percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(super) host_refund_declined: f64,
    /// Responses with blanks in the numeric field 15 (not in BCD), in percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(super) host_blanks: f64,
    /// Approved purchases that the host then reverses with its own 0422, in percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(super) host_reverses: f64,
    /// The response code for retries of a completed reversal or void, such as 12.
    #[arg(long, value_name = "CODE", value_parser = parse_host_code)]
    pub(super) host_repeat_code: Option<&'static str>,
    /// Reversals that find nothing get 00 instead of 25.
    #[arg(long)]
    pub(super) host_confirms_unmatched: bool,
    /// Tokens that the vault does not know, in percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(super) vault_unknown: f64,
    /// Responses of the vault that are errors or malformed, but still contain card data, in
    /// percent.
    #[arg(long, default_value = "0%", value_parser = parse_percent)]
    pub(super) vault_error: f64,
    /// Responses of the vault that come late: PERCENT:MILLISECONDS.
    #[arg(long, value_parser = Late::parse)]
    pub(super) vault_late: Option<Late>,
}

fn parse_host_code(text: &str) -> Result<&'static str, &'static str> {
    if text.len() == 2 { parse_code(text) } else { Err("expected two characters") }
}
