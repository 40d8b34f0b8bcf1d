//! Generates `docs/admin-openapi.json` from the table of routes and the types of their bodies.

pub(crate) mod shapes;
mod simplify;

use crate::api::ErrorBody;
use crate::auth::access::Access;
use crate::routes::table;
use crate::{auth, cluster, finance, merchants, payments};
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};
use std::path::Path;
use switch_http::portable;

pub(crate) const LIMIT: &str = "limit:integer?";
pub(crate) const PART_QUERY: &str = "shards? limit:integer?";
const JSON: &str = "application/json";
/// Schemas that the payment API's document defines.
const SHARED: [&str; 8] =
    ["Code", "Group", "Line", "Lines", "Receipt", "ReceiptKeys", "Store", "Totals"];

type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// The documentation of one route.
pub(crate) struct Operation {
    path: String,
    /// The operation's group. Client generators make a class of each group.
    tag: &'static str,
    summary: &'static str,
    /// Parameters, separated by spaces: see [`parameter`].
    query: String,
    /// The request body's content type and schema, or `None` for a GET.
    request: Option<(&'static str, SchemaOf)>,
    response: Content,
    needs_approval: bool,
}

pub(crate) enum Content {
    Json(SchemaOf),
    Text,
    Csv,
    Bytes,
    /// The response and the query parameters of this path in the payment API.
    Like(&'static str),
}

impl Operation {
    pub(crate) fn new(path: &str, summary: &'static str, response: Content) -> Self {
        let (path, query) = (path.to_owned(), String::new());
        Self { path, tag: "", summary, query, request: None, response, needs_approval: false }
    }

    pub(crate) fn query(self, names: &str) -> Self {
        Self { query: format!("{} {names}", self.query), ..self }
    }

    pub(crate) fn by_two_operators(self) -> Self {
        Self { needs_approval: true, ..self }
    }

    /// Overrides the operation's group.
    pub(crate) fn tag(self, tag: &'static str) -> Self {
        Self { tag, ..self }
    }

    /// Makes it a POST whose body is a file.
    pub(crate) fn taking_a_file(self) -> Self {
        let schema: SchemaOf = |_| schemars::json_schema!({ "type": "string", "format": "binary" });
        Self { request: Some(("application/octet-stream", schema)), ..self }
    }

    pub(crate) fn returning(self, response: Content) -> Self {
        Self { response, ..self }
    }

    fn method(&self) -> &'static str {
        if self.request.is_some() { "post" } else { "get" }
    }

    fn describe(&self, access: Access, schemas: &mut SchemaGenerator, payments: &Value) -> Value {
        let mut parameters: Vec<_> = self.query.split_whitespace().map(parameter).collect();
        for name in self.path.split('/').filter_map(|it| it.strip_prefix('{')?.strip_suffix('}')) {
            let schema = json!({ "type": "string" });
            parameters
                .push(json!({ "name": name, "in": "path", "required": true, "schema": schema }));
        }
        let content = match self.response {
            Content::Json(schema) => json!({ JSON: { "schema": schema(schemas) } }),
            Content::Text => json!({ "text/plain": { "schema": { "type": "string" } } }),
            Content::Csv => json!({ "text/csv": { "schema": { "type": "string" } } }),
            Content::Bytes => {
                let schema = json!({ "type": "string", "format": "binary" });
                json!({ "application/octet-stream": { "schema": schema } })
            }
            Content::Like(path) => {
                let other = &payments["paths"][path]["get"];
                assert!(other.is_object(), "the payment API has no {path}");
                parameters.extend(other["parameters"].as_array().into_iter().flatten().cloned());
                other["responses"]["200"]["content"].clone()
            }
        };
        let segments = self.path.split(['/', '-']).filter(|it| *it != "v1" && !it.starts_with('{'));
        let id = format!("{}{}", self.method(), Vec::from_iter(segments).join("_"));
        let mut operation = json!({
            "operationId": id,
            "tags": [self.tag],
            "summary": self.summary,
            "description": describe_access(access, &self.path),
            "parameters": parameters,
            "responses": {
                "200": { "description": "Success.", "content": content },
                "default": { "$ref": "#/components/responses/Error" },
            },
        });
        if self.needs_approval {
            let description = "Only proposed. A second operator must send the same request.";
            operation["responses"]["202"] =
                json!({ "description": description, "content": content });
        }
        if self.path == "/ready" {
            operation["responses"]["503"] =
                json!({ "description": "Not ready.", "content": content });
        }
        if let Some((kind, schema)) = self.request {
            let content = json!({ kind: { "schema": schema(schemas) } });
            operation["requestBody"] = json!({ "required": true, "content": content });
        }
        match access {
            Access::Login => operation["security"] = json!([]),
            _ if access.staff().is_empty() => {
                operation["security"] = json!([{ "certificate": [] }])
            }
            _ => {}
        }
        operation
    }
}

fn operations() -> Vec<Operation> {
    let groups = [
        ("Health", cluster::openapi::health()),
        ("Staff", auth::openapi::staff()),
        ("Merchants", merchants::openapi::merchants()),
        ("Stores", merchants::openapi::stores()),
        ("Payments", payments::openapi::payments()),
        ("Reports", finance::openapi::reports()),
        ("Bills", finance::openapi::bills()),
        ("Cluster", cluster::openapi::cluster()),
    ];
    let tagged = |tag, it: Operation| if it.tag.is_empty() { it.tag(tag) } else { it };
    groups
        .into_iter()
        .flat_map(|(tag, all)| all.into_iter().map(move |it| tagged(tag, it)))
        .collect()
}

pub(crate) fn get<Response: JsonSchema>(path: &str, summary: &'static str) -> Operation {
    Operation::new(path, summary, Content::Json(SchemaGenerator::subschema_for::<Response>))
}

pub(crate) fn post<Request: JsonSchema, Response: JsonSchema>(
    path: &str,
    summary: &'static str,
) -> Operation {
    let request: SchemaOf = SchemaGenerator::subschema_for::<Request>;
    Operation { request: Some((JSON, request)), ..get::<Response>(path, summary) }
}

/// `NAME[:TYPE][?]`. The default type is string, and `?` makes it optional.
fn parameter(text: &str) -> Value {
    let (required, text) = (!text.ends_with('?'), text.trim_end_matches('?'));
    let (name, kind) = text.split_once(':').unwrap_or((text, "string"));
    json!({ "name": name, "in": "query", "required": required, "schema": { "type": kind } })
}

fn describe_access(access: Access, path: &str) -> String {
    let staff = access.staff().iter().map(|role| role.name());
    let roles = Vec::from_iter(staff.chain(access.machine().map(|role| role.label()))).join(", ");
    match access {
        Access::Login => "Requires no login session.".to_owned(),
        Access::Local => {
            "Accepts any certificate or session. At `admin.listen`, needs no authentication."
                .to_owned()
        }
        _ if access.needs_recent_login(path) && !access.staff().is_empty() => {
            format!("Roles: {roles}. A session must be younger than 30 minutes.")
        }
        _ => format!("Roles: {roles}."),
    }
}

/// The document, or the routes that only one of the table and `operations` has.
fn document(mut operations: Vec<Operation>, payments: &Value) -> Result<Value, Vec<String>> {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = "/components/schemas".into();
    let (mut generator, mut paths, mut unmatched) = (settings.into_generator(), json!({}), vec![]);
    for (method, path, access) in table().rows {
        let method = method.as_str().to_lowercase();
        match operations.iter().position(|it| it.method() == method && it.path == path) {
            Some(at) => {
                paths[path][method] =
                    operations.remove(at).describe(access, &mut generator, payments);
            }
            None => unmatched.push(format!("{method} {path}")),
        }
    }
    unmatched.extend(operations.iter().map(|it| format!("{} {}", it.method(), it.path)));
    if !unmatched.is_empty() {
        return Err(unmatched);
    }
    let error = generator.subschema_for::<ErrorBody>();
    let mut schemas = generator.take_definitions(true);
    for name in SHARED {
        let schema = payments["components"]["schemas"][name].clone();
        assert!(schemas.insert(name.to_owned(), schema).is_none(), "two schemas are named {name}");
    }
    let mut document = assemble(paths, schemas.into(), error);
    simplify::simplify(&mut document["components"]["schemas"]);
    portable::adapt(&mut document);
    Ok(document)
}

fn assemble(paths: Value, schemas: Value, error: Schema) -> Value {
    json!({
        "openapi": "3.1.0",
        "info": { "title": "payswitch admin API", "version": "1" },
        "servers": [
            { "url": "https://127.0.0.1:7403", "description": "`admin.tls_listen`, for certificates." },
            { "url": "http://127.0.0.1:7402", "description": "`admin.listen`, for sessions." },
        ],
        "security": [{ "certificate": [] }, { "session": [] }],
        "paths": paths,
        "components": {
            "schemas": schemas,
            "responses": { "Error": {
                "description": "An error. After status 421, retry at the site in `error.leader`.",
                "headers": { "Location": {
                    "description": "With status 421: the request's URL at that site, if its \
                        admin address is configured.",
                    "schema": { "type": "string" },
                } },
                "content": { JSON: { "schema": error } },
            } },
            "securitySchemes": {
                "certificate": { "type": "mutualTLS" },
                "session": { "type": "http", "scheme": "bearer" },
            },
        },
    })
}

fn payment_api() -> Value {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/openapi.json");
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

/// Run this test with `UPDATE=1` to regenerate the file.
#[test]
fn the_file_describes_every_route() {
    let document = document(operations(), &payment_api());
    let expected = format!("{:#}\n", document.expect("update the feature's openapi.rs"));
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/admin-openapi.json");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, &expected).unwrap();
    }
    let found = std::fs::read_to_string(path).unwrap_or_default();
    assert!(found == expected, "docs/admin-openapi.json is outdated: run this test with UPDATE=1");
}

/// A `serde_json::Value` in a body needs a description in `shapes`.
#[test]
fn every_value_has_a_type() {
    let mut documents = json!([document(operations(), &payment_api()).unwrap(), payment_api()]);
    portable::each_object(&mut documents, &mut |object| {
        let members = |key: &str| object.get(key).into_iter().flat_map(portable::members);
        let fields = members("properties").map(|(_, field)| field);
        let bodies = members("content").map(|(_, body)| &body["schema"]);
        let items = object.get("items").filter(|_| object.contains_key("type"));
        for schema in fields.chain(bodies).chain(items) {
            let keys = ["type", "$ref", "anyOf", "oneOf"];
            assert!(keys.iter().any(|key| schema.get(*key).is_some()), "{schema} in {object:?}");
        }
    });
}

#[test]
fn an_undescribed_route_is_an_error() {
    let mut operations = operations();
    operations.retain(|it| it.path != "/v1/refund");
    assert_eq!(document(operations, &payment_api()).unwrap_err(), ["post /v1/refund"]);
}
