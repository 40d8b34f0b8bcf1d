//! The drill `two-acquirers`: one merchant's cards are split over two acquirers, of which the second
//! fails for a while. Then `bills` reconciles both.
//!
//! Each phase waits for a number of requests, so a slow machine measures as many sales.

mod bills;

use super::peak_day::Goal;
use super::{cards, slow_providers, wallet_down};
use crate::drill::action::Sequence;
use crate::drill::catalogue::{self, Drill};
use crate::drill::script::{Fault, POLL, Script};
use crate::drill::targets::Targets;
use crate::stage::Stage;
use loadgen_cluster::{Deployment, SECOND_ACQUIRER};
use loadgen_common::Failure;
use loadgen_load::drive::KnownState;
use loadgen_simulators::acquirer::ledger::{self, BookingKind, Entry};
use loadgen_simulators::acquirer::{KIND, drill_config::OTHER_TERMINAL};
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

pub(crate) const GOALS: &str = "both acquirers complete sales and refunds, sales leave the degraded \
    one and return, both bills match the books, exactly the planted differences are found";
/// The name of each acquirer's simulator and bill, and its channel ID.
const ACQUIRERS: [(&str, u16); 2] = [(KIND.name, 2), (SECOND_ACQUIRER, 3)];
/// The second acquirer books each purchase but reports an error, so its bill has reversals.
const DEGRADED: &str = "--system-error=100%";
/// Each phase, and the percentage of its sales that each acquirer must complete. An even split
/// varies by chance, and a few sales try an unhealthy channel.
const PHASES: [(&str, [f64; 2]); 3] =
    [("healthy", [25.0, 25.0]), ("degraded", [80.0, 0.0]), ("recovered", [25.0, 25.0])];
const PHASE_REQUESTS: u64 = 100;
/// Between phases, traffic must shift within this many samples of the time and size below.
const SAMPLES_MAX: u32 = 20;
const SAMPLE: Duration = Duration::from_millis(500);
const SAMPLE_REQUESTS: u64 = 25;

pub(crate) fn drill() -> Drill {
    let about = [
        "two-acquirers",
        "one merchant's cards are split over two acquirers, and one fails for a while; their bills \
         are reconciled, also with a missing reversal, a duplicate and a wrong amount",
        "completed sales at each acquirer; the findings in each bill",
    ];
    let targets = Targets { two_acquirers: true, ..Targets::default() };
    let base = catalogue::drill(about, Sequence::TwoAcquirers, targets);
    Drill { share: 0.0125, mix: cards::CALM_MIX, ..base }
}

pub(crate) fn configure(deployment: &Deployment) -> Result<(), Failure> {
    // A stall of the machine must not degrade the other acquirer, nor flood the vault's one thread
    // with TLS handshakes.
    deployment.configure("reply_timeout_ms = 2000", "reply_timeout_ms = 5000\nconnections = 4")?;
    bills::configure(deployment)
}

impl Script<'_> {
    /// Returns the fault, and the requests of each of [`PHASES`].
    pub(crate) async fn degrade_acquirer(&self) -> Result<(Fault, [Range<u64>; 3]), Failure> {
        let (stage, length) = (self.stage, self.timing().hold);
        let merchant = &stage.plan.params().merchants[0];
        // With an account of its own at one acquirer, a merchant cannot use the other's default
        // account.
        for (set, account) in [
            (KIND.name.to_owned(), stage.deployment.accounts(&KIND)?.remove(0).1),
            (format!("{}:{SECOND_ACQUIRER}", KIND.name), format!("{OTHER_TERMINAL}/5411")),
        ] {
            stage.retry_admin(1, &["account", merchant, &set, &account]).await?;
        }
        // A new leader would have to detect the fault again.
        stage.deployment.wait_balanced(slow_providers::BALANCED_MAX).await?;
        let healthy = self.requests(PHASE_REQUESTS, length).await;
        let mut fault = self.begin(0, "the second acquirer returns errors").await;
        stage.set_dedicated_faults(SECOND_ACQUIRER, &[DEGRADED.to_owned()]).await?;
        self.wait_for_share(0.0..=0.1).await?;
        let degraded = self.requests(PHASE_REQUESTS, length).await;
        stage.set_dedicated_faults(SECOND_ACQUIRER, &[]).await?;
        self.end(&mut fault, "the second acquirer has recovered");
        self.wait_for_share(0.4..=1.0).await?;
        Ok((fault, [healthy, degraded, self.requests(PHASE_REQUESTS, length).await]))
    }

    /// Waits for at least `count` requests and `time`. Returns their indices in the load.
    async fn requests(&self, count: u64, time: Duration) -> Range<u64> {
        let first = self.stage.session.planned();
        tokio::time::sleep(time).await;
        while self.stage.session.planned() < first + count {
            tokio::time::sleep(POLL).await;
        }
        first..self.stage.session.planned()
    }

    /// Waits until the second acquirer receives this share of the purchases. If it never does, the
    /// next phase misses its goal.
    async fn wait_for_share(&self, share: RangeInclusive<f64>) -> Result<(), Failure> {
        for _ in 0..SAMPLES_MAX {
            let before = bookings(self.stage, BookingKind::Received)?;
            self.requests(SAMPLE_REQUESTS, SAMPLE).await;
            let after = bookings(self.stage, BookingKind::Received)?;
            let [first, second] = [0, 1].map(|at| f64::from(after[at] - before[at]));
            let is_enough = first + second >= SAMPLE_REQUESTS as f64 / 2.0;
            if is_enough && share.contains(&(second / (first + second))) {
                break;
            }
        }
        Ok(())
    }
}

/// Counts one kind of entry in the simulators' ledgers, for each acquirer's account.
fn bookings(stage: &Stage, wanted: BookingKind) -> Result<[u32; 2], Failure> {
    let mut counts = [0; 2];
    ledger::read(&stage.deployment.gateway.channel_ledger_dir, |entry| {
        if let Entry::Booking { did, terms, .. } = entry {
            counts[usize::from(terms.terminal == OTHER_TERMINAL)] += u32::from(did == wanted);
        }
    })?;
    Ok(counts)
}

/// Measures all goals, once every payment is final.
pub(crate) async fn evaluate(stage: &Stage, phases: [Range<u64>; 3]) -> Result<Vec<Goal>, Failure> {
    stage.deployment.wait_booked(1).await?;
    let (logged, mut goals) = (wallet_down::logged(stage)?, Vec::new());
    for ((phase, bounds), requests) in PHASES.into_iter().zip(phases) {
        let mut offered = stage.session.payments(|known| known != KnownState::Nothing);
        offered.retain(|request| requests.contains(request));
        for ((_, channel), bound) in ACQUIRERS.into_iter().zip(bounds).filter(|it| it.1 > 0.0) {
            let sales =
                offered.iter().filter_map(|it| logged.get(stage.plan.out_trade_no(*it).as_str()));
            // A sale that needed a second attempt has not avoided the fault.
            let completed = sales.filter(|it| it.paid && it.channels == [channel]).count();
            let what = format!("{phase}: sales completed at channel {channel} (%)");
            goals.push(at_least(
                what,
                bound,
                100.0 * completed as f64 / offered.len().max(1) as f64,
            ));
        }
    }
    // The acquirers decline nothing but each other's accounts.
    let declined: u32 = bookings(stage, BookingKind::Declined)?.iter().sum();
    goals.push(none("purchases with the other acquirer's account".to_owned(), declined.into()));
    goals.extend(bills::evaluate(&stage.deployment).await?);
    Ok(goals)
}

fn at_least(what: String, bound: f64, value: f64) -> Goal {
    Goal { what, is_minimum: true, bound, value: Some(value) }
}

fn none(what: String, value: f64) -> Goal {
    Goal { what, is_minimum: false, bound: 0.0, value: Some(value) }
}
