//! Replays the steps of *electors* (the Paxos acceptors in the election of a layout), and tracks their promises and
//! accepted values.
//!
//! A step must receive the state that the previous step left. After a crash, it must receive the last state that was
//! known to be durable, or a newer one.

use std::collections::BTreeMap;

use trellis_spec::flaw::Sound;
use trellis_spec::layout::{LayoutVersion, serve_elector};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Cell, Reply};
use trellis_spec::trace::{Candidate, ElectorStep, Replacement};

use crate::trace::Mismatch;
use crate::trace::describe::{self, Describer, Layouts};
use crate::trace::history::{Certainty, History};

/// An elector's promise and accepted candidate in one election.
type Ballot = Cell<Candidate>;

/// The elections in which one node is an elector.
#[derive(Default)]
pub(crate) struct Ballots(BTreeMap<LayoutVersion, History<Ballot>>);

impl Ballots {
    /// Handles a restart after a clean shutdown.
    pub(crate) fn on_clean_restart(&mut self) {
        self.0.values_mut().for_each(History::on_clean_restart);
    }

    /// Handles a restart after a crash, at which all changes up to the position `durable` were durable.
    pub(crate) fn on_crash(&mut self, durable: u64) {
        self.0.retain(|_, history| history.on_crash(durable));
    }

    /// Replays a step.
    pub(crate) fn step(&mut self, node: NodeId, step: &ElectorStep) -> Result<(), Mismatch> {
        let context = Context { node, step };
        context.replay()?;
        // A state that is seen for the first time may result from an unrecorded change, so it does not count as
        // durable.
        let new_history = || History::new(u64::MAX, step.cell.clone());
        let history = self.0.entry(step.version).or_insert_with(new_history);
        match history.certainty() {
            Certainty::Exact => {
                let previous = history.last();
                if *previous != step.cell {
                    return Err(context.mismatch(&format!("as it was left: {}", show(previous)), &show(&step.cell)));
                }
            }
            Certainty::AtLeast => {
                let durable = history.first();
                if step.cell.promised < durable.promised || step.cell.ballot() < durable.ballot() {
                    let durable = format!("as it was durable before the crash, or newer: {}", show(durable));
                    return Err(context.mismatch(&durable, &show(&step.cell)));
                }
                history.reset_to(step.cell.clone());
            }
        }
        if let (Some(changed), Replacement::Replaced(position)) = (&step.changed, step.kept) {
            history.push(position, changed.clone());
        }
        Ok(())
    }
}

/// The step being checked, which provides the context of a mismatch.
struct Context<'a> {
    node: NodeId,
    step: &'a ElectorStep,
}

impl Context<'_> {
    fn replay(&self) -> Result<(), Mismatch> {
        let step = self.step;
        let served = serve_elector::<Candidate, Sound>(&step.cell, &step.request);
        if (&served.reply, &served.changed) != (&step.reply, &step.changed) {
            let outcome = |reply: &Reply<Candidate>, changed: &Option<Ballot>| {
                let new_state = changed.as_ref().map_or("as it was".to_owned(), show);
                format!("{}; it is then: {new_state}", Describer(&Layouts).reply(reply))
            };
            return Err(self.mismatch(&outcome(&served.reply, &served.changed), &outcome(&step.reply, &step.changed)));
        }
        match (&step.changed, step.kept) {
            (None, Replacement::AsItWas) | (Some(_), Replacement::Replaced(_)) => Ok(()),
            (None, Replacement::Replaced(_) | Replacement::NotTaken) => Err(self.mismatch("no change", "one")),
            (Some(changed), Replacement::AsItWas | Replacement::NotTaken) => {
                Err(self.mismatch(&format!("a change to {}", show(changed)), "none"))
            }
        }
    }

    fn mismatch(&self, expected: &str, recorded: &str) -> Mismatch {
        let step = self.step;
        let node = describe::node(self.node);
        let request = Describer(&Layouts).request(&step.request);
        Mismatch {
            machine: format!("the elector of layout {} at {node}", step.version.0),
            input: format!("{request} when it held {}", show(&step.cell)),
            expected: expected.to_owned(),
            recorded: recorded.to_owned(),
        }
    }
}

fn show(ballot: &Ballot) -> String {
    Describer(&Layouts).cell(ballot)
}
