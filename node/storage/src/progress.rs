//! Wakes the tasks that wait for durability.

use std::sync::Arc;

use crate::rows::{Position, RowsError};
use crate::sync::{Mutex, Notify};

/// The durable position of the log, and whether the store has closed.
///
/// Waiters are woken in arrival order. A watch channel would wake them in a random order that no simulation seed
/// controls.
#[derive(Debug)]
pub(crate) struct Progress {
    now: Mutex<State>,
    moved: Notify,
    ended: Notify,
}

#[derive(Debug)]
struct State {
    durable: Position,
    closed: Option<Arc<str>>,
}

impl Progress {
    pub(crate) fn new(durable: Position) -> Self {
        Self { now: Mutex::new(State { durable, closed: None }), moved: Notify::new(), ended: Notify::new() }
    }

    /// Records that everything up to `position` is durable.
    pub(crate) fn record_durable(&self, position: Position) {
        self.change(|now| now.durable = now.durable.max(position));
    }

    /// The durable position.
    pub(crate) fn durable_so_far(&self) -> Position {
        self.with_state(|now| now.durable)
    }

    /// Records that the store has closed, and why.
    pub(crate) fn record_closed(&self, reason: Arc<str>) {
        self.change(|now| now.closed = Some(reason));
        self.ended.notify_waiters();
    }

    /// Waits until the store is closed, and returns the reason.
    pub(crate) async fn wait_closed(&self) -> RowsError {
        loop {
            let ended = self.ended.notified();
            if let Some(reason) = self.with_state(|now| now.closed.clone()) {
                return RowsError::Closed(reason.to_string());
            }
            ended.await;
        }
    }

    /// Waits until everything up to `position` is durable, or the store has closed.
    pub(crate) async fn wait(&self, position: Position) -> Result<(), RowsError> {
        loop {
            // Register before the check, so that no notification is missed.
            let moved = self.moved.notified();
            if let Some(result) = self.with_state(|now| now.result_for(position)) {
                return result;
            }
            moved.await;
        }
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        self.with_state(change);
        self.moved.notify_waiters();
    }

    fn with_state<T>(&self, access: impl FnOnce(&mut State) -> T) -> T {
        access(&mut self.now.lock())
    }
}

impl State {
    /// The result for a task that waits for `position`, or `None` if it must keep waiting.
    fn result_for(&self, position: Position) -> Option<Result<(), RowsError>> {
        if self.durable >= position {
            return Some(Ok(()));
        }
        let reason = self.closed.as_ref()?;
        Some(Err(RowsError::Closed(reason.to_string())))
    }
}
