//! Custom drills. A *plan* is a TOML file with load phases, timed faults and goals. The parser
//! reports every mistake, one line each.

use super::action::{Action, PlannedFault, Resource, Sequence, Target};
use super::catalogue::Drill;
use super::preparation::Preparation;
use super::script::LEAD_IN;
use super::targets::Targets;
use crate::stage::MIX;
use loadgen_cluster::Provider;
use loadgen_common::Failure;
use loadgen_common::config::SITES_MAX;
use loadgen_simulators::FaultArgs;
use std::path::Path;
use std::time::Duration;
use toml::{Table, Value};

/// Largest plan, bytes.
const FILE_MAX: u64 = 256 << 10;
/// Longest load.
const LENGTH_MAX_S: f64 = 480.0;
/// Default duration of a fault.
const HOLD_S: f64 = 2.0;
/// Most phases, and most faults.
const ENTRIES_MAX: usize = 100;
const NAMES: &str = "kill, kill-in-recovery, pause, drain, restart, isolate, one-way, wan, \
                     slow-disk, fsync-error, full-disk, clock-step, torn-tail, damaged-middle, \
                     rotate-certificates, expire-certificate, channel, channel-flap, \
                     wrong-amounts, reconnects, transfers, cut-provider, cut-link, slow-site, \
                     flap-site";

#[derive(Debug)]
pub(super) struct PlanFile {
    pub(super) drill: Drill,
    pub(super) sites: u8,
    /// Requests per second where the phases' factor is 1.
    pub(super) rate: f64,
}

impl PlanFile {
    pub(super) fn load(path: &Path) -> Result<Self, Failure> {
        let failed = |reason: &dyn std::fmt::Display| {
            Failure::usage(format_args!("cannot read {}: {reason}", path.display()))
        };
        let size = std::fs::metadata(path).map_err(|error| failed(&error))?.len();
        if size > FILE_MAX {
            return Err(failed(&format_args!("larger than {FILE_MAX} bytes")));
        }
        let text = std::fs::read_to_string(path).map_err(|error| failed(&error))?;
        Self::parse(&text).map_err(|mistakes| {
            let name = path.display();
            let lines: Vec<String> =
                mistakes.iter().map(|mistake| format!("{name}: {mistake}")).collect();
            Failure::usage(lines.join("\n"))
        })
    }

    /// Parses a plan, or returns all its mistakes.
    fn parse(text: &str) -> Result<Self, Vec<String>> {
        let table: Table = text.parse().map_err(|error: toml::de::Error| {
            let line = error.span().map_or(0, |span| {
                text.get(..span.start).map_or(0, |before| before.matches('\n').count() + 1)
            });
            vec![format!("line {line}: {}", error.message())]
        })?;
        let mut mistakes = Vec::new();
        let mut file = Reader { prefix: String::new(), table, mistakes: &mut mistakes };
        let name = file.text("name").unwrap_or_else(|| "plan".to_owned());
        let about = file.text("about").unwrap_or_else(|| "a custom plan".to_owned());
        let sites = file.number("sites", 3.0, f64::from(SITES_MAX)).unwrap_or(3.0) as u8;
        let rate = file.number("rate", 50.0, 200_000.0).unwrap_or(2_000.0);
        let expire = file.number("expire", 1.0, 86_400.0).map(Duration::from_secs_f64);
        let channel = file.strings("channel").unwrap_or_default();
        file.check_faults(&channel);
        let (phases, faults, goals) =
            (file.entries("phases"), file.entries("faults"), file.table("goals"));
        file.reject_unknown();
        let (shape, length) = phases_of(phases, &mut mistakes);
        let faults = faults_of(faults, sites, length, &mut mistakes);
        let targets = goals_of(goals, &mut mistakes);
        if !mistakes.is_empty() {
            return Err(mistakes);
        }
        let length = Duration::from_secs_f64(length);
        let sequence = Sequence::Planned { faults, length, shape };
        if sequence.sites_lost() > 1 {
            return Err(vec![
                "damaged-middle: allowed at most once, because there is one spare site".to_owned(),
            ]);
        }
        let needs = sequence.needs();
        let drill = Drill {
            name,
            about,
            measures: "",
            sequence,
            needs,
            channel,
            share: 1.0,
            targets,
            preparation: Preparation::Nothing,
            mix: MIX,
            expire,
        };
        Ok(Self { drill, sites, rate })
    }
}

/// Removes keys from a table as it reads them. Any key left over is a mistake.
struct Reader<'a> {
    /// The prefix for a key in an error message.
    prefix: String,
    table: Table,
    mistakes: &'a mut Vec<String>,
}

impl Reader<'_> {
    fn mistake(&mut self, text: impl std::fmt::Display) {
        self.mistakes.push(format!("{}{text}", self.prefix));
    }

    fn number(&mut self, key: &str, low: f64, high: f64) -> Option<f64> {
        let value = match self.table.remove(key)? {
            Value::Integer(value) => value as f64,
            Value::Float(value) => value,
            _ => f64::NAN,
        };
        if !(low..=high).contains(&value) {
            self.mistake(format_args!("{key}: expected a number from {low} to {high}"));
            return None;
        }
        Some(value)
    }

    fn text(&mut self, key: &str) -> Option<String> {
        match self.table.remove(key)? {
            Value::String(text) if !text.is_empty() && text.len() <= 200 => Some(text),
            _ => {
                self.mistake(format_args!("{key}: expected a string of 1 to 200 bytes"));
                None
            }
        }
    }

    fn flag(&mut self, key: &str) -> Option<bool> {
        let value = self.table.remove(key)?.as_bool();
        if value.is_none() {
            self.mistake(format_args!("{key}: expected true or false"));
        }
        value
    }

    fn strings(&mut self, key: &str) -> Option<Vec<String>> {
        let value = self.table.remove(key)?;
        let string = |value: &Value| value.as_str().map(str::to_owned);
        let items = value.as_array().map(|all| all.iter().map(string).collect::<Option<Vec<_>>>());
        match items.flatten() {
            Some(items) if items.len() <= ENTRIES_MAX => Some(items),
            _ => {
                self.mistake(format_args!("{key}: expected a list of strings"));
                None
            }
        }
    }

    fn entries(&mut self, key: &str) -> Vec<Table> {
        let Some(value) = self.table.remove(key) else { return Vec::new() };
        let table = |value: Value| match value {
            Value::Table(table) => Some(table),
            _ => None,
        };
        let entries = match value {
            Value::Array(all) => all.into_iter().map(table).collect::<Option<Vec<_>>>(),
            _ => None,
        };
        match entries {
            Some(entries) if entries.len() <= ENTRIES_MAX => entries,
            _ => {
                self.mistake(format_args!(
                    "{key}: expected at most {ENTRIES_MAX} [[{key}]] entries"
                ));
                Vec::new()
            }
        }
    }

    fn table(&mut self, key: &str) -> Table {
        match self.table.remove(key) {
            Some(Value::Table(table)) => table,
            None => Table::new(),
            Some(_) => {
                self.mistake(format_args!("{key}: expected a table, [{key}]"));
                Table::new()
            }
        }
    }

    fn check_faults(&mut self, options: &[String]) {
        if let Err(reason) = FaultArgs::parse(&options.join("\n")) {
            self.mistake(format_args!("channel: {reason}"));
        }
    }

    fn reject_unknown(mut self) {
        for key in std::mem::take(&mut self.table).keys() {
            self.mistake(format_args!("{key}: unknown key"));
        }
    }
}

/// The load's shape and length in seconds.
fn phases_of(phases: Vec<Table>, mistakes: &mut Vec<String>) -> (String, f64) {
    if phases.is_empty() {
        mistakes
            .push("no [[phases]]: add at least one, to set the load and its duration".to_owned());
    }
    let (mut steps, mut at) = (Vec::new(), 0.0);
    for (index, table) in phases.into_iter().enumerate() {
        let prefix = format!("phase {}: ", index + 1);
        let mut phase = Reader { prefix, table, mistakes };
        let load = phase.number("load", 0.001, 100.0).unwrap_or(1.0);
        if !phase.table.contains_key("seconds") {
            phase.mistake("seconds: the phase's duration is required");
        }
        let seconds = phase.number("seconds", 0.1, LENGTH_MAX_S).unwrap_or(0.0);
        phase.reject_unknown();
        steps.push(format!("{at}={load}"));
        at += seconds;
    }
    if at > LENGTH_MAX_S {
        mistakes.push(format!("phases: {at} s in total, but the limit is {LENGTH_MAX_S}"));
    }
    (format!("poisson+step:{}", steps.join(",")), at)
}

fn faults_of(
    faults: Vec<Table>,
    sites: u8,
    length_s: f64,
    mistakes: &mut Vec<String>,
) -> Vec<PlannedFault> {
    let mut planned: Vec<PlannedFault> = Vec::new();
    for (index, table) in faults.into_iter().enumerate() {
        let prefix = format!("fault {}: ", index + 1);
        let mut fault = Reader { prefix, table, mistakes };
        let lead = LEAD_IN.as_secs_f64();
        if !fault.table.contains_key("at") {
            fault.mistake("at: the start time in seconds is required");
        }
        let at = fault.number("at", lead, LENGTH_MAX_S).unwrap_or(lead);
        let given = fault.number("hold", 0.1, LENGTH_MAX_S);
        let action = action_of(&mut fault);
        let min = action.as_ref().map_or(0.0, |action| action.min_hold().as_secs_f64());
        let hold = given.unwrap_or(HOLD_S.max(min));
        if hold < min {
            fault.mistake(format_args!("hold: must be at least {min} s for this fault"));
        }
        if length_s > 0.0 && at + hold > length_s {
            let end = at + hold;
            fault.mistake(format_args!(
                "it ends at second {end}, after the last phase ends at {length_s}"
            ));
        }
        let target = target_of(&mut fault, action.as_ref(), sites);
        fault.reject_unknown();
        let seconds = Duration::from_secs_f64;
        planned.extend(action.map(|action| PlannedFault {
            at: seconds(at),
            hold: seconds(hold),
            target,
            action,
        }));
    }
    check_overlaps(&planned, mistakes);
    planned
}

fn target_of(fault: &mut Reader<'_>, action: Option<&Action>, sites: u8) -> Target {
    let given = fault.table.contains_key("site");
    let site = fault.number("site", 1.0, f64::from(sites));
    if given && action.is_some_and(|action| !action.hits_a_site()) {
        fault.mistake("site: does not apply to this fault");
    }
    match site {
        Some(site) if site.fract() == 0.0 => Target::Site(site as u8),
        Some(_) => {
            fault.mistake(format_args!("site: expected a whole number from 1 to {sites}"));
            Target::Random
        }
        None => Target::Random,
    }
}

fn action_of(fault: &mut Reader<'_>) -> Option<Action> {
    let Some(what) = fault.text("what") else {
        fault.mistake(format_args!("what: expected one of {NAMES}"));
        return None;
    };
    let action = match what.as_str() {
        "kill" => Action::Kill,
        "kill-in-recovery" => Action::KillInRecovery,
        "pause" => Action::Pause,
        "drain" => Action::Drain,
        "restart" => Action::Restart,
        "isolate" => Action::Isolate,
        "one-way" => Action::OneWay,
        "wan" => return relay_setting(fault, "wan").map(Action::Wan),
        "slow-site" => return relay_setting(fault, "slow-site").map(Action::SlowSite),
        "cut-provider" => Action::CutProvider(Provider::Native),
        "cut-link" => Action::CutLink,
        "flap-site" => Action::FlapSite,
        "slow-disk" => Action::SlowDisk,
        "fsync-error" => Action::SyncError,
        "full-disk" => Action::FullDisk,
        "clock-step" => {
            let seconds = fault.number("seconds", -1e6, 1e6);
            Action::ClockStep(seconds.unwrap_or(240.0) as i64)
        }
        "torn-tail" => Action::TornTail,
        "damaged-middle" => Action::DamagedMiddle,
        "rotate-certificates" => Action::Rotate,
        "expire-certificate" => Action::Expire,
        "channel" => {
            let options = fault.strings("faults").unwrap_or_default();
            if options.is_empty() {
                fault.mistake("faults: expected a list of `loadgen channel` options");
            }
            fault.check_faults(&options);
            Action::Channel(options)
        }
        "channel-flap" => Action::Flap,
        "wrong-amounts" => {
            let percent = fault.number("percent", 0.01, 5.0).unwrap_or(0.5);
            Action::WrongAmount(format!("{percent}%"))
        }
        "reconnects" => Action::Reconnect,
        "transfers" => Action::Transfers,
        other => {
            fault.mistake(format_args!("what: {other:?} is not one of {NAMES}"));
            return None;
        }
    };
    Some(action)
}

/// Delay and loss, in the relay's syntax.
fn relay_setting(fault: &mut Reader<'_>, what: &str) -> Option<String> {
    let delay = fault.number("delay_ms", 0.0, 10_000.0);
    let jitter = fault.number("jitter_ms", 0.0, 10_000.0);
    let loss = fault.number("loss_percent", 0.0, 100.0);
    let parts = [
        delay.map(|ms| format!("delay={ms}ms")),
        jitter.map(|ms| format!("jitter={ms}ms")),
        loss.map(|percent| format!("loss={percent}%")),
    ];
    let line: Vec<String> = parts.into_iter().flatten().collect();
    if line.is_empty() {
        fault.mistake(format_args!("{what}: set delay_ms, jitter_ms or loss_percent"));
        return None;
    }
    Some(line.join(" "))
}

/// One site cannot have two faults at a time, nor can the network or the channel.
fn check_overlaps(planned: &[PlannedFault], mistakes: &mut Vec<String>) {
    for (at, one) in planned.iter().enumerate() {
        for (later, other) in planned.iter().enumerate().skip(at + 1) {
            let apart = one.at + one.hold <= other.at || other.at + other.hold <= one.at;
            if !apart && conflict(one, other) {
                let (one, other) = (at + 1, later + 1);
                mistakes.push(format!("faults {one} and {other} overlap on the same target"));
            }
        }
    }
}

/// Whether two faults share a site, the network or the channel. A random target is not known yet;
/// if it collides at run time, the later fault waits.
fn conflict(one: &PlannedFault, other: &PlannedFault) -> bool {
    let site = |fault: &PlannedFault| match fault.target {
        Target::Site(site) if fault.action.hits_a_site() => Some(site),
        _ => None,
    };
    let every_site = |fault: &PlannedFault| fault.action.resource() == Some(Resource::Sites);
    let (resources, sites) =
        ([one, other].map(|fault| fault.action.resource()), [one, other].map(site));
    resources[0].is_some() && resources[0] == resources[1]
        || sites[0].is_some() && sites[0] == sites[1]
        || every_site(one) && other.action.hits_a_site()
        || every_site(other) && one.action.hits_a_site()
}

fn goals_of(table: Table, mistakes: &mut Vec<String>) -> Targets {
    let mut goals = Reader { prefix: "goals: ".to_owned(), table, mistakes };
    let mut ms = |key: &str| goals.number(key, 0.0, 1e6);
    let (p50_ms, p99_ms) = (ms("unavailable_p50_ms"), ms("unavailable_p99_ms"));
    let (max_ms, catch_up_ms) = (ms("unavailable_max_ms"), ms("level_ms"));
    let (added_p50_ms, cannot_pay_ms) = (ms("added_p50_ms"), ms("cannot_pay_ms"));
    let mut share = |key: &str| goals.number(key, 0.0, 10_000.0).map(|percent| percent / 100.0);
    let (throughput, recovered) = (share("throughput_percent"), share("recovered_percent"));
    let admitted_p99 = goals.number("admitted_p99_times", 0.0, 1e6);
    let targets = Targets {
        p50_ms,
        p99_ms,
        max_ms,
        cannot_pay_ms,
        elections: None,
        leader_changes: None,
        waited: None,
        wan_maximum: None,
        retry_hints: goals.flag("retry_after").unwrap_or(false),
        each_fault: goals.flag("each_fault").unwrap_or(false),
        no_failure: goals.flag("no_failure").unwrap_or(false),
        no_failure_elsewhere: goals.flag("no_failure_elsewhere").unwrap_or(false),
        only: goals.strings("only"),
        throughput,
        recovered,
        added_p50_ms,
        admitted_p99,
        catch_up_ms,
        wallets: false,
        cards: None,
        losses: None,
        freezes: false,
        restores: false,
        links: false,
        two_acquirers: false,
        peak_day: false,
        bad_days: false,
        qfpay: false,
    };
    goals.reject_unknown();
    targets
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: &str = include_str!("../../../plans/evening-peak.toml");

    fn mistakes(text: &str) -> Vec<String> {
        PlanFile::parse(text).err().unwrap_or_default()
    }

    #[test]
    fn the_example_is_a_plan() {
        let plan = PlanFile::parse(EXAMPLE).unwrap();
        let Sequence::Planned { faults, length, shape } = &plan.drill.sequence else { panic!() };
        assert_eq!((plan.sites, plan.rate), (3, 2_000.0));
        assert_eq!(*length, Duration::from_secs(14));
        assert_eq!(shape, "poisson+step:0=1,4=1.5,10=0.5");
        assert_eq!(faults[0].action, Action::Kill);
        assert_eq!(faults[0].target, Target::Site(2));
        assert_eq!(
            (faults[0].at, faults[0].hold),
            (Duration::from_millis(4_500), Duration::from_secs(2))
        );
        assert!(matches!(&faults[1].action, Action::Channel(items) if items.len() == 2));
        assert_eq!(plan.drill.targets.p99_ms, Some(250.0));
        assert!(plan.drill.targets.no_failure_elsewhere && !plan.drill.needs.relay);
        assert!(loadgen_load::plan::schedule::Arrival::parse(shape).is_ok());
    }

    #[test]
    fn every_mistake_has_its_line() {
        let text = r#"
            colour = 1
            sites = 9
            rate = "much"
            [[phases]]
            load = 0
            [[phases]]
            seconds = 5
            [[faults]]
            at = 4
            hold = 9
            what = "sabotage"
            [[faults]]
            at = 2
            what = "channel"
            faults = ["--latency=soon"]
            site = 2
            [goals]
            unavailable_p50 = 3
            no_failure = "yes"
        "#;
        let found = mistakes(text);
        let wanted = [
            "colour: unknown key",
            "sites: expected a number from 3",
            "rate: expected a number from 50",
            "phase 1: load: expected a number",
            "phase 1: seconds: the phase's duration is required",
            "fault 1: it ends at second 13, after the last phase ends at 5",
            "fault 1: what: \"sabotage\" is not one of kill",
            "fault 2: channel: ",
            "fault 2: site: does not apply to this fault",
            "goals: unavailable_p50: unknown key",
            "goals: no_failure: expected true or false",
        ];
        for line in wanted {
            let matching = found.iter().filter(|mistake| mistake.starts_with(line)).count();
            assert_eq!(matching, 1, "{line}: {found:#?}");
        }
        assert_eq!(found.len(), wanted.len(), "{found:#?}");
        assert!(found.iter().all(|mistake| !mistake.contains('\n')));
    }

    #[test]
    fn invalid_toml_is_reported_with_its_line() {
        assert!(mistakes("sites = 3\nrate = = 4")[0].starts_with("line 2: "));
        assert!(mistakes("")[0].contains("[[phases]]"));
    }

    #[test]
    fn a_site_has_one_fault_at_a_time() {
        let plan = |second: &str, at: f64| {
            format!(
                "[[phases]]\nseconds = 20\n[[faults]]\nat = 3\nhold = 2\nwhat = \"kill\"\n\
                 site = 1\n[[faults]]\nat = {at}\nhold = 2\n{second}"
            )
        };
        let same = "what = \"pause\"\nsite = 1";
        assert_eq!(mistakes(&plan(same, 4.0)), ["faults 1 and 2 overlap on the same target"]);
        assert!(mistakes(&plan(same, 5.0)).is_empty());
        assert!(mistakes(&plan("what = \"pause\"\nsite = 2", 4.0)).is_empty());
        assert!(mistakes(&plan("what = \"transfers\"", 4.0)).is_empty());
        let out = plan("what = \"damaged-middle\"", 8.0);
        assert!(mistakes(&out).is_empty());
        assert!(
            mistakes(&out.replace("\"kill\"", "\"damaged-middle\""))[0].contains("at most once")
        );
    }

    #[test]
    fn a_partition_occupies_its_site_and_the_network_and_holds_have_minimums() {
        let two = |first: &str, hold: &str, second: &str, at: f64| {
            mistakes(&format!(
                "[[phases]]\nseconds = 20\n[[faults]]\nat = 3\n{hold}\nwhat = {first}\n[[faults]]\n\
                 at = {at}\nhold = 3\nwhat = {second}\n"
            ))
        };
        let same = ["faults 1 and 2 overlap on the same target"];
        let (kill, isolate) = ("\"kill\"\nsite = 1", "\"isolate\"\nsite = 1");
        let (other, wan) = ("\"one-way\"\nsite = 2", "\"wan\"\ndelay_ms = 5");
        for [first, second] in [[kill, isolate], [isolate, kill], [isolate, other], [wan, isolate]]
        {
            assert_eq!(two(first, "hold = 2", second, 4.0), same, "{first} {second}");
            assert!(two(first, "hold = 2", second, 5.0).is_empty(), "{first} {second}");
        }
        assert!(two(kill, "hold = 2", other, 4.0).is_empty());
        assert_eq!(two("\"rotate-certificates\"", "hold = 2", kill, 4.0), same);
        // A duration below the fault's minimum is rejected, so it cannot run into the next fault.
        let (flap, outage) = ("\"channel-flap\"", "\"channel\"\nfaults = [\"--outage=0:9\"]");
        let short = "fault 1: hold: must be at least 2.5 s for this fault";
        assert_eq!(two(flap, "hold = 1", outage, 4.0), [short]);
        assert_eq!(
            two(wan, "hold = 1", other, 4.0),
            ["fault 1: hold: must be at least 2 s for this fault"]
        );
        assert_eq!(two(flap, "", outage, 5.0), same);
        assert!(two(flap, "", outage, 5.5).is_empty());
    }

    #[test]
    fn every_fault_that_is_named_can_be_planned() {
        for name in NAMES.split(", ") {
            let more = match name {
                "wan" | "slow-site" => "delay_ms = 5\nloss_percent = 1",
                "channel" => "faults = [\"--duplicate=5%\"]",
                _ => "",
            };
            let text =
                format!("[[phases]]\nseconds = 9\n[[faults]]\nat = 2\nwhat = \"{name}\"\n{more}");
            assert_eq!(mistakes(&text), [""; 0], "{name}");
        }
    }
}
