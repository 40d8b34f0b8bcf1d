//! The edition of the standard, and the message types that a profile chooses.

use super::is_digits;
use serde::Deserialize;

/// An edition of ISO 8583. Its discriminant is added to each message type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "u16")]
pub(super) enum Edition {
    #[default]
    Of1987 = 0,
    Of1993 = 1_000,
}

impl TryFrom<u16> for Edition {
    type Error = &'static str;

    fn try_from(year: u16) -> Result<Self, Self::Error> {
        match year {
            1987 => Ok(Self::Of1987),
            1993 => Ok(Self::Of1993),
            _ => Err("expected 1987 or 1993"),
        }
    }
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "String")]
struct Mti(u16);

impl TryFrom<String> for Mti {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse().ok().filter(|_| is_digits(&text, 4..=4)).map(Self).ok_or("expected 4 digits")
    }
}

/// A profile's `[types]` section, before defaults are applied.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TypesSection {
    purchase: Option<Mti>,
    reversal: Option<Mti>,
    refund: Option<Mti>,
    network: Option<Mti>,
    mark_repeats: Option<bool>,
}

/// The types of our messages.
pub(super) struct Types {
    pub(super) purchase: u16,
    pub(super) authorisation: u16,
    pub(super) capture: u16,
    pub(super) reversal: u16,
    pub(super) refund: u16,
    pub(super) network: u16,
    /// Whether a repeat has the next type: 0421 for 0420.
    pub(super) mark_repeats: bool,
}

impl TypesSection {
    /// Applies the defaults. Refunds that are retried must be advices.
    pub(super) fn resolve(&self, edition: Edition, retries_refunds: bool) -> Result<Types, String> {
        // The first allowed type is the default.
        let choose = |key: &str, given: Option<Mti>, allowed: &[u16]| {
            let allowed: Vec<_> = allowed.iter().map(|mti| edition as u16 + mti).collect();
            let mti = Some(given.map_or(allowed[0], |it| it.0)).filter(|it| allowed.contains(it));
            mti.ok_or_else(|| format!("types.{key}: expected one of {allowed:04?}"))
        };
        let refund: &[u16] = if retries_refunds { &[220, 120] } else { &[200, 100, 220, 120] };
        let network: &[u16] = match edition {
            Edition::Of1987 => &[800, 820],
            Edition::Of1993 => &[804, 800, 820, 824],
        };
        Ok(Types {
            purchase: choose("purchase", self.purchase, &[200, 100])?,
            authorisation: edition as u16 + 100,
            capture: edition as u16 + 220,
            reversal: choose("reversal", self.reversal, &[420, 400])?,
            refund: choose("refund", self.refund, refund)?,
            network: choose("network", self.network, network)?,
            mark_repeats: self.mark_repeats.unwrap_or(true),
        })
    }
}

/// The class of a message from the host, according to its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incoming {
    /// The host's own network message, such as a sign-on or echo.
    NetworkRequest,
    /// The response to our network message.
    NetworkResponse,
    /// The host's own reversal, or its rejection of a message. Either may contradict a final
    /// result.
    Objection {
        /// Whether the host repeats the message until we respond.
        needs_response: bool,
    },
    /// Anything else, which must match a request.
    Response,
}

impl Incoming {
    /// Classifies a message type.
    pub fn of(mti: u16) -> Self {
        match (mti / 1_000, mti / 10 % 100) {
            // Some hosts return a message that they cannot process with a 9 as its first digit.
            (9, _) | (_, 44 | 64) => Self::Objection { needs_response: false },
            (_, 40 | 42 | 60 | 62) => Self::Objection { needs_response: true },
            (_, 80 | 82) => Self::NetworkRequest,
            (_, 81 | 83) => Self::NetworkResponse,
            _ => Self::Response,
        }
    }
}
