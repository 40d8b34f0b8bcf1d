//! WeChat Pay's global API, for merchants outside mainland China: its products, and what a sale
//! there needs. Signatures, keys and callbacks are those of the mainland.

use super::request::{Flow, check_barcode, choose_flow};
use super::{BARCODE, ORDER, codes};
use crate::{Contract, Product};
use protocol::channel::kind;
use protocol::money::Currency;
use switch_contract::payer::PayerDetails;
use switch_contract::{Rules, StoreProfile};

/// As [`BARCODE`], for global accounts.
pub static GLOBAL_BARCODE: Product = Product {
    name: "global-code",
    contract: Contract {
        // Without a fence, only the barcode's expiry stops a late charge. That takes half this time.
        max_msg_life_ms: 120_000,
        rules: Rules {
            refund_spacing_us: GLOBAL_ORDER.contract.rules.refund_spacing_us,
            repeats_unconfirmed_refunds: true,
            ..BARCODE.contract.rules
        },
        ..GLOBAL_ORDER.contract
    },
    currencies: &[],
    check_payer: |payer| check_barcode(&GLOBAL_BARCODE, payer),
    ..BARCODE
};

/// As [`ORDER`], for global accounts.
pub static GLOBAL_ORDER: Product = Product {
    name: "global-order",
    contract: Contract {
        // WeChat Pay does not say that reversing an unknown order blocks its charge.
        fences: false,
        rules: Rules {
            reverse_not_before_us: 300_000_000,
            refund_spacing_us: 60_000_000,
            repeats_unconfirmed_refunds: true,
            ..ORDER.contract.rules
        },
        ..ORDER.contract
    },
    currencies: &[],
    ..ORDER
};

const NO_MCC: &str = "mch_id: the merchant's WeChat Pay account has no MCC";

/// The [`switch_contract::SaleCheck`] of both products.
pub(crate) fn check_sale(
    currency: Currency,
    store: Option<StoreProfile<&str>>,
    payer: Option<&PayerDetails<'_>>,
) -> Result<(), &'static str> {
    // A wrong guess at another unit, such as that of the won, would charge a hundredfold.
    if currency.exponent() != Some(2) && currency.as_str() != "JPY" {
        return Err(
            "currency: WeChat Pay's unit is known only for JPY and currencies with two decimals",
        );
    }
    let store = store.filter(|it| !it.mcc.is_empty()).ok_or(NO_MCC)?;
    let is_h5 = payer.is_some_and(|it| choose_flow(&GLOBAL_ORDER, it) == Ok(Flow::H5));
    if is_h5 && !store.has_location() {
        return Err(
            "scene: H5 needs a store name and address in the merchant's WeChat Pay account",
        );
    }
    Ok(())
}

/// The code with which WeChat Pay's guide reports an unknown order. It gives none for a refund.
const ORDER_NOT_FOUND: &str = "ORDERNOTEXIST";

/// The error codes that mean "not found", as the keys file names them.
#[derive(Clone, Default)]
pub(super) struct NotFoundCodes {
    pub(super) order: Option<String>,
    pub(super) refund: Option<String>,
}

impl NotFoundCodes {
    fn order(&self) -> &str {
        self.order.as_deref().unwrap_or(ORDER_NOT_FOUND)
    }

    /// Rejects a code that WeChat Pay could also return for an order or refund that exists.
    pub(super) fn check(&self) -> Result<(), String> {
        let settings = [("order_not_found", &self.order), ("refund_not_found", &self.refund)];
        let mut set = settings.into_iter().filter_map(|(key, code)| Some((key, code.as_deref()?)));
        set.find(|(_, code)| !may_mean_not_found(code)).map_or(Ok(()), |(key, code)| {
            Err(format!("{key}: {code:?} cannot mean \"not found\"; see `payswitch try`"))
        })
    }

    /// Whether this response to a request of this kind proves absence.
    pub(super) fn matches(&self, request_kind: u8, status: u16, code: &str) -> bool {
        let known = match request_kind {
            kind::QUERY => Some(self.order()),
            kind::QUERY_REFUND => self.refund.as_deref(),
            _ => None,
        };
        status < 500 && known.is_some_and(|it| it.replace('_', "") == code.replace('_', ""))
    }
}

/// Whether a text is an error code with no other known meaning.
pub fn may_mean_not_found(code: &str) -> bool {
    let is_plain = code.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_');
    let is_listed = |request_kind| codes::global_meaning(request_kind, code).is_some();
    !code.is_empty()
        && is_plain
        && codes::is_unknown(codes::CHARGE, true, code)
        && !(is_listed(kind::CHARGE) || is_listed(kind::REFUND))
}

/// Whether this is a global adapter without the setting `refund_not_found`.
pub fn lacks_refund_not_found(adapter: &dyn crate::Adapter) -> bool {
    let adapter = adapter.downcast::<super::WechatPay>();
    adapter.is_some_and(|it| it.product.is_global() && it.not_found.refund.is_none())
}
