//! The keys file: the type of QR orders, and app codes, each with a file that holds its key.

use super::QfPay;
use crate::keys::KeyError;
use crate::{Digests, FileError, KeysFile, Loaded, Product};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use zeroize::Zeroizing;

/// The `pay_type` that takes the barcodes of all wallets.
const ANY_BARCODE: u32 = 800_008;
/// Each `pay_type` whose orders expire, with its wallet. Another order could be paid at any time.
const ORDER_TYPES: [(u32, &str); 3] =
    [(801_501, "alipayhk"), (800_101, "alipay"), (800_201, "wechatpay")];
const BAD_PAY_TYPE: &str =
    "pay_type: expected 801501 (AlipayHK), 800101 (Alipay) or 800201 (WeChat Pay)";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Content {
    pay_type: Option<u32>,
    #[serde(default)]
    accounts: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    app_code: String,
    key: PathBuf,
}

/// An app code's secret. It cannot be printed.
#[derive(Clone)]
pub(super) struct Key(pub(super) Zeroizing<Vec<u8>>);

impl Key {
    fn parse(file: &[u8]) -> Result<Self, KeyError> {
        let text = file.trim_ascii();
        // Anyone who guesses the key can forge a callback that reports a payment.
        let is_valid = (16..=512).contains(&text.len()) && text.iter().all(u8::is_ascii_graphic);
        is_valid.then(|| Self(Zeroizing::new(text.to_vec()))).ok_or(KeyError::NotToken)
    }
}

/// Whether a text can be an app code or an `mchid`.
pub(super) fn is_id(text: &str) -> bool {
    (1..=32).contains(&text.len()) && text.bytes().all(|it| it.is_ascii_alphanumeric())
}

pub(super) fn load(product: &'static Product, file: &KeysFile<'_>) -> Result<Loaded, FileError> {
    let Content { pay_type, accounts } = file.parse()?;
    file.check_accounts("app_code", accounts.iter().map(|it| &*it.app_code), is_id)?;
    let chosen = match product.contract.rules.offers {
        true => ORDER_TYPES.into_iter().find(|(known, _)| Some(*known) == pay_type),
        false => Some((ANY_BARCODE, "")),
    };
    let (pay_type, wallet) = chosen.ok_or_else(|| file.invalid(BAD_PAY_TYPE))?;
    let (mut keys, mut broken, mut digests) = (BTreeMap::new(), Vec::new(), Digests::default());
    for Entry { app_code, key } in accounts {
        match digests.record(&app_code, pay_type, file, |file| file.read_secret(&key, Key::parse)) {
            Ok(key) => drop(keys.insert(app_code, key)),
            Err(error) => broken.push((app_code, error)),
        }
    }
    let (callbacks, wallet) = (file.callbacks.to_owned(), Some(wallet).filter(|it| !it.is_empty()));
    let adapter = Box::new(QfPay { product, callbacks, pay_type, wallet, keys });
    Ok(Loaded { adapter, broken, other_kind: Vec::new(), certificates: Vec::new(), digests })
}
