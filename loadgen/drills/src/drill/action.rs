//! The faults that a drill can inject, and their prerequisites.
//!
//! *The channel* is the native one: the simulated provider on payswitch's own QUIC protocol. The
//! *relay* is a proxy that delays or drops the sites' packets.

use super::inject::slow_disk::SlowDisk;
use loadgen_cluster::{Provider, ProviderSetup, shim};
use loadgen_common::Failure;
use std::path::PathBuf;
use std::time::Duration;

/// A fault that is injected and then undone.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Action {
    /// kill -9, and a restart.
    Kill,
    /// kill -9, repeated while the site recovers.
    KillInRecovery,
    /// kill -9 while the site has payments in every state at a provider, and a restart.
    KillInEveryState,
    /// SIGSTOP and SIGCONT.
    Pause,
    /// `admin drain` and `undrain`.
    Drain,
    /// SIGTERM, and a restart.
    Restart,
    /// Cut off from the other sites in both directions.
    Isolate,
    /// A one-way partition; the direction is random.
    OneWay,
    /// Delay and loss between all sites, in the relay's syntax.
    Wan(String),
    /// Delay and loss on the links of one site, in the relay's syntax.
    SlowSite(String),
    /// The link between a site and the next one is cut.
    CutLink,
    /// A site reaches its peers, but not this provider.
    CutProvider(Provider),
    /// A site is isolated again and again.
    FlapSite,
    /// A disk that takes 20 writes a second.
    SlowDisk,
    /// Writes whose sync fails.
    SyncError,
    /// A full disk.
    FullDisk,
    /// The wall clock is offset by this many seconds.
    ClockStep(i64),
    /// kill -9, and a torn write at the end of the log.
    TornTail,
    /// kill -9, and a flipped bit in the middle of the log: another site takes its place.
    DamagedMiddle,
    /// kill -9, and the history is deleted: the site copies it from the others.
    LostHistory,
    /// Certificates of all sites are replaced.
    Rotate,
    /// A site's certificate expires.
    Expire,
    /// The channel's simulator runs with these fault options.
    Channel(Vec<String>),
    /// This percentage of the channel's responses has a wrong amount, which two operators resolve.
    WrongAmount(String),
    /// The channel alternates between responding and silence.
    Flap,
    /// All addresses of the first provider fail, in this mode of `--down`.
    WalletDown(&'static str),
    /// Gateways connect and disconnect repeatedly.
    Reconnect,
    /// Repeated leadership transfers.
    Transfers,
    /// `admin switch to` the second city, kill -9 of the first, its restart, and `switch back`.
    SwitchCities,
    /// The load is multiplied by this factor.
    Load(f64),
}

/// A resource, other than the target site, that only one fault may use at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resource {
    /// The network between the sites.
    Network,
    Channel,
    /// All sites, one after the other.
    Sites,
}

/// Minimum duration of a WAN fault: a shorter one yields no latencies.
const WAN_HOLD_MIN: Duration = Duration::from_secs(2);
/// How long the flapping channel is silent, and how long it then works.
pub(super) const FLAP: [Duration; 2] = [Duration::from_millis(250), Duration::from_millis(1_000)];
/// How long a flapping site is isolated, and how long it is then connected.
pub(super) const SITE_FLAP: [Duration; 2] =
    [Duration::from_millis(700), Duration::from_millis(2_300)];
/// Minimum number of silent periods.
const FLAPS_MIN: u32 = 2;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Needs {
    /// The relay between the sites.
    pub(super) relay: bool,
    /// The provider that the sites reach through a relay.
    pub(super) relayed: Option<Provider>,
    /// The last site is a witness.
    pub(super) witness: bool,
    /// The gateway reaches only site 1.
    pub(super) local_gateway: bool,
    /// The preloaded library that fakes disk errors and clock steps.
    pub(super) shim: bool,
    /// A spare site that can replace another.
    pub(super) spare: bool,
    /// The drill's own CA.
    pub(super) ca: bool,
    /// The kernel's block throttle.
    pub(super) throttle: bool,
    /// The `payswitch` of an earlier version. The path is empty until `--from` sets it.
    pub(super) earlier: Option<PathBuf>,
    /// Lines of the sites' configurations, and their replacements.
    pub(super) settings: Vec<(String, String)>,
    /// The simulated HTTPS providers.
    pub(super) providers: Vec<ProviderSetup>,
}

impl Action {
    /// Whether the action targets one site.
    pub(super) fn hits_a_site(&self) -> bool {
        !matches!(
            self,
            Self::Wan(_)
                | Self::Rotate
                | Self::Channel(_)
                | Self::WrongAmount(_)
                | Self::Flap
                | Self::WalletDown(_)
                | Self::Reconnect
                | Self::Transfers
                | Self::SwitchCities
                | Self::Load(_)
        )
    }

    /// The resource that the action occupies besides its site.
    pub(super) fn resource(&self) -> Option<Resource> {
        match self {
            Self::Wan(_)
            | Self::Isolate
            | Self::OneWay
            | Self::SlowSite(_)
            | Self::CutLink
            | Self::FlapSite => Some(Resource::Network),
            Self::Channel(_) | Self::WrongAmount(_) | Self::Flap | Self::WalletDown(_) => {
                Some(Resource::Channel)
            }
            Self::Rotate | Self::SwitchCities => Some(Resource::Sites),
            _ => None,
        }
    }

    /// The minimum duration of the fault.
    pub(super) fn min_hold(&self) -> Duration {
        match self {
            Self::Wan(_) | Self::SlowSite(_) => WAN_HOLD_MIN,
            Self::FlapSite => FLAPS_MIN * (SITE_FLAP[0] + SITE_FLAP[1]),
            Self::Flap => FLAPS_MIN * (FLAP[0] + FLAP[1]),
            _ => Duration::ZERO,
        }
    }

    pub(super) fn needs(&self) -> Needs {
        let mut needs = Needs::default();
        match self {
            _ if self.resource() == Some(Resource::Network) => needs.relay = true,
            Self::CutProvider(provider) => needs.relayed = Some(*provider),
            Self::SlowDisk => needs.throttle = true,
            Self::DamagedMiddle => needs.spare = true,
            Self::SyncError | Self::ClockStep(_) => needs.shim = true,
            Self::FullDisk => {
                needs.shim = true;
                // Small segments fill quickly.
                needs.settings = [
                    ("[log]", "[log]\nsegment_mib = 1"),
                    ("[log]", "[log]\nbatch_max_kib = 64"),
                    ("[worker]", "[worker]\nblock_max_bytes = 32768"),
                    ("[log]", "[log]\nreserve_mib = 16"),
                ]
                .map(|(from, to)| (from.to_owned(), to.to_owned()))
                .to_vec();
            }
            Self::Rotate | Self::Expire => needs.ca = true,
            _ => {}
        }
        needs
    }
}

impl Needs {
    /// The union of both sets of prerequisites.
    pub(super) fn merge(mut self, other: Self) -> Self {
        self.relay |= other.relay;
        self.relayed = self.relayed.or(other.relayed);
        self.witness |= other.witness;
        self.local_gateway |= other.local_gateway;
        self.shim |= other.shim;
        self.spare |= other.spare;
        self.ca |= other.ca;
        self.throttle |= other.throttle;
        self.earlier = self.earlier.or(other.earlier);
        let new = other.settings.into_iter().filter(|line| !self.settings.contains(line));
        let new: Vec<_> = new.collect();
        self.settings.extend(new);
        self.providers.extend(other.providers);
        self
    }

    /// Fails, with the reason, if this machine lacks a prerequisite.
    pub(super) fn check(&self) -> Result<(), Failure> {
        if self.throttle {
            drop(SlowDisk::prepare(&std::env::temp_dir())?);
        }
        if self.earlier.as_ref().is_some_and(|path| path.as_os_str().is_empty()) {
            let text = "--from is required: the path to an earlier `payswitch` binary";
            return Err(Failure::usage(text));
        }
        if self.shim { shim::check_compiler() } else { Ok(()) }
    }
}

/// Which site is hit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// A random site that leads a shard.
    Random,
    Site(u8),
}

/// A fault with its time.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct PlannedFault {
    /// Start time, from the beginning of the load.
    pub(super) at: Duration,
    /// Duration of the fault.
    pub(super) hold: Duration,
    pub(super) target: Target,
    pub(super) action: Action,
}

/// The sequence of faults in a drill.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Sequence {
    /// One fault, at a random time.
    One(Action),
    /// A fault, and the same at another site as soon as the first has caught up.
    Twice(Action),
    /// A kill, and a kill of another site as soon as the first has caught up.
    SecondKill,
    /// No fault, for this duration.
    Steady(Duration),
    /// A fault at one site after the other.
    Each(Action),
    /// A rolling upgrade, followed by a rise of the format level.
    Upgrade,
    /// Merchants trigger the risk rules, and a site is killed between detection and freeze.
    Risk,
    /// Captures, voids and profit shares, and a kill in each of their states.
    Lifecycle,
    /// One of two acquirers fails, and both bills are reconciled.
    TwoAcquirers,
    /// Backups, the loss of all sites, and a restore.
    Restore,
    /// Browser tabs that race for payment links, and a kill of their leader.
    Checkout,
    /// Wallet traffic, overloads of one merchant, a drain and a kill.
    PeakDay(super::scenarios::peak_day::Options),
    /// Many incidents of providers, shops and sites, each with a score.
    BadDays(super::scenarios::bad_days::Options),
    /// Faults with their times, and the load's length and shape.
    Planned {
        /// The faults, which may overlap.
        faults: Vec<PlannedFault>,
        length: Duration,
        /// The load's shape, in the syntax of `--arrival`.
        shape: String,
    },
}

impl Sequence {
    /// Number of sites that are permanently lost by the end.
    pub(super) fn sites_lost(&self) -> usize {
        match self {
            Self::One(action) | Self::Twice(action) | Self::Each(action) => {
                usize::from(*action == Action::DamagedMiddle)
            }
            Self::SecondKill
            | Self::Steady(_)
            | Self::Upgrade
            | Self::Risk
            | Self::Checkout
            | Self::Restore => 0,
            Self::Lifecycle | Self::TwoAcquirers | Self::PeakDay(_) | Self::BadDays(_) => 0,
            Self::Planned { faults, .. } => {
                faults.iter().filter(|fault| fault.action == Action::DamagedMiddle).count()
            }
        }
    }

    /// Whether it changes the cluster permanently, and so cannot be repeated.
    pub(super) fn runs_once(&self) -> bool {
        self.sites_lost() > 0
            || *self == Self::TwoAcquirers
            || matches!(
                self,
                Self::Upgrade | Self::Risk | Self::Restore | Self::PeakDay(_) | Self::BadDays(_)
            )
    }

    /// The prerequisites of all its faults.
    pub(super) fn needs(&self) -> Needs {
        match self {
            Self::Upgrade => Needs { earlier: Some(PathBuf::new()), ..Needs::default() },
            Self::One(action) | Self::Twice(action) | Self::Each(action) => action.needs(),
            Self::Risk => {
                Needs { settings: super::scenarios::risk::settings(), ..Needs::default() }
            }
            Self::Checkout => super::scenarios::checkout::needs(),
            Self::Restore => super::scenarios::restore::needs(),
            Self::Lifecycle => super::scenarios::lifecycle::needs(),
            Self::TwoAcquirers => super::scenarios::cards::host(&[]),
            Self::BadDays(_) => super::scenarios::bad_days::needs(),
            Self::PeakDay(_) => super::scenarios::peak_day::needs(),
            Self::SecondKill => Action::Kill.needs(),
            Self::Steady(_) => Needs::default(),
            Self::Planned { faults, .. } => {
                let all = faults.iter().map(|fault| fault.action.needs());
                all.fold(Needs::default(), Needs::merge)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prerequisites_are_merged_without_duplicates() {
        let both = Action::FullDisk.needs().merge(Action::FullDisk.needs());
        assert_eq!(both, Action::FullDisk.needs());
        let many = Action::Isolate.needs().merge(Action::Expire.needs());
        assert!(many.relay && many.ca && !many.shim);
    }
}
