//! Merchants as operators write them: in `merchants.toml` and in the body of
//! `POST /v1/merchant`. Parsed strictly, then turned into the engine's form
//! with every key wrapped.

use super::{ConfigError, Document, Problem, Quotes};
use crate::engine::Given;
use crate::engine::merchant::{
    AddressRange, Amounts, CURRENCIES_MAX, KeyKind, Limits, LimitsChange, Merchant, MerchantKey,
    MerchantStatus,
};
use crate::hex;
use crate::secret::{Kek, SECRET_MAX, Secret, check_private};
use protocol::id::{MchId, ShortText};
use protocol::money::{Amount, Currency};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::Read;
use std::net::IpAddr;
use std::path::Path;

/// A merchant's definition. An absent field keeps its value, or takes its default if the merchant
/// is new or `replace` is set. It contains plaintext keys, so it must never be logged.
#[derive(Clone, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MerchantSpec {
    /// 1 to 32 of `0-9 A-Z a-z _ -`.
    pub id: String,
    /// The status, which decides the operations that it may use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "StatusSpec")]
    pub status: Option<StatusSpec>,
    /// Up to two active signing keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Vec<KeySpec>")]
    pub keys: Option<Vec<KeySpec>>,
    /// Names of the gateways that may send this merchant's requests. Empty allows all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Vec<String>")]
    pub gateways: Option<Vec<String>>,
    /// Address ranges (`10.0.0.0/8`, `2001:db8::/32`, or one address) its
    /// gateways may come from; empty: everywhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Vec<String>")]
    pub addresses: Option<Vec<String>>,
    /// Rates and caps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<LimitsSpec>,
}

/// A merchant's status.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum StatusSpec {
    /// All operations are allowed.
    #[default]
    Active,
    /// Pays within the limited profile.
    Limited,
    /// New payments are rejected; refunds are still allowed.
    Suspended,
    /// New payments are rejected until the merchant is reactivated.
    Dormant,
}

/// A signature algorithm.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, JsonSchema)]
pub enum KindSpec {
    /// HMAC-SHA256.
    #[serde(rename = "hmac-sha256")]
    HmacSha256,
    /// Ed25519.
    #[serde(rename = "ed25519")]
    Ed25519,
}

/// A plaintext signing key, which must never be logged.
#[derive(Clone, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KeySpec {
    /// The key ID that signed requests carry, at least 1.
    pub key_id: u32,
    /// The signature algorithm.
    pub kind: KindSpec,
    /// `hmac-sha256`: the shared secret, hex, 16 to 64 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// `ed25519`: the public key, hex, 32 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_key: Option<String>,
}

/// Rates and caps. An absent key keeps its value, or takes its default if the merchant is new or
/// `replace` is set.
#[derive(Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct LimitsSpec {
    /// Payments per minute, 100 by default; 0 allows none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u32")]
    pub pay_per_minute: Option<u32>,
    /// Queries per minute, 300 by default; 0 allows none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u32")]
    pub query_per_minute: Option<u32>,
    /// Refunds, shares and reversals of paid payments per minute, 50 by default; 0 allows none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u32")]
    pub refund_per_minute: Option<u32>,
    /// Operations allowed in a burst before a rate limit applies, 20 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u32")]
    pub burst: Option<u32>,
    /// The maximum total of payments per day and currency, in minor units; 0 for no cap.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "i64")]
    pub daily_cap: Option<i64>,
    /// The largest single payment, in minor units; 0 for no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "i64")]
    pub single_max: Option<i64>,
    /// Amounts of at least this value require a second signature; 0 for never.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "i64")]
    pub second_signature_from: Option<i64>,
    /// The merchant's offset from UTC, such as `+08:00`. It decides when the merchant's day begins.
    /// The default is `books.utc_offset`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub utc_offset: String,
    /// Per-currency overrides of the amount limits.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub currency: BTreeMap<String, AmountsSpec>,
}

/// Amounts for one currency. Absent keys take the amounts for all currencies.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, PartialEq, Eq, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AmountsSpec {
    /// Overrides `daily_cap` for this currency.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub daily_cap: Option<i64>,
    /// Overrides `single_max` for this currency.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub single_max: Option<i64>,
    /// Overrides `second_signature_from` for this currency.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_signature_from: Option<i64>,
}

/// Reads a merchants file and wraps its keys.
///
/// # Errors
/// [`ConfigError`], with every problem of every merchant.
pub fn load(path: &Path, kek: &Kek) -> Result<Vec<Merchant>, ConfigError> {
    let mut problems = Vec::new();
    let specs = read(path, &mut problems)?;
    let mut merchants = Vec::with_capacity(specs.len());
    for (at, spec) in specs.iter().enumerate() {
        match spec.seal(kek) {
            Ok(merchant) => merchants.push(merchant),
            Err(found) => problems.extend(found.into_iter().map(|found| Problem {
                key: format!("merchants[{at}].{}", found.key),
                message: found.message,
            })),
        }
    }
    if problems.is_empty() {
        return Ok(merchants);
    }
    Err(ConfigError::Invalid { path: path.to_owned(), problems })
}

/// Reads a merchants file without validating its values.
///
/// # Errors
/// [`ConfigError`]: unreadable, not TOML, unknown keys, wrong types, a duplicate ID.
pub fn specs(path: &Path) -> Result<Vec<MerchantSpec>, ConfigError> {
    let mut problems = Vec::new();
    let specs = read(path, &mut problems)?;
    if problems.is_empty() {
        return Ok(specs);
    }
    Err(ConfigError::Invalid { path: path.to_owned(), problems })
}

fn read(path: &Path, problems: &mut Vec<Problem>) -> Result<Vec<MerchantSpec>, ConfigError> {
    let failed = |source| ConfigError::Read { path: path.to_owned(), source };
    let mut file = std::fs::File::open(path).map_err(failed)?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).map_err(failed)?;
    let text = super::decode_text(path, bytes)?;
    let mut document = Document::parse(path, &text, Quotes::Nothing)?;
    let specs = document.list::<MerchantSpec>("merchants").unwrap_or_default();
    *problems = document.finish();
    if specs.iter().flat_map(|spec| &spec.keys).flatten().any(|key| key.secret.is_some()) {
        check_private(path, &file)?;
    }
    let mut seen = std::collections::HashSet::new();
    for (at, spec) in specs.iter().enumerate() {
        if !seen.insert(spec.id.as_str()) {
            problems.push(problem(format!("merchants[{at}].id"), &spec.id, "a unique ID"));
        }
    }
    Ok(specs)
}

fn problem(key: impl Into<String>, value: impl std::fmt::Debug, allowed: &str) -> Problem {
    Problem { key: key.into(), message: format!("{value:?}; allowed: {allowed}") }
}

/// Like [`problem`], but without the value, which is secret.
fn secret_problem(key: String, allowed: &str) -> Problem {
    Problem { key, message: format!("(not shown); allowed: {allowed}") }
}

impl MerchantSpec {
    /// Converts to the engine's form, with the keys wrapped by `kek`.
    ///
    /// # Errors
    /// Every problem, without any secret in it.
    pub fn seal(&self, kek: &Kek) -> Result<Merchant, Vec<Problem>> {
        let mut problems = Vec::new();
        let mch_id = match MchId::parse(self.id.as_bytes()) {
            Ok(mch_id) => mch_id,
            Err(_) => {
                problems.push(problem("id", &self.id, "1 to 32 characters of 0-9 A-Z a-z _ -"));
                return Err(problems);
            }
        };
        let keys = self.seal_keys(kek, &mch_id, &mut problems);
        let gateways = self.gateways(&mut problems);
        let addresses = self.addresses(&mut problems);
        let spec = self.limits.clone().unwrap_or_default();
        let mut limits = spec.parse(&mut problems);
        if spec.utc_offset.is_empty() {
            limits.utc_offset_min = Limits::CLUSTER_OFFSET;
        }
        if !problems.is_empty() {
            return Err(problems);
        }
        let (status, temporary, suspended) =
            (self.status.unwrap_or_default().into(), Vec::new(), None);
        Ok(Merchant {
            mch_id,
            status,
            keys,
            gateways,
            addresses,
            limits,
            temporary,
            suspended,
            settings: Default::default(),
        })
    }

    /// The fields that it states. [`Self::seal`] reports their problems.
    pub fn given(&self) -> Given {
        Given {
            status: self.status.is_some(),
            keys: self.keys.is_some(),
            gateways: self.gateways.is_some(),
            addresses: self.addresses.is_some(),
            limits: self.limits.as_ref().map(|it| it.changes(&mut Vec::new())).unwrap_or_default(),
        }
    }

    fn seal_keys(
        &self,
        kek: &Kek,
        mch_id: &MchId,
        problems: &mut Vec<Problem>,
    ) -> Vec<MerchantKey> {
        let specs = self.keys.as_deref().unwrap_or_default();
        if specs.len() > 2 {
            problems.push(problem("keys", specs.len(), "at most 2 active keys"));
        }
        let mut keys = Vec::new();
        for (at, spec) in specs.iter().enumerate() {
            if spec.key_id == 0 || specs[..at].iter().any(|k| k.key_id == spec.key_id) {
                let key = format!("keys[{at}].key_id");
                problems.push(problem(key, spec.key_id, "a unique number, at least 1"));
            }
            match spec.material() {
                Ok(material) => match kek.wrap(mch_id, spec.key_id, spec.kind.into(), &material) {
                    Ok(key) => keys.push(key),
                    Err(error) => problems
                        .push(Problem { key: format!("keys[{at}]"), message: error.to_string() }),
                },
                Err((field, allowed)) => {
                    problems.push(secret_problem(format!("keys[{at}].{field}"), allowed));
                }
            }
        }
        keys
    }

    fn gateways(&self, problems: &mut Vec<Problem>) -> Vec<ShortText> {
        let given = self.gateways.as_deref().unwrap_or_default();
        if given.len() > 16 {
            problems.push(problem("gateways", given.len(), "at most 16"));
        }
        let mut names = Vec::new();
        for (at, name) in given.iter().enumerate() {
            match ShortText::new(name.as_bytes()).filter(|name| !name.is_empty()) {
                Some(name) => names.push(name),
                None => problems.push(problem(
                    format!("gateways[{at}]"),
                    name,
                    "1 to 32 printable ASCII characters",
                )),
            }
        }
        names
    }

    fn addresses(&self, problems: &mut Vec<Problem>) -> Vec<AddressRange> {
        let given = self.addresses.as_deref().unwrap_or_default();
        if given.len() > 16 {
            problems.push(problem("addresses", given.len(), "at most 16"));
        }
        let mut ranges = Vec::new();
        for (at, text) in given.iter().enumerate() {
            match parse_range(text) {
                Some(range) => ranges.push(range),
                None => problems.push(problem(
                    format!("addresses[{at}]"),
                    text,
                    "an IP address, or a CIDR range without host bits, such as 10.0.0.0/8",
                )),
            }
        }
        ranges
    }
}

impl KeySpec {
    /// The bytes to wrap, or the invalid field and its allowed values.
    fn material(&self) -> Result<Secret, (&'static str, &'static str)> {
        let (field, text, other, allowed, min, max) = match self.kind {
            KindSpec::HmacSha256 => {
                ("secret", &self.secret, &self.public_key, "32 to 128 hex digits", 16, 64)
            }
            KindSpec::Ed25519 => {
                ("public_key", &self.public_key, &self.secret, "64 hex digits", 32, 32)
            }
        };
        const { assert!(64 <= SECRET_MAX) };
        if other.is_some() {
            return Err((
                field,
                "only secret for kind hmac-sha256, and only public_key for kind ed25519",
            ));
        }
        let bytes = text.as_deref().and_then(hex::decode).map(Secret::new);
        bytes.filter(|b| (min..=max).contains(&b.expose().len())).ok_or((field, allowed))
    }
}

impl LimitsSpec {
    /// Converts to the engine's limits, and appends each invalid value to `problems`.
    pub fn parse(&self, problems: &mut Vec<Problem>) -> Limits {
        let defaults = Limits {
            pay_per_minute: 100,
            query_per_minute: 300,
            refund_per_minute: 50,
            burst: 20,
            ..Limits::default()
        };
        defaults.with(&self.changes(problems))
    }

    /// The limits that it states: the general ones, and then each currency's.
    fn changes(&self, problems: &mut Vec<Problem>) -> Vec<LimitsChange> {
        if self.burst == Some(0) {
            problems.push(problem("limits.burst", 0, "from 1"));
        }
        let Self { daily_cap, single_max, second_signature_from, .. } = *self;
        let offset = Some(&self.utc_offset).filter(|text| !text.is_empty());
        let mut changes = vec![LimitsChange {
            pay_per_minute: self.pay_per_minute,
            query_per_minute: self.query_per_minute,
            refund_per_minute: self.refund_per_minute,
            burst: self.burst,
            amounts: AmountsSpec { daily_cap, single_max, second_signature_from }
                .parse("limits", problems),
            utc_offset_min: offset.and_then(|it| parse_offset("limits.utc_offset", it, problems)),
            ..LimitsChange::default()
        }];
        if self.currency.len() > CURRENCIES_MAX {
            let allowed = format!("at most {CURRENCIES_MAX}");
            problems.push(problem("limits.currency", self.currency.len(), &allowed));
        }
        changes.extend(self.currency.iter().filter_map(|(code, amounts)| {
            let amounts = amounts.parse(&format!("limits.currency.{code}"), problems);
            let currency = Some(parse_currency("limits.currency", code, problems)?);
            Some(LimitsChange { amounts, currency, ..LimitsChange::default() })
        }));
        changes
    }
}

impl AmountsSpec {
    /// Converts to the engine's amounts, and appends each invalid value to `problems`.
    pub fn parse(&self, at: &str, problems: &mut Vec<Problem>) -> Amounts {
        let amounts = [
            ("daily_cap", self.daily_cap, i64::MAX),
            ("single_max", self.single_max, Amount::MAX),
            ("second_signature_from", self.second_signature_from, Amount::MAX),
        ];
        for (key, amount, max) in amounts {
            if let Some(amount) = amount.filter(|amount| !(0..=max).contains(amount)) {
                let allowed = "0 (none) or an amount in minor units";
                problems.push(problem(format!("{at}.{key}"), amount, allowed));
            }
        }
        Amounts {
            daily_cap: self.daily_cap,
            single_max: self.single_max,
            second_signature_from: self.second_signature_from,
        }
    }
}

/// Parses an ISO 4217 currency code.
pub fn parse_currency(key: &str, code: &str, problems: &mut Vec<Problem>) -> Option<Currency> {
    let currency = super::engine::currency(code);
    if currency.is_none() {
        problems.push(problem(key, code, "an ISO 4217 currency code, for example CNY"));
    }
    currency
}

/// Parses an offset such as `+08:00` into minutes ahead of UTC.
pub fn parse_offset(key: &str, text: &str, problems: &mut Vec<Problem>) -> Option<i16> {
    let number = |digits: &str| {
        let is_number = digits.len() == 2 && digits.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| digits.parse::<i16>().ok()).flatten()
    };
    let minutes = text.split_at_checked(1).and_then(|(sign, clock)| {
        let (hours, minutes) = clock.split_once(':')?;
        let ahead = number(hours)? * 60 + number(minutes).filter(|minutes| *minutes < 60)?;
        match sign {
            "+" => Some(ahead),
            "-" => Some(-ahead),
            _ => None,
        }
    });
    let minutes = minutes.filter(|minutes| OFFSET_MINUTES.contains(minutes));
    if minutes.is_none() {
        problems.push(problem(key, text, "a UTC offset from -12:00 to +14:00"));
    }
    minutes
}

/// The range of real time zones' UTC offsets, in minutes.
const OFFSET_MINUTES: std::ops::RangeInclusive<i16> = -12 * 60..=14 * 60;

impl From<&Limits> for LimitsSpec {
    fn from(limits: &Limits) -> Self {
        let per_currency = limits.overrides.iter().map(|(currency, amounts)| {
            let amounts = AmountsSpec {
                daily_cap: amounts.daily_cap,
                single_max: amounts.single_max,
                second_signature_from: amounts.second_signature_from,
            };
            (currency.to_string(), amounts)
        });
        Self {
            pay_per_minute: Some(limits.pay_per_minute),
            query_per_minute: Some(limits.query_per_minute),
            refund_per_minute: Some(limits.refund_per_minute),
            burst: Some(limits.burst),
            daily_cap: Some(limits.daily_cap),
            single_max: Some(limits.single_max),
            second_signature_from: Some(limits.second_signature_from),
            utc_offset: books::offset_text(limits.utc_offset_min),
            currency: per_currency.collect(),
        }
    }
}

impl From<StatusSpec> for MerchantStatus {
    fn from(spec: StatusSpec) -> Self {
        match spec {
            StatusSpec::Active => Self::Active,
            StatusSpec::Limited => Self::Limited,
            StatusSpec::Suspended => Self::Suspended,
            StatusSpec::Dormant => Self::Dormant,
        }
    }
}

impl From<MerchantStatus> for StatusSpec {
    fn from(status: MerchantStatus) -> Self {
        match status {
            MerchantStatus::Active => Self::Active,
            MerchantStatus::Limited => Self::Limited,
            MerchantStatus::Suspended => Self::Suspended,
            MerchantStatus::Dormant => Self::Dormant,
        }
    }
}

impl From<KindSpec> for KeyKind {
    fn from(spec: KindSpec) -> Self {
        match spec {
            KindSpec::HmacSha256 => Self::HmacSha256,
            KindSpec::Ed25519 => Self::Ed25519,
        }
    }
}

impl From<KeyKind> for KindSpec {
    fn from(kind: KeyKind) -> Self {
        match kind {
            KeyKind::HmacSha256 => Self::HmacSha256,
            KeyKind::Ed25519 => Self::Ed25519,
        }
    }
}

/// Parses `ADDRESS/BITS` or `ADDRESS`. `None` if the text is neither, or if bits after the prefix
/// are set, which is probably a typo.
pub fn parse_range(text: &str) -> Option<AddressRange> {
    let (address, bits) = match text.split_once('/') {
        Some((address, bits)) => (address, Some(bits.parse::<u8>().ok()?)),
        None => (text, None),
    };
    let (address, width, offset) = match address.parse::<IpAddr>().ok()? {
        IpAddr::V4(v4) => (v4.to_ipv6_mapped(), 32, 96),
        IpAddr::V6(v6) => (v6, 128, 0),
    };
    let bits = bits.unwrap_or(width);
    if bits > width {
        return None;
    }
    let prefix_len = bits + offset;
    let host_mask = u128::MAX.checked_shr(prefix_len.into()).unwrap_or(0);
    (address.to_bits() & host_mask == 0)
        .then_some(AddressRange { address: address.octets(), prefix_len })
}

/// Formats a range in the form that [`parse_range`] accepts.
pub fn format_range(range: &AddressRange) -> String {
    let address = std::net::Ipv6Addr::from(range.address);
    match address.to_ipv4_mapped() {
        Some(v4) if range.prefix_len >= 96 => format!("{v4}/{}", range.prefix_len - 96),
        _ => format!("{address}/{}", range.prefix_len),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secret::write_private;

    fn parse(text: &str) -> Result<Vec<Merchant>, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("merchants.toml");
        write_private(&path, text.as_bytes()).unwrap();
        load(&path, &Kek::new(&[3; 32])).map_err(|error| error.to_string())
    }

    #[test]
    fn reads_a_merchant_and_wraps_its_keys() {
        let secret = "0123456789abcdef".repeat(4);
        let text = format!(
            "[[merchants]]\nid = \"M1\"\nstatus = \"limited\"\ngateways = [\"gw-1\"]\n\
             addresses = [\"10.1.0.0/16\", \"::1\"]\nlimits = {{ pay_per_minute = 7 }}\n\
             [[merchants.keys]]\nkey_id = 4\nkind = \"hmac-sha256\"\nsecret = \"{secret}\"\n"
        );
        let merchants = parse(&text).unwrap();
        let merchant = &merchants[0];
        assert_eq!(merchant.mch_id.as_str(), "M1");
        assert_eq!(merchant.status, MerchantStatus::Limited);
        assert_eq!((merchant.limits.pay_per_minute, merchant.limits.query_per_minute), (7, 300));
        assert_eq!(merchant.addresses[0].prefix_len, 112);
        assert_eq!(merchant.addresses[1].prefix_len, 128);
        let opened = Kek::new(&[3; 32]).unwrap(&merchant.mch_id, &merchant.keys[0]).unwrap();
        assert_eq!(hex::encode(opened.expose()), secret);
    }

    #[test]
    fn secrets_that_others_can_read_are_rejected() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("merchants.toml");
        let load = |key: String| {
            let text =
                format!("[[merchants]]\nid = \"M\"\n[[merchants.keys]]\nkey_id = 1\n{key}\n");
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, PermissionsExt::from_mode(0o644)).unwrap();
            load(&path, &Kek::new(&[3; 32])).map_err(|error| error.to_string())
        };
        let hex = "ab".repeat(32);
        let message = load(format!("kind = \"hmac-sha256\"\nsecret = \"{hex}\"")).unwrap_err();
        assert!(message.contains("readable by others (mode 644)"), "{message}");
        assert!(!message.contains(&hex));
        assert!(load(format!("kind = \"ed25519\"\npublic_key = \"{hex}\"")).is_ok());
    }

    /// Errors must not show even part of a malformed secret.
    #[test]
    fn parse_errors_show_no_secret() {
        let key = |line: &str| {
            format!(
                "[[merchants]]\nid = \"M\"\n[[merchants.keys]]\nkey_id = 1\n\
                 kind = \"hmac-sha256\"\n{line}\n"
            )
        };
        let digits = "7315".repeat(4);
        let wrong = "merchants[0]: a value of the wrong type in `keys.secret`";
        let cases = [
            // Syntax errors.
            ("secret = \"73157315\n".to_owned(), "not valid TOML", "line 6 column"),
            ("secret = 5ecre7".to_owned(), "not valid TOML", "line 6 column"),
            ("secret = 'a\" 73157315".to_owned(), "not valid TOML", "line 6 column"),
            (format!("secret = {}", digits.repeat(4)), "not valid TOML", "line 6 column"),
            ("secret = \"73157315\" \"5ecre7\"".to_owned(), "not valid TOML", "line 6 column"),
            // Valid TOML with a value of the wrong type.
            (format!("secret = {digits}"), wrong, ""),
            (format!("secret = [\"{digits}\"]"), wrong, ""),
            (format!("secret = {digits}.5"), wrong, ""),
        ];
        for (line, expected, position) in cases {
            let error = parse(&key(&line)).unwrap_err();
            assert!(error.contains(expected) && error.contains(position), "{line}: {error}");
            assert!(!error.contains("7315") && !error.contains("5ecre7"), "{error}");
        }
        // Errors quote an unknown enum variant, but not a number in its place.
        let error = parse(&key("").replace("\"hmac-sha256\"", &digits)).unwrap_err();
        assert!(!error.contains("7315"), "{error}");
    }

    #[test]
    fn every_bad_value_is_named_and_no_secret_is_shown() {
        let cases = [
            ("id = \"no/slash\"", "merchants[0].id: \"no/slash\""),
            ("id = \"M\"\nx = 1", "unknown field `x`"),
            ("id = \"M\"\nstatus = \"gone\"", "unknown variant `gone`"),
            ("id = \"M\"\naddresses = [\"10.0.0.1/8\"]", "addresses[0]: \"10.0.0.1/8\""),
            ("id = \"M\"\naddresses = [\"10.0.0.0/33\"]", "addresses[0]"),
            ("id = \"M\"\ngateways = [\"\"]", "gateways[0]"),
            ("id = \"M\"\nlimits = { burst = 0 }", "limits.burst: 0"),
            ("id = \"M\"\nlimits = { single_max = -1 }", "limits.single_max: -1"),
            ("id = \"M\"\nlimits = { utc_offset = \"+8\" }", "limits.utc_offset: \"+8\""),
            ("id = \"M\"\nlimits = { utc_offset = \"+14:01\" }", "limits.utc_offset"),
            ("id = \"M\"\nlimits.currency.CNX = {}", "limits.currency: \"CNX\""),
            (
                "id = \"M\"\nlimits.currency.KWD = { daily_cap = -1 }",
                "limits.currency.KWD.daily_cap: -1",
            ),
            (
                "id = \"M\"\n[[merchants.keys]]\nkey_id = 0\nkind = \"hmac-sha256\"",
                "keys[0].key_id: 0",
            ),
            (
                "id = \"M\"\n[[merchants.keys]]\nkey_id = 1\nkind = \"ed25519\"\npublic_key = \"5ecre7\"",
                "keys[0].public_key: (not shown)",
            ),
            (
                "id = \"M\"\n[[merchants.keys]]\nkey_id = 1\nkind = \"hmac-sha256\"\nsecret = \"5ecre7\"",
                "keys[0].secret: (not shown)",
            ),
        ];
        for (text, expected) in cases {
            let error = parse(&format!("[[merchants]]\n{text}\n")).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
            assert!(!error.contains("5ecre7"), "{error}");
        }
        let twice = parse("[[merchants]]\nid = \"M\"\n[[merchants]]\nid = \"M\"\n").unwrap_err();
        assert!(twice.contains("a unique ID"), "{twice}");
    }

    #[test]
    fn limits_round_trip() {
        let text = "[[merchants]]\nid = \"M\"\nlimits.utc_offset = \"-03:30\"\n\
            limits.currency.KWD = { daily_cap = 0, single_max = 7 }\n";
        let limits = parse(text).unwrap().remove(0).limits;
        assert_eq!(limits.utc_offset_min, -210);
        let own = Amounts { daily_cap: Some(0), single_max: Some(7), ..Amounts::default() };
        assert_eq!(limits.overrides, [(Currency::new(*b"KWD").unwrap(), own)]);
        let mut problems = Vec::new();
        assert_eq!(LimitsSpec::from(&limits).parse(&mut problems), limits);
        assert!(problems.is_empty());
        assert_eq!(serde_json::to_string(&LimitsSpec::default()).unwrap(), "{}");
    }

    proptest::proptest! {
        #[test]
        fn any_range_round_trips(address: u128, bits in 0_u8..=128, v4: bool) {
            let address = if v4 { 0xffff_0000_0000 | (address & 0xffff_ffff) } else { address };
            let bits = if v4 { 96 + bits / 4 } else { bits };
            let kept = address & !u128::MAX.checked_shr(bits.into()).unwrap_or(0);
            let range = AddressRange { address: kept.to_be_bytes(), prefix_len: bits };
            proptest::prop_assert_eq!(parse_range(&format_range(&range)), Some(range));
        }

        #[test]
        fn no_text_breaks_the_range_parser(text in ".{0,50}") {
            let _ = parse_range(&text);
        }
    }

    #[test]
    fn ranges_round_trip() {
        for text in ["10.0.0.0/8", "0.0.0.0/0", "192.0.2.7/32", "2001:db8::/32", "::/0"] {
            assert_eq!(format_range(&parse_range(text).unwrap()), text);
        }
    }
}
