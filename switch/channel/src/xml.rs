//! Flat XML messages: `<xml><name>value</name>...</xml>`.

use roxmltree::{Document, Node, ParsingOptions};
use std::collections::BTreeMap;

/// The fields of a message, sorted by name.
pub(crate) type Fields = BTreeMap<String, String>;

const BYTES_MAX: usize = 32 << 10;
/// A field takes up to three nodes. This also bounds the parser's recursion.
const NODES_MAX: u32 = 512;

/// Rejects nested elements, repeated names and DTDs, so a sender can define no entities.
pub(crate) fn decode(body: &[u8]) -> Option<Fields> {
    let text = str::from_utf8(body).ok().filter(|text| text.len() <= BYTES_MAX)?;
    let options = ParsingOptions { allow_dtd: false, nodes_limit: NODES_MAX, ..Default::default() };
    let document = Document::parse_with_options(text, options).ok()?;
    let root = Some(document.root_element()).filter(|root| root.has_tag_name("xml"))?;
    let mut fields = Fields::new();
    for field in root.children().filter(Node::is_element) {
        let parts = field.children().map(|part| part.text().filter(|_| part.is_text()));
        if fields.insert(field.tag_name().name().into(), parts.collect::<Option<_>>()?).is_some() {
            return None;
        }
    }
    Some(fields)
}

/// The values must contain only characters that XML allows.
pub(crate) fn encode(fields: &Fields) -> String {
    let elements = fields.iter().map(|(name, value)| {
        format!("<{name}><![CDATA[{}]]></{name}>", value.replace("]]>", "]]]]><![CDATA[>"))
    });
    format!("<xml>{}</xml>", String::from_iter(elements))
}
