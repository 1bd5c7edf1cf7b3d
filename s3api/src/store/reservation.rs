//! Version IDs that are chosen before their version is written.
//!
//! The response to a slow copy or multipart completion starts before the write has finished, and its headers include
//! the version ID. The server therefore [reserves](super::ObjectStore::reserve_version) an ID while the write is in
//! progress, and the store [takes](take) it when it is about to add the version. The ID travels with the request's task.

use std::sync::Arc;

use trellis_locks::{Mutex, MutexGuard};

use crate::object::version::VersionId;
use crate::task_context;

/// The slot for the reserved version ID of one write. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct Reservation(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    id: Option<VersionId>,
    /// Whether the store has started to add the version.
    is_closed: bool,
}

impl Reservation {
    /// Runs a copy or a completion that uses this reservation.
    pub async fn scope<F: Future>(&self, write: F) -> F::Output {
        let reservation = Some(self.clone());
        let (output, _) = task_context::with_field(|context| &mut context.reservation, reservation, write).await;
        output
    }

    /// Assigns the ID to the write. Returns `false` if that is too late, because the store has chosen its own.
    pub fn assign(&self, id: VersionId) -> bool {
        let mut state = self.state();
        if !state.is_closed {
            state.id = Some(id);
        }
        !state.is_closed
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

/// The ID that the current request's version must have, if one was reserved. It is returned only once, and none can be
/// assigned afterwards.
///
/// If the version cannot have this ID, for example because the key has a newer version by now, the store should fail
/// with [`OutcomeUnknown`](crate::error::StoreError::OutcomeUnknown). If it adds the version under another ID instead,
/// the server reports an error to the client.
pub fn take() -> Option<VersionId> {
    let reservation = task_context::with(|context| context.reservation.clone()).flatten()?;
    let mut state = reservation.state();
    state.is_closed = true;
    state.id.take()
}
