//! A host's dialect, read from a TOML file.

use super::codec::{CodecError, Encoding, Lengths, Message};
use super::codes::Codes;
use super::fields::{FieldNumber, Format, Table};
use super::framing::{BadLength, Frame, Framing};
use super::is_digits;
use super::network::Functions;
use super::template::{Layout, Value};
use super::types::{Edition, TypesSection};
use crate::keys_file::describe;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// Fields that hold card data: numbers, expiry, tracks, PIN block and chip.
const CARD_DATA: [u8; 8] = [2, 14, 34, 35, 36, 45, 52, 55];
/// The fields that are validated in every message: card number, amount, trace number, approval code,
/// response code, terminal and currency.
const USED: [u8; 7] = [2, 4, 11, 38, 39, 41, 49];

/// A host's dialect. docs/reference/card-profiles.md explains each key.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Profile {
    #[serde(default)]
    pub(super) edition: Edition,
    #[serde(default = "default_match_fields")]
    pub(super) match_fields: BTreeSet<u8>,
    /// The acquirer's institution ID; may be empty.
    #[serde(default)]
    pub acquirer: String,
    #[serde(default)]
    pub(super) forwarder: String,
    #[serde(default = "default_reference")]
    pub(super) reference: u8,
    #[serde(default)]
    pub(super) utc_offset_min: i16,
    /// The idle time after which an echo is sent.
    #[serde(default = "milliseconds::<30_000>")]
    pub echo_after_ms: u64,
    /// How long to wait for the response to a network message, and for the rest of a frame.
    #[serde(default = "milliseconds::<10_000>")]
    pub echo_timeout_ms: u64,
    /// Whether a connection starts with a sign-on.
    #[serde(default = "default_true")]
    pub sign_on: bool,
    /// Whether a site signs off when it stops.
    #[serde(default)]
    pub sign_off: bool,
    pub(super) framing: Framing,
    pub(super) encoding: Encoding,
    #[serde(default, rename = "fields")]
    formats: BTreeMap<FieldNumber, Format>,
    #[serde(skip)]
    pub(super) fields: Table,
    #[serde(default)]
    pub(super) types: TypesSection,
    #[serde(default)]
    pub(super) functions: Functions,
    pub(super) purchase: Layout,
    pub(super) reversal: Layout,
    pub(super) refund: Option<Layout>,
    pub(super) authorisation: Option<Layout>,
    pub(super) capture: Option<Layout>,
    pub(super) void: Option<Layout>,
    pub(super) network: Option<Layout>,
    pub(super) codes: Codes,
}

impl Profile {
    /// Reads a profile.
    ///
    /// # Errors
    /// A description of the problem, with its line or key.
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        let text = str::from_utf8(bytes).map_err(|_| "is not UTF-8; save it in that encoding")?;
        let mut profile: Self = toml::from_str(text).map_err(|error| describe(text, &error))?;
        profile.fields = Table::new(profile.edition, &profile.formats);
        profile.check_keys()?;
        profile.check_lengths()?;
        profile.check_layouts()?;
        profile.check_fresh_trace("reversal", &profile.reversal)?;
        if let Some(void) = &profile.void {
            profile.check_fresh_trace("void", void)?;
        }
        profile.check_network()?;
        profile.codes.check()?;
        Ok(profile)
    }

    /// Returns the first frame of a stream, or `None` if it is still incomplete.
    ///
    /// # Errors
    /// The stream cannot be read any further.
    pub fn split<'a>(&self, stream: &'a [u8]) -> Result<Option<Frame<'a>>, BadLength> {
        self.framing.split(stream)
    }

    /// Decodes the message of a frame.
    ///
    /// # Errors
    /// [`CodecError`].
    pub fn decode<'a>(&self, message: &'a [u8]) -> Result<Message<'a>, CodecError> {
        let is_used =
            |it| USED.contains(&it) || it == self.reference || self.match_fields.contains(&it);
        self.encoding.decode(&self.fields, is_used, message)
    }

    /// Returns the type of a message, even if the rest cannot be decoded.
    ///
    /// # Errors
    /// [`CodecError`].
    pub fn message_type(&self, mut message: &[u8]) -> Result<u16, CodecError> {
        self.encoding.read_type(&mut message)
    }

    /// Whether the profile has the messages that authorise, capture and void.
    pub fn authorises(&self) -> bool {
        self.authorisation.is_some() && self.capture.is_some() && self.void.is_some()
    }

    /// Whether the host accepts network messages.
    pub fn has_network(&self) -> bool {
        self.network.is_some()
    }

    /// Whether a field from the host may hold card data. Hosts echo what they receive.
    pub(super) fn is_card_data(&self, field: u8) -> bool {
        let mut values = self.financial().flat_map(|(_, layout)| layout.values());
        CARD_DATA.contains(&field)
            || values.any(|(number, value)| number == field && value.is_from_vault())
    }

    fn financial(&self) -> impl Iterator<Item = (&'static str, &Layout)> {
        let optional = [
            ("refund", &self.refund),
            ("authorisation", &self.authorisation),
            ("capture", &self.capture),
            ("void", &self.void),
        ];
        let given = optional.into_iter().filter_map(|(name, it)| Some((name, it.as_ref()?)));
        [("purchase", &self.purchase), ("reversal", &self.reversal)].into_iter().chain(given)
    }

    fn check_keys(&self) -> Result<(), String> {
        let is_time = |ms| (100..=3_600_000).contains(ms);
        let may_keep = |field| self.fields.format(field).is_some() && !self.is_card_data(field);
        let is_reference = may_keep(self.reference);
        let can_match =
            self.match_fields.contains(&11) && self.match_fields.iter().copied().all(may_keep);
        let rules = [
            ("acquirer", is_digits(&self.acquirer, 0..=11), "up to 11 digits"),
            ("forwarder", is_digits(&self.forwarder, 0..=11), "up to 11 digits"),
            ("reference", is_reference, "a field that holds no card data"),
            ("match_fields", can_match, "11, and no field with card data"),
            ("utc_offset_min", (-720..=840).contains(&self.utc_offset_min), "-720 to 840"),
            ("echo_after_ms", is_time(&self.echo_after_ms), "100 to 3600000"),
            ("echo_timeout_ms", is_time(&self.echo_timeout_ms), "100 to 3600000"),
            ("framing.header", !self.framing.tpdu || self.framing.header.0.len() == 5, "5 bytes"),
        ];
        let broken = rules.iter().find(|(_, holds, _)| !holds);
        broken.map_or(Ok(()), |(key, _, allowed)| Err(format!("{key}: expected {allowed}")))
    }

    fn check_lengths(&self) -> Result<(), String> {
        match self.formats.iter().find(|(_, format)| format.needs_binary_length()) {
            Some((FieldNumber(number), _)) if !matches!(self.encoding.lengths, Lengths::Binary) => {
                Err(format!(
                    "fields.{number}: this length needs more dots, or encoding.lengths = \"binary\""
                ))
            }
            _ => Ok(()),
        }
    }

    /// Validates a reversal or void that has its own trace number (`{fresh_trace}`). Such numbers
    /// wrap around, so other fields must identify both the purchase and the reversal.
    fn check_fresh_trace(&self, name: &str, layout: &Layout) -> Result<(), String> {
        use Value::{Original, OriginalRrn, OriginalTrace, Rrn, Trace};
        let names_purchase =
            |(_, it)| matches!(it, Original | OriginalRrn | OriginalTrace | Rrn | Trace);
        let fault = if !layout.has(11, Value::FreshTrace) {
            return Ok(());
        } else if !layout.values().any(names_purchase) {
            "a field that identifies the purchase, such as {original}"
        } else if ![7, 12, 37].iter().any(|number| self.match_fields.contains(number)) {
            "7, 12 or 37 in match_fields"
        } else if self.codes.ends_reversal(self.codes.standard().duplicate) {
            "[codes] that do not count the duplicate code as a completed reversal"
        } else {
            return Ok(());
        };
        Err(format!("[{name}] with {{fresh_trace}} needs {fault}"))
    }

    fn check_network(&self) -> Result<(), String> {
        let Some(network) = &self.network else {
            return match self.sign_on || self.sign_off {
                true => Err("sign_on and sign_off need [network]".into()),
                false => Ok(()),
            };
        };
        require("network", network, 11, Value::Trace, "trace")?;
        match self.function_field() {
            Some(number) => require("network", network, number, Value::Function, "function"),
            None if self.sign_off => Err("sign_off needs {function} in [network]".into()),
            None => Ok(()),
        }
    }

    fn check_layouts(&self) -> Result<(), String> {
        for (name, layout) in self.financial() {
            require(name, layout, 4, Value::Amount, "amount")?;
            if !layout.has(11, Value::FreshTrace) {
                require(name, layout, 11, Value::Trace, "trace")?;
            }
            if self.match_fields.contains(&37) {
                require(name, layout, 37, Value::Rrn, "rrn")?;
            }
        }
        if !self.purchase.values().any(|(_, value)| value == Value::Pan) {
            return Err("[purchase] needs a field with {pan}".into());
        }
        let code = &FieldNumber(3);
        if self.refund.as_ref().is_some_and(|it| it.0.get(code) == self.purchase.0.get(code)) {
            return Err(
                "[refund] has the same field 3 as [purchase], and would charge the card".into()
            );
        }
        Ok(())
    }
}

fn require(
    name: &str,
    layout: &Layout,
    number: u8,
    value: Value,
    text: &str,
) -> Result<(), String> {
    layout
        .has(number, value)
        .then_some(())
        .ok_or_else(|| format!("[{name}] needs {number} = \"{{{text}}}\""))
}

fn default_match_fields() -> BTreeSet<u8> {
    [11, 37].into()
}

fn default_true() -> bool {
    true
}

fn default_reference() -> u8 {
    37
}

fn milliseconds<const MS: u64>() -> u64 {
    MS
}
