//! Checks one guarantee of a protocol without a claim, for protocols that are defined outside this crate.

use std::fmt::{self, Display, Formatter};

use super::Protocol;
use super::guarantee::Guarantee;
use super::trial::up_to_failure;
use super::world::{Bench, FaultProfile, Purge};
use crate::operations::script::{Script, ScriptError};
use crate::search::check::Search;
use crate::search::trail;
use crate::story::walk::Scenario;
use crate::worlds::rows::Fusion;

/// The result of [`check`]. It is displayed with its counterexample.
#[derive(Clone, Debug)]
pub struct Finding {
    /// The script, the guarantee and the faults.
    pub title: String,
    /// The number of distinct states that were searched.
    pub states: usize,
    /// The transcript of a shortest counterexample, if there is one.
    pub counterexample: Option<String>,
    /// The situations that no state has reached, such as the end of the script.
    pub unreached: Vec<&'static str>,
}

impl Finding {
    /// Whether the guarantee holds in every state, and the clients can finish their script.
    pub fn holds(&self) -> bool {
        self.counterexample.is_none() && self.unreached.is_empty()
    }
}

impl Display for Finding {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Finding { title, states, .. } = self;
        match &self.counterexample {
            Some(transcript) => write!(f, "violated  {title}\n{transcript}"),
            None if self.holds() => write!(f, "holds  {title}: all {states} states"),
            None => write!(f, "inconclusive  {title}: never reached: {}", self.unreached.join(", ")),
        }
    }
}

/// Searches every state of three nodes on which clients run `script`, such as `W;R|W`, breadth first.
pub fn check<P: Protocol>(
    protocol: &P,
    guarantee: Guarantee,
    script: &str,
    faults: FaultProfile,
) -> Result<Finding, ScriptError> {
    let world = Bench {
        protocol: protocol.clone(),
        script: Script::parse(script)?,
        nodes: 3,
        harm: faults,
        guarantee,
        fusion: Fusion::Fused,
        purge: Purge::Purged,
    };
    let report = trail::search(&world, Search::Nearest(usize::MAX));
    let transcript = |steps| {
        let scenario =
            Scenario { claim: String::new(), world: String::new(), start: 0, steps: up_to_failure(&world, steps) };
        scenario.replay_in(&world).expect("the search has found these steps").text
    };
    Ok(Finding {
        title: format!("{script} ({}; {})", guarantee.name(), faults.description()),
        states: report.unique,
        counterexample: report.failure.map(|failure| transcript(failure.counterexample.steps)),
        unreached: report.never,
    })
}
