//! The rules for packets between two sites, and the control lines that change them.
//!
//! No I/O: a packet's size and time give its arrival time or its loss. Randomness is seeded.

use loadgen_common::rng::Stream;
use loadgen_common::units::{parse_duration_ns, parse_percent};
use std::collections::BTreeMap;

/// Longest queueing delay on a rate-limited link; further packets are dropped.
const QUEUE_MAX_NS: u64 = 200_000_000;
const DELAY_MAX_NS: u64 = 10_000_000_000;
/// Largest site ID.
pub(crate) const SITE_MAX: u8 = 9;

/// How one direction between two sites behaves.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Rule {
    /// Added to every packet.
    delay_ns: u64,
    /// Maximum extra delay, drawn uniformly from zero to this.
    jitter_ns: u64,
    /// Share of packets that are lost, 0 to 1.
    loss: f64,
    /// Bits per second, or 0 for no limit.
    rate: u64,
    /// Whether all packets are dropped.
    cut: bool,
}

/// One direction between two sites: its rule and its packet counts.
#[derive(Debug)]
pub(crate) struct Path {
    rule: Rule,
    rng: Stream,
    draws: u64,
    busy_until_ns: u64,
    /// Packets that passed.
    pub(crate) passed: u64,
    /// Packets that were lost.
    pub(crate) lost: u64,
}

impl Path {
    /// A path without faults.
    pub(crate) fn new(seed: u64, (from, to): (u8, u8)) -> Self {
        let rng = Stream::new(seed, 1_000 + u64::from(from) * 16 + u64::from(to));
        Self { rule: Rule::default(), rng, draws: 0, busy_until_ns: 0, passed: 0, lost: 0 }
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.rule.cut
    }

    /// Whether packets of one batch may be lost individually.
    pub(crate) fn is_lossy(&self) -> bool {
        self.rule.loss > 0.0
    }

    /// Returns the delay for TCP data.
    pub(crate) fn delay_ns(&self) -> u64 {
        self.rule.delay_ns
    }

    /// Counts a packet that is sent now. Returns its arrival time, or `None` if it is lost.
    pub(crate) fn transmit(&mut self, bytes: usize, now_ns: u64) -> Option<u64> {
        let due_ns = self.arrival_ns(bytes, now_ns);
        match due_ns {
            Some(_) => self.passed += 1,
            None => self.lost += 1,
        }
        due_ns
    }

    fn arrival_ns(&mut self, bytes: usize, now_ns: u64) -> Option<u64> {
        let Rule { delay_ns, jitter_ns, loss, rate, cut } = self.rule;
        if cut || loss > 0.0 && self.draw() < loss {
            return None;
        }
        let mut at_ns = now_ns;
        // A rate of 0 means no limit, and the division returns `None`.
        if let Some(on_wire_ns) = (bytes as u64 * 8 * 1_000_000_000).checked_div(rate) {
            at_ns = self.busy_until_ns.max(now_ns);
            if at_ns - now_ns > QUEUE_MAX_NS {
                return None;
            }
            at_ns += on_wire_ns;
            self.busy_until_ns = at_ns;
        }
        let jitter_ns = if jitter_ns > 0 { (self.draw() * jitter_ns as f64) as u64 } else { 0 };
        Some(at_ns + delay_ns + jitter_ns)
    }

    fn draw(&mut self) -> f64 {
        self.draws += 1;
        self.rng.unit(self.draws)
    }
}

/// All paths, by (from, to).
#[derive(Debug)]
pub(crate) struct Paths(BTreeMap<(u8, u8), Path>);

/// Selects paths by site ID (`None` for any site), in one direction or both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Selector {
    from: Option<u8>,
    to: Option<u8>,
    both: bool,
}

impl Paths {
    /// Paths without faults between these pairs, in both directions.
    pub(crate) fn new(seed: u64, pairs: impl Iterator<Item = (u8, u8)>) -> Self {
        let both = pairs.flat_map(|(from, to)| [(from, to), (to, from)]);
        Self(both.map(|pair| (pair, Path::new(seed, pair))).collect())
    }

    /// The path between two sites.
    pub(crate) fn path(&mut self, pair: (u8, u8)) -> Option<&mut Path> {
        self.0.get_mut(&pair)
    }

    /// Executes a control command and returns its one-line response.
    pub(crate) fn command(&mut self, line: &str) -> Result<String, String> {
        let mut tokens = line.split_whitespace();
        let verb = tokens.next().unwrap_or_default();
        let selector = tokens.next().map(Selector::parse).transpose()?;
        let settings: Vec<&str> = tokens.collect();
        match (verb, selector, settings.is_empty()) {
            ("stats", None, true) => Ok(self.stats()),
            ("heal", selector, true) => self.change(selector.unwrap_or(Selector::ALL), |rule| {
                *rule = Rule::default();
                Ok(())
            }),
            ("cut", Some(selector), true) => self.change(selector, |rule| rule.set("cut=on")),
            ("set", Some(selector), false) => {
                self.change(selector, |rule| settings.iter().try_for_each(|text| rule.set(text)))
            }
            _ => Err("expected set PAIR KEY=VALUE.., cut PAIR, heal [PAIR] or stats".to_owned()),
        }
    }

    fn change(
        &mut self,
        selector: Selector,
        change: impl Fn(&mut Rule) -> Result<(), String>,
    ) -> Result<String, String> {
        // A line with a mistake changes nothing.
        change(&mut Rule::default())?;
        let mut any = false;
        for (_, path) in self.0.iter_mut().filter(|(pair, _)| selector.matches(**pair)) {
            change(&mut path.rule)?;
            any = true;
        }
        if any { Ok("ok".to_owned()) } else { Err("no such pair of sites".to_owned()) }
    }

    fn stats(&self) -> String {
        let path = |((from, to), path): (&(u8, u8), &Path)| {
            format!("{from}>{to} passed={} lost={}", path.passed, path.lost)
        };
        self.0.iter().map(path).collect::<Vec<_>>().join("; ")
    }
}

impl Rule {
    /// Applies one `key=value` setting.
    fn set(&mut self, text: &str) -> Result<(), String> {
        let usage =
            || format!("{text:?}: expected delay=5ms jitter=1ms loss=1% rate=10mbit cut=on|off");
        let (key, value) = text.split_once('=').ok_or_else(usage)?;
        let duration =
            || parse_duration_ns(value).filter(|ns| *ns <= DELAY_MAX_NS).ok_or_else(usage);
        match (key, value) {
            ("delay", _) => self.delay_ns = duration()?,
            ("jitter", _) => self.jitter_ns = duration()?,
            ("loss", _) => self.loss = parse_percent(value)?,
            ("rate", "off") => self.rate = 0,
            ("rate", _) => {
                let mbit = value.strip_suffix("mbit").and_then(|number| number.parse::<u64>().ok());
                let mbit = mbit.filter(|mbit| (1..=1_000_000).contains(mbit)).ok_or_else(usage)?;
                self.rate = mbit * 1_000_000;
            }
            ("cut", "on" | "off") => self.cut = value == "on",
            _ => return Err(usage()),
        }
        Ok(())
    }
}

impl Selector {
    const ALL: Self = Self { from: None, to: None, both: true };

    /// Parses `1>2`, or `1-2` for both directions. `*` stands for any site.
    fn parse(text: &str) -> Result<Self, String> {
        let usage = || format!("{text:?}: expected FROM>TO, or A-B for both ways; * is any site");
        let (from, to) = text.split_once(['>', '-']).ok_or_else(usage)?;
        let site = |text: &str| match text {
            "*" => Ok(None),
            _ => parse_site_id(text).map(Some).ok_or_else(usage),
        };
        Ok(Self { from: site(from)?, to: site(to)?, both: text.contains('-') })
    }

    fn matches(self, (from, to): (u8, u8)) -> bool {
        let one_way = |from: u8, to: u8| {
            self.from.is_none_or(|wanted| wanted == from)
                && self.to.is_none_or(|wanted| wanted == to)
        };
        one_way(from, to) || self.both && one_way(to, from)
    }
}

pub(crate) fn parse_site_id(text: &str) -> Option<u8> {
    text.parse().ok().filter(|site| (1..=SITE_MAX).contains(site))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths() -> Paths {
        Paths::new(7, [(1, 2), (1, 3), (2, 3)].into_iter())
    }

    fn send(paths: &mut Paths, pair: (u8, u8), now_ns: u64) -> Option<u64> {
        paths.path(pair).unwrap().transmit(1_000, now_ns)
    }

    #[test]
    fn a_path_without_faults_adds_nothing() {
        assert_eq!(send(&mut paths(), (1, 2), 5), Some(5));
        assert!(paths().path((1, 1)).is_none());
    }

    #[test]
    fn cuts_are_one_way_or_both_and_heal() {
        let mut paths = paths();
        paths.command("cut 1>*").unwrap();
        assert_eq!((send(&mut paths, (1, 2), 5), send(&mut paths, (2, 1), 5)), (None, Some(5)));
        paths.command("heal").unwrap();
        assert_eq!(send(&mut paths, (1, 2), 5), Some(5));
        paths.command("cut 2-*").unwrap();
        let arrivals = [(1, 2), (2, 1), (3, 2), (1, 3)].map(|pair| send(&mut paths, pair, 5));
        assert_eq!(arrivals, [None, None, None, Some(5)]);
        paths.command("heal 2>1").unwrap();
        assert_eq!((send(&mut paths, (2, 1), 5), send(&mut paths, (1, 2), 5)), (Some(5), None));
        assert!(paths.command("stats").unwrap().contains("1>2 passed=1 lost=3"));
    }

    #[test]
    fn delay_and_jitter_add_up_within_their_bounds() {
        let mut paths = paths();
        paths.command("set 1>2 delay=5ms jitter=1ms").unwrap();
        let arrivals = (0..1_000).map(|_| send(&mut paths, (1, 2), 0).unwrap());
        let (mut low, mut high) = (u64::MAX, 0);
        arrivals.for_each(|at| (low, high) = (low.min(at), high.max(at)));
        assert!((5_000_000..5_100_000).contains(&low), "{low}");
        assert!((5_900_000..6_000_000).contains(&high), "{high}");
    }

    #[test]
    fn loss_is_a_share_and_repeats_with_its_seed() {
        let lost = |seed: u64| {
            let mut paths = Paths::new(seed, [(1, 2)].into_iter());
            paths.command("set 1-2 loss=20%").unwrap();
            (0..10_000).map(|_| send(&mut paths, (1, 2), 0).is_none()).collect::<Vec<_>>()
        };
        let count = lost(1).into_iter().filter(|lost| *lost).count();
        assert!((1_800..2_200).contains(&count), "{count}");
        assert_eq!(lost(1), lost(1));
        assert_ne!(lost(1), lost(2));
    }

    #[test]
    fn a_rate_limited_path_queues_and_then_drops() {
        let mut paths = paths();
        paths.command("set 1>2 rate=1mbit").unwrap();
        assert_eq!(send(&mut paths, (1, 2), 0), Some(8_000_000));
        assert_eq!(send(&mut paths, (1, 2), 0), Some(16_000_000));
        let passed = (0..100).filter(|_| send(&mut paths, (1, 2), 0).is_some()).count();
        assert!((20..30).contains(&passed), "{passed}");
    }

    #[test]
    fn bad_lines_are_rejected() {
        let mut paths = paths();
        for bad in [
            "",
            "open 1>2",
            "set 1>2",
            "set delay=5ms",
            "cut",
            "cut 1",
            "cut 0>1",
            "cut 4>5",
            "set 1>2 delay=5",
            "set 1>2 delay=11s",
            "set 1>2 loss=200%",
            "set 1>2 rate=0mbit",
            "set 1>2 cut=maybe",
            "stats 1>2",
        ] {
            assert!(paths.command(bad).is_err(), "{bad:?}");
        }
        assert_eq!(send(&mut paths, (1, 2), 9), Some(9));
    }
}
