//! States of the cluster that a fault can wait for. Random faults rarely coincide with these short states, so a test
//! [forces](crate::simulation::config::forced) the wait.

use std::time::Duration;

use serde::Deserialize;

use super::relayout;
use crate::simulation::config::forced::Choice;
use crate::simulation::records::traffic::{RELAY_ENDED, RELAY_STARTED};
use crate::simulation::{World, shards};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A state of the cluster.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Moment {
    /// Any state, so the fault does not wait.
    Any,
    /// All nodes are up, and data is moving to a new layout.
    Transition,
    /// A node is down, and the others have finished every transition.
    NodeDown,
    /// A range of keys is moving between shards.
    Move,
    /// A replica is fetching a block from another.
    Relay,
}

impl Moment {
    fn has_come(self, world: &World) -> bool {
        let are_all_up = || (0..world.cluster.len()).all(|node| world.cluster.is_up(node));
        match self {
            Moment::Any => true,
            Moment::Transition => are_all_up() && relayout::is_in_transition(world),
            Moment::NodeDown => !are_all_up() && !relayout::is_in_transition(world),
            Moment::Move => shards::is_moving(world),
            Moment::Relay => world.counters.get(RELAY_STARTED) > world.counters.get(RELAY_ENDED),
        }
    }
}

/// Waits for the moment that the setup forces for this choice, but not beyond `until`.
pub(super) async fn wait(world: &World, choice: Choice, until: Duration) {
    let moment = world.sim.choose(choice, Moment::Any);
    while !moment.has_come(world) && world.sim.now() < until {
        world.sim.sleep(POLL_INTERVAL).await;
    }
}
