//! `proptest` strategies for the values that [`Choices`] generates. Only tests depend on this internal crate.

use std::fmt::Debug;

use proptest::collection::vec as vectors;
use proptest::prelude::{Strategy, any};
use serde::de::DeserializeOwned;
use trellis_env::choices::Choices;

/// Enough for the largest records.
const CHOICES_MAX: usize = 2_000;

/// Any value of a type that says what it is made of.
pub fn any_value<T: DeserializeOwned + Debug>() -> impl Strategy<Value = T> {
    made(|choices| choices.any())
}

/// What is put together by hand.
pub fn made<T: Debug>(make: impl Fn(&mut Choices) -> T) -> impl Strategy<Value = T> {
    vectors(any::<u8>(), 0..CHOICES_MAX).prop_map(move |choices| make(&mut Choices::of(choices)))
}
