//! Builds the messages to the acquirer's host.
//!
//! Every value comes from the log or the vault, and none from a clock. So each leader writes the
//! same reversal or refund, and a repeat differs only in its message type. The exception is a
//! reversal with a fresh trace number and time, which the channel's link supplies.

use super::TERMINAL_MAX;
use super::card::Card;
use super::codec::CodecError;
use super::fields::FieldNumber;
use super::framing::{BadLength, FRAME_MAX};
use super::mistakes::Mistake;
use super::network::Function;
use super::profile::Profile;
use super::template::{Layout, Part, Template, Value};
use super::types::{Edition, Types};
use crate::HostTime;
use protocol::channel::kind;
use protocol::code::Scene;
use std::borrow::Cow;
use std::collections::BTreeMap;
use switch_contract::CardRefunds;
use switch_contract::Send;
use zeroize::Zeroizing;

/// A frame to send. It may hold a card number, and is erased when dropped.
pub type Wire = Zeroizing<Vec<u8>>;

/// A host's dialect, combined with its channel's settings.
pub struct Acquirer {
    /// The dialect.
    pub profile: Profile,
    pub(super) currencies: BTreeMap<String, u16>,
    refunds: CardRefunds,
    pub(super) types: Types,
    /// The mistakes that `payswitch check` rejects, and that a starting site only logs.
    pub mistakes: Vec<Mistake>,
}

/// What a message does. In an authorised payment, `Charge` authorises and `Reverse` voids.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Charge,
    Reverse,
    Capture,
    Refund,
}

/// One financial message.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    pub(super) purpose: Purpose,
    /// The amount of the authorisation, if the payment began with one.
    pub(super) authorised: Option<i64>,
    pub(super) is_repeat: bool,
    pub(super) token: &'a str,
    pub(super) mch_id: &'a str,
    pub(super) amount: i64,
    pub(super) currency: &'a str,
    stamp: Stamp,
    purchase: Stamp,
    pub(super) scene: Scene,
    account: &'a str,
    pub(super) order: &'a str,
    channel_ref: &'a str,
}

/// The trace number and the time that identify a transaction.
#[derive(Clone, Copy)]
pub struct Stamp {
    /// Field 11.
    pub trace: u32,
    /// When the transaction began.
    pub unix_ms: u64,
}

/// Why a message cannot be encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// The channel has no message for the operation.
    #[error("the channel has no message defined for this operation")]
    NoLayout,
    /// The template of this field names a value that the message does not have.
    #[error("field {0} uses a placeholder that has no value in this message")]
    NoValue(u8),
    /// A [`Mistake`] affects the message.
    #[error(
        "a configuration error would send the wrong currency or transaction type; run `payswitch \
         check`"
    )]
    Misconfigured,
    /// A value does not fit its field.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The message does not fit a frame.
    #[error(transparent)]
    Frame(#[from] BadLength),
}

impl Acquirer {
    /// Combines a profile with its channel's settings, and test-encodes each message per scene.
    ///
    /// # Errors
    /// The message and the field at fault.
    pub fn new(
        profile: Profile,
        currencies: BTreeMap<String, u16>,
        refunds: CardRefunds,
    ) -> Result<Self, String> {
        let types = profile.types.resolve(profile.edition, refunds == CardRefunds::Advice)?;
        let mut acquirer = Self { profile, types, currencies, refunds, mistakes: Vec::new() };
        for (name, call) in acquirer.samples() {
            acquirer
                .request(&call, Some(&Card::sample()))
                .map_err(|why| format!("[{name}]: {why}"))?;
            acquirer.key(&call).ok_or_else(|| format!("[{name}] lacks one of match_fields"))?;
        }
        for function in Function::ALL.into_iter().filter(|_| acquirer.profile.has_network()) {
            let written = acquirer.network(function, 999_999, HostTime(0));
            written.map_err(|why| format!("[network]: {why}"))?;
        }
        acquirer.check_authorisations()?;
        acquirer.mistakes = acquirer.find_mistakes();
        Ok(acquirer)
    }

    /// Returns a sample of each message in every scene, with the name of its TOML table.
    pub(super) fn samples(&self) -> impl Iterator<Item = (&'static str, Call<'_>)> {
        let currency = self.currencies.keys().next().map_or("", String::as_str);
        let refund = (self.refunds != CardRefunds::Off).then_some(("refund", Purpose::Refund));
        let always = [("purchase", Purpose::Charge), ("reversal", Purpose::Reverse)];
        let of_purchase = always.into_iter().chain(refund).map(|it| (it, None));
        let two_step = [
            ("authorisation", Purpose::Charge),
            ("capture", Purpose::Capture),
            ("void", Purpose::Reverse),
        ];
        let two_step = two_step.into_iter().filter(|_| self.profile.authorises());
        of_purchase.chain(two_step.map(|it| (it, Some(1)))).flat_map(
            move |((name, purpose), authorised)| {
                Scene::ALL.iter().map(move |scene| {
                    (name, Call { authorised, ..Call::sample(purpose, *scene, currency) })
                })
            },
        )
    }

    /// Returns the length of the longest terminal name that fits every message.
    pub fn terminal_max(&self) -> usize {
        let fits = |length: &usize| {
            let account = &format!("1/{}/5411", "1".repeat(*length));
            self.samples()
                .all(|(_, it)| self.write(&Call { account, ..it }, Some(&Card::sample())).is_ok())
        };
        (1..=TERMINAL_MAX).rev().find(fits).unwrap_or(0)
    }

    /// Whether the call's message needs a trace number or a time from the link.
    pub fn needs_fresh_stamp(&self, call: &Call<'_>) -> bool {
        let is_fresh = |(_, value)| matches!(value, Value::FreshTrace | Value::FreshTime);
        self.layout(call).is_some_and(|(_, layout)| layout.values().any(is_fresh))
    }

    /// Whether the call's message carries anything from the vault.
    pub fn needs_card(&self, call: &Call<'_>) -> bool {
        self.layout(call).is_some_and(|(_, it)| it.values().any(|(_, value)| value.is_from_vault()))
    }

    /// Writes a purchase, a reversal or a refund.
    ///
    /// # Errors
    /// [`EncodeError`].
    pub fn request(&self, call: &Call<'_>, card: Option<&Card>) -> Result<Wire, EncodeError> {
        if self.mistakes.iter().any(|mistake| mistake.blocks(call)) {
            return Err(EncodeError::Misconfigured);
        }
        self.write(call, card)
    }

    pub(super) fn write(&self, call: &Call<'_>, card: Option<&Card>) -> Result<Wire, EncodeError> {
        let (mti, layout) = self.layout(call).ok_or(EncodeError::NoLayout)?;
        let fields = fill(&layout.0, Some(call.scene), |number, value| match value {
            Value::Pan => Some(card?.pan().into()),
            Value::Expiry => Some(card?.expiry().into()),
            Value::Vault => Some(card?.field(number).into()),
            _ => self.call_value(call, value),
        })?;
        self.frame(None, mti, &fields)
    }

    /// Returns the type and fields of a call's message. Only reversals and advices are repeated.
    pub(super) fn layout(&self, call: &Call<'_>) -> Option<(u16, &Layout)> {
        let Self { profile, types, .. } = self;
        let repeat = u16::from(call.is_repeat && types.mark_repeats);
        match (call.purpose, self.refunds) {
            (Purpose::Capture, _) => Some((types.capture + repeat, profile.capture.as_ref()?)),
            (Purpose::Reverse, _) if call.authorised.is_some() => {
                Some((types.reversal + repeat, profile.void.as_ref()?))
            }
            (Purpose::Reverse, _) => Some((types.reversal + repeat, &profile.reversal)),
            (Purpose::Refund, CardRefunds::Advice) => {
                Some((types.refund + repeat, profile.refund.as_ref()?))
            }
            _ if call.is_repeat => None,
            (Purpose::Refund, CardRefunds::Request) => {
                Some((types.refund, profile.refund.as_ref()?))
            }
            (Purpose::Charge, _) if call.authorised.is_some() => {
                Some((types.authorisation, profile.authorisation.as_ref()?))
            }
            (Purpose::Charge, _) => Some((types.purchase, &profile.purchase)),
            _ => None,
        }
    }

    pub(super) fn frame(
        &self,
        reply_to: Option<&[u8]>,
        mti: u16,
        fields: &[(u8, impl AsRef<str>)],
    ) -> Result<Wire, EncodeError> {
        let Profile { framing, encoding, fields: table, .. } = &self.profile;
        // A buffer that grows would leave a copy of the card data in memory.
        let mut frame = Wire::new(Vec::with_capacity(FRAME_MAX));
        framing.begin(reply_to, &mut frame);
        encoding.encode(table, mti, fields, &mut frame)?;
        framing.finish(&mut frame)?;
        Ok(frame)
    }

    pub(super) fn call_value<'a>(&'a self, call: &Call<'a>, value: Value) -> Option<Cow<'a, str>> {
        let original = |value| self.stamp_value(call.purchase, value);
        let reverses = call.purpose == Purpose::Reverse;
        let (approval, reference) = call.channel_ref.split_once('/').unwrap_or_default();
        let follows = call.purpose != Purpose::Charge;
        let may_be_approved = follows && (!reverses || call.authorised.is_some());
        Some(match value {
            Value::Amount => format!("{:012}", call.amount).into(),
            Value::Authorised => format!("{:012}", call.authorised?).into(),
            Value::Currency => format!("{:03}", self.currencies.get(call.currency)?).into(),
            Value::Merchant => call.account.split('/').next()?.into(),
            Value::Terminal => call.terminal()?.into(),
            Value::Category => call.account.split('/').nth(2)?.into(),
            Value::Order => call.order.into(),
            Value::Original if follows => self.original(call).into(),
            Value::OriginalRrn if follows => original(Value::Rrn)?,
            Value::OriginalTrace if follows => original(Value::Trace)?,
            Value::OriginalTime if follows => original(Value::Time)?,
            Value::OriginalLocalTime if follows => original(Value::LocalTime)?,
            Value::OriginalLocalDate if follows => original(Value::LocalDate)?,
            Value::FreshTrace if reverses => self.stamp_value(call.stamp, Value::Trace)?,
            Value::FreshTime if reverses => self.stamp_value(call.stamp, Value::Time)?,
            Value::Approval if may_be_approved => approval.into(),
            Value::Reference if may_be_approved => reference.into(),
            _ if reverses => original(value)?,
            _ => self.stamp_value(call.stamp, value)?,
        })
    }

    /// Returns the original data elements: field 90 in 1987, and field 56 in 1993.
    fn original(&self, call: &Call<'_>) -> String {
        let (purchase, types) = (call.purchase, &self.types);
        let mti = if call.authorised.is_some() { types.authorisation } else { types.purchase };
        let Profile { edition, acquirer, forwarder, utc_offset_min, .. } = &self.profile;
        let start = format!("{mti:04}{:06}", purchase.trace);
        match edition {
            Edition::Of1987 => {
                format!("{start}{}{acquirer:0>11}{forwarder:0>11}", purchase.transmitted())
            }
            Edition::Of1993 => {
                let local = purchase.format("%y%m%d%H%M%S", *utc_offset_min);
                format!("{start}{local}{:02}{acquirer}", acquirer.len())
            }
        }
    }

    pub(super) fn stamp_value(&self, stamp: Stamp, value: Value) -> Option<Cow<'_, str>> {
        Some(match value {
            Value::Trace => format!("{:06}", stamp.trace).into(),
            Value::Time => stamp.transmitted().into(),
            Value::Rrn => stamp.rrn().into(),
            Value::LocalYear => stamp.format("%y", self.profile.utc_offset_min).into(),
            Value::LocalTime => stamp.format("%H%M%S", self.profile.utc_offset_min).into(),
            Value::LocalDate => stamp.format("%m%d", self.profile.utc_offset_min).into(),
            Value::Acquirer => self.profile.acquirer.as_str().into(),
            Value::Forwarder => self.profile.forwarder.as_str().into(),
            _ => return None,
        })
    }
}

/// Fills in the templates of a message's fields, and omits the empty fields.
pub(super) fn fill<'a>(
    templates: impl IntoIterator<Item = (&'a FieldNumber, &'a Template)>,
    scene: Option<Scene>,
    value_of: impl Fn(u8, Value) -> Option<Cow<'a, str>>,
) -> Result<Vec<(u8, Zeroizing<String>)>, EncodeError> {
    let (mut fields, mut texts) = (Vec::new(), Vec::new());
    for (&FieldNumber(number), template) in templates {
        texts.clear();
        for part in template.parts(scene) {
            texts.push(match part {
                Part::Constant(text) => Cow::from(text),
                Part::Value(value) => {
                    value_of(number, *value).ok_or(EncodeError::NoValue(number))?
                }
            });
        }
        if texts.iter().any(|text| !text.is_empty()) {
            fields.push((number, texts.concat().into()));
        }
    }
    Ok(fields)
}

impl<'a> Call<'a> {
    /// Converts the engine's request. Returns `None` if it is not a card operation.
    pub fn of(send: &'a Send) -> Option<Self> {
        let provider = send.provider.as_deref()?;
        let card = provider.card.as_ref()?;
        Some(Self {
            purpose: match (send.request.kind, card.authorised) {
                (kind::CHARGE, None) | (kind::AUTHORISE, Some(_)) => Purpose::Charge,
                (kind::CAPTURE, Some(_)) => Purpose::Capture,
                (kind::REVERSE, _) => Purpose::Reverse,
                (kind::REFUND, _) => Purpose::Refund,
                _ => return None,
            },
            authorised: card.authorised,
            is_repeat: provider.may_be_retry,
            token: &card.token,
            mch_id: provider.mch_id.as_str(),
            amount: send.request.amount.minor(),
            currency: send.request.currency.as_str(),
            stamp: Stamp { trace: card.trace, unix_ms: provider.begun_ms },
            purchase: Stamp { trace: card.purchase_trace, unix_ms: provider.charge_begun_ms },
            scene: provider.scene,
            account: &provider.account,
            order: provider.out_trade_no.as_str(),
            channel_ref: provider.channel_ref.as_str(),
        })
    }

    /// Returns a sample call for validating a profile. The order ID has its maximum length, because
    /// it is the only value that the acquirer does not control.
    fn sample(purpose: Purpose, scene: Scene, currency: &'a str) -> Self {
        let stamp = Stamp { trace: 1, unix_ms: 0 };
        Self {
            purpose,
            authorised: None,
            is_repeat: false,
            token: "",
            mch_id: "",
            amount: 1,
            currency,
            stamp,
            purchase: stamp,
            scene,
            account: "1/1/5411",
            order: "an-order-number-of-32-characters",
            channel_ref: "123456/1",
        }
    }

    pub(super) fn terminal(&self) -> Option<&'a str> {
        self.account.split('/').nth(1)
    }
}

impl Stamp {
    /// Returns the retrieval reference number (field 37).
    pub fn rrn(self) -> String {
        let at = books::local_time(self.unix_ms, 0);
        format!("{}{:03}{:02}{:06}", at.year() % 10, at.day_of_year(), at.hour(), self.trace)
    }

    /// Returns the transmission date and time (field 7).
    pub fn transmitted(self) -> String {
        self.format("%m%d%H%M%S", 0)
    }

    fn format(self, format: &str, offset_min: i16) -> String {
        books::local_time(self.unix_ms, offset_min).strftime(format).to_string()
    }
}
