//! A payment's tags, kept as the JSON text that the files hold.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A merchant's own key-value pairs: a JSON object of strings, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tags(Option<Arc<str>>);

impl Tags {
    /// Creates tags from decoded names and values. If a name is repeated, the last value wins.
    pub fn new(pairs: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>) -> Self {
        let mut pairs: Vec<_> = pairs.into_iter().collect();
        if pairs.is_empty() {
            return Self(None);
        }
        pairs.reverse();
        pairs.sort_by(|a, b| a.0.as_ref().cmp(b.0.as_ref()));
        pairs.dedup_by(|a, b| a.0.as_ref() == b.0.as_ref());
        let mut json = Vec::with_capacity(128);
        serde_json::Serializer::new(&mut json)
            .collect_map(pairs.iter().map(|(name, value)| (name.as_ref(), value.as_ref())))
            .expect("strings have a JSON form");
        Self::from_stored(str::from_utf8(&json).expect("JSON is UTF-8"))
    }

    /// Parses a JSON object of strings, or returns `None` for any other text.
    pub fn from_json(json: &str) -> Option<Self> {
        serde_json::from_str(json).ok()
    }

    /// Wraps the output of [`Self::as_json`] without validating it.
    pub(crate) fn from_stored(json: &str) -> Self {
        Self((json != "{}").then(|| json.into()))
    }

    /// The JSON object.
    pub fn as_json(&self) -> &str {
        self.0.as_deref().unwrap_or("{}")
    }

    /// The value of one tag.
    pub fn get(&self, name: &str) -> Option<Cow<'_, str>> {
        value_of(self.as_json(), name)
    }

    /// Names and values, sorted by name.
    pub fn pairs(&self) -> impl Iterator<Item = (Cow<'_, str>, Cow<'_, str>)> {
        pairs(self.as_json())
    }
}

impl Serialize for Tags {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.pairs())
    }
}

impl<'de> Deserialize<'de> for Tags {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::<String, String>::deserialize(deserializer).map(Self::new)
    }
}

/// Finds one tag in stored JSON. Scans call this for every record, so it builds no map.
pub(crate) fn value_of<'a>(json: &'a str, name: &str) -> Option<Cow<'a, str>> {
    pairs(json).find(|(known, _)| known == name).map(|(_, value)| value)
}

fn pairs(mut json: &str) -> impl Iterator<Item = (Cow<'_, str>, Cow<'_, str>)> {
    std::iter::from_fn(move || Some((next_string(&mut json)?, next_string(&mut json)?)))
}

/// Takes the next JSON string from the text.
fn next_string<'a>(json: &mut &'a str) -> Option<Cow<'a, str>> {
    let bytes = json.as_bytes();
    let start = bytes.iter().position(|byte| *byte == b'"')?;
    let (mut end, mut escapes) = (start + 1, false);
    while *bytes.get(end)? != b'"' {
        let escape = bytes[end] == b'\\';
        escapes |= escape;
        end += 1 + usize::from(escape);
    }
    let quoted = &json[start..=end];
    *json = &json[end + 1..];
    match escapes {
        true => serde_json::from_str(quoted).ok().map(Cow::Owned),
        false => Some(Cow::Borrowed(&quoted[1..quoted.len() - 1])),
    }
}
