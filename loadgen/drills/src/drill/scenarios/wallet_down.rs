//! The drill `wallet-down`: the preferred wallet fails at all its addresses, and the other one must
//! take its QR orders.
//!
//! The generator's plan says what each payment is, and the log says where it went. The judging is
//! pure, and tested beside the code.

use crate::drill::script::{Fault, Script};
use crate::stage::Stage;
use loadgen_audit::Source;
use loadgen_cluster::Channels;
use loadgen_common::{Exit, Failure};
use loadgen_load::drive::Known;
use loadgen_simulators::alipay;
use loadgen_simulators::web::Kind;
use protocol::code::Method;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fmt;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The alarm that must stand during each fault, and how often the sites are asked for it.
const ALARM: &str = "ChannelDown";
const ALARM_POLL: Duration = Duration::from_secs(1);
/// Orders must leave a wallet, and return to it, within this time.
pub(crate) const MOVED_IN_MS: u64 = 15_000;
/// Each site tests a failed wallet with single orders: so many among [`NEIGHBOURS`] at most.
const TESTS_MAX: usize = 3;
const NEIGHBOURS: usize = 12;
/// Orders that never move measure at least this: almost the time between two faults.
pub(crate) const NEVER_MOVED_MS: f64 = 19_000.0;

/// What became of the wallets' payments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Wallets {
    /// QR orders that got no offer; `None`: there were no orders.
    pub(crate) orders_failed: Option<u64>,
    /// Codes of the other wallet that were not paid; `None`: there were none.
    pub(crate) codes_failed: Option<u64>,
    /// Codes that were sent to a wallet whose they are not; `None`: there were none.
    pub(crate) codes_astray: Option<u64>,
    /// The longest time into a fault at which orders still tried the failed wallet, beyond its tests.
    pub(crate) left_ms: Option<u64>,
    /// The longest time after a recovery at which an order still passed it over.
    pub(crate) returned_ms: Option<u64>,
}

impl fmt::Display for Wallets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let told = |ms: Option<u64>| ms.map_or_else(|| "?".to_owned(), |ms| ms.to_string());
        let (left, returned) = (told(self.left_ms), told(self.returned_ms));
        write!(f, "orders were rerouted after {left} ms and returned after {returned} ms")
    }
}

impl Script<'_> {
    /// Lets all addresses of the first service fail in this way.
    pub(crate) async fn wallet_down(&self, way: &str, hold: Duration) -> Result<Fault, Failure> {
        let down = failing(self.stage)?;
        let mut fault = self.begin(0, format!("{}: {way} at all addresses", down.name)).await;
        self.stage.spoil_service(down, &[format!("--down=all:{way}")]).await?;
        let (until, mut alarmed) = (Instant::now() + hold, false);
        while !alarmed && Instant::now() + ALARM_POLL < until {
            tokio::time::sleep(ALARM_POLL).await;
            alarmed = self.is_alarmed().await;
        }
        tokio::time::sleep_until(until.into()).await;
        // Also without an alarm, so that the payments can end for the audit.
        self.stage.spoil_service(down, &[]).await?;
        self.over(&mut fault, "the wallet works again");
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
    match stage.services.as_slice() {
        [(down, _), _] => Ok(down.kind),
        _ => Err(Failure::usage("this drill needs two wallets")),
    }
}

/// A payment as the log has it. One that was refused has no channel.
#[derive(Clone, Debug, Default)]
pub(super) struct Logged {
    /// Unix milliseconds.
    begun_ms: u64,
    /// Of its attempts.
    pub(super) channels: Vec<u16>,
    offered: bool,
    pub(super) paid: bool,
}

/// A line of the log's dump, as far as it matters here.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Line {
    shard: u16,
    sequence: u64,
    at_us: u64,
    kind: String,
    channel: u16,
    out_trade_no: String,
    offer: String,
    order_state: String,
}

/// The payments of site 1's log, by their numbers.
pub(super) fn logged(stage: &Stage) -> Result<HashMap<String, Logged>, Failure> {
    let deployment = &stage.deployment;
    let log = Source::Dump { payswitch: deployment.payswitch.clone(), data: deployment.data(1) };
    let mut all: HashMap<(u16, u64), (String, Logged)> = HashMap::new();
    log.read(&mut |number, text| {
        let line: Line = serde_json::from_str(text).map_err(|error| {
            Failure::environment(format_args!("line {number} of site 1's log: {error}"))
        })?;
        let key = (line.shard, line.sequence);
        if line.kind == "begin" {
            let begun = Logged { begun_ms: line.at_us / 1_000, ..Logged::default() };
            all.insert(key, (line.out_trade_no, begun));
        }
        let Some((_, payment)) = all.get_mut(&key) else { return Ok(()) };
        if matches!(line.kind.as_str(), "begin" | "attempt") {
            payment.channels.push(line.channel);
        }
        payment.offered |= !line.offer.is_empty();
        payment.paid |= line.order_state == "PAID";
        Ok(())
    })?;
    Ok(all.into_values().collect())
}

/// Judges all payments that the generator has sent, once they have ended.
pub(crate) fn judge(stage: &Stage, faults: &[Fault]) -> Result<Wallets, Failure> {
    let logged = logged(stage)?;
    let mut sent = Sent::default();
    for k in stage.session.payments(|known| known != Known::Nothing) {
        let payment = logged.get(stage.plan.out_trade_no(k).as_str()).cloned().unwrap_or_default();
        match stage.plan.method(k) {
            Method::QrCode => sent.orders.push(payment),
            Method::Micropay if stage.plan.is_barcode_of(k, &alipay::KIND) => {
                sent.other_codes.push(payment)
            }
            Method::Micropay => sent.down_codes.push(payment),
            _ => {}
        }
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let unix_ms = |at: Instant| now.saturating_sub(at.elapsed()).as_millis() as u64;
    let spans: Vec<_> = faults.iter().map(|it| (unix_ms(it.at), unix_ms(it.healed))).collect();
    Ok(sent.judge(&spans))
}

/// The payments that concern the wallets.
#[derive(Default)]
struct Sent {
    orders: Vec<Logged>,
    /// Codes of the wallet that fails.
    down_codes: Vec<Logged>,
    other_codes: Vec<Logged>,
}

impl Sent {
    /// `faults` are the start and end of each, in their order, Unix milliseconds.
    fn judge(&self, faults: &[(u64, u64)]) -> Wallets {
        let [down, other] = [0, 1].map(Channels::at);
        let count = |all: &[Logged], is: &dyn Fn(&Logged) -> bool| {
            (!all.is_empty()).then(|| all.iter().filter(|payment| is(payment)).count() as u64)
        };
        let astray = |all, wallet: Channels| {
            count(all, &|code| code.channels.iter().any(|to| *to != wallet.code))
        };
        let astray = astray(&self.down_codes, down).zip(astray(&self.other_codes, other));
        let tries = |order: &Logged| order.channels.contains(&down.order);
        let next = faults.iter().skip(1).map(|fault| fault.0).chain([u64::MAX]);
        let healthy: Vec<_> = faults.iter().map(|fault| fault.1).zip(next).collect();
        Wallets {
            orders_failed: count(&self.orders, &|order| !order.offered),
            codes_failed: count(&self.other_codes, &|code| !code.paid),
            codes_astray: astray.map(|(ours, theirs)| ours + theirs),
            left_ms: self.last_ms(faults, TESTS_MAX, tries),
            returned_ms: self.last_ms(&healthy, 0, |order| !tries(order)),
        }
    }

    /// The longest time into one of the spans at which more than `allowed` neighbours strayed.
    /// `None` if a span has no order behind [`MOVED_IN_MS`], and so proves nothing.
    fn last_ms(
        &self,
        spans: &[(u64, u64)],
        allowed: usize,
        strays: impl Fn(&Logged) -> bool,
    ) -> Option<u64> {
        let mut longest = None;
        for (from, until) in spans {
            let within = self.orders.iter().filter(|it| (*from..*until).contains(&it.begun_ms));
            let into = |order: &Logged| order.begun_ms - from;
            let stray = Vec::from_iter(within.clone().enumerate().filter(|(_, it)| strays(it)));
            let dense =
                stray.windows(allowed + 1).filter(|it| it[allowed].0 - it[0].0 < NEIGHBOURS);
            let last = dense.map(|it| into(it[allowed].1)).max().unwrap_or(0);
            within.map(into).find(|ms| *ms > MOVED_IN_MS)?;
            longest = longest.max(Some(last));
        }
        longest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(second: u64, channels: &[u16]) -> Logged {
        Logged { begun_ms: second * 1_000, channels: channels.to_vec(), offered: true, paid: true }
    }

    #[test]
    fn orders_leave_a_wallet_and_return_in_the_time_of_the_last_one() {
        let channels = |second| match second {
            10..17 | 37 => &[2, 4][..],
            17..37 | 38..43 => &[4],
            _ => &[2],
        };
        let orders = (0..60).map(|second| sent(second, channels(second))).collect();
        let all =
            Sent { orders, down_codes: vec![sent(1, &[3])], other_codes: vec![sent(1, &[5])] };
        let [orders_failed, codes_failed, codes_astray] = [Some(0); 3];
        let (left_ms, returned_ms) = (Some(6_000), Some(2_000));
        let wanted = Wallets { orders_failed, codes_failed, codes_astray, left_ms, returned_ms };
        assert_eq!(all.judge(&[(10_000, 40_000)]), wanted);
        assert_eq!(all.judge(&[(10_000, 70_000)]).returned_ms, None, "no order came after");
    }

    #[test]
    fn refused_payments_have_failed_and_codes_keep_to_their_wallet() {
        let all = Sent {
            orders: vec![Logged::default()],
            down_codes: vec![sent(1, &[3, 5]), Logged::default()],
            other_codes: vec![sent(1, &[3]), Logged::default()],
        };
        let Wallets { orders_failed, codes_failed, codes_astray, .. } = all.judge(&[]);
        assert_eq!([orders_failed, codes_failed, codes_astray], [Some(1), Some(1), Some(2)]);
        assert_eq!(Sent::default().judge(&[(0, 1)]), Wallets::default());
    }
}
