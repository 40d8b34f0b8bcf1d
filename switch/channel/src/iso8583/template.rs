//! Templates for a message's fields, as in a profile: constants, and placeholders in braces.

use super::fields::FieldNumber;
use protocol::code::Scene;
use serde::Deserialize;
use serde::de::value::{Error, StrDeserializer};
use std::collections::BTreeMap;

/// The fields of one kind of message.
#[derive(Debug, Deserialize)]
pub(super) struct Layout(pub(super) BTreeMap<FieldNumber, Template>);

impl Layout {
    /// Returns each placeholder with the number of its field.
    pub(super) fn values(&self) -> impl Iterator<Item = (u8, Value)> {
        self.0.iter().flat_map(|(FieldNumber(number), template)| {
            template.all().flatten().filter_map(|part| match part {
                Part::Value(value) => Some((*number, *value)),
                Part::Constant(_) => None,
            })
        })
    }

    /// Returns the first field that contains this placeholder.
    pub(super) fn field_of(&self, value: Value) -> Option<u8> {
        self.values().find(|(_, named)| *named == value).map(|(number, _)| number)
    }

    /// Whether a field consists of only this placeholder, in every scene.
    pub(super) fn has(&self, number: u8, value: Value) -> bool {
        let template = self.0.get(&FieldNumber(number));
        template.is_some_and(|it| it.all().all(|parts| *parts == [Part::Value(value)]))
    }
}

/// The content of one field.
#[derive(Debug, PartialEq, Deserialize)]
#[serde(try_from = "toml::Value")]
pub(super) struct Template {
    default: Vec<Part>,
    by_scene: BTreeMap<Scene, Vec<Part>>,
}

#[derive(Debug, PartialEq)]
pub(super) enum Part {
    Constant(String),
    Value(Value),
}

/// A placeholder in a template. docs/reference/card-profiles.md explains each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Value {
    Pan,
    Expiry,
    Vault,
    Amount,
    Authorised,
    Currency,
    Trace,
    Time,
    FreshTrace,
    FreshTime,
    Rrn,
    LocalYear,
    LocalTime,
    LocalDate,
    Merchant,
    Terminal,
    Category,
    Acquirer,
    Forwarder,
    Original,
    OriginalRrn,
    OriginalTrace,
    OriginalTime,
    OriginalLocalTime,
    OriginalLocalDate,
    Approval,
    Reference,
    Order,
    Function,
}

impl Value {
    pub(super) fn is_from_vault(self) -> bool {
        matches!(self, Self::Pan | Self::Expiry | Self::Vault)
    }
}

impl Template {
    pub(super) fn parts(&self, scene: Option<Scene>) -> &[Part] {
        scene.and_then(|scene| self.by_scene.get(&scene)).unwrap_or(&self.default)
    }

    fn all(&self) -> impl Iterator<Item = &Vec<Part>> {
        self.by_scene.values().chain([&self.default])
    }
}

impl TryFrom<toml::Value> for Template {
    type Error = String;

    fn try_from(written: toml::Value) -> Result<Self, String> {
        let toml::Value::Table(mut table) = written else {
            return Ok(Self { default: parts(&written)?, by_scene: BTreeMap::new() });
        };
        let default =
            parts(&table.remove("default").ok_or("a per-scene table needs a `default` entry")?)?;
        let by_scene = table.iter().map(|(name, text)| {
            let scene = Scene::ALL.iter().find(|scene| scene.name() == name);
            Ok((*scene.ok_or_else(|| format!("unknown scene {name:?}"))?, parts(text)?))
        });
        Ok(Self { default, by_scene: by_scene.collect::<Result<_, String>>()? })
    }
}

fn parts(written: &toml::Value) -> Result<Vec<Part>, String> {
    let mut rest = written.as_str().ok_or("expected a quoted string")?;
    let mut parts = Vec::new();
    while !rest.is_empty() {
        if let Some(named) = rest.strip_prefix('{') {
            let (name, after) = named.split_once('}').ok_or("a brace is not closed")?;
            let value = Value::deserialize(StrDeserializer::<Error>::new(name));
            parts.push(Part::Value(value.map_err(|error| error.to_string())?));
            rest = after;
        } else {
            let (constant, after) = rest.split_at(rest.find('{').unwrap_or(rest.len()));
            parts.push(Part::Constant(constant.to_owned()));
            rest = after;
        }
    }
    Ok(parts)
}
