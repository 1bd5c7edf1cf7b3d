//! The parts of a [`ReplayPlan`](super::ReplayPlan) that concern a block.
//!
//! The [block world](crate::worlds::blocks) describes versions, references and the collector.

use trellis_spec::block::Data;

use crate::operations::value::OpIndex;

/// The additional data of a scenario in which the versions of all clients share one block.
#[derive(Clone, Debug)]
pub struct BlockScenario {
    /// The program of each client. The collector's operation follows those of the clients.
    pub programs: Vec<Program>,
    /// How long after its start an operation may propose its version, in the units of the scenario's clocks.
    pub valid: u64,
    /// The state of each node after each step. It is empty if the block's partition moves, because a sync may store
    /// references either one at a time or all at once.
    pub held: Vec<Vec<BlockReplica>>,
}

/// One node's references to the block, and its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockReplica {
    /// The node.
    pub node: u8,
    /// The operations for whose versions the node holds references.
    pub references: Vec<OpIndex>,
    /// The state of the data.
    pub data: Data,
}

/// A step that concerns the block, and has no counterpart in a row world. Nodes are numbered from zero, by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockAction {
    /// The garbage collector checks whether the version of this operation is *dead*: unable to become current again.
    Inquire(OpIndex),
    /// A node receives a request to store the block, and crashes after the first step.
    Cut {
        /// The operation that sent the request.
        op: OpIndex,
        /// The node.
        node: u8,
    },
    /// A node drops its reference to a dead version.
    Drop {
        /// The operation that wrote the version.
        op: OpIndex,
        /// The node.
        node: u8,
    },
    /// A node finds the data unreferenced, without holding the lock.
    Notice,
    /// A node deletes the data.
    Delete {
        /// The node.
        node: u8,
    },
    /// A syncing node fetches the data.
    Fetch {
        /// The node.
        node: u8,
    },
}

/// A client's program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Program {
    /// Stores the data, then writes the row. A retry that would need a stamp beyond `until` uses a new version.
    Put,
    /// Adds a reference to existing data, then writes the row.
    Copy,
    /// Writes a tombstone.
    Delete,
    /// Stores a part, completes the upload, and writes the row.
    Upload,
    /// Aborts the upload.
    Abort,
    /// Resumes a stalled completion of an upload that has since been aborted, and writes the row.
    Resume,
    /// Has already recorded its completion in the upload's row, and writes the object's row.
    Finish,
    /// Deletes the bucket.
    DropBucket,
    /// Changes the metadata of an existing object. Its row keeps the same version.
    Change,
}
