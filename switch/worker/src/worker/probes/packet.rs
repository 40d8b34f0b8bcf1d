//! The wire format of a probe, with which sites measure round trips and compare clocks: one per
//! packet, little endian. Readers skip appended fields.
//!
//! | offset | field | type |
//! |---|---|---|
//! | 0 | bytes after this field | u32 |
//! | 4 | kind: 144 | u8 |
//! | 5 | flags: 1 response, 2 slow, 4 leaving, 8 wrong clock, 16 unable, 32 busy, 64 spare capacity | u8 |
//! | 6 | leadership priority | u8 |
//! | 7 | zero | u8 |
//! | 8 | the requester's monotonic clock, microseconds | u64 |
//! | 16 | round trip to a majority, microseconds; all ones: unknown | u32 |
//! | 20 | in responses: the sender's seniority, site clock and host clock, microseconds | 3 u64 |

const KIND: u8 = 144;
const LEN: usize = 20;

/// What a site reports about itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Condition {
    pub(super) priority: u8,
    /// The site's round trip to a majority.
    pub(super) majority_us: Option<u32>,
    /// Whether another site reaches a majority much faster.
    pub(super) slow: bool,
    /// Whether the site is shutting down gracefully.
    pub(super) leaving: bool,
    /// Whether the site declines to lead because its clock is wrong.
    pub(super) wrong_clock: bool,
    /// Whether the site's disk hangs, or its history has a gap.
    pub(super) cannot_lead: bool,
    /// Whether the site's worker is short of CPU.
    pub(super) busy: bool,
    /// Whether the site is not busy and may lead.
    pub(super) has_capacity: bool,
}

/// A simultaneous reading of a site's running time (its seniority, which breaks ties between
/// clocks), the clock that payswitch uses, and the host's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClockReading {
    pub(super) seniority_us: u64,
    pub(super) wall_us: u64,
    pub(super) host_us: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::worker) struct Probe {
    pub(super) is_response: bool,
    pub(super) sent_us: u64,
    pub(super) sender: Condition,
    pub(super) clocks: Option<ClockReading>,
}

impl Probe {
    pub(super) fn encode(&self) -> Vec<u8> {
        let Condition {
            priority,
            majority_us,
            slow,
            leaving,
            wrong_clock,
            cannot_lead,
            busy,
            has_capacity,
        } = self.sender;
        let flags = [self.is_response, slow, leaving, wrong_clock, cannot_lead, busy, has_capacity];
        let flags = flags.into_iter().rfold(0, |bits, flag| bits << 1 | u8::from(flag));
        let len = LEN + self.clocks.map_or(0, |_| size_of::<[u64; 3]>());
        let mut packet = Vec::with_capacity(len);
        packet.extend((len as u32 - 4).to_le_bytes());
        packet.extend([KIND, flags, priority, 0]);
        packet.extend(self.sent_us.to_le_bytes());
        packet.extend(majority_us.unwrap_or(u32::MAX).to_le_bytes());
        if let Some(ClockReading { seniority_us, wall_us, host_us }) = self.clocks {
            packet.extend([seniority_us, wall_us, host_us].map(u64::to_le_bytes).as_flattened());
        }
        packet
    }

    /// Returns `None` if the packet is not a valid probe.
    pub(in crate::worker) fn decode(packet: &[u8]) -> Option<Self> {
        let (length, body) = packet.split_first_chunk()?;
        let (&[KIND, flags, priority, _], rest) = body.split_first_chunk::<4>()? else {
            return None;
        };
        let (sent_us, rest) = rest.split_first_chunk()?;
        let (majority_us, rest) = rest.split_first_chunk()?;
        let majority_us = Some(u32::from_le_bytes(*majority_us));
        let clocks = rest.as_chunks::<8>().0.first_chunk::<3>().map(|fields| {
            let [seniority_us, wall_us, host_us] = fields.map(u64::from_le_bytes);
            ClockReading { seniority_us, wall_us, host_us }
        });
        let sender = Condition {
            priority,
            majority_us: majority_us.filter(|it| *it != u32::MAX),
            slow: flags & 2 != 0,
            leaving: flags & 4 != 0,
            wrong_clock: flags & 8 != 0,
            cannot_lead: flags & 16 != 0,
            busy: flags & 32 != 0,
            has_capacity: flags & 64 != 0,
        };
        let (is_response, sent_us) = (flags & 1 != 0, u64::from_le_bytes(*sent_us));
        let is_complete = u32::from_le_bytes(*length) as usize == body.len();
        is_complete.then_some(Self { is_response, sent_us, sender, clocks })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_may_be_extended_but_not_truncated() {
        for bits in 0..512 {
            let [
                is_response,
                slow,
                leaving,
                known,
                wrong_clock,
                cannot_lead,
                busy,
                has_capacity,
                has_clocks,
            ] = std::array::from_fn(|bit| bits >> bit & 1 != 0);
            let majority_us = known.then_some(9);
            let sender = Condition {
                priority: 7,
                majority_us,
                slow,
                leaving,
                wrong_clock,
                cannot_lead,
                busy,
                has_capacity,
            };
            let clocks =
                has_clocks.then_some(ClockReading { seniority_us: 1, wall_us: 2, host_us: 3 });
            let probe = Probe { is_response, sent_us: 1 << 40, sender, clocks };
            let mut packet = probe.encode();
            assert_eq!(Probe::decode(&packet), Some(probe));
            assert!((0..LEN).all(|cut| Probe::decode(&packet[..cut]).is_none()));
            packet.push(1);
            assert_eq!(Probe::decode(&packet), None);
            packet[0] += 1;
            assert_eq!(Probe::decode(&packet), Some(probe));
        }
    }
}
