//! [Trace](super) records of [epoch fencing](FencingState::admit) on a replica: the request's view, the node's own
//! state and the result.

use serde::{Deserialize, Serialize};

use crate::layout::{FencingState, LayoutMark, Partition, Refusal, View};
use crate::replica::Openness;
use crate::row::RowKey;

/// The inputs of epoch fencing for one request: the request's view and the node's own state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FencingInput {
    /// The log position of the last change to the node's knowledge of layouts; zero if that was before the process
    /// started.
    pub known_at: u64,
    /// The node's fencing state for the partition.
    pub footing: FencingState,
    /// The view of the request.
    pub asked: View,
    /// A prefix of the hash of the newest layout in the request's view.
    pub newest: LayoutMark,
    /// The state that determines whether the node may serve its rows, if the request required that check.
    pub opened: Option<Openness>,
}

/// The reason why epoch fencing rejected a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FencingRejection {
    /// The fencing rule rejected the request's view.
    Refused(Refusal),
    /// The request's newest layout has the same version as the node's, but different content.
    OtherLayouts,
}

/// The record of a row request that epoch fencing rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedStep {
    /// The partition of the row.
    pub partition: Partition,
    /// The key of the row, or the first key of the requested range.
    pub key: RowKey,
    /// The inputs of epoch fencing.
    pub shown: FencingInput,
    /// The reason for the rejection.
    pub said: FencingRejection,
}
