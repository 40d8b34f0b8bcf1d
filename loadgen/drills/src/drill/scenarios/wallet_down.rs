//! The drill `wallet-down`: the preferred wallet fails at all its addresses, and the other one must
//! take its QR orders.
//!
//! The generator's load plan says what each payment is, and the log says where it went. A *trial*
//! is an order that the switch sends to the failed wallet to test whether it has recovered.

use crate::drill::script::{Fault, Script};
use crate::stage::Stage;
use loadgen_audit::Source;
use loadgen_cluster::ChannelIds;
use loadgen_common::{Exit, Failure};
use loadgen_load::drive::KnownState;
use loadgen_simulators::alipay;
use loadgen_simulators::web::Kind;
use protocol::code::Method;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fmt;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The alarm that must be raised during each fault, and how often the sites are polled for it.
const ALARM: &str = "ChannelDown";
const ALARM_POLL: Duration = Duration::from_secs(1);
/// Orders must leave a wallet, and return to it, within this time.
pub(crate) const REROUTE_MAX_MS: u64 = 15_000;
/// At most this many of [`TRIAL_WINDOW`] consecutive orders may be trials of the failed wallet.
const TRIALS_MAX: usize = 3;
const TRIAL_WINDOW: usize = 12;
/// The least time measured if orders are never rerouted: almost the time between two faults.
pub(crate) const NEVER_MOVED_MS: f64 = 19_000.0;

/// What became of the wallets' payments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Rerouting {
    /// QR orders that got no offer; `None`: there were no orders.
    pub(crate) orders_failed: Option<u64>,
    /// Barcodes of the other wallet that were not paid; `None`: there were none.
    pub(crate) codes_failed: Option<u64>,
    /// Barcodes that were sent to the wrong wallet; `None`: there were no barcodes.
    pub(crate) codes_astray: Option<u64>,
    /// The latest time into a fault at which orders, beyond trials, still used the failed wallet.
    pub(crate) left_ms: Option<u64>,
    /// The latest time after a recovery at which an order still skipped that wallet.
    pub(crate) returned_ms: Option<u64>,
}

impl fmt::Display for Rerouting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |ms: Option<u64>| ms.map_or_else(|| "?".to_owned(), |ms| ms.to_string());
        let (left, returned) = (text(self.left_ms), text(self.returned_ms));
        write!(f, "orders were rerouted after {left} ms and returned after {returned} ms")
    }
}

impl Script<'_> {
    /// Makes all addresses of the first provider fail, in this mode of `--down`.
    pub(crate) async fn wallet_down(&self, mode: &str, hold: Duration) -> Result<Fault, Failure> {
        let down = failing(self.stage)?;
        let mut fault = self.begin(0, format!("{}: {mode} at all addresses", down.name)).await;
        self.stage.set_provider_faults(down, &[format!("--down=all:{mode}")]).await?;
        let (until, mut alarmed) = (Instant::now() + hold, false);
        while !alarmed && Instant::now() + ALARM_POLL < until {
            tokio::time::sleep(ALARM_POLL).await;
            alarmed = self.is_alarmed().await;
        }
        tokio::time::sleep_until(until.into()).await;
        // Heal even without an alarm, so that the payments become final for the audit.
        self.stage.set_provider_faults(down, &[]).await?;
        self.end(&mut fault, "the wallet works again");
        if !alarmed {
            let text = format_args!("no site raised {ALARM} within {hold:?} of {}", fault.what);
            return Err(Failure::new(Exit::Missed, text));
        }
        Ok(fault)
    }

    async fn is_alarmed(&self) -> bool {
        let mut alarmed = false;
        for site in self.stage.deployment.sites() {
            let status = self.stage.deployment.status(site).await;
            alarmed |= status.is_some_and(|it| it.alarms.iter().any(|alarm| alarm.name == ALARM));
        }
        alarmed
    }
}

/// The wallet that fails: the first of two.
fn failing(stage: &Stage) -> Result<&'static Kind, Failure> {
    match stage.providers.as_slice() {
        [(down, _), _] => Ok(down.kind),
        _ => Err(Failure::usage("this drill needs two wallets")),
    }
}

/// A payment as the log records it. A rejected payment has no channel.
#[derive(Clone, Debug, Default)]
pub(super) struct LoggedPayment {
    /// Unix milliseconds.
    begun_ms: u64,
    /// The channel ID of each attempt.
    pub(super) channels: Vec<u16>,
    offered: bool,
    pub(super) paid: bool,
}

/// The fields of a dumped log record that this drill needs.
#[derive(Default, Deserialize)]
#[serde(default)]
struct DumpRecord {
    shard: u16,
    sequence: u64,
    at_us: u64,
    kind: String,
    channel: u16,
    out_trade_no: String,
    offer: String,
    order_state: String,
}

/// Returns the payments in site 1's log, by order ID.
pub(super) fn logged(stage: &Stage) -> Result<HashMap<String, LoggedPayment>, Failure> {
    let deployment = &stage.deployment;
    let log = Source::Dump { payswitch: deployment.payswitch.clone(), data: deployment.data(1) };
    let mut all: HashMap<(u16, u64), (String, LoggedPayment)> = HashMap::new();
    log.read(&mut |number, text| {
        let record: DumpRecord = serde_json::from_str(text).map_err(|error| {
            Failure::environment(format_args!("line {number} of site 1's log: {error}"))
        })?;
        let key = (record.shard, record.sequence);
        if record.kind == "begin" {
            let begun =
                LoggedPayment { begun_ms: record.at_us / 1_000, ..LoggedPayment::default() };
            all.insert(key, (record.out_trade_no, begun));
        }
        let Some((_, payment)) = all.get_mut(&key) else { return Ok(()) };
        if matches!(record.kind.as_str(), "begin" | "attempt") {
            payment.channels.push(record.channel);
        }
        payment.offered |= !record.offer.is_empty();
        payment.paid |= record.order_state == "PAID";
        Ok(())
    })?;
    Ok(all.into_values().collect())
}

/// Evaluates all payments that the generator has sent, once they are final.
pub(crate) fn evaluate(stage: &Stage, faults: &[Fault]) -> Result<Rerouting, Failure> {
    let logged = logged(stage)?;
    let mut sent = Sent::default();
    for k in stage.session.payments(|known| known != KnownState::Nothing) {
        let payment = logged.get(stage.plan.out_trade_no(k).as_str()).cloned().unwrap_or_default();
        match stage.plan.method(k) {
            Method::QrCode => sent.orders.push(payment),
            Method::Micropay if stage.plan.is_barcode_of(k, &alipay::KIND) => {
                sent.other_barcodes.push(payment)
            }
            Method::Micropay => sent.down_barcodes.push(payment),
            _ => {}
        }
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let unix_ms = |at: Instant| now.saturating_sub(at.elapsed()).as_millis() as u64;
    let spans: Vec<_> = faults.iter().map(|it| (unix_ms(it.at), unix_ms(it.healed))).collect();
    Ok(sent.evaluate(&spans))
}

/// The payments that concern the wallets.
#[derive(Default)]
struct Sent {
    orders: Vec<LoggedPayment>,
    /// Barcodes of the wallet that fails.
    down_barcodes: Vec<LoggedPayment>,
    other_barcodes: Vec<LoggedPayment>,
}

impl Sent {
    /// `faults` has each fault's start and end in Unix milliseconds, in order.
    fn evaluate(&self, faults: &[(u64, u64)]) -> Rerouting {
        let [down, other] = [0, 1].map(ChannelIds::at);
        let count = |all: &[LoggedPayment], is: &dyn Fn(&LoggedPayment) -> bool| {
            (!all.is_empty()).then(|| all.iter().filter(|payment| is(payment)).count() as u64)
        };
        let misrouted = |all, wallet: ChannelIds| {
            count(all, &|code| code.channels.iter().any(|to| *to != wallet.barcode))
        };
        let misrouted =
            misrouted(&self.down_barcodes, down).zip(misrouted(&self.other_barcodes, other));
        let tries = |order: &LoggedPayment| order.channels.contains(&down.order);
        let next = faults.iter().skip(1).map(|fault| fault.0).chain([u64::MAX]);
        let healthy: Vec<_> = faults.iter().map(|fault| fault.1).zip(next).collect();
        Rerouting {
            orders_failed: count(&self.orders, &|order| !order.offered),
            codes_failed: count(&self.other_barcodes, &|code| !code.paid),
            codes_astray: misrouted.map(|(ours, theirs)| ours + theirs),
            left_ms: self.last_ms(faults, TRIALS_MAX, tries),
            returned_ms: self.last_ms(&healthy, 0, |order| !tries(order)),
        }
    }

    /// Returns the latest time into a span at which more than `allowed` of [`TRIAL_WINDOW`] orders
    /// strayed. `None` if a span has no order after [`REROUTE_MAX_MS`], and so proves nothing.
    fn last_ms(
        &self,
        spans: &[(u64, u64)],
        allowed: usize,
        strays: impl Fn(&LoggedPayment) -> bool,
    ) -> Option<u64> {
        let mut longest = None;
        for (from, until) in spans {
            let within = self.orders.iter().filter(|it| (*from..*until).contains(&it.begun_ms));
            let into = |order: &LoggedPayment| order.begun_ms - from;
            let stray = Vec::from_iter(within.clone().enumerate().filter(|(_, it)| strays(it)));
            let dense =
                stray.windows(allowed + 1).filter(|it| it[allowed].0 - it[0].0 < TRIAL_WINDOW);
            let last = dense.map(|it| into(it[allowed].1)).max().unwrap_or(0);
            within.map(into).find(|ms| *ms > REROUTE_MAX_MS)?;
            longest = longest.max(Some(last));
        }
        longest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(second: u64, channels: &[u16]) -> LoggedPayment {
        LoggedPayment {
            begun_ms: second * 1_000,
            channels: channels.to_vec(),
            offered: true,
            paid: true,
        }
    }

    #[test]
    fn rerouting_is_timed_by_the_last_order_that_strays() {
        let channels = |second| match second {
            10..17 | 37 => &[2, 4][..],
            17..37 | 38..43 => &[4],
            _ => &[2],
        };
        let orders = (0..60).map(|second| sent(second, channels(second))).collect();
        let all = Sent {
            orders,
            down_barcodes: vec![sent(1, &[3])],
            other_barcodes: vec![sent(1, &[5])],
        };
        let [orders_failed, codes_failed, codes_astray] = [Some(0); 3];
        let (left_ms, returned_ms) = (Some(6_000), Some(2_000));
        let wanted = Rerouting { orders_failed, codes_failed, codes_astray, left_ms, returned_ms };
        assert_eq!(all.evaluate(&[(10_000, 40_000)]), wanted);
        assert_eq!(all.evaluate(&[(10_000, 70_000)]).returned_ms, None, "no order came after");
    }

    #[test]
    fn rejected_payments_and_misrouted_barcodes_are_counted() {
        let all = Sent {
            orders: vec![LoggedPayment::default()],
            down_barcodes: vec![sent(1, &[3, 5]), LoggedPayment::default()],
            other_barcodes: vec![sent(1, &[3]), LoggedPayment::default()],
        };
        let Rerouting { orders_failed, codes_failed, codes_astray, .. } = all.evaluate(&[]);
        assert_eq!([orders_failed, codes_failed, codes_astray], [Some(1), Some(1), Some(2)]);
        assert_eq!(Sent::default().evaluate(&[(0, 1)]), Rerouting::default());
    }
}
