//! The faults of a run and their times: drawn at the start, injected by the cluster.

use storage::disk::Tear;

use super::setup::{HEAL_US, MS, SECOND, Setup};
use super::trace::Random;

/// The point in a worker's turn (loop iteration) at which its process crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CrashPhase {
    /// Before its next turn.
    Before,
    /// After the turn, before anything is sent.
    Unsent,
    /// After the packets to other sites are sent, but before all other output.
    PeersSent,
    /// After all output is sent.
    After,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Victim {
    Site(u8),
    /// The shard's leader at that time.
    Leader(u16),
}

/// A fault to inject. With `hint`, the other sites learn at once that the victim has exited. `tear`
/// says how much of the disk write in flight survives.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// A process crashes after `writes` more disk writes, and restarts.
    Crash { victim: Victim, writes: u64, phase: CrashPhase, tear: Tear, down_us: u64, hint: bool },
    /// All sites lose power.
    Blackout { tear: Tear, down_us: u64 },
    /// A disk fails a write; the process ends and comes back.
    DiskError { victim: Victim },
    /// Disk writes take `times` times as long, for a while.
    SlowDisk { victim: Victim, times: u64, for_us: u64 },
    /// A site is cut off from the others: packets `to` it, `from` it, or both are dropped.
    Cut { victim: Victim, to: bool, from: bool, for_us: u64, hint: bool },
    /// The connection between two sites drops all packets in one direction.
    CutLink { from: u8, to: u8, for_us: u64 },
    /// The round trips between a site and all others grow by this much.
    SlowSite { victim: Victim, round_trip_us: u64, for_us: u64 },
    /// The round trips between all sites grow by this much.
    SlowLinks { round_trip_us: u64, for_us: u64 },
    /// A site is cut off repeatedly.
    Flap { victim: Victim, down_us: u64, up_us: u64, for_us: u64 },
    /// The network loses `loss` percent more packets, and delays more of them.
    Storm { loss: u64, for_us: u64 },
    /// A process does not run for a while.
    Pause { victim: Victim, for_us: u64 },
    /// A process stops gracefully: it transfers leadership and seals its log.
    Stop { site: u8, down_us: u64 },
    /// Repeated false reports of a site's crash cause elections, during which one site restarts.
    FalseHints { victim: Victim, for_us: u64 },
    /// All sites lose power and restart at once. During the elections the network is lossy, and
    /// each site crashes once more after some write.
    ElectionChaos { loss: u64, for_us: u64 },
    /// Site `at` gets a false report that site `about` has exited.
    FalseHint { at: u8, about: u8 },
    /// An operator transfers a shard's leadership.
    Transfer { shard: u16, to: u8 },
    /// An operator drains a site for a while.
    Drain { site: u8, for_us: u64 },
    /// A site's link to a channel is down for a while.
    ChannelDown { victim: Victim, channel: u16, for_us: u64 },
    /// A site's link to a channel breaks, so its outstanding requests get no response.
    ChannelLost { victim: Victim, channel: u16 },
}

pub(super) fn draw(setup: &Setup, random: &mut Random) -> Vec<(u64, Fault)> {
    // Some runs have no other faults than disrupted elections.
    if random.percent(15) {
        let chaos = |nth: u64| {
            let for_us = random.between(200 * MS, 500 * MS);
            (SECOND + nth * 600 * MS, Fault::ElectionChaos { loss: random.between(5, 30), for_us })
        };
        return (0..9_u64).map(chaos).collect();
    }
    let count = random.between(3, 9);
    let mut faults: Vec<_> = (0..count)
        .filter_map(|_| {
            let at = random.between(500 * MS, HEAL_US - SECOND);
            Some((at, fault(setup, random)?))
        })
        .collect();
    if setup.keep_bytes > 0 && random.percent(70) {
        // The site stays down until the others have compacted the log that it needs.
        let site = random.between(1, u64::from(setup.sites)) as u8;
        let outage = Fault::Crash {
            victim: Victim::Site(site),
            writes: 0,
            phase: CrashPhase::After,
            tear: Tear::Nothing,
            down_us: random.between(3 * SECOND, 5 * SECOND),
            hint: true,
        };
        faults.push((random.between(500 * MS, 2 * SECOND), outage));
    }
    faults
}

/// Draws one of the faults that the seed has enabled.
fn fault(setup: &Setup, random: &mut Random) -> Option<Fault> {
    let for_us = match random.below(3) {
        0 => random.between(20 * MS, 300 * MS),
        1 => random.between(300 * MS, SECOND),
        _ => random.between(SECOND, 3 * SECOND),
    };
    let [site, other] = [(); 2].map(|()| random.between(1, u64::from(setup.sites)) as u8);
    let shard = random.below(u64::from(setup.shards)) as u16;
    let victim = if random.percent(60) { Victim::Leader(shard) } else { Victim::Site(site) };
    let tear = *random.pick(&[Tear::Nothing, Tear::Everything, Tear::Prefix, Tear::Sectors]);
    let (channel, hint) = (random.between(1, 2) as u16, random.percent(50));
    let writes = random.below(6);
    let crash = |phase| Fault::Crash { victim, writes, phase, tear, down_us: for_us, hint };
    let cut = |to, from| Fault::Cut { victim, to, from, for_us, hint };
    // Slow and flapping connections last long enough to overlap other faults. Some delays exceed
    // the cap on the round trip.
    let long_us = random.between(SECOND, 6 * SECOND);
    let most_us = *random.pick(&[120 * MS, 600 * MS]);
    let round_trip_us = random.between(30 * MS, most_us);
    let [down_us, up_us] = [700 * MS, 1_500 * MS].map(|most| random.between(100 * MS, most));
    let faults = [
        ("crash before a turn", crash(CrashPhase::Before)),
        ("crash before sending", crash(CrashPhase::Unsent)),
        ("crash while sending", crash(CrashPhase::PeersSent)),
        ("crash after a turn", crash(CrashPhase::After)),
        ("pause", Fault::Pause { victim, for_us }),
        ("unrest", Fault::FalseHints { victim, for_us }),
        ("stop", Fault::Stop { site, down_us: for_us }),
        ("blackout", Fault::Blackout { tear, down_us: random.below(500 * MS) }),
        ("disk error", Fault::DiskError { victim }),
        ("slow disk", Fault::SlowDisk { victim, times: random.between(10, 1_000), for_us }),
        ("isolated site", cut(true, true)),
        ("deaf site", cut(true, false)),
        ("mute site", cut(false, true)),
        ("cut link", Fault::CutLink { from: site, to: other, for_us }),
        ("storm", Fault::Storm { loss: random.between(5, 40), for_us }),
        ("false hint", Fault::FalseHint { at: site, about: other }),
        ("transfer", Fault::Transfer { shard, to: site }),
        ("drain", Fault::Drain { site, for_us }),
        ("channel down", Fault::ChannelDown { victim, channel, for_us }),
        ("channel lost", Fault::ChannelLost { victim, channel }),
        ("slow site", Fault::SlowSite { victim, round_trip_us, for_us: long_us }),
        ("slow links", Fault::SlowLinks { round_trip_us, for_us: long_us }),
        ("flap", Fault::Flap { victim, down_us, up_us, for_us: long_us }),
    ];
    setup.mix.pick(random, &faults)
}
