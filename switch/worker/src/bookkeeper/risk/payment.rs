//! A payment as the risk rules see it, with its time window, local day and source.

use std::net::Ipv6Addr;

use books::Day;
use protocol::code::Method;
use protocol::id::MchId;
use protocol::money::Currency;

use super::{HOUR_MS, MINUTE_MS};
use crate::engine::payer::{PayerDetails, is_in_person};

const WINDOW_MS: u64 = 10 * MINUTE_MS;
/// The minimum length of a device ID. Shorter IDs, like `POS-1`, are not unique across merchants.
const DEVICE_CHARS_MIN: usize = 12;
/// What clients send when they have no ID, in lower case and without punctuation.
const PLACEHOLDERS: [&str; 9] = [
    // The Android ID of many early devices, and common default serial numbers.
    "9774d56d682e549c",
    "0123456789abcdef",
    "123456789012345",
    "123456789012",
    "tobefilledbyoem",
    // MD5, SHA-1 and SHA-256 of the empty string.
    "d41d8cd98f00b204e9800998ecf8427e",
    "da39a3ee5e6b4b0d3255bfef95601890afd80709",
    "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
    "objectobject",
];
/// An ID made only of these words is a placeholder too.
const FILLERS: [&str; 16] = [
    "unknown",
    "undefined",
    "unavailable",
    "available",
    "default",
    "placeholder",
    "device",
    "string",
    "null",
    "none",
    "not",
    "no",
    "set",
    "test",
    "id",
    "0",
];

/// A payment that is PAID, or a declined one for the rule `cards`.
#[derive(Clone, Copy, Debug)]
pub struct Payment {
    /// The merchant.
    pub mch_id: MchId,
    /// How far the merchant's clock is ahead of UTC, minutes.
    pub utc_offset_min: i16,
    /// Whether the merchant is now suspended or dormant.
    pub is_suspended: bool,
    /// Whether it charges an agreement at a wallet. Renewals come in bursts, at any hour.
    pub is_renewal: bool,
    /// The log's timestamp of the payment's end, Unix milliseconds.
    pub at_ms: u64,
    /// What was paid, minor units.
    pub amount: u64,
    /// The amount's currency.
    pub currency: Currency,
    /// The payer's device and network.
    pub source: Source,
}

impl Payment {
    pub(super) fn window(&self) -> u32 {
        (self.at_ms / WINDOW_MS) as u32
    }

    pub(super) fn day(&self) -> u16 {
        day_number(self.at_ms, self.utc_offset_min)
    }

    /// Whether the merchant's clock shows one of these hours. They may span midnight.
    pub(super) fn is_within(&self, [from, until]: [u8; 2]) -> bool {
        let ahead_ms = i64::from(self.utc_offset_min) * MINUTE_MS.cast_signed();
        let hour = (self.at_ms.saturating_add_signed(ahead_ms) / HOUR_MS % 24) as u8;
        if from < until { (from..until).contains(&hour) } else { !(until..from).contains(&hour) }
    }
}

/// A merchant's day, counted from 1970. Two bytes last until 2149.
pub(super) fn day_number(at_ms: u64, utc_offset_min: i16) -> u16 {
    Day::local(at_ms, utc_offset_min).0.clamp(0, u16::MAX.into()) as u16
}

/// The attributes of a payment's origin that the rules count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Source {
    /// The log's hash of the device ID.
    pub device: Option<u64>,
    /// The payer's network, for an in-person payment.
    pub network: Option<u16>,
    /// For a card payment: the payer's IPv4 address or IPv6 /64, or else the device.
    pub card_payer: Option<u64>,
}

impl Source {
    /// The source of a payment with these details and the log's hash of its device.
    pub fn of_payer(payer: &PayerDetails<'_>, device_hash: u64) -> Self {
        let device = identifies_a_device(payer.device_id).then_some(device_hash);
        let address = payer.client_ip.and_then(subscriber);
        Self {
            device,
            card_payer: address.or(device).filter(|_| payer.method == Method::Card),
            network: payer.client_ip.filter(|_| is_in_person(payer.scene)).map(network),
        }
    }
}

fn identifies_a_device(id: &str) -> bool {
    if id.len() < DEVICE_CHARS_MIN {
        return false;
    }
    let bare = id.replace(|it: char| !it.is_alphanumeric(), "").to_lowercase();
    // Uniform IDs include the nil UUID, and 02:00:00:00:00:00, which phones report as their MAC.
    let mut significant = bare.chars().filter(|it| *it != '0');
    let is_uniform = significant.next().is_none_or(|first| significant.all(|it| it == first));
    let mut rest = bare.as_str();
    while let Some(shorter) = FILLERS.iter().find_map(|filler| rest.strip_prefix(filler)) {
        rest = shorter;
    }
    !is_uniform && !rest.is_empty() && !PLACEHOLDERS.contains(&bare.as_str())
}

/// Returns the part of an address that a subscriber cannot vary, or `None` for a placeholder.
fn subscriber(address: Ipv6Addr) -> Option<u64> {
    let (canonical, prefix) = (address.to_canonical(), (address.to_bits() >> 64) as u64);
    (!canonical.is_loopback() && !canonical.is_unspecified())
        .then(|| address.to_ipv4_mapped().map_or(prefix, |it| it.to_bits().into()))
}

/// Returns an IPv4 /16, or an IPv6 /32 hashed to 16 bits. Colliding networks count as one, which
/// can delay a finding but never cause one.
fn network(address: Ipv6Addr) -> u16 {
    let [first, second, .., mapped, _] = address.segments();
    match address.to_ipv4_mapped() {
        Some(_) => mapped,
        None => first.wrapping_mul(0x9e37) ^ second,
    }
}
