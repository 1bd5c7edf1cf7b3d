//! The next steps for problems with nodes, disks and lost data. They are a type, so that the simulated operator follows
//! the same advice that the status prints.

use super::problem::{Problem, ProblemCode};

/// A problem, with the type of its next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnosis {
    /// The problem, whose `action` starts with the text of the step.
    pub problem: Problem,
    /// `None` if the step changes no node, disk or object, such as the renewal of a certificate.
    pub step: Option<NextStep>,
}

/// The operator's next step. It applies to the node that the problem names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextStep {
    /// This node reaches no other, so it is probably the one that is cut off.
    CheckOwnConnection,
    /// The relay is unreachable.
    RestoreRelay,
    /// The node is unreachable, and the others could replace it.
    StartOrReplaceNode,
    /// The node is unreachable, and the others are too few to replace it.
    StartNode,
    /// The node is revoked.
    ReplaceNode,
    /// Most nodes were restored from backups.
    Adopt,
    /// A disk is missing.
    MountDisk,
    /// The node repairs its replicas.
    AwaitRepair,
    /// The node copies data for a new layout.
    AwaitMigration,
    /// Some objects need an unreachable node or a missing disk.
    RestoreHolders,
    /// Some blocks are on no node of the layout.
    ReviewLosses,
    /// The node is full, and stalls a migration.
    AddDisk,
    /// The node retains blocks after a forced layout.
    FreeRetained,
}

impl NextStep {
    /// The step as a sentence without a full stop.
    pub fn text(self) -> &'static str {
        match self {
            NextStep::CheckOwnConnection => "check this node's own network connection first",
            NextStep::RestoreRelay => {
                "check this node's own network connection, and then start the relay; if it has failed permanently, add \
                 another (docs/deploy/relays.md)"
            }
            NextStep::StartOrReplaceNode => {
                "start the node or check its network; if it has failed permanently, replace it (`trellis join \
                 --replace`), and keep its disks"
            }
            NextStep::StartNode => {
                "start the node or check its network; if too many nodes have failed permanently, see \
                 docs/operate/disaster-recovery.md"
            }
            NextStep::ReplaceNode => "replace it, or remove it from the layout",
            NextStep::Adopt => {
                "erase nothing, start all nodes, and run `trellis layout adopt`, which first shows what may be lost"
            }
            NextStep::MountDisk => "mount the disk; if it has failed permanently, replace it (docs/operate/disks.md)",
            NextStep::AddDisk => "add a disk to that node (docs/operate/disks.md)",
            NextStep::FreeRetained => {
                "restore or give up the objects that `trellis repair lost` lists, and then run `trellis repair free-retained \
                 --yes-lose-data` on that node"
            }
            NextStep::AwaitRepair => {
                "keep all nodes running during the automatic repair; if it makes no progress, run `trellis worker list` \
                 on that node"
            }
            NextStep::AwaitMigration => {
                "keep all nodes running until `trellis wait` returns; if it makes no progress, run `trellis worker list` \
                 on that node"
            }
            NextStep::RestoreHolders => {
                "keep the disks of these nodes, and bring them back; do not delete the objects, which `trellis repair \
                 lost` lists"
            }
            NextStep::ReviewLosses => {
                "keep the disks of failed and removed nodes, and run `trellis repair lost` to list the affected objects"
            }
        }
    }
}

impl Diagnosis {
    /// A problem of the entire cluster.
    pub(crate) fn new(code: ProblemCode, summary: impl Into<String>, step: NextStep) -> Self {
        Diagnosis { problem: Problem::new(code, summary, step.text()), step: Some(step) }
    }

    /// Sets the affected node.
    pub(crate) fn on(mut self, node: impl Into<String>) -> Self {
        self.problem.node = Some(node.into());
        self
    }

    /// Sets the subject.
    pub(crate) fn about(mut self, subject: impl Into<String>) -> Self {
        self.problem.subject = Some(subject.into());
        self
    }
}

impl From<Problem> for Diagnosis {
    fn from(problem: Problem) -> Self {
        Diagnosis { problem, step: None }
    }
}
