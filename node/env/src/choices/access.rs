//! Presents sequences, maps and variants to `serde`, for any deserialiser that generates their contents.

use serde::de::value::{Error, U32Deserializer};
use serde::de::{DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor};

/// The remaining elements of a sequence or map.
pub struct Elements<'g, G> {
    generator: &'g mut G,
    remaining: usize,
}

impl<'g, G> Elements<'g, G> {
    /// A sequence or map of this length.
    pub fn new(generator: &'g mut G, remaining: usize) -> Self {
        Elements { generator, remaining }
    }
}

impl<'de, G> SeqAccess<'de> for Elements<'_, G>
where
    for<'g> &'g mut G: Deserializer<'de, Error = Error>,
{
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some(remaining) = self.remaining.checked_sub(1) else {
            return Ok(None);
        };
        self.remaining = remaining;
        seed.deserialize(&mut *self.generator).map(Some)
    }
}

impl<'de, G> MapAccess<'de> for Elements<'_, G>
where
    for<'g> &'g mut G: Deserializer<'de, Error = Error>,
{
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.generator)
    }
}

/// The chosen variant of an enum.
pub struct Variant<'g, G> {
    /// The source of its fields.
    pub generator: &'g mut G,
    /// Its name.
    pub name: &'static str,
    /// Its position in the enum.
    pub index: usize,
}

impl<'de, G> EnumAccess<'de> for Variant<'_, G>
where
    for<'g> &'g mut G: Deserializer<'de, Error = Error>,
{
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let variant = seed.deserialize(U32Deserializer::<Error>::new(self.index as u32))?;
        Ok((variant, self))
    }
}

impl<'de, G> VariantAccess<'de> for Variant<'_, G>
where
    for<'g> &'g mut G: Deserializer<'de, Error = Error>,
{
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.generator)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        Deserializer::deserialize_tuple(self.generator, length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        Deserializer::deserialize_struct(self.generator, self.name, fields, visitor)
    }
}
