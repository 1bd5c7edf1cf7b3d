//! Replays block operations: storage and deletion on replicas, placement by coordinators, and *pulls*, in which a
//! partition's new replicas copy its block references.
//!
//! All operations on a block hold its lock, so the replay can track a replica's references. The replay does not know
//! the references that predate the trace. However, when a node drops what it considers the last reference, no known
//! reference may remain.
//!
//! A *reference* records that an object version uses a block. When the last one is dropped, a *mark* takes its place,
//! and allows the data to be deleted after a grace period. See `docs/design/blocks.md`.

use std::collections::{BTreeMap, BTreeSet};

use trellis_spec::block::{
    Data, DropOutcome, Mark, Placing, PulledReference, Pulling, ReferenceState, StorePayload, StoreReply, StoreStep,
    Storing, drop_if_covered, drop_reference, removable, upload_verdict,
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
                StoreEvent::Done(finished_step) => (describe_done(*finished_step), *finished_step == step),
                StoreEvent::Looked(data) => (format!("the data was read: {data:?}"), step == StoreStep::Look),
                StoreEvent::Replied(reply) => (describe_result(*reply), step == StoreStep::Reply(*reply)),
            };
            if !is_next {
                let request = match run.brought {
                    StorePayload::Data => "store the attached data",
                    StorePayload::Nothing => "store a reference to existing data",
                };
                return Err(replayer.mismatch(request, &describe_pending(step), &input));
            }
            replayer.machine.on(*event);
            if *event == StoreEvent::Done(StoreStep::Refer) {
                let state = self.0.entry((run.partition, run.block)).or_default();
                state.references.insert(run.version);
                state.mark = None;
            }
            replayer.checked.inputs += 1;
        }
        Ok(replayer.checked)
    }

    /// Replays the decision to drop a reference, and to replace the last one with a mark.
    pub(crate) fn check_release(&mut self, node: NodeId, step: &ReleaseStep) -> Result<(), Mismatch> {
        let reference = &step.reference;
        let state = self.0.entry((step.partition, reference.block)).or_default();
        let reason = match &step.why {
            Release::Dead(subject) => {
                let version = short_version(subject.version);
                let until = subject.until;
                format!("version {version}, proposed until {until}, is dead")
            }
            Release::Left => "the node left the partition".to_owned(),
        };
        let others = if step.others { "others" } else { "no others" };
        let input = format!("drop the reference of {}? {reason}; {others}", short_version(reference.version));
        let fail = |expected: &str, recorded: &str| {
            Err(mismatch(node, step.partition, reference.block, &input, expected, recorded))
        };
        let mut other_versions = state.references.iter().filter(|version| **version != reference.version);
        if let Some(other) = other_versions.next().filter(|_| !step.others) {
            return fail(&format!("another reference: that of {}", short_version(*other)), "there was none");
        }
        let expected = match &step.why {
            Release::Dead(subject) => drop_if_covered(reference, subject, step.others, step.now_us),
            Release::Left => drop_reference(step.others, step.now_us),
        };
        if expected != step.dropped {
            return fail(&describe_dropped(expected), &describe_dropped(step.dropped));
        }
        match expected {
            DropOutcome::Kept => {}
            DropOutcome::Gone => _ = state.references.remove(&reference.version),
            DropOutcome::Replaced(mark) => {
                state.references.clear();
                state.mark = Some(mark);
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
            describe_references(step.held)
        );
        let fail = |expected: &str, recorded: &str| {
            Err(mismatch(node, step.partition, step.block, &input, expected, recorded))
        };
        if let Some(state) = self.0.get(&key) {
            let is_referenced = !state.references.is_empty() && step.held != ReferenceState::Referenced;
            let has_other_mark = state.mark.is_some_and(|mark| step.held != ReferenceState::Marked(mark));
            match (is_referenced, state.mark.filter(|_| has_other_mark)) {
                (true, _) => {
                    return fail(&describe_references(ReferenceState::Referenced), &describe_references(step.held));
                }
                (false, Some(mark)) => {
                    return fail(&describe_references(ReferenceState::Marked(mark)), &describe_references(step.held));
                }
                (false, None) => {}
            }
        }
        let is_removable = removable(step.held, now_us, grace_us);
        if is_removable != step.may_go {
            let label = |is_removable| {
                if is_removable { "it can be deleted" } else { "it is kept" }
            };
            return fail(label(is_removable), label(step.may_go));
        }
        if is_removable {
            // The record does not show whether the deletion succeeded or the disk was unavailable.
            self.0.remove(&key);
        }
        Ok(())
    }
}

/// Replays the placement of a block.
pub(crate) fn check_placement(node: NodeId, run: &PlaceRun) -> Result<MachineCounts, Mismatch> {
    let machine = format!("the placement of block {} at {}", short_name(run.block.name), describe::node(node));
    let placing: Placing<Sound> = Placing::new(run.block, run.sets.clone());
    let mut replayer = Replayer::new(machine, placing);
    let mut replied = BTreeSet::new();
    let members = run.sets.members();
    for (from, reply, recorded) in &run.events {
        let input = || format!("{} replies: {}", describe::node(*from), describe_result(*reply));
        if !members.contains(from) || !replied.insert(*from) {
            return Err(replayer.invalid_input(&input(), "exactly one reply from each replica"));
        }
        let status = replayer.machine.on((*from, *reply));
        replayer.check_output(input, &status, recorded, describe::describe_both(describe_status))?;
    }
    Ok(replayer.checked)
}

/// Replays a pull of block references.
pub(crate) fn check_pull(node: NodeId, run: &PullRun) -> Result<MachineCounts, Mismatch> {
    let partition = run.partition.0;
    let node = describe::node(node);
    let machine = format!("a pull of the references of partition {partition} at {node}");
    let pulling: Pulling<Sound> = Pulling::new(run.sources.clone());
    let mut replayer = Replayer::new(machine, pulling);
    let mut replied = BTreeSet::new();
    let describe_flag = |yes: &'static str, no: &'static str| {
        let label = move |condition: &bool| if *condition { yes } else { no }.to_owned();
        describe::describe_both(label)
    };
    for event in &run.events {
        match event {
            PullEvent::Pulled(from, references, recorded) => {
                let input = || format!("{} reports {} references", describe::node(*from), references.len());
                if !replied.insert(*from) {
                    return Err(replayer.invalid_input(&input(), "exactly one reply from each source"));
                }
                let pulled: Vec<PulledReference> = references.iter().map(pulled_reference).collect();
                let is_complete = replayer.machine.on((*from, pulled));
                let label = describe_flag("enough have replied", "more are needed");
                replayer.check_output(input, &is_complete, recorded, label)?;
            }
            PullEvent::Judged(missing, recorded) => {
                let input = || format!("all was fetched except {} blocks", missing.len());
                let is_synced = replayer.machine.on(&missing.iter().copied().collect::<BTreeSet<BlockName>>());
                let label = describe_flag("everything is here", "something is missing");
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

/// Replays the garbage collector's decision about the parts of an upload, which is based on the upload's row.
pub(crate) fn check_upload(node: NodeId, step: &UploadVerdictStep) -> Result<(), Mismatch> {
    let verdict = upload_verdict::<Sound>(&step.upload);
    if verdict == step.fate {
        return Ok(());
    }
    Err(Mismatch {
        machine: format!("the collector at {}", describe::node(node)),
        input: format!("{} is {:?}, proposed until {}", describe::key(&step.key), step.upload.state, step.upload.until),
        expected: format!("{verdict:?}"),
        recorded: format!("{:?}", step.fate),
    })
}

/// Rebuilds a pulled reference. The rule uses only its block, so the owner and the deadline are placeholders.
fn pulled_reference((block, version, data): &(BlockName, VersionId, Data)) -> PulledReference {
    let owner = Address { placement: Placement::System, key: Vec::new() };
    PulledReference { reference: BlockReference { block: *block, owner, version: *version, until: 0 }, data: *data }
}

fn store_name(node: NodeId, partition: Partition, block: BlockName) -> String {
    let partition = partition.0;
    let node = describe::node(node);
    format!("the store of block {} in partition {partition} at {node}", short_name(block))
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

fn short_name(block: BlockName) -> String {
    hex(&block.0[..8])
}

fn short_version(version: VersionId) -> String {
    hex(&version.0)[..8].to_owned()
}

fn describe_pending(step: StoreStep) -> String {
    match step {
        StoreStep::Refer => "first the reference".to_owned(),
        StoreStep::Fill => "first the data".to_owned(),
        StoreStep::Look => "first a check of the data".to_owned(),
        StoreStep::Reply(reply) => describe_result(reply),
    }
}

fn describe_done(step: StoreStep) -> String {
    match step {
        StoreStep::Refer => "the reference was written".to_owned(),
        StoreStep::Fill => "the data was written".to_owned(),
        StoreStep::Look => "the data was checked".to_owned(),
        StoreStep::Reply(reply) => describe_result(reply),
    }
}

fn describe_result(reply: StoreReply) -> String {
    let text = match reply {
        StoreReply::Both => "both are on disk",
        StoreReply::NeedData => "the data is needed",
        StoreReply::Neither => "no usable result",
    };
    text.to_owned()
}

fn describe_dropped(dropped: DropOutcome) -> String {
    match dropped {
        DropOutcome::Gone => "it is deleted".to_owned(),
        DropOutcome::Replaced(mark) => format!("it is deleted, and a mark of {} µs takes its place", mark.since_us),
        DropOutcome::Kept => "it is kept".to_owned(),
    }
}

fn describe_references(state: ReferenceState) -> String {
    match state {
        ReferenceState::Referenced => "it is referenced".to_owned(),
        ReferenceState::Marked(mark) => format!("unreferenced since {} µs", mark.since_us),
        ReferenceState::Unknown => "its state is unknown".to_owned(),
    }
}

fn describe_status(status: &PlacingStatus) -> String {
    let verdict = match status.verdict {
        Verdict::Reached => "it is stored",
        Verdict::Pending => "more replies are needed",
        Verdict::Impossible => "it cannot be stored",
    };
    let data = if status.needs_data { ", and the data is needed" } else { "" };
    format!("{verdict}{data}")
}
