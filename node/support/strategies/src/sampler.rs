//! Generates one value for each variant that a type can contain, and collects the names of its fields and variants.
//!
//! Every option is present and every collection has one element, so that no part of an encoding is left out. Numbers
//! differ from each other and need the full width of their type.

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};

use serde::de::value::Error;
use serde::de::{DeserializeOwned, Deserializer, Visitor};
use serde::forward_to_deserialize_any;
use trellis_env::choices::access::{Elements, Variant};

/// The number of values to try for each type, which reaches the variants of deeply nested enums.
const ATTEMPTS: usize = 3_000;

/// The name of a struct or an enum, and those of its fields or variants in order.
pub(crate) type Container = (&'static str, &'static [&'static str]);

/// The ways to fill a value. The later ones are for types that validate their content.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Style {
    #[default]
    Plain,
    NodeNames,
    SmallNumbers,
}

/// The state of the generation. It is shared between types, so that a variant that several contain is sampled once.
#[derive(Default)]
pub(crate) struct Sampler {
    /// Every struct and enum that was encountered.
    pub containers: BTreeSet<Container>,
    /// Whether the values are meant for JSON.
    pub is_json: bool,
    /// How often each enum was generated. Its variants take turns.
    turns: BTreeMap<&'static str, usize>,
    /// The variants that the earlier samples contain.
    sampled: BTreeSet<(bool, &'static str, usize)>,
    /// The variants that the current value contains.
    chosen: BTreeSet<(bool, &'static str, usize)>,
    style: Style,
    counter: u8,
}

impl Sampler {
    /// At least one value, and more until every variant has been sampled.
    pub(crate) fn samples<T: DeserializeOwned>(&mut self) -> Vec<T> {
        let mut samples = Vec::new();
        for _ in 0..ATTEMPTS {
            let value = self.generate();
            if samples.is_empty() || !self.chosen.is_subset(&self.sampled) {
                self.sampled.append(&mut self.chosen);
                samples.push(value);
            } else if self.chosen.is_empty() {
                break;
            }
        }
        samples
    }

    fn generate<T: DeserializeOwned>(&mut self) -> T {
        let turns = self.turns.clone();
        for style in [Style::Plain, Style::NodeNames, Style::SmallNumbers] {
            self.style = style;
            self.counter = 0;
            self.chosen.clear();
            match T::deserialize(&mut *self) {
                Ok(value) => return value,
                Err(_) => self.turns.clone_from(&turns),
            }
        }
        panic!("cannot generate a {}", type_name::<T>());
    }

    /// A number whose highest bit is the last of `bits`.
    fn number(&mut self, bits: u32) -> u64 {
        self.counter = (self.counter + 1) % 128;
        match self.style {
            Style::Plain | Style::NodeNames => 1 << (bits - 1) | u64::from(self.counter),
            Style::SmallNumbers => 1,
        }
    }
}

impl<'de> Deserializer<'de> for &mut Sampler {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        self.is_json
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u8(2)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(true)
    }

    fn deserialize_u8<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u64(self.number(8))
    }

    fn deserialize_u16<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u64(self.number(16))
    }

    fn deserialize_u32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u64(self.number(32))
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u64(self.number(64))
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let number = self.number(8);
        visitor.visit_string(match self.style {
            Style::Plain => format!("t{number}"),
            Style::NodeNames | Style::SmallNumbers => format!("{number:064x}-{number:032x}"),
        })
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_byte_buf(vec![self.number(8) as u8; 2])
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(Elements::new(self, 1))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(Elements::new(self, 1))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(Elements::new(self, length))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if !self.is_json {
            self.containers.insert((name, fields));
        }
        self.deserialize_tuple(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if !self.is_json {
            self.containers.insert((name, variants));
        }
        let full_name = type_name::<V::Value>();
        let turn = self.turns.entry(full_name).or_default();
        let index = *turn % variants.len();
        *turn += 1;
        self.chosen.insert((self.is_json, full_name, index));
        visitor.visit_enum(Variant { generator: self, name: variants[index], index })
    }

    forward_to_deserialize_any! { i8 i16 i32 i64 i128 u128 f32 f64 char str byte_buf identifier ignored_any }
}
