//! Saved scenarios, and how they are matched to the worlds of claims.
//!
//! A *scenario* is a sequence of steps in the world of a [size or mutant](crate::parts).

use std::io;

use serde::de::{DeserializeOwned, IgnoredAny};

use super::Subject;
pub use crate::story::svg::picture;
use crate::story::walk;
pub use crate::story::walk::{ReplayError, Replayable, walk};
use crate::sweep;
use crate::worlds::rows::{Action, ReplayPlan, ReplayPlanError, Verdict, World};

/// A replayable sequence of steps, by default in the world of rows.
pub type Scenario<A = Action> = walk::Scenario<A>;
/// The result of replaying a scenario.
pub type Walk<V = Verdict> = walk::Walk<V>;

impl<A> Scenario<A> {
    /// Returns the world that the scenario names.
    pub fn subject(&self) -> Result<Subject, ReplayError> {
        if self.claim == sweep::NAME {
            return sweep::world_named(&self.world).ok_or_else(|| ReplayError::NoWorld(self.world.clone()));
        }
        let claim = super::find(&self.claim).ok_or_else(|| ReplayError::NoClaim(self.claim.clone()))?;
        claim.subject(&self.world).ok_or_else(|| ReplayError::NoWorld(self.world.clone()))
    }
}

/// Converts a saved scenario into a title and a plan that a test can follow on real or simulated nodes.
pub fn for_nodes(json: &[u8]) -> io::Result<(String, ReplayPlan)> {
    let header: Scenario<IgnoredAny> = serde_json::from_slice(json)?;
    let start = header.start;
    let title = format!("{} {}", header.claim, header.world);
    let subject = header.subject().map_err(io::Error::other)?;
    let unsupported = |reason: &str| Err(io::Error::other(format!("{reason}; use `trellis-model replay` instead")));
    let plan = if let Subject::Rows(world) = &subject {
        world.replay_plan(start, &steps(json)?)
    } else if let Subject::Blocks(world) = &subject {
        if world.has_relays() {
            return unsupported("nodes cannot be made to relay a block at a given step");
        }
        world.replay_plan(start, &steps(json)?)
    } else if let Subject::Bench(_) = &subject {
        return unsupported("the scenario uses a workbench protocol, which nodes do not run");
    } else {
        return unsupported("nodes can follow only scenarios of rows and blocks");
    };
    let error = |error| match error {
        ReplayPlanError::NoStart => ReplayError::NoStart(start),
        ReplayPlanError::Impossible(step) => ReplayError::Impossible(step),
    };
    Ok((title, plan.map_err(error).map_err(io::Error::other)?))
}

fn steps<A: DeserializeOwned>(json: &[u8]) -> io::Result<Vec<A>> {
    Ok(serde_json::from_slice::<Scenario<A>>(json)?.steps)
}

impl Scenario {
    /// Returns the world of rows that the scenario names.
    pub fn world(&self) -> Result<World, ReplayError> {
        let world = self.subject()?.rows();
        world.ok_or_else(|| ReplayError::NoWorld(self.world.clone()))
    }

    /// Replays the scenario with the current rules.
    pub fn replay(&self) -> Result<Walk, ReplayError> {
        self.replay_in(&self.world()?)
    }
}
