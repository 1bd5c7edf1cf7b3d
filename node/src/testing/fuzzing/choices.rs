//! The released form of the value generator, which can also generate node names.

use std::mem;

use serde::de::DeserializeOwned;
use trellis_cluster::folder::NodeName;
use trellis_env::choices::Choices as Generator;

/// Generates values of any deserialisable type from arbitrary bytes.
pub struct Choices(Generator);

impl Choices {
    /// A generator that consumes one of these bytes for each choice.
    pub fn from_bytes(bytes: Vec<u8>) -> Self {
        Self(Generator::from_bytes(bytes))
    }

    /// The released name of [`Self::from_bytes`].
    #[doc(hidden)]
    pub fn of(bytes: Vec<u8>) -> Self {
        Self::from_bytes(bytes)
    }

    /// Any value of the type.
    pub fn any<T: DeserializeOwned>(&mut self) -> T {
        self.0.any()
    }

    /// Picks one value of a sequence, such as the variants of an enum. `next` maps `None` to the first value, each
    /// value to the following one, and the last value to `None`.
    pub fn one_of<T>(&mut self, next: impl Fn(Option<&T>, &mut Self) -> Option<T>) -> T {
        self.0
            .one_of(|last, generator| with_wrapper(generator, |choices| next(last, choices)))
    }

    /// A short list of the values that `generate` returns.
    pub fn list_of<T>(&mut self, generate: impl Fn(&mut Self) -> T) -> Vec<T> {
        self.0.list_of(|generator| with_wrapper(generator, &generate))
    }

    /// The released name of [`Self::list_of`].
    #[doc(hidden)]
    pub fn some<T>(&mut self, generate: impl Fn(&mut Self) -> T) -> Vec<T> {
        self.list_of(generate)
    }

    /// Any node name.
    pub fn node_name(&mut self) -> NodeName {
        NodeName::arbitrary(&mut self.0)
    }
}

/// Calls `generate` with `generator` temporarily wrapped in a `Choices`.
fn with_wrapper<T>(generator: &mut Generator, generate: impl FnOnce(&mut Choices) -> T) -> T {
    let mut choices = Choices(mem::replace(generator, Generator::from_bytes(Vec::new())));
    let value = generate(&mut choices);
    *generator = choices.0;
    value
}
