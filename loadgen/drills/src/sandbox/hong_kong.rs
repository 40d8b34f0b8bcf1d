//! The bills of the shop in Hong Kong. The switch downloads none from WeChat Pay's global API, so
//! the sandbox makes the CSV file that a user would convert from the provider's statement.

use super::WALLETS;
use loadgen_cluster::{ChannelIds, Deployment};
use loadgen_common::Failure;
use loadgen_simulators::web::bill::fee;
use loadgen_simulators::web::entry::{Entry, Op, State};
use loadgen_simulators::web::{ledger, time};
use loadgen_simulators::wechatpay;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;

pub(super) const CURRENCY: &str = "HKD";
/// The channels of the global API. Their IDs follow that of the recurring charges.
pub(super) const CHANNELS: ChannelIds = ChannelIds::at(WALLETS.len() + 1);
const BILLS: &str = "wechathk";

/// The day in Hong Kong and Beijing, such as `2027-01-01`.
fn day_of(at_ms: u64) -> String {
    time::plain(at_ms)[..10].to_owned()
}

/// Makes the sites expect a bill for each day from that of `first_ms`.
pub(super) fn expect_bills(deployment: &Deployment, first_ms: u64) -> Result<(), Failure> {
    let (ChannelIds { order, barcode }, from) = (CHANNELS, day_of(first_ms));
    let entry = format!(
        "\n[[bills]]\nname = \"{BILLS}\"\nchannels = [{order}, {barcode}]\n\
         currencies = [\"{CURRENCY}\"]\nfrom = \"{from}\"\nclearing_days = 0\n\
         time_zone = \"+08:00\"\n\n[notices]"
    );
    deployment.configure("\n[notices]", &entry)
}

/// Writes the bill of the day of `at_ms`, and returns the arguments that reconcile it.
pub(super) fn write_bill(deployment: &Deployment, at_ms: u64) -> Result<[String; 4], Failure> {
    let (day, mut latest) = (day_of(at_ms), BTreeMap::new());
    let dir = deployment.file("data/channel");
    ledger::lines(&dir, wechatpay::KIND.name, |it: Entry<IgnoredAny>| {
        let moves_money = matches!(it.did, Op::Charge | Op::Cancel | Op::Refund);
        if moves_money && it.currency.as_deref() == Some(CURRENCY) {
            latest.insert((it.out_trade_no.clone(), it.out_refund_no.clone()), it);
        }
    })?;
    let mut text = "kind,id,amount,currency,fee,time\n".to_owned();
    for it in latest.values().filter(|it| it.state == State::Success && day_of(it.at_ms) == day) {
        let (kind, id, fee) = match &it.out_refund_no {
            Some(id) => ("refund", id, -fee(it.amount)),
            None => ("charge", &it.out_trade_no, fee(it.amount)),
        };
        text += &format!("{kind},{id},{},{CURRENCY},{fee},{}\n", it.amount, time::plain(it.at_ms));
    }
    let file = format!("{BILLS}-{day}.csv");
    deployment.write(&file, &text)?;
    Ok([
        "--service=csv".to_owned(),
        format!("--account={BILLS}{CURRENCY}"),
        format!("--day={day}"),
        format!("--bill={}", deployment.file(&file).display()),
    ])
}
