//! The wallets' drills with SM2 keys.

use crate::drill::catalogue::Drill;
use loadgen_simulators::providers::WITH_SM2;

/// Derives the drills from those with RSA keys.
pub(in super::super) fn drills(all: &[Drill]) -> Vec<Drill> {
    let derived = WITH_SM2.into_iter().filter_map(|kind| {
        let mut drill = all.iter().find(|it| it.name == kind.name)?.clone();
        drill.about = format!(
            "as {}, at half its load, with SM2 keys and only the products that those support; 10% \
             of the callbacks are signed with RSA",
            kind.name
        );
        drill.name += "-sm2";
        // SM2 takes several times the CPU of RSA, above all in a development build.
        drill.share /= 2.0;
        let provider = &mut drill.needs.providers[0];
        provider.kind = kind;
        provider.faults.push("--notice-other-suite=10%".to_owned());
        Some(drill)
    });
    derived.collect()
}
