//! An account's keys as an operator enters them. Adapters read them as a keys file with one
//! account, so stored keys pass the same checks as files.
//!
//! A bundle (one account's keys) has at most one provider key, so one response can confirm it.

use crate::{FileError, Files, KeysFile};
use std::collections::BTreeMap;
use std::path::Path;
use toml::{Table, Value};
use zeroize::{Zeroize, Zeroizing};

/// The name of the keys file among [`Bundle::files`].
pub const PATH: &str = "stored keys";
/// The maximum size of an encoded bundle. Alipay's certificate mode needs about 12 KiB.
const BYTES_MAX: usize = 20 << 10;
const SETTING_MAX: usize = 256;
/// The keys of a WeChat service account.
pub const SERVICE_ACCOUNT_KEYS: [&str; 2] = ["app_secret", "verification_file"];
/// The field that pairs an AppSecret with its appid.
pub const SECRET_APPID: &str = "app_secret_appid";

/// What a field contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    /// A private key, certificates, or another file from the provider.
    File,
    /// A symmetric key that a person may have chosen.
    Password,
    /// A value that staff may see.
    Setting,
}

/// Returns the fields of a provider's accounts, or none if its keys cannot be stored.
pub fn fields(kind: &str) -> &'static [(&'static str, Field)] {
    use Field::{File, Password, Setting};
    match kind {
        "wechatpay" => &[
            ("certificate", File),
            ("key", File),
            ("api_key", Password),
            ("api_v2_key", Password),
            ("public_key", File),
            ("public_key_id", Setting),
            ("global", Setting),
            ("appid", Setting),
            ("appids.code", Setting),
            ("appids.qr", Setting),
            ("appids.app", Setting),
            ("appids.page", Setting),
            ("appids.h5", Setting),
            ("app_secret", Password),
            (SECRET_APPID, Setting),
            ("verification_file", File),
        ],
        "alipay" => &[
            ("key", File),
            ("alipay_key", File),
            ("certificate", File),
            ("root", File),
            ("alipay_certificate", File),
            ("seller_id", Setting),
            ("qr_product_code", Setting),
            ("service_provider", Setting),
        ],
        "qfpay" => &[("key", Password)],
        _ => &[],
    }
}

/// Returns the providers whose keys can be stored.
pub fn kinds() -> Vec<&'static str> {
    crate::kinds().filter(|kind| !fields(kind).is_empty()).collect()
}

/// Looks up a field.
///
/// # Errors
/// The field is unknown. The message omits the name, which may be a misplaced secret.
pub fn field(kind: &str, name: &str) -> Result<Field, String> {
    let found = fields(kind).iter().find(|(known, _)| *known == name);
    found.map(|(_, field)| *field).ok_or_else(|| {
        let names = Vec::from_iter(fields(kind).iter().map(|(name, _)| *name));
        format!("unknown field; allowed: {}", names.join(", "))
    })
}

/// A channel's keys file without its accounts.
#[derive(Clone, Default, PartialEq)]
pub struct SharedSettings(Table);

impl SharedSettings {
    /// Reads the shared settings from a keys file.
    ///
    /// # Errors
    /// [`FileError`].
    pub fn read(file: &KeysFile<'_>) -> Result<Self, FileError> {
        let mut table: Table = file.parse()?;
        table.remove("accounts");
        Ok(Self(table))
    }
}

/// One account's files and settings, by field. It is erased when dropped, and has no `Debug`.
#[derive(Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Bundle(BTreeMap<String, String>);

impl Drop for Bundle {
    fn drop(&mut self) {
        self.0.values_mut().for_each(Zeroize::zeroize);
    }
}

impl FromIterator<(String, String)> for Bundle {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(fields: I) -> Self {
        Self(fields.into_iter().collect())
    }
}

impl Bundle {
    /// Serialises the bundle for encryption.
    pub fn encode(&self) -> Vec<u8> {
        // Growing the buffer would leave copies of the keys in memory.
        let mut bytes = Vec::with_capacity(BYTES_MAX);
        serde_json::to_writer(&mut bytes, self).expect("texts serialise");
        bytes
    }

    /// Reverses [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }

    /// A field's text.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Whether the keys are those of a global WeChat Pay account.
    pub fn is_global(&self) -> bool {
        self.get("global") == Some("true")
    }

    /// Returns a copy with `changes` applied. An empty value deletes its field.
    #[must_use]
    pub fn with(&self, changes: &Self) -> Self {
        let kept = self.0.iter().filter(|(name, _)| !changes.0.contains_key(*name));
        let all = kept.chain(&changes.0).filter(|(_, text)| !text.is_empty());
        all.map(|(name, text)| (name.clone(), text.clone())).collect()
    }

    /// Like [`Self::with`], but also pairs the AppSecret with its appid. Only changes that enter a
    /// secret choose that appid. If they name none, a new secret keeps the appid of the old one.
    ///
    /// # Errors
    /// The changes name another appid for the secret, but no secret.
    pub fn edit(&self, changes: &Self) -> Result<Self, FileError> {
        let (new, entered, old) =
            (self.with(changes), Self::default().with(changes), self.secret_appid());
        let appid = match (entered.get("app_secret"), entered.get(SECRET_APPID)) {
            (Some(_), Some(named)) => Some(named),
            // An invalid appid must be reported in the field where it was entered.
            (Some(_), None) => (entered.page_appid().or(old).or(new.page_appid()))
                .filter(|it| check_setting(SECRET_APPID, it).is_ok()),
            (None, Some(named)) if Some(named) != old => {
                let why = "changes only if you enter the AppSecret with it";
                let error = FileError::new(Path::new(SECRET_APPID), why);
                return Err(FileError { code: Some("key_pair_without_secret"), ..error });
            }
            (None, _) => new.get("app_secret").and(old),
        };
        Ok(new.with(&Self::from_iter([(SECRET_APPID.into(), appid.unwrap_or_default().into())])))
    }

    fn secret_appid(&self) -> Option<&str> {
        self.get("app_secret").and(self.get(SECRET_APPID).or(self.page_appid()))
    }

    fn page_appid(&self) -> Option<&str> {
        self.get("appids.page").and_then(|it| items(it).next()).or(self.get("appid"))
    }

    /// Returns a keys file at [`PATH`] with only this account, and the files that it names.
    pub fn files<'a>(
        &'a self,
        kind: &str,
        id: &str,
        shared: &SharedSettings,
    ) -> impl Files + use<'a> {
        let mut table = shared.0.clone();
        table.insert("accounts".into(), vec![self.entry(kind, id)].into());
        BundleFiles { keys_file: table.to_string(), bundle: self }
    }

    fn entry(&self, kind: &str, id: &str) -> Table {
        let id_key = match kind {
            "alipay" => "app_id",
            "qfpay" => "app_code",
            _ => "mchid",
        };
        let mut entry = table(&[(id_key, id)]);
        let mut appids = Table::new();
        for &(name, field) in fields(kind) {
            let Some(text) = self.get(name) else { continue };
            let (key, value): (_, Value) = match (name, name.strip_prefix("appids.")) {
                (_, Some(flow)) => {
                    appids.insert(flow.into(), Vec::from_iter(items(text)).into());
                    ("appids", appids.clone().into())
                }
                ("public_key", _) => continue,
                ("public_key_id", _) => {
                    ("platform", vec![table(&[("id", text), ("key", "public_key")])].into())
                }
                ("alipay_certificate", _) => ("alipay_certificates", vec![name].into()),
                ("service_provider" | "global", _) => (name, (text == "true").into()),
                _ => (name, if field == Field::Setting { text } else { name }.into()),
            };
            entry.insert(key.into(), value);
        }
        entry
    }

    /// Runs the checks that need neither a channel nor the provider. Returns the earliest expiry of
    /// a certificate, in Unix seconds.
    ///
    /// # Errors
    /// A description of what to correct.
    pub fn check(&self, kind: &str, id: &str, now_s: i64) -> Result<Option<i64>, FileError> {
        self.check_fields(kind)?;
        let unknown = || FileError::new(Path::new(PATH), "unknown provider");
        let provider = crate::provider(kind).ok_or_else(unknown)?;
        let special = match self.is_global() {
            true => crate::product(kind, "global-code"),
            false => self.get("api_v2_key").and(crate::product(kind, "code-v2")),
        };
        // Stand-ins for what each channel's keys file supplies.
        let shared = SharedSettings(match kind {
            "wechatpay" => table(&[("appid", "wx"), ("store", "1"), ("server_ip", "127.0.0.1")]),
            _ => Table::new(),
        });
        let files = &self.files(kind, id, &shared);
        let file = KeysFile { path: Path::new(PATH), callbacks: "", access: "", now_s, files };
        let loaded = (provider.load)(special.unwrap_or(provider.products[0]), &file)?;
        match loaded.broken.first() {
            Some((_, error)) => Err(error.clone()),
            None => Ok(loaded.certificates.iter().map(|it| it.expiry_s).min()),
        }
    }

    fn check_fields(&self, kind: &str) -> Result<(), FileError> {
        let invalid = |code, message| FileError { message, denied: None, code: Some(code) };
        if Zeroizing::new(self.encode()).len() > BYTES_MAX {
            let message = format!("an account's keys may have at most {} KiB", BYTES_MAX >> 10);
            return Err(invalid("key_too_large", message));
        }
        for (name, text) in &self.0 {
            if field(kind, name).map_err(|it| invalid("key_unknown_field", it))? == Field::Setting {
                check_setting(name, text)
                    .map_err(|it| invalid("key_setting", format!("{name}: expected {it}")))?;
            }
        }
        let has = |name: &&str| self.0.contains_key(*name);
        let (always, together): (&[&str], &[&str]) = match kind {
            "alipay" => (&["key"], &["certificate", "root", "alipay_certificate"]),
            "qfpay" => (&["key"], &[]),
            _ => (&["certificate", "key", "api_key"], &["public_key", "public_key_id"]),
        };
        let has_any = together.iter().any(has);
        if kind == "alipay" && has_any == has(&"alipay_key") {
            let message = "alipay_key: expected either this key or the three certificates";
            return Err(invalid("key_mode", message.into()));
        }
        let mut needed = always.iter().chain(together.iter().filter(|_| has_any));
        let missing = needed.find(|name| !has(name));
        missing.map_or(Ok(()), |name| Err(invalid("key_missing", format!("{name}: is missing"))))
    }
}

/// Validates a setting. Staff can read settings, so a key pasted here by mistake must not pass.
fn check_setting(name: &str, text: &str) -> Result<(), &'static str> {
    let is_plain = |it: &str| it.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let is_appid = |it: &str| (1..32).contains(&it.len()) && is_plain(it);
    let (is_valid, expected) = match name {
        "public_key_id" => (text.starts_with("PUB_KEY_ID_") && is_plain(text), "PUB_KEY_ID_..."),
        "seller_id" => (text.len() == 16 && text.starts_with("2088"), "16 digits, 2088..."),
        "service_provider" | "global" => (matches!(text, "true" | "false"), "true or false"),
        "qr_product_code" => (
            matches!(text, "QR_CODE_OFFLINE" | "FACE_TO_FACE_PAYMENT"),
            "QR_CODE_OFFLINE or FACE_TO_FACE_PAYMENT",
        ),
        "appid" | "appids.code" | SECRET_APPID => (is_appid(text), "one appid"),
        _ => (items(text).all(is_appid), "appids, separated by commas"),
    };
    (is_valid && text.len() <= SETTING_MAX).then_some(()).ok_or(expected)
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim)
}

fn table(texts: &[(&str, &str)]) -> Table {
    texts.iter().map(|&(key, text)| (key.to_owned(), Value::from(text))).collect()
}

struct BundleFiles<'a> {
    keys_file: String,
    bundle: &'a Bundle,
}

impl Files for BundleFiles<'_> {
    fn read(&self, path: &Path, _: bool) -> Result<Box<dyn AsRef<[u8]>>, FileError> {
        let text = match path.to_str().unwrap_or_default() {
            PATH => self.keys_file.as_str(),
            name => self.bundle.get(name).ok_or_else(|| FileError::new(path, "is missing"))?,
        };
        Ok(Box::new(Zeroizing::new(crate::text_file::decode(text.into()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_S: i64 = 1_900_000_000;
    const API_KEY: &str = "hunter22hunter22hunter22hunter22";
    const APP_KEY: &str = include_str!("alipay/vectors/ali_app_key.pem");

    fn bundle(fields: &[(&str, &str)]) -> Bundle {
        fields.iter().map(|&(name, text)| (name.into(), text.into())).collect()
    }

    #[test]
    fn an_error_names_the_field_and_repeats_no_secret() {
        let good = bundle(&[
            ("certificate", include_str!("wechatpay/vectors/wx_merchant_cert.pem")),
            ("key", include_str!("wechatpay/vectors/wx_merchant_key.pem")),
            ("api_key", &format!("\u{feff}{API_KEY}\r\n")),
            ("api_v2_key", API_KEY),
            ("public_key", include_str!("wechatpay/vectors/wx_platform_pub.pem")),
            ("public_key_id", "PUB_KEY_ID_1"),
            ("appids.page", "wx1, wx2"),
            ("app_secret", API_KEY),
            ("verification_file", "AbCdEf0123456789\n"),
        ]);
        let check = |change| good.with(&bundle(&[change])).check("wechatpay", "19", NOW_S);
        assert!(check(("appid", "wx3")).unwrap() > Some(NOW_S));
        for change in [
            ("key", APP_KEY),
            ("certificate", API_KEY),
            ("api_key", ""),
            ("api_v2_key", "hunter22"),
            ("public_key_id", ""),
            ("public_key_id", API_KEY),
            ("appid", API_KEY),
            ("appids.app", API_KEY),
            ("app_secret", "hunter22"),
            (SECRET_APPID, API_KEY),
            ("verification_file", API_KEY),
        ] {
            let FileError { message: error, code, .. } = check(change).unwrap_err();
            assert!(code.is_some(), "{error}");
            assert!(error.starts_with(&format!("{}: ", change.0)), "{error}");
            assert!(!error.contains("hunter"), "{error}");
        }
        assert!(check(("appids.page", "")).unwrap_err().message.starts_with("app_secret: needs"));
        assert!(!check((API_KEY, "x")).unwrap_err().message.contains("hunter"));
        let large = good.with(&bundle(&[("key", &APP_KEY.repeat(12))]));
        assert!(large.check("wechatpay", "19", NOW_S).unwrap_err().message.contains("20 KiB"));
    }

    #[test]
    fn only_entering_a_secret_chooses_its_appid() {
        let parse = |line: &str| {
            let pairs = line.split_whitespace().map(|it| it.split_once('=').unwrap());
            bundle(&Vec::from_iter(pairs))
        };
        let paired = "appid=own appids.page=mini app_secret=s app_secret_appid=own";
        for (old, changes, expected) in [
            ("appid=own", "app_secret=s appid=a appids.page=b,c", Some("b")),
            ("appids.page=checkout", "app_secret=s appid=own", Some("own")),
            ("appids.page=checkout", "app_secret=s appid=own appids.page=", Some("own")),
            ("appid=own appids.page=a,b", "app_secret=s", Some("a")),
            ("appid=own", "app_secret=s", Some("own")),
            ("appid=own", "app_secret=s appid=a app_secret_appid=b", Some("b")),
            ("appid=own", "app_secret=s appid=in-valid", None),
            // Stored keys may lack the pair.
            ("appid=own app_secret=s", "appids.page=mini", Some("own")),
            ("appid=own app_secret=s", "appids.page=own,mini", Some("own")),
            ("appid=own app_secret=s", "appid=", Some("own")),
            (paired, "appid=a app_secret_appid=", Some("own")),
            (paired, "app_secret=reset", Some("own")),
            (paired, "app_secret=other appid=a", Some("a")),
            (paired, "app_secret= app_secret_appid=own", None),
        ] {
            let new = parse(old).edit(&parse(changes)).unwrap();
            assert_eq!(new.get(SECRET_APPID), expected, "{old}, then {changes}");
        }
        let moved = parse(paired).edit(&parse("app_secret_appid=mini"));
        assert_eq!(moved.err().unwrap().code, Some("key_pair_without_secret"));
    }

    #[test]
    fn a_key_in_the_wrong_field_is_identified() {
        let public = include_str!("alipay/vectors/ali_platform_pub.pem");
        let bare = |pem: &str| String::from_iter(pem.lines().filter(|it| !it.starts_with('-')));
        let good = bundle(&[("key", APP_KEY), ("alipay_key", public)]);
        for (name, text, code) in [
            ("key", public, "key_is_public"),
            ("key", &*bare(public), "key_is_public"),
            ("key", include_str!("alipay/vectors/ali_app_cert.pem"), "key_is_certificate"),
            ("alipay_key", APP_KEY, "key_is_private"),
            ("alipay_key", &*bare(APP_KEY), "key_is_private"),
        ] {
            let checked =
                good.with(&bundle(&[(name, text)])).check("alipay", "2021013962408547", NOW_S);
            assert_eq!(checked.unwrap_err().code, Some(code));
        }
    }

    #[test]
    fn alipay_has_two_modes() {
        let check = |it: &Bundle| it.check("alipay", "2021013962408547", NOW_S);
        let bare: String = APP_KEY.lines().filter(|it| !it.starts_with('-')).collect();
        let plain = bundle(&[
            ("key", &bare),
            ("alipay_key", include_str!("alipay/vectors/ali_platform_pub.pem")),
            ("qr_product_code", "FACE_TO_FACE_PAYMENT"),
            ("service_provider", "true"),
        ]);
        assert_eq!(check(&plain), Ok(None));
        let both = plain.with(&bundle(&[
            ("certificate", include_str!("alipay/vectors/ali_app_cert.pem")),
            ("root", include_str!("alipay/vectors/ali_root_cert.pem")),
            ("alipay_certificate", include_str!("alipay/vectors/ali_platform_cert.pem")),
        ]));
        assert!(check(&both).unwrap_err().message.starts_with("alipay_key: "));
        assert!(check(&both.with(&bundle(&[("alipay_key", "")]))).unwrap().is_some());
    }
}
