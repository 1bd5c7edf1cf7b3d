//! `proptest` strategies for the values that [`Choices`] generates, and the check of recorded messages. Only tests
//! depend on this internal crate.

mod recording;
mod sampler;

use std::fmt::Debug;

use proptest::collection::vec as vectors;
use proptest::prelude::{Strategy, any};
use serde::de::DeserializeOwned;
use trellis_env::choices::Choices;

pub use recording::Recording;

/// The maximum number of input bytes, which is enough for the largest records.
const CHOICES_MAX: usize = 2_000;

/// A strategy for any type that [`Choices::any`] can generate.
pub fn any_value<T: DeserializeOwned + Debug>() -> impl Strategy<Value = T> {
    from_choices(|choices| choices.any())
}

/// A strategy for values that `generate` builds from generated parts.
pub fn from_choices<T: Debug>(generate: impl Fn(&mut Choices) -> T) -> impl Strategy<Value = T> {
    vectors(any::<u8>(), 0..CHOICES_MAX).prop_map(move |choices| generate(&mut Choices::from_bytes(choices)))
}
