//! Adapts an OpenAPI document to client generators, so that their default options give a client
//! that keeps working when responses gain fields and values.
//!
//! Nothing is lost: `tests/python/strict.py` reverses this before it validates our responses.

use serde_json::{Map, Value};
use std::collections::BTreeSet;

const SCHEMAS: &str = "#/components/schemas/";

/// Widens all integers, and makes everything that a client receives extensible.
pub fn adapt(document: &mut Value) {
    for name in received_schemas(document) {
        each_object(&mut document["components"]["schemas"][name], &mut make_extensible);
    }
    each_object(document, &mut |object| {
        // Without a format that they know, generators choose 32 bits.
        if object.get("type").is_some_and(|kind| *kind == "integer" || kind[0] == "integer") {
            object.insert("format".into(), "int64".into());
        }
    });
}

/// Visits every JSON object in `value`, innermost first.
pub fn each_object(value: &mut Value, visit: &mut dyn FnMut(&mut Map<String, Value>)) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| each_object(item, visit)),
        Value::Object(object) => {
            object.values_mut().for_each(|member| each_object(member, visit));
            visit(object);
        }
        _ => {}
    }
}

/// Appends a sentence to a schema's description.
pub fn add_note(schema: &mut Map<String, Value>, note: &str) {
    let before = schema.get("description").and_then(Value::as_str).unwrap_or_default();
    let text = format!("{before} {note}");
    schema.insert("description".into(), text.trim_start().into());
}

/// The names of the schemas that occur in responses and webhooks, at any depth.
fn received_schemas(document: &Value) -> BTreeSet<String> {
    let components = &document["components"];
    let mut pending = vec![&document["webhooks"], &components["responses"]];
    let operations = members(&document["paths"]).flat_map(|(_, path)| members(path));
    pending.extend(operations.map(|(_, operation)| &operation["responses"]));
    let mut names = BTreeSet::new();
    while let Some(value) = pending.pop() {
        pending.extend(members(value).map(|(_, member)| member).chain(items(value)));
        if let Some(name) = referenced(value)
            && names.insert(name.to_owned())
        {
            pending.push(&components["schemas"][name]);
        }
    }
    names
}

fn make_extensible(schema: &mut Map<String, Value>) {
    if schema.contains_key("properties") {
        schema.insert("additionalProperties".into(), true.into());
    }
    // A generated enum fails the whole response on a value that it does not know.
    if let Some(values) = schema.remove("enum") {
        add_note(schema, &format!("One of {}, or a value added later.", quoted(&values)));
        schema.insert("x-extensible-enum".into(), values);
    }
}

/// A list of strings, in Markdown.
pub(super) fn quoted(values: &Value) -> String {
    Vec::from_iter(items(values).filter_map(Value::as_str).map(|it| format!("`{it}`"))).join(", ")
}

/// The name of the schema that this one refers to.
pub(super) fn referenced(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.strip_prefix(SCHEMAS)
}

/// The members of an object; none for any other value.
pub fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// The items of an array; none for any other value.
pub fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
