//! Simulates connections between sites that are slow, or that fail periodically.

use std::ops::Range;

/// A site that is cut off at the start of each period.
struct Flap {
    site: u8,
    during: Range<u64>,
    down_us: u64,
    period_us: u64,
}

#[derive(Default)]
pub(super) struct Degraded {
    /// The site whose links are slow (`None`: all), the added round trip, and when that ends.
    delays: Vec<(Option<u8>, u64, u64)>,
    flaps: Vec<Flap>,
}

impl Degraded {
    pub(super) fn add_delay(&mut self, site: Option<u8>, round_trip_us: u64, until_us: u64) {
        self.delays.push((site, round_trip_us, until_us));
    }

    pub(super) fn add_flap(&mut self, site: u8, during: Range<u64>, down_us: u64, up_us: u64) {
        self.flaps.push(Flap { site, during, down_us, period_us: down_us + up_us });
    }

    /// Returns the time that is added to the round trip of a link.
    pub(super) fn round_trip_us(&self, link: [u8; 2], now_us: u64) -> u64 {
        let delays = self.delays.iter().filter(|(site, _, until_us)| {
            now_us < *until_us && site.is_none_or(|site| link.contains(&site))
        });
        delays.map(|(_, round_trip_us, _)| *round_trip_us).max().unwrap_or(0)
    }

    pub(super) fn is_cut(&self, link: [u8; 2], now_us: u64) -> bool {
        self.flaps.iter().any(|flap| {
            link.contains(&flap.site)
                && flap.during.contains(&now_us)
                && (now_us - flap.during.start) % flap.period_us < flap.down_us
        })
    }
}
