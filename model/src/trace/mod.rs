//! Replays the traces of running nodes.
//!
//! A node can record the inputs and outputs of its state machines and rules (`trellis_spec::trace`). The replay
//! executes each step again with the same code, and requires the same result. It also checks the links between steps,
//! because a driver could deviate from the protocol there:
//!
//! - A rule must receive the row that the previous step left.
//! - The messages sent must be those that the attempt requested.
//! - An elector must receive the state that its previous step left.
//! - Epoch fencing must use the node's knowledge of layouts at that time.
//!
//! A trace can have gaps, because a node drops records under load, deletes old files, and may be killed. The replay
//! checks the records that are present, counts the gaps, and draws no conclusions across them.
//!
//! In this module, a *floor* is a purge watermark, and a *life* is one run of a node's process.

mod counts;
mod describe;
mod file;
mod history;
mod machines;
mod rules;

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use trellis_spec::flaw::Sound;
use trellis_spec::layout::Admitted;
use trellis_spec::quorum::NodeId;
use trellis_spec::trace::{
    AttemptRun, ClearedStep, LayoutsKnown, LayoutsStep, ListingRun, Opened, PageStep, PlaceRun, PurgeDecisionStep,
    PurgedRow, Record, RefusedStep, ReportStep, RowCommit, RowStep,
};

use counts::MachineCounts;
pub use counts::ReplayCounts;
use file::{Contents, Frames, Version7};
pub use file::{Part, read_directory};
use machines::blocks::Blocks;
use machines::{attempt, blocks, deletion, pages, sync};
use rules::elector::Ballots;
use rules::fencing::Request;
use rules::layouts::{Layouts, SnapshotPosition};
use rules::rows::Rows;
use rules::{fencing, purge, scans};

/// A difference between a record and its replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mismatch {
    /// The state machine or rule that took the step.
    pub machine: String,
    /// The input of the step.
    pub input: String,
    /// The output in the replay, or the requirement that was violated.
    pub expected: String,
    /// The output in the trace.
    pub recorded: String,
}

/// The first mismatch in a trace, with its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// The name of the trace file.
    pub file: String,
    /// The zero-based index of the record in the file.
    pub record: u64,
    /// The mismatch.
    pub wrong: Mismatch,
}

/// The result of a replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplayReport {
    /// How much was checked until the end or the first divergence.
    pub tally: ReplayCounts,
    /// The first divergence.
    pub divergence: Option<Divergence>,
}

/// The replay state of one node.
#[derive(Default)]
struct Node {
    last: Option<Opened>,
    number: u64,
    /// The position that the next snapshot of the layout state has within the node's run.
    place: SnapshotPosition,
    is_closed: bool,
    /// Whether the current part has the header of version 7.
    is_version_7: bool,
    rows: Rows,
    ballots: Ballots,
    layouts: Layouts,
    blocks: Blocks,
}

impl Node {
    /// Replays epoch fencing, and returns the proof of admission if the request is admitted.
    fn admit(
        &self,
        request: &Request<'_>,
        recorded: fencing::Decision,
        tally: &mut ReplayCounts,
    ) -> Result<Option<Admitted>, Mismatch> {
        tally.doors += u64::from(request.is_known(&self.layouts));
        request.replay(&self.layouts, recorded)
    }

    fn attempt(&self, node: NodeId, run: &AttemptRun) -> Result<MachineCounts, Mismatch> {
        self.layouts
            .check_replicas(node, (run.partition, run.view), &run.sets)?;
        match self.is_version_7 {
            true => attempt::replay::<Version7>(node, run),
            false => attempt::replay::<Sound>(node, run),
        }
    }

    fn listing(&self, node: NodeId, run: &ListingRun) -> Result<MachineCounts, Mismatch> {
        self.layouts
            .check_replicas(node, (run.partition, run.view), &run.sets)?;
        pages::listing(node, run)
    }

    fn check_placement(&self, node: NodeId, run: &PlaceRun) -> Result<MachineCounts, Mismatch> {
        self.layouts
            .check_replicas(node, (run.partition, run.view), &run.sets)?;
        blocks::check_placement(node, run)
    }

    fn check_purge_decisions(&self, node: NodeId, step: &PurgeDecisionStep) -> Result<(), Mismatch> {
        self.layouts
            .check_replicas(node, (step.partition, step.view), &step.sets)?;
        purge::check_decisions(node, step)
    }

    fn check_rejection(&self, node: NodeId, step: &RefusedStep, tally: &mut ReplayCounts) -> Result<(), Mismatch> {
        let request = Request::of(node, step.partition, &step.key, step.shown);
        self.admit(&request, Err(step.said), tally).map(|_| ())
    }

    fn page(&self, node: NodeId, step: &PageStep, tally: &mut ReplayCounts) -> Result<(), Mismatch> {
        let request = Request::of(node, step.partition, &step.from, step.shown);
        self.admit(&request, Ok((step.view, step.entered)), tally)?;
        scans::page(node, step, &self.rows)
    }

    fn check_report(&self, node: NodeId, step: &ReportStep) -> Result<(), Mismatch> {
        self.layouts.may_forget(node, step.partition, &step.grounds)?;
        self.rows.check_report(node, step)
    }

    fn check_purge(&mut self, node: NodeId, purged: PurgedRow) -> Result<(), Mismatch> {
        self.layouts.may_forget(node, purged.partition, &purged.grounds)?;
        self.rows.check_purge(node, purged)
    }

    /// Handles a snapshot of the node's layout state.
    fn check_snapshot(&mut self, node: NodeId, all: LayoutsKnown) -> Result<(), Mismatch> {
        let place = std::mem::replace(&mut self.place, SnapshotPosition::Midway);
        self.layouts.check_snapshot(node, all, place)
    }

    fn check_layout_change(&mut self, node: NodeId, step: &LayoutsStep) -> Result<(), Mismatch> {
        let entered = self.layouts.step(node, step)?;
        self.rows.entered(entered, step.written_at);
        Ok(())
    }

    fn check_cleared(&mut self, node: NodeId, step: &ClearedStep) -> Result<(), Mismatch> {
        self.layouts.check_cleared(node, step)?;
        self.rows.cleared(step.partition, step.entered);
        Ok(())
    }

    /// Discards all tracked state after a gap in the trace.
    fn reset(&mut self) {
        self.place = SnapshotPosition::Midway;
        self.rows.reset();
        self.ballots = Ballots::default();
        self.layouts = Layouts::default();
        self.blocks = Blocks::default();
    }

    fn reopened(&mut self) {
        self.ballots.reopened();
        self.layouts.reopened();
        self.rows.reopened();
    }

    fn crashed(&mut self) {
        self.ballots.crashed(self.rows.durable());
        self.layouts.crashed(self.rows.durable());
        // The crash may have undone the latest deletions.
        self.blocks = Blocks::default();
        self.rows.crashed();
    }
}

/// Replays all steps in these parts. The parts of each node must be ordered by name.
pub fn replay(parts: impl IntoIterator<Item = Part>) -> ReplayReport {
    let mut replay = Replay::default();
    let divergence = parts.into_iter().find_map(|part| replay.part(&part).err());
    ReplayReport {
        tally: replay.tally,
        divergence: divergence.map(|divergence| *divergence),
    }
}

#[derive(Default)]
struct Replay {
    tally: ReplayCounts,
    nodes: BTreeMap<NodeId, Node>,
}

impl Replay {
    fn part(&mut self, part: &Part) -> Result<(), Box<Divergence>> {
        let at = |record, wrong| {
            let file = part.name.clone();
            Box::new(Divergence { file, record, wrong })
        };
        let mut frames = Frames::of(&part.bytes).map_err(|wrong| at(0, wrong))?;
        self.tally.files += 1;
        let Some(node) = self
            .read_header(&mut frames, part.number)
            .map_err(|wrong| at(0, wrong))?
        else {
            return Ok(());
        };
        self.nodes.entry(node).or_default().is_version_7 = part.is_version_7();
        for number in 1.. {
            let checked = match frames.next().map_err(|wrong| at(number, wrong))? {
                Contents::End => break,
                Contents::CutOff => {
                    self.tally.gaps += 1;
                    break;
                }
                Contents::Record(record) => self.record(*record, node),
                Contents::Step(step, aftermath) => self.step(&step, aftermath, node),
            };
            checked.map_err(|wrong| at(number, wrong))?;
        }
        Ok(())
    }

    /// Reads the first record, which identifies the node. Returns `None` if the node stopped before it wrote that
    /// record.
    fn read_header(&mut self, frames: &mut Frames<'_>, number: u64) -> Result<Option<NodeId>, Mismatch> {
        let record = match frames.next()? {
            Contents::Record(record) => Some(*record),
            Contents::Step(..) => None,
            Contents::End | Contents::CutOff => {
                self.tally.gaps += 1;
                return Ok(None);
            }
        };
        let Some(Record::Opened(opened)) = record else {
            return Err(Mismatch::malformed("the first record must identify the node"));
        };
        self.start_part(opened, number);
        Ok(Some(opened.node))
    }

    fn step(&mut self, step: &RowStep, aftermath: RowCommit, node: NodeId) -> Result<(), Mismatch> {
        let known = self.nodes.entry(node).or_default();
        let request = Request::of(node, step.partition, &step.key, step.shown);
        let admitted = known.admit(&request, Ok((step.view, step.entered)), &mut self.tally)?;
        if let Some(admitted) = &admitted {
            let is_linked = match known.is_version_7 {
                true => known.rows.step::<Version7>(node, admitted, step, aftermath)?,
                false => known.rows.step::<Sound>(node, admitted, step, aftermath)?,
            };
            self.tally.linked += u64::from(is_linked);
        }
        self.tally.steps += 1;
        Ok(())
    }

    fn record(&mut self, record: Record, node: NodeId) -> Result<(), Mismatch> {
        let known = self.nodes.entry(node).or_default();
        let tally = &mut self.tally;
        let kind = ReplayCounts::kind(&record);
        let checked = match record {
            Record::Attempt(run) => known.attempt(node, &run)?,
            Record::Listing(run) => known.listing(node, &run)?,
            Record::Placed(run) => known.check_placement(node, &run)?,
            Record::Sync(run) => sync::sync(node, &run)?,
            Record::Pulled(run) => blocks::check_pull(node, &run)?,
            Record::Election(run) => attempt::candidacy(node, &run)?,
            Record::Deletion(run) => deletion::deletion(node, &run)?,
            Record::Kept(run) => known.blocks.check_store(node, &run)?,
            Record::Elector(step) => known.ballots.step(node, &step).map(MachineCounts::single_step)?,
            Record::Refused(step) => known
                .check_rejection(node, &step, tally)
                .map(MachineCounts::single_step)?,
            Record::Page(step) => known.page(node, &step, tally).map(MachineCounts::single_step)?,
            Record::Released(step) => known
                .blocks
                .check_release(node, &step)
                .map(MachineCounts::single_step)?,
            Record::Deleted(step) => known
                .blocks
                .check_deletion(node, &step)
                .map(MachineCounts::single_step)?,
            Record::Fate(step) => blocks::check_upload(node, &step).map(MachineCounts::single_step)?,
            Record::Judged(step) => known
                .check_purge_decisions(node, &step)
                .map(MachineCounts::single_step)?,
            Record::Reported(step) => known.check_report(node, &step).map(MachineCounts::single_step)?,
            Record::Forgotten(purged) => known.check_purge(node, purged).map(MachineCounts::single_step)?,
            Record::Raised(step) => known.rows.raised(node, &step).map(MachineCounts::single_step)?,
            Record::Known(all) => known.check_snapshot(node, all).map(MachineCounts::single_step)?,
            Record::Layouts(step) => known.check_layout_change(node, &step).map(MachineCounts::single_step)?,
            Record::Cleared(step) => known.check_cleared(node, &step).map(MachineCounts::single_step)?,
            Record::Copied {
                partition,
                entered,
                key,
            } => {
                known.rows.untrack_row((partition, entered, key));
                MachineCounts::default()
            }
            Record::Lost(records) => {
                tally.lost = tally.lost.saturating_add(records);
                known.reset();
                MachineCounts::default()
            }
            Record::Closed => {
                known.is_closed = true;
                MachineCounts::default()
            }
            Record::Opened(_) | Record::Row(_) => {
                return Err(Mismatch::malformed("only the first record may identify the node"));
            }
        };
        tally.add(checked, kind);
        Ok(())
    }

    /// Starts a part. It continues from the state that the previous part left, unless there is a gap between them.
    fn start_part(&mut self, opened: Opened, number: u64) {
        let known = self.nodes.entry(opened.node).or_default();
        let is_next = known.last.is_some() && known.number.checked_add(1) == Some(number);
        let continues = known
            .last
            .is_some_and(|last| last.life == opened.life && last.part.checked_add(1) == Some(opened.part));
        let is_first_part = opened.part == 0;
        match (is_next, continues, is_first_part) {
            (true, true, false) => {}
            (true, false, true) if known.is_closed => known.reopened(),
            (true, false, true) => known.crashed(),
            (true | false, ..) => {
                self.tally.gaps += u64::from(known.last.is_some() || !is_first_part);
                known.reset();
            }
        }
        known.place = if is_first_part {
            SnapshotPosition::Startup
        } else {
            SnapshotPosition::Midway
        };
        self.tally.lives += u64::from(is_first_part);
        known.is_closed = false;
        known.last = Some(opened);
        known.number = number;
    }
}

impl Mismatch {
    /// Returns the mismatch for a record that refers to a value that it does not contain.
    fn missing() -> Self {
        Mismatch::malformed("every value that a record mentions must be in it")
    }

    /// Returns the mismatch for a malformed trace.
    fn malformed(what: &str) -> Self {
        Mismatch {
            machine: "the trace itself".to_owned(),
            input: "reading it".to_owned(),
            expected: what.to_owned(),
            recorded: "something else".to_owned(),
        }
    }
}

impl ReplayReport {
    /// Returns a hint if no row operation was recorded, which can happen if the sample includes none of the keys in
    /// use.
    fn sampling_hint(&self) -> &'static str {
        match (self.tally.steps, self.tally.attempts) {
            (0, 0) => {
                "\nNO OBJECT OPERATIONS were recorded. Nodes record `trace_percent` percent of rows, 3 by default; \
                 set it to 100 to record all rows"
            }
            _ => "",
        }
    }

    /// Returns whether at least one record was checked and all records matched.
    pub fn is_good(&self) -> bool {
        self.divergence.is_none() && self.tally.has_checked_any()
    }
}

impl Display for Divergence {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Mismatch {
            machine,
            input,
            expected,
            recorded,
        } = &self.wrong;
        write!(
            f,
            "{}, record {}: {machine}\n  input     {input}\n  expected  {expected}\n  recorded  {recorded}",
            self.file, self.record
        )
    }
}

impl Display for ReplayReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.divergence {
            Some(divergence) => write!(f, "{divergence}\nchecked before that: {}", self.tally),
            None if !self.is_good() => f.write_str("there is nothing to check in this trace"),
            None => write!(f, "all steps match: {}{}", self.tally, self.sampling_hint()),
        }
    }
}

// Released names.
#[doc(hidden)]
pub use self::{Mismatch as Wrong, ReplayCounts as Tally, ReplayReport as Replayed, read_directory as read_folder};
