//! `/docs`: the OpenAPI document as one HTML page, which has no script and loads nothing else.

use super::portable::{items, members, quoted, referenced};
use axum::http::header::CONTENT_SECURITY_POLICY;
use axum::response::{Html, IntoResponse, Response};
use serde_json::Value;
use std::sync::LazyLock;

const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'";
const CONSTRAINTS: [&str; 6] =
    ["minimum", "maximum", "maxLength", "maxProperties", "pattern", "default"];

pub(crate) async fn page() -> Response {
    static PAGE: LazyLock<String> = LazyLock::new(|| render(&super::document()));
    ([(CONTENT_SECURITY_POLICY, POLICY)], Html(PAGE.as_str())).into_response()
}

fn render(document: &Value) -> String {
    let (mut menu, mut main) = (String::new(), String::new());
    for tag in items(&document["tags"]) {
        let name = text(&tag["name"]);
        menu += &format!("<b><a href='#{name}'>{name}</a></b>");
        main += &format!("<h2 id='{name}'>{name}</h2><p>{}</p>", text(&tag["description"]));
        for (path, item, method) in operations(document, &tag["name"]) {
            let id = text(&item[method]["operationId"]);
            menu += &format!("<a href='#{id}'>{id}</a>");
            main += &format!(
                "<section id='{id}'><h3><b>{method}</b> <code>{}</code> <small>{id}</small></h3>\
                 {}</section>\n",
                escape(path),
                operation(document, item, &item[method]),
            );
        }
    }
    let components = &document["components"];
    let described = |part: &str| -> String {
        let entry = |(name, it): (&String, &Value)| {
            row(name.trim_start_matches("Problem"), "", &text(&it["description"]))
        };
        members(&components[part]).map(entry).collect()
    };
    include_str!("reference.html")
        .replace("@about", &text(&document["info"]["description"]))
        .replace("@authentication", &described("securitySchemes"))
        .replace("@headers", &described("headers"))
        .replace("@errors", &described("responses"))
        .replace(
            "@schemas",
            &String::from_iter(
                members(&components["schemas"]).map(|(name, it)| definition(name, it)),
            ),
        )
        .replace("@menu", &menu)
        .replace("@operations", &main)
}

/// The path, path item and method of each operation with this tag.
fn operations<'a>(document: &'a Value, tag: &Value) -> Vec<(&'a str, &'a Value, &'a str)> {
    let mut found = Vec::new();
    for (path, item) in members(&document["paths"]).chain(members(&document["webhooks"])) {
        let tagged = members(item).filter(|(_, operation)| operation["tags"][0] == *tag);
        found.extend(tagged.map(|(method, _)| (path.as_str(), item, method.as_str())));
    }
    found.sort_by_key(|&(path, _, method)| (path, method == "get"));
    found
}

fn operation(document: &Value, item: &Value, operation: &Value) -> String {
    let mut html = format!("<p>{}</p>", text(&operation["summary"]));
    let security = operation.get("security").unwrap_or(&document["security"]);
    let schemes = Vec::from_iter(items(security).flat_map(members).map(|(name, _)| escape(name)));
    if !schemes.is_empty() {
        let schemes = schemes.join(" or ");
        html += &format!("<p><a href='#Authentication'>Authentication</a>: {schemes}.</p>");
    }
    let parameters = items(&item["parameters"]).chain(items(&operation["parameters"]));
    html += &table("Parameters", parameters.map(|it| parameter(resolve(document, it))));
    let body =
        resolve(document, &operation["requestBody"]["content"]["application/json"]["schema"]);
    html += &table("Body", fields("", body));
    // The errors are references, and the same for all operations.
    let own = members(&operation["responses"]).filter(|(_, it)| it.get("$ref").is_none());
    html + &table("Responses", own.map(|(status, it)| response(status, it)))
}

fn resolve<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    value["$ref"].as_str().and_then(|it| document.pointer(it.strip_prefix('#')?)).unwrap_or(value)
}

fn parameter(parameter: &Value) -> String {
    let schema = &parameter["schema"];
    let mark = required_mark(parameter["required"] == true);
    let kind = format!("{} in {}{mark}", type_name(schema), text(&parameter["in"]));
    let about = text(&parameter["description"]) + &constraints(schema);
    row(parameter["name"].as_str().unwrap_or_default(), &kind, &about)
}

fn response(status: &str, response: &Value) -> String {
    let kinds = members(&response["content"]).map(|(media, content)| {
        let schema = &content["schema"];
        referenced(schema).map_or_else(|| escape(media), |_| type_name(schema))
    });
    row(status, &Vec::from_iter(kinds).join(", "), &text(&response["description"]))
}

fn definition(name: &str, schema: &Value) -> String {
    let (about, fields) = (text(&schema["description"]), table("Fields", fields("", schema)));
    format!("<section id='schema-{name}'><h3>{name}</h3><p>{about}</p>{fields}</section>\n")
}

/// Returns a row for each field, required ones first, each followed by its inline subfields.
fn fields(prefix: &str, object: &Value) -> Vec<String> {
    let is_required = |name: &str| items(&object["required"]).any(|it| it == name);
    let mut properties = Vec::from_iter(members(&object["properties"]));
    properties.sort_by_key(|(name, _)| !is_required(name));
    let mut rows = Vec::new();
    for (name, schema) in properties {
        let kind = type_name(schema) + required_mark(is_required(name));
        let about = text(&schema["description"]) + &constraints(schema);
        rows.push(row(&format!("{prefix}{name}"), &kind, &about));
        rows.extend(fields(&format!("{prefix}{name}."), schema));
        rows.extend(fields(&format!("{prefix}{name}[]."), &schema["items"]));
    }
    rows
}

fn required_mark(is_required: bool) -> &'static str {
    if is_required { " <em>required</em>" } else { "" }
}

fn type_name(schema: &Value) -> String {
    if let Some(name) = referenced(schema) {
        return format!("<a href='#schema-{name}'>{name}</a>");
    }
    match &schema["type"] {
        Value::Null => Vec::from_iter(items(&schema["oneOf"]).map(type_name)).join(" or "),
        Value::Array(kinds) => Vec::from_iter(kinds.iter().map(text)).join(" or "),
        kind if kind == "array" => format!("array of {}", type_name(&schema["items"])),
        kind => text(kind),
    }
}

fn constraints(schema: &Value) -> String {
    let values = schema.get("enum").map(|values| format!("one of {}", quoted(values)));
    let limits = CONSTRAINTS.iter().filter_map(|name| match schema.get(*name)? {
        Value::String(value) => Some(format!("{name} `{value}`")),
        value => Some(format!("{name} {value}")),
    });
    let all = Vec::from_iter(values.into_iter().chain(limits)).join(", ");
    if all.is_empty() { all } else { format!("<small>{}</small>", text(&all.into())) }
}

fn table(caption: &str, rows: impl IntoIterator<Item = String>) -> String {
    let rows = String::from_iter(rows);
    if rows.is_empty() {
        rows
    } else {
        format!("<table><caption>{caption}</caption>{rows}</table>")
    }
}

/// `kind` and `about` are HTML.
fn row(name: &str, kind: &str, about: &str) -> String {
    format!("<tr><th><code>{}</code><td>{kind}<td>{about}", escape(name))
}

/// Converts a string to HTML. Code spans are the only Markdown in the document.
fn text(value: &Value) -> String {
    let parts = value.as_str().unwrap_or_default().split('`').map(escape);
    let marked = parts.zip([false, true].into_iter().cycle());
    marked.map(|(it, is_code)| if is_code { format!("<code>{it}</code>") } else { it }).collect()
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_every_operation_and_no_broken_link() {
        let document = crate::openapi::document();
        let (page, json) = (render(&document), document.to_string());
        let ids = json.split("\"operationId\":\"").skip(1).chain(page.split("href='#").skip(1));
        for id in ids.map(|rest| rest.split(['"', '\'']).next().unwrap()) {
            assert_eq!(page.matches(&format!(" id='{id}'")).count(), 1, "{id}");
        }
        assert!(page.contains("<code>offer.kind_name</code>"));
        assert!(page.contains("<code>^[ -%'-&lt;&gt;-~]*$</code>"));
    }
}
