//! Generates arbitrary values of any deserialisable type from random bytes, for property tests and fuzzing.
//!
//! A derived `Deserialize` describes its type's fields, variants and sequences to the deserialiser. [`Choices`] is a
//! deserialiser that generates whatever is requested, so it covers every variant of every enum, including new ones,
//! without a list to maintain. Each choice consumes one byte. Once the bytes run out, every choice is the first: zero,
//! `None` or the first variant. Fewer bytes therefore give a smaller value, which makes shrinking work.
//!
//! Types that are parsed from text or need a self-describing format (`try_from`, `tag`, `flatten`) do not describe
//! their structure. Their values must be built by hand from generated parts, with [`Choices::one_of`] for variants. A
//! skipped field always has its default value.

pub mod access;
mod reader;

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::vec::IntoIter;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// The length of a long sequence, which does not fit into one byte.
const LONG_LENGTH: usize = 300;

/// A source of generated values, determined by a sequence of bytes.
pub struct Choices {
    remaining: IntoIter<u8>,
    /// For each enum encountered, identified by its variant names, the variants that were generated.
    generated: BTreeMap<&'static [&'static str], BTreeSet<usize>>,
}

impl Choices {
    /// A source that consumes `bytes` in order.
    pub fn from_bytes(bytes: Vec<u8>) -> Self {
        Choices { remaining: bytes.into_iter(), generated: BTreeMap::new() }
    }

    /// Generates a value. If the type rejects it, for example because a list is unsorted, this retries with the
    /// remaining bytes.
    pub fn any<T: DeserializeOwned>(&mut self) -> T {
        loop {
            let was_last = self.remaining.len() == 0;
            match T::deserialize(&mut *self) {
                Ok(value) => return value,
                Err(error) if was_last => panic!("cannot generate a {}: {error}", type_name::<T>()),
                Err(_) => _ = self.byte(),
            }
        }
    }

    /// Chooses one of the variants that `next` enumerates. `next` receives the previous variant, or `None` at first,
    /// and returns `None` after the last. Its exhaustive `match` then fails to compile until a new variant is covered.
    pub fn one_of<T>(&mut self, next: impl Fn(Option<&T>, &mut Self) -> Option<T>) -> T {
        let mut variants = Vec::new();
        while let Some(variant) = next(variants.last(), self) {
            variants.push(variant);
        }
        let chosen = self.below(variants.len());
        variants.swap_remove(chosen)
    }

    /// Generates a list, which is usually short.
    pub fn list_of<T>(&mut self, generate: impl Fn(&mut Self) -> T) -> Vec<T> {
        (0..self.length()).map(|_| generate(self)).collect()
    }

    fn byte(&mut self) -> u8 {
        self.remaining.next().unwrap_or_default()
    }

    fn below(&mut self, count: usize) -> usize {
        usize::from(self.byte()) % count
    }

    /// A number whose length in bytes is uniform, so that small numbers are as likely as large ones.
    fn number(&mut self) -> u64 {
        match self.below(10) {
            9 => u64::MAX,
            bytes => (0..bytes).fold(0, |number, _| number << 8 | u64::from(self.byte())),
        }
    }

    fn length(&mut self) -> usize {
        match self.byte() {
            u8::MAX => LONG_LENGTH,
            byte => usize::from(byte) % 4,
        }
    }

    fn text(&mut self) -> String {
        let letter =
            |choices: &mut Self| char::from_u32(choices.number() as u32).unwrap_or(char::REPLACEMENT_CHARACTER);
        self.list_of(letter).into_iter().collect()
    }
}

/// Asserts that a JSON object or array survives a round trip, and that its prefix of length `prefix_len` (modulo its
/// length) is rejected.
pub fn assert_json_round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T, prefix_len: usize) {
    let json = serde_json::to_string(value).expect("all map keys are strings");
    let parsed = serde_json::from_str::<T>(&json).unwrap_or_else(|error| panic!("{error}: {json}"));
    assert_eq!(parsed, *value);
    let truncated = serde_json::from_slice::<T>(&json.as_bytes()[..prefix_len % json.len()]);
    assert!(truncated.is_err(), "a truncated document was accepted: {truncated:?}");
}

#[cfg(test)]
mod tests {
    use trellis_spec::layout::LayoutVersion;
    use trellis_spec::peer::{CallReply, Envelope};
    use trellis_spec::trace::Record;

    use super::*;

    #[test]
    fn every_variant_is_generated() {
        let mut random = fastrand::Rng::with_seed(1);
        let bytes: Vec<u8> = std::iter::repeat_with(|| random.u8(..)).take(4 << 20).collect();
        let mut choices = Choices::from_bytes(bytes);
        while choices.remaining.len() > 0 {
            choices.any::<(Envelope, CallReply, Record)>();
        }
        assert!(choices.generated.len() > 50, "{}", choices.generated.len());
        for (variants, chosen) in choices.generated {
            assert_eq!(chosen.len(), variants.len(), "{variants:?}");
        }
    }

    #[test]
    fn empty_input_generates_minimal_values() {
        let generated = Choices::from_bytes(Vec::new()).any::<(Option<u8>, Vec<u8>, String, LayoutVersion, Record)>();
        let minimal = (None, Vec::new(), String::new(), LayoutVersion(0));
        assert_eq!((generated.0, generated.1, generated.2, generated.3), minimal);
        assert!(matches!(generated.4, Record::Opened(_)));
    }
}
