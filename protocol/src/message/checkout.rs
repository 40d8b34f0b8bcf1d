//! The parts with which an HTTP API server runs the hosted checkout.

use super::{Parts, Tags, part, put_part};
use crate::code::{Method, wire_enum};
use crate::id::ShortText;
use crate::money::Currency;
use crate::wire::{Reader, put_short, short_text};
use std::collections::BTreeMap;
use std::fmt;

wire_enum! {
    /// On whose behalf a [`Checkout`] request is sent.
    CheckoutRole: u8 {
        /// The payer of a payment link.
        Link = 1,
        /// The payer of a collection code.
        Code = 2,
        /// The merchant, with its usual credentials.
        Merchant = 3,
    }
}

/// Marks a pay, query or close as part of the hosted checkout ([`part::CHECKOUT`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkout {
    /// On whose behalf the request is sent.
    pub role: CheckoutRole,
    /// Unix milliseconds. In a pay, when the link was issued. In a merchant's close, its expiry.
    pub time_ms: u64,
    /// The collection code; zero in other roles.
    pub code: [u8; 16],
    /// Makes a query return the [`Profile`] for this currency, or for that of the code.
    pub profile: Option<Currency>,
}

/// What the payment page needs to know about a merchant ([`part::PROFILE`]).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    /// Its display name; may be empty.
    pub name: String,
    /// Whether its status allows new payments.
    pub is_active: bool,
    /// Links that were issued before this time are void, Unix milliseconds.
    pub restored_ms: u64,
    /// The wallets and methods with which it can be paid, in the order of its routes.
    pub wallets: Vec<WalletRoute>,
    /// The requested collection code, if it is valid.
    pub code: Option<CodeTerms>,
}

/// A wallet that a merchant's routes offer for a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalletRoute {
    /// Such as `wechatpay`.
    pub wallet: ShortText,
    /// `QR_CODE` or `WALLET`.
    pub method: Method,
    /// Whether one of its channels is healthy.
    pub is_up: bool,
}

/// What a collection code accepts. Its text form is stored and sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CodeTerms {
    /// Currency.
    pub currency: Currency,
    /// The smallest amount, minor units.
    pub min: i64,
    /// The largest amount.
    pub max: i64,
    /// Unix milliseconds.
    pub created_ms: u64,
    /// When the code expires in Unix milliseconds, or 0 if it never does.
    pub ends_ms: u64,
    /// The store's label; may be empty.
    pub store: String,
}

impl Checkout {
    /// The `time_ms` of a close that is permanent.
    pub const FOREVER: u64 = u64::MAX;

    /// Whether an unauthenticated payer caused the request.
    pub fn is_payer(&self) -> bool {
        self.role != CheckoutRole::Merchant
    }

    /// Finds and decodes this part.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        let reader = &mut Reader::new(parts.find(part::CHECKOUT)?);
        Some(Self {
            role: CheckoutRole::from_wire(reader.u8("role").ok()?)?,
            time_ms: reader.u64("time").ok()?,
            code: reader.array("code").ok()?,
            profile: Currency::new(reader.array("profile").ok()?),
        })
    }

    /// Appends the part to a body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_part(out, part::CHECKOUT, |out| {
            out.push(self.role.wire());
            out.extend_from_slice(&self.time_ms.to_le_bytes());
            out.extend_from_slice(&self.code);
            out.extend_from_slice(&self.profile.map_or([0; 3], Currency::bytes));
        });
    }
}

impl Profile {
    /// Further wallets are not sent.
    const WALLETS_MAX: usize = 32;

    /// Finds and decodes this part.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        let reader = &mut Reader::new(parts.find(part::PROFILE)?);
        Some(Self {
            is_active: reader.u8("active").ok()? == 1,
            restored_ms: reader.u64("restored").ok()?,
            name: long_text(reader)?.to_owned(),
            code: CodeTerms::parse(long_text(reader)?),
            wallets: (0..reader.u8("wallets").ok()?)
                .map(|_| WalletRoute::read(reader))
                .collect::<Option<_>>()?,
        })
    }

    /// Appends the part to a body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let code = self.code.as_ref().map(CodeTerms::to_string).unwrap_or_default();
        let wallets = self.wallets.iter().take(Self::WALLETS_MAX);
        put_part(out, part::PROFILE, |out| {
            out.push(self.is_active.into());
            out.extend_from_slice(&self.restored_ms.to_le_bytes());
            for text in [&self.name, &code] {
                out.extend_from_slice(&(text.len() as u16).to_le_bytes());
                out.extend_from_slice(text.as_bytes());
            }
            out.push(wallets.len() as u8);
            for route in wallets {
                put_short(out, &route.wallet);
                out.extend_from_slice(&[route.method.wire(), route.is_up.into()]);
            }
        });
    }
}

/// The wallets that a merchant's page does not offer in a phone's browser ([`part::WITHOUT_H5`]).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WithoutH5(u8);

impl WithoutH5 {
    /// The wallets that have H5 payments, in the order of their bits.
    pub const WALLETS: &[&str] = &["wechatpay", "alipay"];

    /// Those of [`Self::WALLETS`] that match.
    pub fn matching(is_off: impl Fn(&str) -> bool) -> Self {
        Self(Self::WALLETS.iter().rev().fold(0, |bits, it| (bits << 1) | u8::from(is_off(it))))
    }

    /// Returns the wallets' names.
    pub fn wallets(self) -> impl Iterator<Item = &'static str> {
        let all = Self::WALLETS.iter().enumerate();
        all.filter(move |(bit, _)| (self.0 >> bit) & 1 == 1).map(|(_, wallet)| *wallet)
    }

    /// Finds and decodes this part. Without the part, it is empty.
    pub fn of(parts: Parts<'_>) -> Self {
        Self(parts.find(part::WITHOUT_H5).and_then(<[u8]>::first).copied().unwrap_or(0))
    }

    /// Appends the part to a body, unless it is empty.
    pub fn encode(self, out: &mut Vec<u8>) {
        if self.0 != 0 {
            put_part(out, part::WITHOUT_H5, |out| out.push(self.0));
        }
    }
}

/// Whether a merchant's WeChat Pay orders cannot be closed at once ([`part::CLOSES_LATE`]).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClosesLate(pub bool);

impl ClosesLate {
    /// Finds this part, which is empty.
    pub fn of(parts: Parts<'_>) -> Self {
        Self(parts.find(part::CLOSES_LATE).is_some())
    }

    /// Appends the part to a body, if it applies.
    pub fn encode(self, out: &mut Vec<u8>) {
        if self.0 {
            put_part(out, part::CLOSES_LATE, |_| {});
        }
    }
}

fn long_text<'a>(reader: &mut Reader<'a>) -> Option<&'a str> {
    let length = reader.u16("length").ok()?;
    str::from_utf8(reader.bytes(length.into(), "text").ok()?).ok()
}

impl WalletRoute {
    fn read(reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self {
            wallet: short_text(reader, "wallet").ok()?,
            method: Method::from_wire(reader.u8("method").ok()?)?,
            is_up: reader.u8("up").ok()? == 1,
        })
    }
}

impl CodeTerms {
    /// The ID by which staff and reports name a code: its first eight hex digits.
    pub fn id(code: &[u8; 16]) -> String {
        format!("{:08x}", u128::from_be_bytes(*code) >> 96)
    }

    /// The amount, unless the payer enters it.
    pub fn fixed_amount(&self) -> Option<i64> {
        (self.min == self.max).then_some(self.max)
    }

    /// Whether the code has expired.
    pub fn has_ended(&self, now_ms: u64) -> bool {
        (1..=now_ms).contains(&self.ends_ms)
    }

    /// Reads the text form.
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.splitn(6, ' ');
        let mut field = |name: &str| fields.next()?.strip_prefix(name);
        Some(Self {
            currency: Currency::new(field("currency=")?.as_bytes().try_into().ok()?)?,
            min: field("min=")?.parse().ok()?,
            max: field("max=")?.parse().ok()?,
            created_ms: field("created_ms=")?.parse().ok()?,
            ends_ms: field("ends_ms=")?.parse().ok()?,
            store: field("store=")?.to_owned(),
        })
    }
}

/// The tags that a collection code's payments must carry ([`part::TAGS`] beside a [`Profile`]).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CodeTags(pub BTreeMap<String, String>);

impl CodeTags {
    /// Finds and decodes this part.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        let tags = Tags::decode(&mut Reader::new(parts.find(part::TAGS)?)).ok()?;
        Some(Self(tags.texts().map(|(name, value)| (name.into(), value.into())).collect()))
    }

    /// Names and values.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Appends the part to a body, if they are valid tags.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut buffer = Vec::new();
        if let Some(tags) = Tags::from_texts(&Vec::from_iter(self.pairs()), &mut buffer) {
            put_part(out, part::TAGS, |out| tags.encode(out));
        }
    }
}

impl fmt::Display for CodeTerms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { currency, min, max, created_ms, ends_ms, store } = self;
        write!(f, "currency={currency} min={min} max={max} ")?;
        write!(f, "created_ms={created_ms} ends_ms={ends_ms} store={store}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checkout_part_has_these_bytes() {
        let (role, profile) = (CheckoutRole::Code, Currency::new(*b"CNY"));
        let checkout = Checkout { role, time_ms: 258, code: [7; 16], profile };
        let mut part = Vec::new();
        checkout.encode(&mut part);
        assert_eq!(part, [&[14, 28, 0, 2, 2, 1, 0, 0, 0, 0, 0, 0][..], &[7; 16], b"CNY"].concat());
        assert_eq!(Checkout::of(Parts::new(&part)), Some(checkout));
    }

    #[test]
    fn a_profile_is_read_whole_or_not_at_all() {
        let code =
            CodeTerms::parse("currency=CNY min=1 max=9 created_ms=2 ends_ms=0 store=店 max=1");
        assert_eq!(code.as_ref().map(|it| (it.max, &*it.store)), Some((9, "店 max=1")));
        let wallet = ShortText::new(b"alipay").unwrap();
        let wallets = vec![WalletRoute { wallet, method: Method::QrCode, is_up: true }];
        let profile =
            Profile { name: "茶".into(), is_active: true, restored_ms: 5, wallets, code };
        let mut part = Vec::new();
        profile.encode(&mut part);
        assert_eq!(Profile::of(Parts::new(&part)), Some(profile));
        for length in 0..part[1] {
            part[1] = length;
            assert_eq!(Profile::of(Parts::new(&part)), None);
        }
    }
}
