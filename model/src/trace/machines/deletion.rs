//! Replays bucket deletions, and checks that each input is the result of the preceding step.

use trellis_spec::gate::{
    Deletion, DeletionDecision, DeletionOutcome, DeletionStep, Emptiness, GateOutcome, SwapOutcome,
};
use trellis_spec::machine::Machine;
use trellis_spec::quorum::NodeId;
use trellis_spec::trace::{DeletionInput, DeletionRun};

use super::replayer::Replayer;
use crate::trace::describe::{self, hex};
use crate::trace::{MachineCounts, Mismatch};

/// Replays all events of a bucket deletion.
pub(crate) fn deletion(node: NodeId, run: &DeletionRun) -> Result<MachineCounts, Mismatch> {
    let name = format!("the deletion of bucket {} at {}", hex(&run.bucket.0), describe::node(node));
    let mut replayer = Replayer::new(name, Deletion::default());
    for (input, recorded) in &run.events {
        let pending_step = replayer.machine.step();
        if !can_follow(&pending_step, input) {
            return Err(replayer
                .invalid_input(&describe_input(input), &format!("a reply to: {}", describe_output(&pending_step))));
        }
        let step = replayer.machine.on(*input);
        replayer.check_output(|| describe_input(input), &step, recorded, describe::describe_both(describe_output))?;
    }
    Ok(replayer.checked)
}

/// Returns whether `input` can follow `step`.
fn can_follow(step: &DeletionStep, input: &DeletionInput) -> bool {
    match step {
        DeletionStep::Claim | DeletionStep::Decide(_) => matches!(input, DeletionInput::Swapped(_)),
        DeletionStep::SetGate(_) => matches!(input, DeletionInput::Gate(_)),
        DeletionStep::List(_) => matches!(input, DeletionInput::Listed(_) | DeletionInput::View),
        DeletionStep::Done(_) => false,
    }
}

fn describe_input(input: &DeletionInput) -> String {
    match input {
        DeletionInput::Swapped(SwapOutcome::Under(ballot)) => format!("swapped under {}", describe::stamp(*ballot)),
        DeletionInput::Swapped(SwapOutcome::Lost) => "the bucket was not as expected".to_owned(),
        DeletionInput::Gate(GateOutcome::Set) => "the gate is set".to_owned(),
        DeletionInput::Gate(GateOutcome::Newer) => "a newer gate prevents it".to_owned(),
        DeletionInput::View => "the view changed".to_owned(),
        DeletionInput::Listed(Emptiness::Empty) => "the bucket is empty".to_owned(),
        DeletionInput::Listed(Emptiness::Live) => "the bucket is not empty".to_owned(),
    }
}

fn describe_output(step: &DeletionStep) -> String {
    match step {
        DeletionStep::Claim => "claim the bucket".to_owned(),
        DeletionStep::SetGate(state) => {
            format!("set the gate {:?} under {}", state.gate, describe::stamp(state.ballot))
        }
        DeletionStep::List(ballot) => format!("list the rows behind gates closed under {}", describe::stamp(*ballot)),
        DeletionStep::Decide(DeletionDecision::Active) => "decide: it is kept".to_owned(),
        DeletionStep::Decide(DeletionDecision::Deleted) => "decide: it is deleted".to_owned(),
        DeletionStep::Done(DeletionOutcome::Deleted) => "done: deleted".to_owned(),
        DeletionStep::Done(DeletionOutcome::NotEmpty) => "done: it is not empty".to_owned(),
        DeletionStep::Done(DeletionOutcome::Overtaken) => "done: another deletion took over".to_owned(),
    }
}
