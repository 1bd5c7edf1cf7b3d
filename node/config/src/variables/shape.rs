//! Discovers the keys of a configuration type and their types from its `Deserialize` implementation, so that a new key
//! needs no separate declaration as a variable.

use std::iter::once;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{self, DeserializeOwned, Deserializer, Expected, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;

/// The type of a configuration value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Shape {
    Table(Vec<(&'static str, Shape)>),
    List(Box<Shape>),
    Scalar(Scalar),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scalar {
    Text,
    Path,
    Integer,
    Boolean,
    /// An integer or a string, such as a capacity.
    Any,
}

/// The keys of the struct `T` with their types.
pub(super) fn keys_of<T: DeserializeOwned>() -> Vec<(&'static str, Shape)> {
    match shape_at::<T>(&[]) {
        Shape::Table(keys) => keys,
        Shape::List(_) | Shape::Scalar(_) => Vec::new(),
    }
}

/// The path component that leads from a list to its elements.
const ELEMENT: &str = "";

fn shape_at<T: DeserializeOwned>(path: &[&'static str]) -> Shape {
    let child = |step| shape_at::<T>(&[path, &[step]].concat());
    match T::deserialize(Probe(path)).err() {
        Some(RequestedType::Table(keys)) => Shape::Table(keys.iter().map(|key| (*key, child(key))).collect()),
        Some(RequestedType::List) => Shape::List(Box::new(child(ELEMENT))),
        Some(RequestedType::Scalar(scalar)) => Shape::Scalar(scalar),
        None => Shape::Scalar(Scalar::Any),
    }
}

/// A deserializer that descends along a path, and then fails with the type that was requested there.
struct Probe<'p>(&'p [&'static str]);

#[derive(Debug, thiserror::Error)]
#[error("{self:?}")]
enum RequestedType {
    Table(&'static [&'static str]),
    List,
    Scalar(Scalar),
}

impl de::Error for RequestedType {
    fn custom<T>(_: T) -> Self {
        RequestedType::Scalar(Scalar::Any)
    }
}

impl IntoDeserializer<'_, RequestedType> for Probe<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! scalars {
    ($scalar:ident: $($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value, RequestedType> {
            Err(RequestedType::Scalar(Scalar::$scalar))
        }
    )*};
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = RequestedType;

    scalars!(Any: deserialize_any);
    scalars!(Boolean: deserialize_bool);
    scalars!(Text: deserialize_str);
    scalars!(Integer: deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64);
    scalars!(Integer: deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64);

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RequestedType> {
        // The visitors of a `PathBuf` and of a `String` can be distinguished only by their descriptions of the expected
        // value.
        let is_path = (&visitor as &dyn Expected).to_string().contains("path");
        Err(RequestedType::Scalar(if is_path { Scalar::Path } else { Scalar::Text }))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RequestedType> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, RequestedType> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RequestedType> {
        let (_, rest) = self.0.split_first().ok_or(RequestedType::List)?;
        visitor.visit_seq(SeqDeserializer::new(once(Probe(rest))))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        keys: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, RequestedType> {
        let (key, rest) = self.0.split_first().ok_or(RequestedType::Table(keys))?;
        visitor.visit_map(MapDeserializer::new(once((*key, Probe(rest)))))
    }

    forward_to_deserialize_any! {
        f32 f64 char bytes byte_buf unit unit_struct tuple tuple_struct map enum identifier ignored_any
    }
}
