//! The deliberate exceptions to the claims.
//!
//! A world normally tolerates an exception: its checker accepts the outcome, or the fault that causes it cannot happen.
//! A size that [expects](crate::claim::Size::exception) the exception removes that tolerance, and must find a
//! violation. The documentation therefore cannot list an exception that the protocols no longer have.

/// A case in which a claim does not hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exception {
    /// An unacknowledged unversioned PUT can become the oldest version later, whatever its condition. It replaces a
    /// null version only if that is unlocked, and from before versioning too.
    LateUnversionedPut,
    /// A replica cannot detect that the row of a K2V item has disappeared.
    LostItemRow,
    /// Reads and polls do not return the purged tombstone of a K2V item, although it can reappear during the purge.
    PurgedDeletion,
    /// A layout that an operator forces after a loss of nodes does not read from the nodes of a retired layout.
    ForceDuringTransition,
    /// Nodes that were declared lost keep serving under an older layout.
    RunningLostNodes,
    /// A restored data directory is detected only by a peer that has seen its newer state.
    UndetectedStaleCopy,
}

impl Exception {
    /// All exceptions.
    pub const ALL: &[Exception] = &[
        Exception::LateUnversionedPut,
        Exception::LostItemRow,
        Exception::PurgedDeletion,
        Exception::ForceDuringTransition,
        Exception::RunningLostNodes,
        Exception::UndetectedStaleCopy,
    ];

    /// Its heading in `docs/concepts/consistency-and-durability.md`.
    pub const fn title(self) -> &'static str {
        match self {
            Exception::LateUnversionedPut => {
                "A failed PUT from before versioning can take effect after versioning was enabled"
            }
            Exception::LostItemRow => "A read can be outdated if a disk silently loses an item",
            Exception::PurgedDeletion => "A purged deletion is not reported",
            Exception::ForceDuringTransition => "A force during a layout change can miss data on former owners",
            Exception::RunningLostNodes => "Lost nodes that keep running form a second cluster",
            Exception::UndetectedStaleCopy => {
                "A restored snapshot can serve until it reaches a peer that has seen newer data"
            }
        }
    }
}
