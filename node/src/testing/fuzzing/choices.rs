//! The released form of the value generator, which can also generate node names.

use std::mem;

use serde::de::DeserializeOwned;
use trellis_cluster::folder::NodeName;
use trellis_env::choices::Choices as Generator;

/// Generates values of any deserialisable type from arbitrary bytes.
pub struct Choices(Generator);

impl Choices {
    /// A generator that consumes one of these bytes for each choice.
    pub fn of(bytes: Vec<u8>) -> Self {
        Self(Generator::of(bytes))
    }

    /// Any value of the type.
    pub fn any<T: DeserializeOwned>(&mut self) -> T {
        self.0.any()
    }

    /// One value of the sequence in which `next` computes each value from the previous one.
    pub fn one_of<T>(&mut self, next: impl Fn(Option<&T>, &mut Self) -> Option<T>) -> T {
        self.0
            .one_of(|last, generator| wrapped(generator, |choices| next(last, choices)))
    }

    /// A short list of the values that `of` generates.
    pub fn some<T>(&mut self, of: impl Fn(&mut Self) -> T) -> Vec<T> {
        self.0.some(|generator| wrapped(generator, &of))
    }

    /// Any node name.
    pub fn node_name(&mut self) -> NodeName {
        NodeName::arbitrary(&mut self.0)
    }
}

/// Calls `generate` with the generator in its wrapper.
fn wrapped<T>(generator: &mut Generator, generate: impl FnOnce(&mut Choices) -> T) -> T {
    let mut choices = Choices(mem::replace(generator, Generator::of(Vec::new())));
    let value = generate(&mut choices);
    *generator = choices.0;
    value
}
