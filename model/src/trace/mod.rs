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
//! These terms recur in this module:
//!
//! - A *driver* is the node's code that performs the I/O for a state machine, such as an *attempt* on one row.
//! - A node that has *entered* a partition in a new layout syncs by *pulling* its rows.
//! - An *elector* is a Paxos acceptor in the election of a layout.
//! - A *life* is one run of a node's process.

mod counts;
mod describe;
mod file;
mod history;
mod items;
mod machines;
mod report;
mod rules;

use std::collections::BTreeMap;

use trellis_spec::quorum::NodeId;
use trellis_spec::trace::{
    AttemptRun, ClearedStep, LayoutsKnown, LayoutsStep, ListingRun, Opened, PageStep, PlaceRun, PurgeDecisionStep,
    PurgedRow, Record, RefusedStep, ReportStep,
};

use counts::MachineCounts;
pub use counts::ReplayCounts;
use file::{Contents, Frames};
pub use file::{TraceFile, read_directory};
pub use items::ItemCounts;
use items::Items;
use machines::blocks::Blocks;
use machines::{attempt, blocks, deletion, pages, sync};
pub use report::{Divergence, Mismatch, ReplayReport};
use rules::elector::Ballots;
use rules::fencing::Request;
use rules::issuers::Issuers;
use rules::layouts::{Layouts, SnapshotPosition};
use rules::rows::Rows;
use rules::{fencing, purge, replica, scans};

/// The replay state of one node.
#[derive(Default)]
struct Node {
    last_header: Option<Opened>,
    file_number: u64,
    /// Whether the next snapshot of the layout state is the one taken at startup, or one taken later in the node's run.
    snapshot_position: SnapshotPosition,
    is_closed: bool,
    rows: Rows,
    ballots: Ballots,
    layouts: Layouts,
    blocks: Blocks,
    items: Items,
}

impl Node {
    /// Replays epoch fencing.
    fn check_fencing(
        &self,
        request: &Request<'_>,
        recorded: fencing::Decision,
        counts: &mut ReplayCounts,
    ) -> Result<(), Mismatch> {
        // `doors` counts the requests for which the node's layout state is known.
        counts.doors += u64::from(request.is_known(&self.layouts));
        request.replay(&self.layouts, recorded)
    }

    fn check_attempt(&self, node: NodeId, run: &AttemptRun) -> Result<MachineCounts, Mismatch> {
        self.layouts.check_replicas(node, (run.partition, run.view), &run.sets)?;
        attempt::replay(node, run)
    }

    fn check_listing(&self, node: NodeId, run: &ListingRun) -> Result<MachineCounts, Mismatch> {
        self.layouts.check_replicas(node, (run.partition, run.view), &run.sets)?;
        pages::listing(node, run)
    }

    fn check_placement(&self, node: NodeId, run: &PlaceRun) -> Result<MachineCounts, Mismatch> {
        self.layouts.check_replicas(node, (run.partition, run.view), &run.sets)?;
        blocks::check_placement(node, run)
    }

    fn check_purge_decisions(&self, node: NodeId, step: &PurgeDecisionStep) -> Result<(), Mismatch> {
        self.layouts.check_replicas(node, (step.partition, step.view), &step.sets)?;
        purge::check_decisions(node, step)
    }

    fn check_rejection(&self, node: NodeId, step: &RefusedStep, counts: &mut ReplayCounts) -> Result<(), Mismatch> {
        let request = Request::new(node, step.partition, &step.key, step.shown);
        self.check_fencing(&request, Err(step.said), counts)
    }

    fn check_page(&self, node: NodeId, step: &PageStep, counts: &mut ReplayCounts) -> Result<(), Mismatch> {
        let request = Request::new(node, step.partition, &step.from, step.shown);
        self.check_fencing(&request, Ok((step.view, step.entered)), counts)?;
        scans::page(node, step, &self.rows)
    }

    fn check_report(&self, node: NodeId, step: &ReportStep) -> Result<(), Mismatch> {
        self.layouts.check_may_purge(node, step.partition, &step.grounds)?;
        self.rows.check_report(node, step)
    }

    fn check_purge(&mut self, node: NodeId, purged: PurgedRow) -> Result<(), Mismatch> {
        self.layouts.check_may_purge(node, purged.partition, &purged.grounds)?;
        self.rows.check_purge(node, purged)
    }

    /// Handles a snapshot of the node's layout state.
    fn check_snapshot(&mut self, node: NodeId, snapshot: LayoutsKnown) -> Result<(), Mismatch> {
        let position = std::mem::replace(&mut self.snapshot_position, SnapshotPosition::Midway);
        self.layouts.check_snapshot(node, snapshot, position)
    }

    fn check_layout_change(&mut self, node: NodeId, step: &LayoutsStep) -> Result<(), Mismatch> {
        let entered = self.layouts.step(node, step)?;
        self.rows.entered(entered, step.written_at);
        Ok(())
    }

    fn check_cleared(&mut self, node: NodeId, step: &ClearedStep) -> Result<(), Mismatch> {
        self.layouts.check_cleared(node, step)?;
        self.rows.on_cleared(step.partition, step.entered);
        self.items.on_cleared(step.partition);
        Ok(())
    }

    /// Discards all tracked state after a gap in the trace.
    fn reset(&mut self) {
        self.snapshot_position = SnapshotPosition::Midway;
        self.rows.reset();
        self.ballots = Ballots::default();
        self.layouts = Layouts::default();
        self.items = Items::default();
        self.blocks = Blocks::default();
    }

    fn on_clean_restart(&mut self) {
        self.ballots.on_clean_restart();
        self.layouts.on_clean_restart();
        self.rows.on_clean_restart();
        self.items.on_clean_restart();
    }

    fn on_crash(&mut self) {
        self.ballots.on_crash(self.rows.durable());
        self.layouts.on_crash(self.rows.durable());
        // The crash may have undone the latest deletions.
        self.blocks = Blocks::default();
        self.rows.on_crash();
        self.items.on_crash();
    }
}

/// Replays all steps in these files. The files of each node must be ordered by name.
pub fn replay(files: impl IntoIterator<Item = TraceFile>) -> ReplayReport {
    let mut replay = Replay::default();
    let divergence = files.into_iter().find_map(|trace_file| replay.replay_file(&trace_file).err());
    ReplayReport {
        tally: replay.counts,
        items: replay.item_counts,
        divergence: divergence.map(|divergence| *divergence),
    }
}

/// The state of a replay, across all nodes.
#[derive(Default)]
struct Replay {
    counts: ReplayCounts,
    item_counts: ItemCounts,
    nodes: BTreeMap<NodeId, Node>,
    issuers: Issuers,
}

impl Replay {
    fn replay_file(&mut self, trace_file: &TraceFile) -> Result<(), Box<Divergence>> {
        let divergence_at = |record, mismatch| {
            let file = trace_file.name.clone();
            Box::new(Divergence { file, record, wrong: mismatch })
        };
        let mut frames = Frames::new(&trace_file.bytes).map_err(|mismatch| divergence_at(0, mismatch))?;
        self.counts.files += 1;
        let Some(node) =
            self.read_header(&mut frames, trace_file.number).map_err(|mismatch| divergence_at(0, mismatch))?
        else {
            return Ok(());
        };
        for number in 1.. {
            let result = match frames.next().map_err(|mismatch| divergence_at(number, mismatch))? {
                Contents::End => break,
                Contents::CutOff => {
                    self.counts.gaps += 1;
                    break;
                }
                Contents::Record(record) => self.replay_record(*record, node),
                Contents::Replica(record) => {
                    let Node { layouts, rows, .. } = self.nodes.entry(node).or_default();
                    replica::check(node, &record, (layouts, rows), &mut self.counts)
                }
                Contents::Item(record) => {
                    let state = self.nodes.entry(node).or_default();
                    items::replay(node, *record, (&mut state.items, &state.layouts), &mut self.item_counts)
                }
            };
            result.map_err(|mismatch| divergence_at(number, mismatch))?;
        }
        Ok(())
    }

    /// Reads the first record, which identifies the node. Returns `None` if the node stopped before it wrote that
    /// record.
    fn read_header(&mut self, frames: &mut Frames<'_>, number: u64) -> Result<Option<NodeId>, Mismatch> {
        let record = match frames.next()? {
            Contents::Record(record) => Some(*record),
            Contents::Replica(_) | Contents::Item(_) => None,
            Contents::End | Contents::CutOff => {
                self.counts.gaps += 1;
                return Ok(None);
            }
        };
        let Some(Record::Opened(opened)) = record else {
            return Err(Mismatch::malformed("the first record must identify the node"));
        };
        self.start_file(opened, number);
        Ok(Some(opened.node))
    }

    fn replay_record(&mut self, record: Record, node: NodeId) -> Result<(), Mismatch> {
        let node_state = self.nodes.entry(node).or_default();
        let counts = &mut self.counts;
        let counter = ReplayCounts::counter_for(&record);
        let result = match record {
            Record::Attempt(run) => {
                self.issuers.check(node, &run)?;
                node_state.check_attempt(node, &run)?
            }
            Record::Listing(run) => node_state.check_listing(node, &run)?,
            Record::Placed(run) => node_state.check_placement(node, &run)?,
            Record::Sync(run) => sync::sync(node, &run)?,
            Record::Pulled(run) => blocks::check_pull(node, &run)?,
            Record::Election(run) => attempt::replay_candidacy(node, &run)?,
            Record::Deletion(run) => deletion::deletion(node, &run)?,
            Record::Kept(run) => node_state.blocks.check_store(node, &run)?,
            Record::Elector(step) => node_state.ballots.step(node, &step).map(MachineCounts::single_step)?,
            Record::Refused(step) => node_state.check_rejection(node, &step, counts).map(MachineCounts::single_step)?,
            Record::Page(step) => node_state.check_page(node, &step, counts).map(MachineCounts::single_step)?,
            Record::Released(step) => node_state.blocks.check_release(node, &step).map(MachineCounts::single_step)?,
            Record::Deleted(step) => node_state.blocks.check_deletion(node, &step).map(MachineCounts::single_step)?,
            Record::Fate(step) => blocks::check_upload(node, &step).map(MachineCounts::single_step)?,
            Record::Judged(step) => node_state.check_purge_decisions(node, &step).map(MachineCounts::single_step)?,
            Record::Reported(step) => node_state.check_report(node, &step).map(MachineCounts::single_step)?,
            Record::Forgotten(purged) => node_state.check_purge(node, purged).map(MachineCounts::single_step)?,
            Record::Raised(step) => node_state.rows.on_raised(node, &step).map(MachineCounts::single_step)?,
            Record::Known(snapshot) => node_state.check_snapshot(node, snapshot).map(MachineCounts::single_step)?,
            Record::Layouts(step) => node_state.check_layout_change(node, &step).map(MachineCounts::single_step)?,
            Record::Cleared(step) => node_state.check_cleared(node, &step).map(MachineCounts::single_step)?,
            Record::Copied { partition, entered, key } => {
                node_state.rows.untrack_row((partition, entered, key));
                MachineCounts::default()
            }
            Record::Lost(records) => {
                counts.lost = counts.lost.saturating_add(records);
                node_state.reset();
                MachineCounts::default()
            }
            Record::Closed => {
                node_state.is_closed = true;
                MachineCounts::default()
            }
            Record::Opened(_) => {
                return Err(Mismatch::malformed("only the first record may identify the node"));
            }
        };
        counts.add(result, counter);
        Ok(())
    }

    /// Starts a file. It continues from the state that the previous file left, unless there is a gap between them.
    fn start_file(&mut self, opened: Opened, number: u64) {
        let node_state = self.nodes.entry(opened.node).or_default();
        let is_next = node_state.last_header.is_some() && node_state.file_number.checked_add(1) == Some(number);
        let continues = node_state
            .last_header
            .is_some_and(|last| last.life == opened.life && last.part.checked_add(1) == Some(opened.part));
        let is_first_file = opened.part == 0;
        match (is_next, continues, is_first_file) {
            (true, true, false) => {}
            (true, false, true) if node_state.is_closed => node_state.on_clean_restart(),
            (true, false, true) => node_state.on_crash(),
            (true | false, ..) => {
                self.counts.gaps += u64::from(node_state.last_header.is_some() || !is_first_file);
                node_state.reset();
            }
        }
        node_state.snapshot_position = if is_first_file { SnapshotPosition::Startup } else { SnapshotPosition::Midway };
        self.counts.lives += u64::from(is_first_file);
        node_state.is_closed = false;
        node_state.last_header = Some(opened);
        node_state.file_number = number;
    }
}
