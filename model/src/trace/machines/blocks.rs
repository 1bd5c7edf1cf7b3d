//! Replays block operations: storage and deletion on replicas, placement by coordinators, and pulls by new owners.
//!
//! All operations on a block hold its lock, so the replay can track a replica's references. It does not know those that
//! predate the trace. However, when a node drops what it considers the last reference, no known reference may remain.

use std::collections::{BTreeMap, BTreeSet};

use trellis_spec::block::{
    Data, DropOutcome, Mark, Placing, PulledReference, Pulling, ReferenceState, StorePayload, StoreReply, StoreStep,
    Storing, drop_reference, dropped_for, proposed_until, removable,
};
use trellis_spec::flaw::Sound;
use trellis_spec::layout::Partition;
use trellis_spec::machine::Machine;
use trellis_spec::quorum::{NodeId, Verdict};
use trellis_spec::row::{Address, BlockName, BlockReference, Placement, VersionId};
use trellis_spec::trace::{
    DeleteStep, PlaceRun, PlacingStatus, PullEvent, PullRun, Release, ReleaseStep, StoreEvent, StoreRun,
    UploadVerdictStep,
};

use super::replayer::Replayer;
use crate::trace::describe::{self, hex};
use crate::trace::{MachineCounts, Mismatch};

/// The blocks of one node.
#[derive(Default)]
pub(crate) struct Blocks(BTreeMap<(Partition, BlockName), BlockState>);

/// The tracked state of one block.
#[derive(Default)]
struct BlockState {
    /// The versions that are known to reference the block. There may be others.
    references: BTreeSet<VersionId>,
    /// The mark that replaced the last reference, if known.
    mark: Option<Mark>,
}

impl Blocks {
    /// Replays the storing of a block.
    pub(crate) fn check_store(&mut self, node: NodeId, run: &StoreRun) -> Result<MachineCounts, Mismatch> {
        let storing: Storing<Sound> = Storing::new(run.brought);
        let mut replayer = Replayer::new(store_name(node, run.partition, run.block), storing);
        for event in &run.events {
            let step = replayer.machine.step();
            let (input, is_next) = match event {
                StoreEvent::Done(done) => (describe_done(*done), *done == step),
                StoreEvent::Looked(data) => (format!("the data was read: {data:?}"), step == StoreStep::Look),
                StoreEvent::Answered(kept) => (describe_result(*kept), step == StoreStep::Answer(*kept)),
            };
            if !is_next {
                let brought = match run.brought {
                    StorePayload::Data => "store the attached data",
                    StorePayload::Nothing => "store a reference to existing data",
                };
                return Err(replayer.mismatch(brought, &describe_pending(step), &input));
            }
            replayer.machine.on(*event);
            if *event == StoreEvent::Done(StoreStep::Refer) {
                let known = self.0.entry((run.partition, run.block)).or_default();
                known.references.insert(run.version);
                known.mark = None;
            }
            replayer.checked.told += 1;
        }
        Ok(replayer.checked)
    }

    /// Replays the decision to drop a reference, and to replace the last one with a mark.
    pub(crate) fn check_release(&mut self, node: NodeId, step: &ReleaseStep) -> Result<(), Mismatch> {
        let reference = &step.reference;
        let known = self.0.entry((step.partition, reference.block)).or_default();
        let why = match &step.why {
            Release::Dead(subject) => {
                let (version, until) = (short(subject.version), subject.until);
                format!("version {version}, proposed until {until}, is dead")
            }
            Release::Left => "the node left the partition".to_owned(),
        };
        let others = if step.others { "others" } else { "no others" };
        let input = format!("drop the reference of {}? {why}; {others}", short(reference.version));
        let differs = |expected: &str, recorded: &str| {
            Err(mismatch(
                node,
                step.partition,
                reference.block,
                &input,
                expected,
                recorded,
            ))
        };
        let mut more = known.references.iter().filter(|version| **version != reference.version);
        if let Some(other) = more.next().filter(|_| !step.others) {
            return differs(
                &format!("another reference: that of {}", short(*other)),
                "there was none",
            );
        }
        let expected = match &step.why {
            Release::Dead(subject) => dropped_for(reference, subject, step.others, step.now_us),
            Release::Left => drop_reference(step.others, step.now_us),
        };
        if expected != step.dropped {
            return differs(&describe_dropped(expected), &describe_dropped(step.dropped));
        }
        match expected {
            DropOutcome::Kept => {}
            DropOutcome::Gone => _ = known.references.remove(&reference.version),
            DropOutcome::Replaced(mark) => {
                known.references.clear();
                known.mark = Some(mark);
            }
        }
        Ok(())
    }

    /// Replays the decision to delete a block's data.
    pub(crate) fn check_deletion(&mut self, node: NodeId, step: &DeleteStep) -> Result<(), Mismatch> {
        let key = (step.partition, step.block);
        let DeleteStep { now_us, grace_us, .. } = *step;
        let input = format!(
            "can the data be deleted at {now_us} µs, {grace_us} µs after the mark? {}",
            describe_held(step.held)
        );
        let differs = |expected: &str, recorded: &str| {
            Err(mismatch(node, step.partition, step.block, &input, expected, recorded))
        };
        if let Some(known) = self.0.get(&key) {
            let is_referenced = !known.references.is_empty() && step.held != ReferenceState::Referenced;
            let is_other = known.mark.is_some_and(|mark| step.held != ReferenceState::Marked(mark));
            match (is_referenced, known.mark.filter(|_| is_other)) {
                (true, _) => return differs(&describe_held(ReferenceState::Referenced), &describe_held(step.held)),
                (false, Some(mark)) => {
                    return differs(&describe_held(ReferenceState::Marked(mark)), &describe_held(step.held));
                }
                (false, None) => {}
            }
        }
        let may_go = removable(step.held, now_us, grace_us);
        if may_go != step.may_go {
            let label = |may_go| if may_go { "it can be deleted" } else { "it is kept" };
            return differs(label(may_go), label(step.may_go));
        }
        if may_go {
            // The record does not show whether the deletion succeeded or the disk was unavailable.
            self.0.remove(&key);
        }
        Ok(())
    }
}

/// Replays the placement of a block.
pub(crate) fn check_placement(node: NodeId, run: &PlaceRun) -> Result<MachineCounts, Mismatch> {
    let machine = format!(
        "the placement of block {} at {}",
        name(run.block.name),
        describe::node(node)
    );
    let placing: Placing<Sound> = Placing::new(run.block, run.sets.clone());
    let (mut replayer, mut replied) = (Replayer::new(machine, placing), BTreeSet::new());
    let members = run.sets.members();
    for (from, kept, recorded) in &run.events {
        let input = || format!("{} replies: {}", describe::node(*from), describe_result(*kept));
        if !members.contains(from) || !replied.insert(*from) {
            return Err(replayer.invalid_input(&input(), "exactly one reply from each replica"));
        }
        let placed = replayer.machine.on((*from, *kept));
        replayer.check_output(input, &placed, recorded, describe::each(verdict))?;
    }
    Ok(replayer.checked)
}

/// Replays a pull of block references.
pub(crate) fn check_pull(node: NodeId, run: &PullRun) -> Result<MachineCounts, Mismatch> {
    let (partition, node) = (run.partition.0, describe::node(node));
    let machine = format!("a pull of the references of partition {partition} at {node}");
    let pulling: Pulling<Sound> = Pulling::new(run.sources.clone());
    let (mut replayer, mut replied) = (Replayer::new(machine, pulling), BTreeSet::new());
    let either = |yes: &'static str, no: &'static str| {
        let label = move |is_so: &bool| if *is_so { yes } else { no }.to_owned();
        describe::each(label)
    };
    for event in &run.events {
        match event {
            PullEvent::Pulled(from, references, recorded) => {
                let input = || format!("{} reports {} references", describe::node(*from), references.len());
                if !replied.insert(*from) {
                    return Err(replayer.invalid_input(&input(), "exactly one reply from each source"));
                }
                let pulled: Vec<PulledReference> = references.iter().map(reported).collect();
                let is_complete = replayer.machine.on((*from, pulled));
                let label = either("enough have replied", "more are needed");
                replayer.check_output(input, &is_complete, recorded, label)?;
            }
            PullEvent::Judged(missing, recorded) => {
                let input = || format!("all was fetched except {} blocks", missing.len());
                let is_synced = replayer
                    .machine
                    .on(&missing.iter().copied().collect::<BTreeSet<BlockName>>());
                let label = either("everything is here", "something is missing");
                replayer.check_output(input, &is_synced, recorded, label)?;
            }
            PullEvent::LeftOut => {
                replayer.checked.cut_off = 1;
                break;
            }
        }
    }
    Ok(replayer.checked)
}

/// Replays the collector's decision about the parts of an upload, which is based on the upload's row.
pub(crate) fn check_upload(node: NodeId, step: &UploadVerdictStep) -> Result<(), Mismatch> {
    let fate = proposed_until::<Sound>(&step.upload);
    if fate == step.fate {
        return Ok(());
    }
    Err(Mismatch {
        machine: format!("the collector at {}", describe::node(node)),
        input: format!(
            "{} is {:?}, proposed until {}",
            describe::key(&step.key),
            step.upload.state,
            step.upload.until
        ),
        expected: format!("{fate:?}"),
        recorded: format!("{:?}", step.fate),
    })
}

/// Rebuilds a pulled reference. The rule uses only its block, so the owner and the deadline are placeholders.
fn reported((block, version, data): &(BlockName, VersionId, Data)) -> PulledReference {
    let owner = Address {
        placement: Placement::System,
        key: Vec::new(),
    };
    PulledReference {
        reference: BlockReference {
            block: *block,
            owner,
            version: *version,
            until: 0,
        },
        data: *data,
    }
}

fn store_name(node: NodeId, partition: Partition, block: BlockName) -> String {
    let (partition, node) = (partition.0, describe::node(node));
    format!("the store of block {} in partition {partition} at {node}", name(block))
}

fn mismatch(
    node: NodeId,
    partition: Partition,
    block: BlockName,
    input: &str,
    expected: &str,
    recorded: &str,
) -> Mismatch {
    Mismatch {
        machine: store_name(node, partition, block),
        input: input.to_owned(),
        expected: expected.to_owned(),
        recorded: recorded.to_owned(),
    }
}

fn name(block: BlockName) -> String {
    hex(&block.0[..8])
}

fn short(version: VersionId) -> String {
    hex(&version.0)[..8].to_owned()
}

fn describe_pending(step: StoreStep) -> String {
    match step {
        StoreStep::Refer => "first the reference".to_owned(),
        StoreStep::Fill => "first the data".to_owned(),
        StoreStep::Look => "first a check of the data".to_owned(),
        StoreStep::Answer(kept) => describe_result(kept),
    }
}

fn describe_done(step: StoreStep) -> String {
    match step {
        StoreStep::Refer => "the reference was written".to_owned(),
        StoreStep::Fill => "the data was written".to_owned(),
        StoreStep::Look => "the data was checked".to_owned(),
        StoreStep::Answer(kept) => describe_result(kept),
    }
}

fn describe_result(kept: StoreReply) -> String {
    let what = match kept {
        StoreReply::Both => "both are on disk",
        StoreReply::NeedData => "the data is needed",
        StoreReply::Neither => "no usable result",
    };
    what.to_owned()
}

fn describe_dropped(dropped: DropOutcome) -> String {
    match dropped {
        DropOutcome::Gone => "it is deleted".to_owned(),
        DropOutcome::Replaced(mark) => format!("it is deleted, and a mark of {} µs takes its place", mark.since_us),
        DropOutcome::Kept => "it is kept".to_owned(),
    }
}

fn describe_held(held: ReferenceState) -> String {
    match held {
        ReferenceState::Referenced => "it is referenced".to_owned(),
        ReferenceState::Marked(mark) => format!("unreferenced since {} µs", mark.since_us),
        ReferenceState::Unknown => "its state is unknown".to_owned(),
    }
}

fn verdict(placed: &PlacingStatus) -> String {
    let verdict = match placed.verdict {
        Verdict::Reached => "it is stored",
        Verdict::Pending => "more replies are needed",
        Verdict::Impossible => "it cannot be stored",
    };
    let data = if placed.needs_data {
        ", and the data is needed"
    } else {
        ""
    };
    format!("{verdict}{data}")
}
