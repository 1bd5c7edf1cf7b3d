//! Lets a module keep state for as long as the replica lives, without exposing its type.

use std::any::Any;
use std::sync::Arc;

use trellis_locks::Mutex;

/// One value of each type that has been requested.
#[derive(Default)]
pub(crate) struct PrivateStates(Mutex<Vec<Arc<dyn Any + Send + Sync>>>);

impl PrivateStates {
    pub(crate) fn get<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        let mut states = self.0.lock();
        let existing = states.iter().find_map(|state| state.clone().downcast().ok());
        existing.unwrap_or_else(|| {
            let state = Arc::<T>::default();
            states.push(state.clone());
            state
        })
    }
}
