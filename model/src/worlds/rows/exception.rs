//! The properties that the [exceptions](Exception) to the claims about rows violate.
//!
//! [`rows`](crate::worlds::rows) defines *column*.

use stateright::Property;

use super::{State, World};
use crate::operations::coordinator::Outcome;
use crate::worlds::exception::Exception;

impl World {
    /// The same world, which checks for this exception instead of its other properties.
    pub(crate) fn expecting(self, expected_exception: Option<Exception>) -> Self {
        let Some(exception) = expected_exception else {
            return self;
        };
        let holds = match exception {
            Exception::ForceDuringTransition | Exception::RunningLostNodes => reads_surviving_write,
            Exception::LateUnversionedPut
            | Exception::LostItemRow
            | Exception::PurgedDeletion
            | Exception::UndetectedStaleCopy => unreachable!("{exception:?} does not concern rows"),
        };
        World { claims: vec![Property::always(exception.title(), holds)], expected_exception, ..self }
    }
}

/// For the script `W;R`: the read returns the write if the write was acknowledged and a surviving replica holds it.
fn reads_surviving_write(world: &World, state: &State) -> bool {
    let is_lost = |column: u8| world.force.as_ref().is_some_and(|force| force.lost.contains(&column));
    let mut survivors = (0..).zip(&state.columns).filter(|(column, _)| !is_lost(*column));
    let survivor_has_write =
        survivors.any(|(_, replica)| replica.rows[0].accepted.as_ref().is_some_and(|row| row.content.live().is_some()));
    !(survivor_has_write && state.outcomes().eq(&[Outcome::Wrote, Outcome::Found(None)]))
}
