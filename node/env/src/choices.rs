//! Values of any type that can be read, made of bytes that nobody chose.
//!
//! A type that derives `Deserialize` tells its reader what it is made of: fields, variants, lists of something. This reader has
//! nothing to read, and makes up whatever it is asked for. So every variant of every enum is made, a new one from its first
//! day on, and nobody keeps a list of them. A choice takes a byte. When there are none left, the first is chosen of
//! everything: zero, nothing, the first variant; so fewer bytes make a smaller value, as a search for the smallest
//! counterexample wants it.
//!
//! A type that is read from a text, or from whatever comes (`try_from`, `tag`, `flatten`), does not say what it is made of.
//! Its values are put together by hand, of parts that are made here, and of variants by [`Choices::one_of`]. And a field
//! that is skipped is the same in every value.

pub mod reader;

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::vec::IntoIter;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A list that is longer than a byte can say.
const LONG: usize = 300;

/// Choices that are made already.
pub struct Choices {
    left: IntoIter<u8>,
    /// Of all enums that were met, by their variants: which of these were made.
    met: BTreeMap<&'static [&'static str], BTreeSet<usize>>,
}

impl Choices {
    /// These, one after the other.
    pub fn of(bytes: Vec<u8>) -> Self {
        Choices {
            left: bytes.into_iter(),
            met: BTreeMap::new(),
        }
    }

    /// Any value of a type that says what it is made of. What its reader refuses, such as lists that are out of order, is
    /// made again of the choices that are left.
    pub fn any<T: DeserializeOwned>(&mut self) -> T {
        loop {
            let was_last = self.left.len() == 0;
            match T::deserialize(&mut *self) {
                Ok(value) => return value,
                Err(error) if was_last => panic!("{} cannot be made up: {error}", type_name::<T>()),
                Err(_) => _ = self.byte(),
            }
        }
    }

    /// One of the variants that `next` makes, which is told the one before: nothing before the first. It makes nothing
    /// behind the last. So a variant that is new does not compile there before it has its place.
    pub fn one_of<T>(&mut self, next: impl Fn(Option<&T>, &mut Self) -> Option<T>) -> T {
        let mut variants = Vec::new();
        while let Some(variant) = next(variants.last(), self) {
            variants.push(variant);
        }
        let chosen = self.below(variants.len());
        variants.swap_remove(chosen)
    }

    /// A few of these.
    pub fn some<T>(&mut self, of: impl Fn(&mut Self) -> T) -> Vec<T> {
        (0..self.length()).map(|_| of(self)).collect()
    }

    fn byte(&mut self) -> u8 {
        self.left.next().unwrap_or_default()
    }

    fn below(&mut self, count: usize) -> usize {
        usize::from(self.byte()) % count
    }

    /// As often a small one as a great one.
    fn number(&mut self) -> u64 {
        match self.below(10) {
            9 => u64::MAX,
            bytes => (0..bytes).fold(0, |number, _| number << 8 | u64::from(self.byte())),
        }
    }

    fn length(&mut self) -> usize {
        match self.byte() {
            u8::MAX => LONG,
            few => usize::from(few) % 4,
        }
    }

    fn text(&mut self) -> String {
        let letter =
            |choices: &mut Self| char::from_u32(choices.number() as u32).unwrap_or(char::REPLACEMENT_CHARACTER);
        self.some(letter).into_iter().collect()
    }
}

/// The same of a value that is written as a JSON object or list.
pub fn is_kept_as_json<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T, cut: usize) {
    let json = serde_json::to_string(value).expect("it has only texts as keys");
    let read = serde_json::from_str::<T>(&json).unwrap_or_else(|error| panic!("{error}: {json}"));
    assert_eq!(read, *value);
    let torn = serde_json::from_slice::<T>(&json.as_bytes()[..cut % json.len()]);
    assert!(torn.is_err(), "read from the beginning alone: {torn:?}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use trellis_spec::layout::LayoutVersion;
    use trellis_spec::peer::{Answer, Envelope};
    use trellis_spec::trace::Record;

    #[test]
    fn every_variant_is_made() {
        let mut random = fastrand::Rng::with_seed(1);
        let bytes: Vec<u8> = std::iter::repeat_with(|| random.u8(..)).take(4 << 20).collect();
        let mut choices = Choices::of(bytes);
        while choices.left.len() > 0 {
            choices.any::<(Envelope, Answer, Record)>();
        }
        assert!(choices.met.len() > 50, "{}", choices.met.len());
        for (variants, made) in choices.met {
            assert_eq!(made.len(), variants.len(), "{variants:?}");
        }
    }

    #[test]
    fn without_choices_everything_is_the_first_and_the_least() {
        let made = Choices::of(Vec::new()).any::<(Option<u8>, Vec<u8>, String, LayoutVersion, Record)>();
        let none = (None, Vec::new(), String::new(), LayoutVersion(0));
        assert_eq!((made.0, made.1, made.2, made.3), none);
        assert!(matches!(made.4, Record::Opened(_)));
    }
}
