//! The optional parameters of a charge: forwarded tags, and the service provider's ID.

use super::{Shop, terms};
use crate::forwarded::{Forwarded, is_return_url};
use serde_json::Value;
use switch_contract::payer::PayerDetails;

pub(super) const RETURN_URL: &str = "to.alipay.return_url";
const DISABLED: &str = "to.alipay.disable_pay_channels";
const INSTALMENTS: &str = "to.alipay.hb_fq_num";
const SELLER_PERCENT: &str = "to.alipay.hb_fq_seller_percent";

const BAD_RETURN_URL: &str = "tags: `to.alipay.return_url` must be an http or https URL with at most \
    one query parameter, and only letters, digits and -._~:/?#%,=";
const BAD_DISABLED: &str = "tags: `to.alipay.disable_pay_channels` must list Alipay's names of \
    payment methods, such as `credit_group,pcredit`";
const BAD_INSTALMENTS: &str = "tags: `to.alipay.hb_fq_num` must be 3, 6 or 12";
const BAD_SELLER_PERCENT: &str = "tags: `to.alipay.hb_fq_seller_percent` must be 0 or 100";

const FORWARDED: Forwarded = Forwarded {
    prefix: "to.alipay.",
    tags: &[
        (RETURN_URL, is_return_url, BAD_RETURN_URL),
        (DISABLED, |list| list.split(|byte| *byte == b',').all(is_pay_channel), BAD_DISABLED),
        (INSTALMENTS, |count| matches!(count, b"3" | b"6" | b"12"), BAD_INSTALMENTS),
        (SELLER_PERCENT, |percent| matches!(percent, b"0" | b"100"), BAD_SELLER_PERCENT),
        // `Terms` validates these, and names the one at fault.
        (terms::SCENE, |_| true, ""),
        (terms::PERIOD, |_| true, ""),
        (terms::FIRST_DATE, |_| true, ""),
        (terms::MAX_AMOUNT, |_| true, ""),
    ],
};

const PAY_CHANNELS: &str = "balance bankPay coupon creditCard creditCardCartoon creditCardExpress \
    credit_group debitCardExpress mcard mdiscount moneyFund pcard pcredit pcreditpayInstallment \
    point promotion voucher";

fn is_pay_channel(name: &[u8]) -> bool {
    PAY_CHANNELS.split(' ').any(|known| known.as_bytes() == name)
}

pub(super) fn check(payer: &PayerDetails<'_>) -> Result<(), &'static str> {
    FORWARDED.check(payer)?;
    if payer.encoded_tag(INSTALMENTS).is_some() != payer.encoded_tag(SELLER_PERCENT).is_some() {
        return Err(
            "tags: `to.alipay.hb_fq_num` and `to.alipay.hb_fq_seller_percent` need each other",
        );
    }
    Ok(())
}

/// Adds the parameters that belong in `biz_content`.
pub(super) fn add(content: &mut Value, shop: &Shop, payer: &PayerDetails<'_>) {
    if let Some(list) = payer.tag(DISABLED) {
        content["disable_pay_channels"] = list.into();
    }
    if let Some((count, percent)) = payer.tag(INSTALMENTS).zip(payer.tag(SELLER_PERCENT)) {
        content["extend_params"]["hb_fq_num"] = count.into();
        content["extend_params"]["hb_fq_seller_percent"] = percent.into();
    }
    if let Some(id) = &shop.sys_service_provider_id {
        content["extend_params"]["sys_service_provider_id"] = id.as_str().into();
    }
}
