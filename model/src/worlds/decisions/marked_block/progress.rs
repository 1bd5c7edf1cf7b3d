//! Progress, as a property of each state: node 0 can free its space from there by its own steps. The other nodes reply, but
//! neither repair nor collect.

use super::layouts::Stage;
use super::{Cluster, EMPTIES, FILLER, FREES_GARBAGE, File, Findings, NODES, Set, indexes, require};

impl Cluster {
    /// Takes a step only to report a violation.
    pub(super) fn check_progress(&self, findings: &mut Findings) -> Option<&'static str> {
        require(self.query.is_none() && self.nodes[0].file != File::Missing)?;
        if self.live == 0 {
            // The last of these sets has all nodes.
            let reachable = (1..=NODES).map(|down| !(1 << down));
            let mut quorums = reachable.filter(|nodes| self.is_quorum(*nodes));
            findings.require(FREES_GARBAGE, quorums.all(|nodes| self.clone().frees_space(nodes)));
        } else if self.stage == Stage::Moved && self.is_handover_due() {
            let complete = self.nodes_with(|node| node.file == File::Intact && self.live & !node.references == 0);
            let are_owners_complete = self.owners() & !complete == 0;
            findings.require(EMPTIES, !are_owners_complete || self.clone().frees_space(Set::MAX));
        }
        findings.violated.map(|_| "run the collector and the handover, which keep the file")
    }

    /// Runs node 0 while only these nodes reply, and returns whether it removes its file.
    fn frees_space(mut self, reachable: Set) -> bool {
        // The search checks the safety of these steps.
        let findings = &mut Findings::default();
        self.nodes[0].stage = self.stage;
        // A truncated list stays no vote until its node has collected.
        self.nodes.iter_mut().for_each(|node| node.references &= !(1 << FILLER));
        for node in 0..NODES {
            self.scan(node);
        }
        if self.history.may_retain {
            self.free_retained();
        }
        self.drop_dead_references();
        self.start_query();
        // Each proof starts another round.
        for _ in 0..=FILLER {
            for node in indexes(reachable) {
                self.request_list(node);
            }
            (0..FILLER).find_map(|version| self.prove_dead(version));
        }
        self.delete_block(findings);
        self.adopt_references();
        while self.hand_over(findings).is_some() {}
        self.nodes[0].file == File::Missing
    }
}
