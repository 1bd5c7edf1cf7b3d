//! Converts the status of a node that runs an older version. Only that conversion has to interpret sentences.

use super::nodes::MOSTLY_RESTORED;
use super::problem::{Problem, ProblemCode};
use super::{Assessment, Facts, Verdict};
use crate::status::Status;

impl Assessment {
    /// The assessment in a node's status. It is computed here for the first release, which sends no `overall`.
    pub fn of(status: &Status) -> Self {
        let mut reported = status.overall.clone();
        if reported.state == Verdict::Healthy || reported.problems.is_empty() {
            let warnings = status.warnings.iter().map(|text| warning(text).on(&status.id));
            let revoked = status.nodes.iter().filter(|node| node.is_revoked());
            let facts = Facts {
                problems: warnings.map(Into::into).collect(),
                revoked: revoked.map(|node| node.id.clone()).collect(),
                ..Facts::default()
            };
            return Self::evaluate(status, facts);
        }
        for problem in &mut reported.problems {
            problem.severity = problem.severity.max(problem.kind.least_severity());
            if problem.code == ProblemCode::Other && problem.summary == MOSTLY_RESTORED {
                problem.code = ProblemCode::AdoptionNeeded;
            }
        }
        reported
    }
}

/// Converts a message whose first sentence is the summary, and whose other sentences give the next step.
fn warning(message: &str) -> Problem {
    let (summary, action) = message.split_once(". ").unwrap_or((message, "see the node's log"));
    Problem::new(ProblemCode::Other, summary, action)
}
