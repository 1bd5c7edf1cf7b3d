//! The reasons why this node can never serve again. Its log has the full explanation.

use trellis_cluster::Fenced;
use trellis_cluster::peers::refusal::Cause;

/// Why this node is excluded from the cluster, and the next step.
#[derive(Debug, Clone)]
pub(crate) struct Exclusion {
    pub summary: String,
    pub action: &'static str,
}

impl Exclusion {
    /// The other nodes reject this node's data directory.
    pub(crate) fn of_rejection(cause: Cause) -> Self {
        let (reason, action) = match cause {
            Cause::OlderCopy => (
                "its data directory is an older copy than its peers have seen",
                "stop it, keep the directory and, unless the original still runs, replace the node (`trellis node replace \
                 --help`); if most nodes were restored, run `trellis layout adopt` instead",
            ),
            Cause::Duplicate => (
                "it is a duplicate node, and the others continue with another process that has a copy of its data directory",
                "stop it, and keep the directory; if the other process is the wrong one, stop that too, and replace the \
                 node (`trellis node replace --help`)",
            ),
            Cause::WrongCluster => (
                "it started with an empty volume, but another cluster expects one of its nodes at this address",
                "stop it, mount the disk, and start it; if that data is lost, start with another empty volume and an \
                 invitation in TRELLIS_JOIN (docs/operate/recovery.md)",
            ),
        };
        let summary = format!("this node has stopped serving: {reason}");
        Exclusion { summary, action }
    }

    /// A forced layout excludes this node.
    pub(crate) fn of_forced_layout(fenced: Fenced) -> Self {
        let summary = match fenced {
            Fenced::Lost(version, epoch) => {
                format!("this node was declared lost when layout {} was forced (epoch {})", version.0, epoch.0)
            }
            Fenced::Overruled(overruled) => format!(
                "layout {} was forced elsewhere with epoch {}, but this node follows a different one",
                overruled.version.0, overruled.theirs.epoch.0
            ),
        };
        let action = "stop it, and keep its directories until you have verified that no data is missing; it can rejoin \
                      only as a new node with an empty data directory";
        Exclusion { summary, action }
    }
}
