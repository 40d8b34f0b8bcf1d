//! Declarative JSON objects: one list of fields generates a struct, a strict request parser, and
//! the schema for the OpenAPI document.
//!
//! Ambiguous input is rejected with the name of its field: unknown and repeated names, numbers in
//! quotes, fractions. Errors never quote a field's value, because it may be a payer's token.

use protocol::code::Code;
use serde::de::{Deserialize, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Value, json};
use std::borrow::Cow;
use std::fmt;

use super::problem::Problem;

/// A field type that the OpenAPI document can describe.
pub(super) trait Schema {
    /// Whether an object may lack the field.
    const OPTIONAL: bool = false;

    fn schema() -> Value;
}

/// A field type that can be parsed from a request.
pub(super) trait FromJson: Schema + Sized {
    /// The error code for an invalid value of the field.
    const CODE: Code = Code::InvalidField;
    /// Whether `null` counts as absent. Otherwise [`Self::read`] gets it.
    const NULL_IS_ABSENT: bool = true;

    /// Converts a JSON value.
    ///
    /// # Errors
    /// The reason why the value is invalid, without its content.
    fn read(value: Json<'_>) -> Result<Self, Cow<'static, str>>;

    /// Returns the default for an absent field, or `None` if the field is required.
    fn absent() -> Option<Self> {
        None
    }
}

impl<T: Schema> Schema for Option<T> {
    const OPTIONAL: bool = true;

    fn schema() -> Value {
        T::schema()
    }
}

impl<T: FromJson> FromJson for Option<T> {
    const CODE: Code = T::CODE;
    const NULL_IS_ABSENT: bool = T::NULL_IS_ABSENT;

    fn read(value: Json<'_>) -> Result<Self, Cow<'static, str>> {
        T::read(value).map(Some)
    }

    fn absent() -> Option<Self> {
        Some(None)
    }
}

/// A JSON value that preserves repeated names. Its only numbers are non-negative integers.
pub(super) enum Json<'a> {
    /// Borrowed from the body, unless it has escapes.
    Text(Cow<'a, str>),
    /// An integer below 2^53. JavaScript and others round larger ones when they read them.
    Integer(u64),
    Object(Vec<(String, Json<'a>)>),
    Bool(bool),
    Null,
    /// `[]`, which is also how PHP writes an empty object.
    EmptyList,
    /// Any other value, with a description of its type.
    Other(&'static str),
}

const TOO_LARGE: &str = "a number of 2^53 or more";

impl Json<'_> {
    pub(super) const INTEGER_MAX: u64 = (1 << 53) - 1;

    /// The name of the value's type, for error messages.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Text(_) => "a string",
            Self::Integer(_) => "a number",
            Self::Object(_) => "an object",
            Self::Bool(_) => "true or false",
            Self::Null => "null",
            Self::EmptyList => "a list",
            Self::Other(kind) => kind,
        }
    }
}

impl<'de> Deserialize<'de> for Json<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Any;
        impl<'de> Visitor<'de> for Any {
            type Value = Json<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("JSON")
            }

            fn visit_bool<E>(self, value: bool) -> Result<Json<'de>, E> {
                Ok(Json::Bool(value))
            }

            fn visit_unit<E>(self) -> Result<Json<'de>, E> {
                Ok(Json::Null)
            }

            fn visit_i64<E>(self, _: i64) -> Result<Json<'de>, E> {
                Ok(Json::Other("a negative number"))
            }

            fn visit_u64<E>(self, number: u64) -> Result<Json<'de>, E> {
                Ok(match number <= Json::INTEGER_MAX {
                    true => Json::Integer(number),
                    false => Json::Other(TOO_LARGE),
                })
            }

            fn visit_f64<E>(self, number: f64) -> Result<Json<'de>, E> {
                Ok(Json::Other(match number >= Json::INTEGER_MAX as f64 {
                    true => TOO_LARGE,
                    false => "a number with a sign, a fraction or an exponent",
                }))
            }

            fn visit_str<E>(self, text: &str) -> Result<Json<'de>, E> {
                Ok(Json::Text(text.to_owned().into()))
            }

            fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Json<'de>, E> {
                Ok(Json::Text(text.into()))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Json<'de>, A::Error> {
                let mut found = Json::EmptyList;
                while list.next_element::<IgnoredAny>()?.is_some() {
                    found = Json::Other("a list");
                }
                Ok(found)
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Json<'de>, A::Error> {
                let mut fields = Vec::new();
                while let Some(field) = map.next_entry()? {
                    fields.push(field);
                }
                Ok(Json::Object(fields))
            }
        }
        deserializer.deserialize_any(Any)
    }
}

/// The fields of a request that have not been taken yet.
pub(super) struct Fields<'a>(Vec<(Cow<'a, str>, Json<'a>)>);

/// Borrows the names from the body, unless they have escapes.
impl<'de> Deserialize<'de> for Fields<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(serde::Deserialize)]
        struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

        struct Object;
        impl<'de> Visitor<'de> for Object {
            type Value = Fields<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields<'de>, A::Error> {
                let mut fields = Vec::with_capacity(8);
                while let Some((Name(name), value)) = map.next_entry()? {
                    fields.push((name, value));
                }
                Ok(Fields(fields))
            }
        }
        deserializer.deserialize_map(Object)
    }
}

impl<'a> Fields<'a> {
    /// Reads a body: one JSON object in UTF-8, with or without a byte order mark. An empty
    /// body is an empty object, and so is `[]`.
    pub(super) fn parse(body: &'a [u8]) -> Result<Self, Problem> {
        let text = body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(body);
        if text.trim_ascii().is_empty() {
            return Ok(Self(Vec::new()));
        }
        if let Ok(Ok(fields)) = str::from_utf8(text).map(serde_json::from_str::<Self>) {
            return Ok(fields);
        }
        match serde_json::from_slice(text) {
            Ok(Json::EmptyList) => Ok(Self(Vec::new())),
            Ok(other) => Err(Problem::of(Code::MalformedBody)
                .because(format!("the body is {}; expected a JSON object", other.kind()))),
            // serde_json names the position and what it expected there, never the text.
            Err(error) => Err(Problem::of(Code::MalformedBody)
                .because(format!("the body is not JSON in UTF-8: {error}"))),
        }
    }

    /// Takes the field of this name.
    pub(super) fn take<T: FromJson>(&mut self, name: &'static str) -> Result<T, Problem> {
        let rejected = |why: Cow<'static, str>| Problem::of(T::CODE).field(name, &why);
        let mut found = self.0.extract_if(.., |(known, _)| known == name);
        let (first, second) = (found.next(), found.next());
        drop(found);
        if second.is_some() {
            return Err(rejected("appears in the body more than once".into()));
        }
        match first.filter(|(_, value)| !(T::NULL_IS_ABSENT && matches!(value, Json::Null))) {
            None => T::absent().ok_or_else(|| rejected("is missing".into())),
            Some((_, value)) => T::read(value).map_err(rejected),
        }
    }

    /// Rejects any field that was not taken.
    pub(super) fn end(self, known: &[&str]) -> Result<(), Problem> {
        match self.0.first() {
            None => Ok(()),
            Some((name, _)) => {
                let known = if known.is_empty() { "none".into() } else { known.join(", ") };
                Err(Problem::of(Code::InvalidField)
                    .field(name, &format!("unknown field; allowed: {known}")))
            }
        }
    }
}

/// A request's body.
pub(super) trait Body: Sized {
    fn read(fields: Fields<'_>) -> Result<Self, Problem>;
}

/// Builds an object's schema from its fields: name, type, description, and whether it is optional.
pub(super) fn object_schema(about: &str, fields: Vec<(&str, Value, String, bool)>) -> Value {
    let required: Vec<_> =
        fields.iter().filter(|(.., optional)| !optional).map(|(name, ..)| *name).collect();
    let mut properties = serde_json::Map::new();
    for (name, mut schema, about, _) in fields {
        schema["description"] = about.into();
        properties.insert(name.to_owned(), schema);
    }
    json!({
        "type": "object", "description": about, "properties": properties,
        "required": required,
    })
}

/// Joins the lines of a doc comment into a description.
pub(super) fn about(lines: &[&str]) -> String {
    lines.iter().map(|line| line.trim()).collect::<Vec<_>>().join(" ")
}

/// Declares a struct and its schema. Its doc comments become the descriptions.
macro_rules! object {
    (
        $(#[doc = $about:literal])+ $(#[derive($($derive:ident),+)])?
        struct $name:ident {
            $($(#[doc = $doc:literal])+ $(#[serde($($serde:tt)+)])? $field:ident: $type:ty,)*
        }
    ) => {
        $(#[doc = $about])+ $(#[derive($($derive),+)])?
        pub(super) struct $name {
            $($(#[doc = $doc])+ $(#[serde($($serde)+)])? pub(super) $field: $type,)*
        }

        impl $crate::json::Schema for $name {
            fn schema() -> serde_json::Value {
                use $crate::json::{about, object_schema};
                object_schema(&about(&[$($about),+]), vec![$((
                    stringify!($field).trim_start_matches("r#"),
                    <$type as $crate::json::Schema>::schema(),
                    about(&[$($doc),+]),
                    <$type as $crate::json::Schema>::OPTIONAL,
                )),*])
            }
        }
    };
}

/// Like `object`, and also implements `Body`, which parses a request.
macro_rules! request {
    (
        $(#[doc = $about:literal])+
        struct $name:ident { $($(#[doc = $doc:literal])+ $field:ident: $type:ty,)* }
    ) => {
        $crate::json::object! {
            $(#[doc = $about])+ struct $name { $($(#[doc = $doc])+ $field: $type,)* }
        }

        impl $crate::json::Body for $name {
            #[allow(unused_mut, reason = "nothing is taken for an object without fields")]
            fn read(mut fields: $crate::json::Fields<'_>) -> Result<Self, $crate::problem::Problem> {
                let read = Self { $($field: fields.take(stringify!($field))?,)* };
                fields.end(&[$(stringify!($field)),*]).map(|()| read)
            }
        }
    };
}

pub(super) use {object, request};
