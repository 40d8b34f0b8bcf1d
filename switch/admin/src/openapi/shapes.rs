//! The schemas of JSON that the API writes or passes on without a type of its own.
#![allow(dead_code, reason = "only their schemas are used")]

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::json;
use std::borrow::Cow;

/// A log record as `payswitch log dump` prints it. Its other fields depend on `kind`.
#[derive(JsonSchema)]
pub(crate) struct ChangeRecord {
    /// The type of the record.
    kind: String,
    /// Unix microseconds.
    at_us: u64,
    /// The shard whose log has it.
    shard: u16,
    /// Its block in that log.
    block: u64,
    /// Its position in the block.
    record: u64,
    /// Who made the change.
    operator: Option<String>,
    /// The merchant that it affects.
    mch_id: Option<String>,
}

/// A committed block of a shard's log.
#[derive(JsonSchema)]
pub(crate) struct LogPosition {
    /// The block's index.
    index: u64,
    /// The hash chain after it, in hexadecimal.
    chain: String,
}

/// A whole number that uses all 64 bits. Generated clients have only signed integers.
pub(crate) fn unsigned(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "number", "multipleOf": 1, "minimum": 0 })
}

pub(crate) struct ShopResponse;

impl JsonSchema for ShopResponse {
    fn schema_name() -> Cow<'static, str> {
        "ShopResponse".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let schemas = &super::payment_api()["components"]["schemas"];
        let names = [
            "Code",
            "Codes",
            "Poster",
            "Revoked",
            "Store",
            "Stores",
            "Agreement",
            "Signing",
            "Merchant",
        ];
        let mut variants = Vec::from(names.map(|name| schemas[name].clone()));
        variants.push(json!(crate::api::RefundableAmounts::json_schema(generator)));
        variants.push(json!(crate::api::RefundOutcome::json_schema(generator)));
        json_schema!({
            "description": "The response of the payment API's operation with the command's name.",
            "oneOf": variants,
        })
    }
}
