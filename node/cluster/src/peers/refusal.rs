//! Why a node no longer serves: its data directory is an older copy, a copy of it runs elsewhere, or it has taken the
//! address of another cluster's node.
//!
//! If a peer rejects an incarnation that it had accepted, another process has since reported to that peer with the same
//! key. The same is certain if the position that the peer has recorded keeps growing while this node is rejected.
//! Otherwise the directory is an older copy.

use std::collections::BTreeMap;
use std::sync::Arc;

use trellis_link::PeerId;

/// The reason why this node must not serve, if there is one.
#[derive(Debug, Clone, Default)]
pub struct Refusal {
    /// The commit position that each rejecting peer has recorded for this node.
    recorded_commits: BTreeMap<PeerId, u64>,
    reason: Option<Reason>,
}

#[derive(Debug, Clone)]
struct Reason {
    text: Arc<str>,
    cause: Cause,
}

/// The kind of a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The data directory is missing commits that a peer has seen.
    OlderCopy,
    /// Another process runs, or has run, with the same key.
    Duplicate,
    /// The node created a cluster at an address where another cluster expects one of its nodes.
    WrongCluster,
}

impl Cause {
    /// The reason for `/health`, which is public and so names no node or path.
    pub fn summary(self) -> &'static str {
        match self {
            Cause::OlderCopy => {
                "this node has stopped serving: its data directory is an older copy than its peers have seen. Run \
                 `trellis status` for the next steps"
            }
            Cause::Duplicate => {
                "this node has stopped serving: another process runs with a copy of its data directory, and the other \
                 nodes use that one. Run `trellis status` for the next steps"
            }
            Cause::WrongCluster => {
                "this node has stopped serving: it started with an empty volume, but another cluster expects one of its \
                 nodes at this address. Check that the volume is mounted, and run `trellis status` for the next steps"
            }
        }
    }
}

impl Refusal {
    pub(super) fn new(cause: Cause, text: &str) -> Self {
        let text = text.into();
        Refusal { recorded_commits: BTreeMap::new(), reason: Some(Reason { text, cause }) }
    }

    /// The refusal of a node whose earlier incarnation found that a duplicate had reported this commit.
    pub(super) fn recorded_duplicate(commit: u64) -> Self {
        let text = format!(
            "duplicate node: before this start, another process ran with a copy of this node's data directory and \
             reported commit {commit}, and the other nodes continued with that process. {DUPLICATE_INSTRUCTIONS}"
        );
        Refusal::new(Cause::Duplicate, &text)
    }

    /// The refusal of a directory that an earlier incarnation found to be missing this commit.
    pub(super) fn recorded_older_copy(commit: u64) -> Self {
        let text = format!(
            "the data directory is an older copy: before this start, a peer had seen commit {commit} from this node, \
             which this directory does not contain. {OLDER_COPY_INSTRUCTIONS}"
        );
        Refusal::new(Cause::OlderCopy, &text)
    }

    pub(super) fn cause(&self) -> Option<Cause> {
        self.reason.as_ref().map(|reason| reason.cause)
    }

    /// The explanation for the operator, if the node must not serve.
    pub fn explanation(&self) -> Option<Arc<str>> {
        self.reason.as_ref().map(|reason| reason.text.clone())
    }

    pub fn is_some(&self) -> bool {
        self.reason.is_some()
    }

    /// Whether another process is known to run, or to have run, with the same key.
    pub fn is_duplicate(&self) -> bool {
        self.cause() == Some(Cause::Duplicate)
    }

    /// Records that a peer has seen the commit `missing` from this node, whose log ended at `opened_at` when it
    /// started. Returns the explanation if it has changed.
    pub fn record_rejection(
        &mut self,
        peer: PeerId,
        missing: u64,
        opened_at: u64,
        was_accepted: bool,
    ) -> Option<Arc<str>> {
        let previous = self.recorded_commits.insert(peer, missing);
        let is_duplicate = was_accepted || previous.is_some_and(|previous| previous < missing);
        if self.is_duplicate() || (self.is_some() && !is_duplicate) {
            return None;
        }
        let (cause, text) = if is_duplicate {
            (Cause::Duplicate, duplicate_message(peer, missing, opened_at))
        } else {
            (Cause::OlderCopy, older_copy_message(peer, missing))
        };
        let text: Arc<str> = text.into();
        self.reason = Some(Reason { text: text.clone(), cause });
        Some(text)
    }
}

/// The instructions for a duplicate node.
const DUPLICATE_INSTRUCTIONS: &str = "This process does not know what the other one promised, so it must not serve again. Stop it, \
                      and keep its data directory until you have verified that no data is missing. If the other \
                      process is the one that should not be running, stop it too. Neither can then be used again, so \
                      replace them with a new node that has an empty data directory: `trellis node replace --help`";

fn duplicate_message(peer: PeerId, missing: u64, opened_at: u64) -> String {
    format!(
        "duplicate node: another process is running with a copy of this node's data directory. This process started \
         at commit {opened_at}; the other one has since reported commit {missing} to node {peer}, and the other \
         nodes continue with it. {DUPLICATE_INSTRUCTIONS}"
    )
}

/// The instructions for an older copy.
const OLDER_COPY_INSTRUCTIONS: &str = "It may have lost acknowledged writes, so this node must not serve again, and a restart does not \
                        change that. Stop it, keep the directory, and check whether the node is still running where \
                        the copy was taken. If so, keep using that instance. If not, continue with the other nodes: \
                        this machine can rejoin only as a new node with an empty data directory, which replaces the \
                        old node: `trellis node replace --help`. If most nodes were restored, erase nothing: start all \
                        of them, and run `trellis layout adopt`";

fn older_copy_message(peer: PeerId, missing: u64) -> String {
    format!(
        "the data directory is an older copy: node {peer} has seen commit {missing} from this node, which this \
         directory does not contain. {OLDER_COPY_INSTRUCTIONS}"
    )
}
