//! The traffic of a peak day: QR orders and barcodes at two wallets over HTTP, with callbacks,
//! webhooks, slow payers, abandoned orders and refunds.
//!
//! `traffic` simulates the merchants, `evidence` reads what the wallets saw, and `figures` counts.
//! `loadgen drill peak-day` adds faults to it, and `loadgen sustain --wallets` holds one rate.

mod evidence;
mod figures;
mod traffic;

pub(crate) use figures::{
    Capacity, Counts, Day, Kill, PhaseFigures, Product, Sample, SampleOutcome, Scope,
};
pub(crate) use traffic::shop::{SaleOutcome, WhileOpen};
pub(crate) use traffic::{SaleStream, Traffic};

use crate::stage::Stage;
use loadgen_cluster::{Deployment, ProviderSetup};
use loadgen_common::Failure;
use loadgen_simulators::web::Kind;
use loadgen_simulators::{alipay, wechatpay};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub(crate) const WALLETS: [&Kind; 2] = [&wechatpay::KIND, &alipay::KIND];
/// A wallet's usual response time, and its mean.
pub(crate) const LATENCY: &str = "uniform:200ms..400ms";
pub(crate) const LATENCY_S: f64 = 0.3;
/// The share of QR orders that nobody pays.
pub(crate) const ABANDONED: &str = "10%";
/// The usual time for which a QR order can be paid.
pub(crate) const ORDER_EXPIRY: Duration = Duration::from_secs(30 * 60);
/// A switch needs this long to detect a change of a provider's capacity.
pub(crate) const LEARNING: Duration = Duration::from_secs(2);

pub(crate) fn wallets() -> Vec<ProviderSetup> {
    wallets_with(&[
        "--payers=uniform:3s..20s",
        "--barcode-payers=10%:uniform:3s..20s",
        "--slow-refunds=50%:uniform:1s..5s",
    ])
}

pub(crate) fn wallets_with(faults: &[&str]) -> Vec<ProviderSetup> {
    let faults = || faults.iter().chain(&["--log-requests"]).map(ToString::to_string).collect();
    WALLETS.map(|kind| ProviderSetup { kind, faults: faults() }).into()
}

/// Restores the default polling plans, which other drills shorten, and gives both wallets QR orders.
pub(crate) fn configure(deployment: &Deployment) -> Result<(), Failure> {
    for key in ["payer_plan_ms = [1000", "refund_plan_ms = [1000", "reverse_after_ms = 15000"] {
        deployment.configure(key, &format!("# {key}"))?;
    }
    deployment.configure("\nany_wallet = true", "\nany_wallet = true\nweights = [50, 50]")
}

/// Sets a wallet's response time, its share of abandoned orders, and any `quota`.
pub(crate) async fn set_wallet(
    stage: &Stage,
    kind: &Kind,
    (latency, abandoned): (&str, &str),
    quota: Option<String>,
) -> Result<(), Failure> {
    let mut faults = vec![format!("--latency={latency}"), format!("--payers-never={abandoned}")];
    faults.extend(quota.map(|quota| format!("--quota={quota}")));
    stage.set_provider_faults(kind, &faults).await
}

/// Unix milliseconds, which the simulators' records use too.
pub(crate) fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}
