//! Collection codes and stores in the OpenAPI document. A site writes the responses, so the system
//! tests validate them against it.

use super::*;
use crate::json::{Schema, object_schema};
use crate::openapi::content;

/// Path, method, ID, summary, and the schemas of the request and the response.
#[rustfmt::skip]
const OPERATIONS: [[&str; 6]; 9] = [
    [CODES, "get", "listCodes", "The collection codes, oldest first.", "", "Codes"],
    [CODES, "post", "createCode", "Create a collection code. A retry returns the same one.", "CodeRequest", "Code"],
    [CODE_POSTER, "get", "codePoster", "A printable A6 page.", "", "Poster"],
    [CODE_RESET, "post", "resetCode", "Replace a collection code with a new one on the same terms. A retry returns the same one.", "ResetCodeRequest", "Code"],
    [CODE_REVOKE, "post", "revokeCode", "Disable a collection code immediately. Payments in progress still complete.", "", "Revoked"],
    [STORES, "get", "listStores", "The stores by name, without their URLs.", "", "Stores"],
    [STORES, "post", "createStore", "Create a store's private page. For an hour, a retry returns the same URL.", "StoreRequest", "Store"],
    [STORE_RESET, "post", "resetStore", "Replace a store's URL. For an hour, a retry returns the same one.", "StoreVersion", "Store"],
    [STORE_REVOKE, "post", "revokeStore", "Remove a store's page. Its codes keep working.", "StoreVersion", "Revoked"],
];

/// Returns each operation with its path and method, without the error responses.
pub(crate) fn operations() -> [(&'static str, &'static str, Value); 9] {
    OPERATIONS.map(|[path, method, id, summary, request, response]| {
        let mut operation = json!({
            "operationId": id, "summary": summary,
            "responses": { "200": content("application/json", response) },
            "security": [{ "token": [] }, { "certificate": [] }],
        });
        operation["responses"]["200"]["description"] = "Success.".into();
        if !request.is_empty() {
            operation["requestBody"] = content("application/json", request);
            operation["requestBody"]["required"] = true.into();
        }
        (path, method, operation)
    })
}

/// Returns the named schemas. `request` adjusts those of request bodies.
pub(crate) fn schemas(request: impl Fn(Value) -> Value) -> [(&'static str, Value); 10] {
    let code = vec![
        field::<String>(
            "id",
            "The code's ID: the tag `code` on its payments, and `code_id` in events.",
        ),
        field::<String>("url", "The content of its QR code."),
        field::<String>("store", "May be empty."),
        field::<Currency>("currency", "The ISO 4217 currency code."),
        field::<Option<Amount>>("amount", "The fixed amount, minor units."),
        field::<Option<Amount>>("max_amount", "The most that a payer may enter."),
        field::<Millis>("created_ms", "Unix milliseconds."),
        field::<Option<Millis>>("ends_ms", "When it stops, or stopped, working."),
        field::<Tags>("tags", "The tags of its payments."),
    ];
    let store = vec![
        field::<String>("name", "The tag `store` of its payments."),
        field::<Millis>("created_ms", "Unix milliseconds."),
        field::<Millis>("issued_ms", "When its current URL was issued."),
        field::<Option<String>>("url", "Its private page; only after a creation or reset."),
    ];
    let existed = field::<bool>("existed", "False after a retry, or if no store has the name.");
    let mut new_code = request(CodeRequest::schema());
    new_code["properties"]["tags"]["maxProperties"] = 6.into();
    [
        ("CodeRequest", new_code),
        ("ResetCodeRequest", request(ResetCodeRequest::schema())),
        ("StoreRequest", request(StoreRequest::schema())),
        ("StoreVersion", request(StoreVersion::schema())),
        ("Code", object_schema("A collection code.", code)),
        ("Codes", list("codes", "Code")),
        ("Store", object_schema("A store.", store)),
        ("Stores", list("stores", "Store")),
        ("Poster", object_schema("A code's poster.", vec![field::<String>("svg", "The file.")])),
        ("Revoked", object_schema("It no longer works.", vec![existed])),
    ]
}

pub(crate) fn field<T: Schema>(
    name: &'static str,
    about: &str,
) -> (&'static str, Value, String, bool) {
    (name, T::schema(), about.to_owned(), T::OPTIONAL)
}

fn list(name: &str, item: &str) -> Value {
    let items =
        json!({ "type": "array", "items": { "$ref": format!("#/components/schemas/{item}") } });
    object_schema("A complete list.", vec![(name, items, "At most 256.".to_owned(), false)])
}
