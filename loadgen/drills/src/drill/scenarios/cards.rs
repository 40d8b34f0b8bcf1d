//! The card drills' request mixes and goals, and the faults of the acquirer's simulated server, the
//! *host*. `Mix::of` takes the weights of other payments, queries and refunds.

use crate::drill::action::{Action, Needs};
use loadgen_audit::Purchases;
use loadgen_cluster::ProviderSetup;
use loadgen_load::plan::Mix;
use loadgen_simulators::acquirer;

/// A mix in which gateways close purchases in flight, and reverse completed ones.
pub(crate) const CANCELLING_MIX: Mix = Mix { card: 64, close: 3, reverse: 3, ..Mix::of(0, 10, 20) };
/// A mix without closes or reversals.
pub(crate) const CALM_MIX: Mix = Mix { card: 80, ..Mix::of(0, 15, 5) };
/// A working host. It is so slow that each leader always has purchases in flight.
pub(crate) const SLOW: [&str; 1] = ["--latency=uniform:100ms..400ms"];
/// Faults of the host and of the *vault*, which turns tokens into card numbers. Sites reverse after
/// 2 s, and assume that no request travels for 4 s. The vault knows every token: without its card,
/// only operators could resolve a purchase that a kill interrupts.
pub(crate) const FAULTS: [&str; 18] = [
    SLOW[0],
    "--decline=3%",
    "--drop-request=1%",
    "--drop-reply=2%",
    "--late=1%:2000",
    "--stragglers=2%:uniform:1s..12s",
    "--duplicate=5%",
    "--system-error=1%",
    "--heard-twice=1%",
    "--outage=23:24",
    "--unavailable=26:27",
    "--host-partial=2%",
    "--host-held=2%:3000",
    "--host-cut=0.1%",
    "--host-garbled=0.5%",
    "--host-blanks=5%",
    "--vault-error=1%",
    "--vault-late=0.5%:3500",
];
/// The states that `admin in-doubt` lists for a purchase in doubt and for an open refund. A kill
/// during a purchase shows as its reversal by another site.
pub(super) const OPEN_STATES: [&str; 2] = ["REVERSING", "PROCESSING"];

/// What must become of the purchases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CardGoal {
    /// Every kind of unknown outcome has occurred. The audit checks how each was resolved.
    EveryDoubt,
    NoReversal,
}

impl CardGoal {
    pub(crate) const fn text(self) -> &'static str {
        match self {
            Self::EveryDoubt => {
                "purchases are partly approved, overtaken, and reversed by another site"
            }
            Self::NoReversal => "no purchase is reversed",
        }
    }

    /// The counts without which the drill proves nothing.
    pub(crate) fn evidence(self, counts: Purchases) -> Vec<(&'static str, u64)> {
        let mut all = vec![("paid purchases", counts.paid)];
        if self == Self::EveryDoubt {
            all.push(("partial approvals", counts.partly_approved));
            all.push(("overtaken by a reversal", counts.overtaken));
            all.push(("reversed by another site", counts.reversed_elsewhere));
        }
        all
    }
}

/// A host with these faults. The log is so short that tokens and trace numbers must survive in
/// checkpoints and in the history.
pub(crate) fn host(faults: &[&str]) -> Needs {
    let faults = faults.iter().map(ToString::to_string).collect();
    let mut settings = Action::FullDisk.needs().settings;
    settings.push(("keep_mib = 1024".to_owned(), "keep_mib = 4".to_owned()));
    // No failover is timed here. With a short lease a busy machine sends nothing, or loses leaders.
    settings.push(("[replication]".to_owned(), "[replication]\nround_trip_ms = 100".to_owned()));
    Needs {
        providers: vec![ProviderSetup { kind: &acquirer::KIND, faults }],
        settings,
        ..Needs::default()
    }
}
