//! The maintenance windows of `payswitch admin channel drain` and `undrain`.

use super::show::{Screen, now_ms, time_in};
use crate::admin::api::{ChannelDrainRequest, Done, MaintenanceWindow, Status};
use crate::admin::client::Client;
use crate::cli::{Exit, Failure};
use books::{Day, Zone};
use clap::Args;
use jiff::SignedDuration;
use jiff::tz::{TimeZone, offset};
use std::io::Write;

/// Providers announce Beijing time, whatever the zone of the operator's host.
const BEIJING: Zone = Zone::Fixed(8 * 60);
const DAY_MS: u64 = 86_400_000;

#[derive(Args, Debug)]
pub(super) struct WindowArgs {
    /// The start of a maintenance window, such as "2027-01-09 23:30", 23:30 or now. Beijing time,
    /// unless it has an offset. Repeat --from and --until for several windows.
    #[arg(long, requires = "until", value_name = "TIME")]
    from: Vec<String>,
    /// Its end. Without a date, the next such time after the start.
    #[arg(long, requires = "from", value_name = "TIME")]
    until: Vec<String>,
    /// Schedule the window on this many consecutive days.
    #[arg(long, requires = "from", value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    nights: Option<u8>,
}

impl WindowArgs {
    /// Returns the maintenance windows, or `None` for an indefinite drain.
    pub(super) fn windows(&self, now_ms: u64) -> Result<Option<Vec<MaintenanceWindow>>, Failure> {
        if self.from.len() != self.until.len() {
            return Err(Failure::new(Exit::Usage, "each --from needs one --until"));
        }
        let mut all = Vec::new();
        for (from, until) in self.from.iter().zip(&self.until) {
            let start = parse(from, now_ms)?;
            let zone = if zone_of(until).is_empty() { zone_of(from) } else { "" };
            let end = parse(&format!("{until}{zone}"), start)?;
            let shifts = (0..self.nights.unwrap_or(1)).map(|night| u64::from(night) * DAY_MS);
            all.extend(
                shifts.map(|ms| MaintenanceWindow { since_ms: start + ms, until_ms: end + ms }),
            );
        }
        Ok((!all.is_empty()).then_some(all))
    }
}

/// The UTC offset that ends a time, if any.
fn zone_of(text: &str) -> &str {
    let clock = text.split_once([':', '：', '点', '时']).unwrap_or_default().1;
    clock.find(['+', '-', 'Z', 'z', 'U']).map_or("", |at| &clock[at..])
}

/// Reads a time as announcements write it. One without a date is the first after `after_ms`.
fn parse(typed: &str, after_ms: u64) -> Result<u64, Failure> {
    let zone = zone_of(typed);
    let text = typed[..typed.len() - zone.len()].replace(['：', '点', '时'], ":");
    let text = text.replace(['日', '分', 'T'], " ");
    let instant = |date: &str, clock: &str| {
        let clock = if clock.ends_with(':') { format!("{clock}00") } else { clock.to_owned() };
        let (clock, shift_ms) = match clock.as_str() {
            "24:00" | "24:00:00" => ("00:00", DAY_MS),
            clock => (clock, 0),
        };
        let time =
            books::parse_time(&format!("{date} {clock}{}", zone.replace("UTC", "Z")), 0, &BEIJING);
        time.ok().map(|time| time.start + shift_ms)
    };
    let time = match text.split_whitespace().collect::<Vec<_>>()[..] {
        ["now"] => Some(after_ms),
        [date, clock] => instant(date, clock),
        [clock] => (-1..=2)
            .filter_map(|days| instant(&Day::of(after_ms).plus(days).to_string(), clock))
            .find(|ms| *ms > after_ms),
        _ => None,
    };
    let expected = "expected a time such as \"2027-01-09 23:30\", 2027年1月9日23:30, 23:30 or now";
    time.ok_or_else(|| Failure::new(Exit::Usage, format!("{typed}: {expected}")))
}

/// The channel's windows that include a time, or `all`.
pub(super) fn find(
    client: &Client,
    channel: u16,
    which: &str,
) -> Result<Vec<MaintenanceWindow>, Failure> {
    let at_ms = (which != "all").then(|| parse(which, now_ms())).transpose()?;
    let status: Status = client.get("/status")?;
    let own = status.channels.iter().filter(|it| it.number == channel);
    let mut found: Vec<_> =
        own.flat_map(|it| &it.maintenance).filter_map(|it| it.window()).collect();
    // Times are shown, and therefore typed, in whole seconds.
    found.retain(|it| at_ms.is_none_or(|ms| it.since_ms / 1000 <= ms / 1000 && ms < it.until_ms));
    if found.is_empty() {
        let text =
            format!("channel {channel} has no such window; see `payswitch admin status --all`");
        return Err(Failure::new(Exit::Failed, text));
    }
    Ok(found)
}

/// Sends the request, and shows how its times were understood.
pub(super) fn send<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    request: &ChannelDrainRequest,
) -> Result<(), Failure> {
    let done: Done = client.post("/v1/channel/drain", request)?;
    let verb = if request.drained { "scheduled" } else { "cancelled" };
    let line = |window| format!("{verb} {}\n", describe(window, now_ms()));
    let lines: String = request.windows.iter().flatten().map(line).collect();
    screen.show(&done, |done| format!("{lines}{}\n", done.done))
}

/// Formats the maintenance windows for `admin status`.
pub(super) fn windows(status: &Status) -> String {
    let all = status.channels.iter().flat_map(|of| of.maintenance.iter().map(|it| (of.number, it)));
    let lines = all.filter_map(|(id, it)| {
        let period = describe(&it.window()?, now_ms());
        Some(format!("channel {id} has maintenance {period}, by {}\n", it.operator))
    });
    lines.collect()
}

fn describe(&MaintenanceWindow { since_ms, until_ms }: &MaintenanceWindow, now_ms: u64) -> String {
    let [from, to] = [since_ms, until_ms].map(|ms| time_in(ms, TimeZone::fixed(offset(8))));
    let (event, at_ms) =
        if now_ms < since_ms { ("starts", since_ms) } else { ("active, ends", until_ms) };
    let wait = SignedDuration::from_mins(at_ms.saturating_sub(now_ms).div_ceil(60_000) as i64);
    format!("from {from} to {to} ({event} in {wait:#})")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2027-01-09 18:00 in Beijing.
    const NOW_MS: u64 = 1_799_488_800_000;

    fn read(from: &[&str], until: &[&str], nights: Option<u8>) -> Option<Vec<MaintenanceWindow>> {
        let [from, until] = [from, until].map(|all| all.iter().map(ToString::to_string).collect());
        WindowArgs { from, until, nights }.windows(NOW_MS).ok().map(Option::unwrap)
    }

    #[test]
    fn times_are_read_as_announcements_write_them() {
        for (from, until) in [
            ("2027-01-09 23:30", "2027-01-10 06:00"),
            ("2027/1/9 23:30:00", "6:00"),
            ("2027年1月9日23：30", "2027年1月10日 6时"),
            ("23点30分", "6点"),
            ("2027-01-09 23:30:00 +08:00", "06:00"),
            ("2027-01-09T15:30:00Z", "22:00"),
            ("15:30 UTC", "06:00+08:00"),
            ("10:30-05:00", "17:00"),
        ] {
            assert_eq!(
                describe(&read(&[from], &[until], None).expect(from)[0], NOW_MS),
                "from 2027-01-09 23:30:00 +08:00 to 2027-01-10 06:00:00 +08:00 (starts in 5h 30m)",
                "{from}"
            );
        }
        for bad in
            ["", "6", "2027-01-09", "1/9 23:30", "2027-02-30 1:00", "24:30", "11:00 pm", "晚上8点"]
        {
            assert_eq!(read(&[bad], &["06:00"], None), None, "{bad}");
        }
    }

    #[test]
    fn several_nights_are_announced_at_once() {
        let all = read(&["now", "2027-01-12 24:00"], &["24:00", "2:00"], Some(2)).unwrap();
        let hours =
            all.iter().map(|it| [it.since_ms, it.until_ms].map(|ms| (ms - NOW_MS) / 3_600_000));
        assert_eq!(Vec::from_iter(hours), [[0, 6], [24, 30], [78, 80], [102, 104]]);
        assert_eq!(read(&["1:00", "3:00"], &["2:00"], None), None);
    }
}
