//! The contents of a payment link, which are sealed (encrypted) into its URL.

use super::limits::Party;
use super::seal::Sealer;
use crate::engine::StaffLink;
use crate::problem::Problem;
use protocol::id::MchId;
use protocol::money::Currency;
use std::path::Path;
use switch_base::secret::SecretError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CheckoutLink {
    pub(super) mch_id: MchId,
    pub(super) id: String,
    /// The amount in minor units, or `None` if the payer enters it.
    pub(super) amount: Option<i64>,
    pub(super) currency: Currency,
    /// What is sold, or the name of a collection code's store.
    pub(super) subject: String,
    pub(super) return_url: Option<String>,
    pub(super) issued_ms: u64,
    pub(super) expire_ms: u64,
    /// The collection code whose scan created this link.
    pub(super) code: Option<[u8; 16]>,
    /// `None` if the link exists only in its URL: a purchase, or a merchant's link without a marker.
    pub(super) recorded: Option<Recorded>,
}

/// The extra data of a link that is recorded in the log. Its `issued_ms` is that record's time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Recorded {
    /// The wallets that do not support the link's terms, such as profit sharing.
    pub(super) unfit_wallets: Vec<String>,
}

/// Seals the links that staff create.
pub struct LinkKey(Sealer);

impl LinkKey {
    /// Reads a `link_key` file.
    ///
    /// # Errors
    /// The file is missing, malformed or not private.
    pub fn load(path: &Path) -> Result<Self, SecretError> {
        Sealer::load(path).map(Self)
    }

    /// Returns the path of a link recorded at `created_ms`, or `None` if the RNG fails.
    pub fn path(&self, link: &StaffLink, created_ms: u64) -> Option<String> {
        let link = CheckoutLink {
            mch_id: link.mch_id,
            id: link.id.to_string(),
            amount: Some(link.amount.minor()),
            currency: link.currency,
            subject: link.subject.clone(),
            return_url: None,
            issued_ms: created_ms,
            expire_ms: link.expire_ms,
            code: None,
            recorded: Some(Recorded::default()),
        };
        link.seal(&self.0).ok()
    }
}

/// The sealed form has no field names, because each byte makes its QR code denser. Links outlive an
/// upgrade, so a later version must still read it.
type Fields = (String, Option<i64>, String, String, Option<String>, u64, u64, Option<u128>);

impl CheckoutLink {
    /// Returns the link's path, `/c/MCH/SEALED`.
    pub(super) fn seal(&self, sealer: &Sealer) -> Result<String, Problem> {
        let Self {
            mch_id,
            id,
            amount,
            currency,
            subject,
            return_url,
            issued_ms,
            expire_ms,
            code,
            ..
        } = self.clone();
        let (currency, code) = (currency.to_string(), code.map(u128::from_be_bytes));
        let fields: Fields =
            (id, amount, currency, subject, return_url, issued_ms, expire_ms, code);
        let prefix = format!("/c/{mch_id}");
        let sealed = match &self.recorded {
            Some(recorded) => sealer.seal(&prefix, &(fields, &recorded.unfit_wallets))?,
            None => sealer.seal(&prefix, &fields)?,
        };
        Ok(format!("{prefix}/{sealed}"))
    }

    pub(super) fn open(sealer: &Sealer, path: &str) -> Option<Self> {
        let (prefix, sealed) = path.rsplit_once('/')?;
        let mch_id = MchId::parse(prefix.strip_prefix("/c/")?.as_bytes()).ok()?;
        let (fields, recorded) = match sealer.open::<(Fields, Vec<String>)>(prefix, sealed) {
            Some((fields, unfit_wallets)) => (fields, Some(Recorded { unfit_wallets })),
            None => (sealer.open::<Fields>(prefix, sealed)?, None),
        };
        let (id, amount, currency, subject, return_url, issued_ms, expire_ms, code) = fields;
        let currency = Currency::new(currency.as_bytes().try_into().ok()?)?;
        let code = code.map(u128::to_be_bytes);
        Some(Self {
            mch_id,
            id,
            amount,
            currency,
            subject,
            return_url,
            issued_ms,
            expire_ms,
            code,
            recorded,
        })
    }

    pub(super) fn accepts(&self, wallet: &str) -> bool {
        self.recorded.iter().flat_map(|it| &it.unfit_wallets).all(|unfit| unfit != wallet)
    }

    /// Returns the link's identity. Links with the same key share their payments.
    pub(super) fn key(&self) -> (MchId, String) {
        (self.mch_id, self.id.clone())
    }

    pub(super) fn party(&self) -> Party {
        if self.code.is_some() { Party::Codes(self.mch_id) } else { Party::Links(self.mch_id) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_opens_only_unchanged_for_its_merchant_and_key() {
        let [sealer, other] = [1, 2].map(|byte| Sealer::new(&[byte; 32]).unwrap());
        let link = CheckoutLink {
            mch_id: MchId::parse(b"M1").unwrap(),
            id: "order-1".into(),
            amount: Some(1_250),
            currency: Currency::new(*b"CNY").unwrap(),
            subject: "拿铁".into(),
            return_url: None,
            issued_ms: 1,
            expire_ms: 2,
            code: Some([0xfe; 16]),
            recorded: Some(Recorded { unfit_wallets: vec!["alipay".into()] }),
        };
        let path = link.seal(&sealer).ok().unwrap();
        assert_eq!(
            (CheckoutLink::open(&sealer, &path), CheckoutLink::open(&other, &path)),
            (Some(link), None)
        );
        for at in 0..path.len() {
            let mut changed = path.clone();
            changed.replace_range(at..=at, if &path[at..=at] == "A" { "B" } else { "A" });
            assert_eq!(CheckoutLink::open(&sealer, &changed), None);
            assert_eq!(CheckoutLink::open(&sealer, &path[..at]), None);
        }
    }
}
