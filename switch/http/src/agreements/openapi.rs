//! Agreements in the OpenAPI document. A site writes the responses, so the system tests validate
//! them against it.

use super::*;
use crate::json::{Schema, object_schema};
use crate::openapi::content;
use crate::reply::ForPayer;
use crate::shops::openapi::field;

const ABOUT_CANCEL: &str = "End an agreement. It is safe to retry, and refunds nothing. \
    Unless the state is `ENDED`, cancel again later.";
const ABOUT_REMIND: &str = "Have WeChat Pay notify the payer of the next renewal. \
    It is safe to retry with the same amount.";

/// Path, method, ID, summary, and the schemas of the request and the response.
#[rustfmt::skip]
const OPERATIONS: [[&str; 6]; 7] = [
    [AGREEMENT, "get", "queryAgreement", "Ask the wallet for the agreement that a payment has signed.", "", "Agreement"],
    [CANCEL, "post", "cancelAgreement", ABOUT_CANCEL, "", "Agreement"],
    [REMIND, "post", "sendAgreementNotice", ABOUT_REMIND, "AdvanceNotice", "Agreement"],
    [SIGNING, "put", "putSigning", "Get an offer to sign an agreement without paying, unless it is `ACTIVE` or `ENDED`. Each signing needs a new ID.", "SigningRequest", "Signing"],
    [SIGNING, "get", "querySigning", "Ask the wallet for an agreement that is signed without a payment.", "", "Signing"],
    [SIGNING_CANCEL, "post", "cancelSigning", ABOUT_CANCEL, "", "Signing"],
    [SIGNING_REMIND, "post", "sendSigningNotice", ABOUT_REMIND, "AdvanceNotice", "Signing"],
];

/// Returns each operation with its path and method, without the error responses.
pub(crate) fn operations() -> [(&'static str, &'static str, Value); 7] {
    let parameter = |name: &str, max: usize, about: &str| {
        json!({
            "name": name, "in": "query", "required": true, "description": about,
            "schema": { "type": "string", "maxLength": max },
        })
    };
    let scene =
        parameter("sign_scene", 64, "The tag `to.alipay.sign_scene` or `to.wechatpay.sign_plan`.");
    let account = parameter(
        "account",
        crate::engine::ACCOUNT_MAX,
        "The `account` in the response with the offer.",
    );
    OPERATIONS.map(|[path, method, id, summary, request, response]| {
        let mut operation = json!({
            "operationId": id, "summary": summary,
            "responses": { "200": content("application/json", response) },
            "security": [{ "token": [] }, { "certificate": [] }],
        });
        operation["responses"]["200"]["description"] = "The agreement.".into();
        match (method, response) {
            ("put", _) => {}
            (_, "Signing") => operation["parameters"] = json!([scene, account]),
            _ => operation["parameters"] = json!([scene]),
        }
        if !request.is_empty() {
            operation["requestBody"] = content("application/json", request);
            operation["requestBody"]["required"] = true.into();
        }
        (path, method, operation)
    })
}

/// Returns the named schemas. `request` adjusts those of request bodies.
pub(crate) fn schemas(request: impl Fn(Value) -> Value) -> [(&'static str, Value); 4] {
    let of_payment = vec![field::<String>("out_trade_no", "The order ID.")];
    let of_signing = vec![
        field::<String>("signing_id", "Your ID for this signing."),
        field::<String>("sign_scene", "Store it: later requests need it."),
        field::<String>("account", "The account at the wallet. Store it: later requests need it."),
        field::<String>("code", "The wallet's `contract_code` or `external_agreement_no`."),
        field::<Option<ForPayer>>("offer", "Only after a PUT, while the payer can sign."),
    ];
    let paid = "only if the payment is `PAID`";
    let current = "only while the merchant's recurring charges go to `account`";
    [
        ("Agreement", schema("A payer's consent to recurring charges.", of_payment, paid)),
        ("Signing", schema("An agreement that is signed without a payment.", of_signing, current)),
        ("SigningRequest", request(SigningRequest::schema())),
        ("AdvanceNotice", request(ReminderRequest::schema())),
    ]
}

/// Adds the fields that both families have. `shown` says when the number appears.
fn schema(about: &str, own: Vec<(&'static str, Value, String, bool)>, shown: &str) -> Value {
    let state = "`ABSENT` is never final: not signed yet, ended, or of another scene.";
    let wallet = "`alipay` or `wechatpay`: the tag `wallets` of later charges.";
    let next_date = "The next charge's date in Beijing, YYYY-MM-DD; Alipay only.";
    let number = format!("The `payer_token` of later charges; {shown}.");
    let mut fields = vec![field::<String>("mch_id", "The merchant ID.")];
    fields.extend(own);
    fields.extend([
        field::<String>("state", state),
        field::<Option<String>>("wallet", wallet),
        field::<Option<String>>("agreement_no", &number),
        field::<Option<String>>("next_date", next_date),
    ]);
    let mut schema = object_schema(about, fields);
    schema["properties"]["state"]["enum"] = json!(["ACTIVE", "INACTIVE", "ENDED", "ABSENT"]);
    schema
}
