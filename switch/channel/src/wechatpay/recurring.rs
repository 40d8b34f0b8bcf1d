//! The products for recurring charges (委托代扣), and the payments that each of them takes.
//!
//! WeChat Pay approves a merchant's *plan*, under which a payer signs a *contract*. The contract's
//! ID is enough to charge the payer, so it is kept out of everything that is logged or stored.

use super::ORDER;
use super::request::{Flow, LIMIT_PAY, choose_flow};
use super::response::SentRequest;
use crate::{Contract, Product, ProviderReply};
use protocol::channel::ChannelStatus;
use protocol::code::{Method, Scene};
use switch_contract::payer::PayerDetails;
use switch_contract::{Phase, Rules, code};

/// The tag with the ID of the plan under which the payer signs.
pub const SIGN_PLAN: &str = "to.wechatpay.sign_plan";
/// The tag with the name of the payer's account at the merchant, which the wallet displays.
pub const SIGN_ACCOUNT: &str = "to.wechatpay.sign_account";
pub(super) const PLAN_FAULT: &str = "tags: `to.wechatpay.sign_plan` must be a plan's numeric ID";
pub(super) const ACCOUNT_FAULT: &str =
    "tags: `to.wechatpay.sign_account` must name the payer's account with the merchant";

const CONTRACT_ID_MAX: usize = 64;
const PLAN_MAX: usize = 28;
/// Shorter words with a digit are amounts, dates and codes such as `-25`.
const MASKED_MIN: usize = 6;

/// A charge under a contract. WeChat Pay only accepts it, and may execute it a day later.
pub static AGREEMENT: Product = Product {
    name: "agreement",
    contract: Contract {
        reversible: false,
        fences: false,
        rules: Rules {
            offers: false,
            may_fail_over: false,
            needs_own_account: true,
            // A renewal executes after 24 hours, but perhaps not between 22:00 and 07:00.
            executes_within_us: 36 * 3_600_000_000,
            ..ORDER.contract.rules
        },
        ..ORDER.contract
    },
    methods: &[Method::Wallet],
    check_payer: |payer| choose_flow(&AGREEMENT, payer).map(drop),
    ..ORDER
};

/// An order whose offer also asks the payer to sign a contract.
pub static SIGN_ORDER: Product = Product {
    name: "sign",
    contract: Contract {
        // WeChat Pay does not say that closing an unknown order blocks its creation.
        fences: false,
        rules: Rules { reverse_not_before_us: 300_000_000, ..ORDER.contract.rules },
        ..ORDER.contract
    },
    methods: &[Method::Wallet],
    check_payer: |payer| choose_flow(&SIGN_ORDER, payer).map(drop),
    ..ORDER
};

/// Whether the product signs or charges contracts.
pub fn has_contracts(product: &Product) -> bool {
    [&AGREEMENT, &SIGN_ORDER].contains(&product)
}

/// Whether a text is a valid plan ID.
pub fn is_plan(text: &[u8]) -> bool {
    (1..=PLAN_MAX).contains(&text.len()) && text.iter().all(u8::is_ascii_digit)
}

pub(super) fn is_display_name(wire: &[u8]) -> bool {
    !wire.trim_ascii().is_empty()
}

/// Checks that a payment has the sign tags if and only if the product signs. Any other product
/// would take the money without offering the contract.
pub(super) fn check_tags(product: &Product, payer: &PayerDetails<'_>) -> Result<(), &'static str> {
    let has = |tag| payer.encoded_tag(tag).is_some();
    match (*product == SIGN_ORDER, has(SIGN_PLAN), has(SIGN_ACCOUNT)) {
        (_, false, true) => Err(PLAN_FAULT),
        (_, true, false) => Err(ACCOUNT_FAULT),
        (true, false, _) => Err("tags: the channel takes only payments that sign an agreement"),
        (false, true, _) => Err("tags: only a WALLET payment at a `sign` channel can sign"),
        _ if has(LIMIT_PAY) && has_contracts(product) => {
            Err("tags: `to.wechatpay.limit_pay` does not apply to agreements")
        }
        _ => Ok(()),
    }
}

/// Returns the flow of a recurring charge. It is that of a barcode: the payer uses no application.
pub(super) fn charge_flow(payer: &PayerDetails<'_>) -> Result<Flow, &'static str> {
    let id = payer.payer_token.as_bytes();
    // A malformed ID may get an unsigned error, which leaves its payment in doubt for 36 hours.
    let is_id = (1..=CONTRACT_ID_MAX).contains(&id.len()) && id.iter().all(u8::is_ascii_graphic);
    match payer.scene {
        Scene::Recurring if is_id => Ok(Flow::Codepay),
        Scene::Recurring => Err("payer_token"),
        _ => Err("scene"),
    }
}

/// Adds the request's appid to a reply after which a recurring charge still waits. The engine logs
/// it, and passes it to later queries.
pub(super) fn with_appid(sent: &SentRequest<'_>, reply: ProviderReply) -> ProviderReply {
    let may_wait = sent.call.id.phase == Phase::Open && !sent.call.is_restore_query();
    let waits = match reply.status {
        ChannelStatus::Pending => true,
        ChannelStatus::NotFound => may_wait,
        _ => false,
    };
    match waits && *sent.product == AGREEMENT {
        true => ProviderReply { channel_ref: code::of_appid(sent.merchant.appid), ..reply },
        false => reply,
    }
}

/// Masks every word of WeChat Pay's text that could be a contract's ID. The response to a query may
/// quote that ID, and the query does not know it.
pub(super) fn without_ids(text: &str) -> String {
    let is_separator = |it: char| !it.is_ascii_alphanumeric();
    let mut masked = String::new();
    for part in text.split_inclusive(is_separator) {
        let word = part.trim_end_matches(is_separator);
        let is_id = word.len() >= MASKED_MIN && word.bytes().any(|it| it.is_ascii_digit());
        masked.extend([if is_id { "(ID)" } else { word }, &part[word.len()..]]);
    }
    masked
}
