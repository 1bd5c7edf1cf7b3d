//! The node that drives one stage of a *move*, which transfers a key range to another shard. It stops when a replica
//! rejects its map.
//!
//! [`shards`](crate::worlds::shards) defines *map* and *stage*.

use std::collections::BTreeMap;

use trellis_spec::layout::Pulled;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Accepted, Settle, SettleOutcome};
use trellis_spec::shard::{Change, Move, MoverStep, Stage, TransferPage, is_copied, transfer_page};
use trellis_spec::stamp::Stamp;

use super::actor::{Event, StepContext, is_quorum, shard_index};
use super::replica::{Call, Reply, Row, Value};
use crate::worlds::rules::MutantRules;

type Page = TransferPage<Row, Value>;

/// A mover's progress in the current stage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Mover {
    /// The index of the current step of the stage.
    step: usize,
    /// The highest watermark on a quorum of the source.
    watermark: Stamp,
    phase: Phase,
}

/// The progress of the current step. In `Changing`, the mover is about to enter the next stage in the map.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum Phase {
    Fencing(usize, BTreeMap<NodeId, Stamp>),
    Pulling(Option<Row>, BTreeMap<NodeId, Pulled<Row, Value>>),
    /// Copying a row of the page, with the replicas' results so far.
    Copying(Page, (Row, Accepted<Value>), BTreeMap<NodeId, bool>),
    Settling(Page, Row, Settle<Value, MutantRules>),
    #[default]
    Changing,
}

fn current_move(context: &StepContext<'_>) -> Move {
    context.map().current_move().expect("a mover starts under a move").clone()
}

impl Mover {
    pub(super) fn is_changing(&self) -> bool {
        self.phase == Phase::Changing
    }

    /// Handles an event, and returns whether the mover has stopped.
    pub(super) fn on(&mut self, context: &mut StepContext<'_>, event: Event) -> bool {
        if matches!(event, Event::NewMap | Event::Crash) {
            return true;
        }
        let moving = current_move(context);
        let source = shard_index(moving.source);
        let destination = shard_index(moving.destination);
        let is_precopy = moving.stage == Stage::Copying;
        match (&mut self.phase, event) {
            (_, Event::Start) => self.start_step(context),
            (Phase::Settling(page, row, settle), event) => match context.drive(settle, *row, event) {
                Some(SettleOutcome::Settled(_)) => {
                    let page = page.clone();
                    self.next_row(context, page)
                }
                outcome => outcome.is_some(),
            },
            (_, Event::NewView) => self.enter(context, self.phase.clone()),
            (Phase::Fencing(shard, watermarks), Event::Reply(from, Reply::Stamp(watermark))) => {
                watermarks.insert(from, watermark);
                if !is_quorum(context.sets(*shard), |node| watermarks.contains_key(&node)) {
                    return false;
                }
                if *shard == source && is_precopy {
                    self.watermark = watermarks.values().copied().max().unwrap_or_default();
                }
                self.next_step(context)
            }
            (Phase::Pulling(_, pages), Event::Reply(from, Reply::Pulled(page))) => {
                pages.insert(from, page);
                transfer_page::<_, _, MutantRules>(context.sets(source), pages)
                    .is_some_and(|page| self.next_row(context, page))
            }
            (Phase::Pulling(..), Event::Timeout) if is_precopy => self.next_step(context),
            (Phase::Copying(page, (row, value), results), event) => {
                let has_timed_out = matches!(event, Event::Timeout);
                if let Event::Reply(from, Reply::Done(is_stored)) = event {
                    results.insert(from, is_stored);
                }
                if !is_copied::<MutantRules>(context.sets(destination), |node| results.get(&node) == Some(&true)) {
                    if !has_timed_out && !context.endpoint.pending.is_empty() {
                        return false;
                    }
                    page.unsettled.push((*row, value.ballot));
                }
                let page = page.clone();
                self.next_row(context, page)
            }
            (Phase::Changing, Event::Advance) => {
                let change = match moving.stage {
                    Stage::Copying => Change::Join(self.watermark),
                    Stage::Joint => Change::Commit(None),
                    Stage::Moved | Stage::Abandoned => Change::Finish,
                };
                if context.endpoint.map == context.state.maps.len() - 1 {
                    context.state.change_map(change);
                }
                true
            }
            _ => false,
        }
    }

    fn next_step(&mut self, context: &mut StepContext<'_>) -> bool {
        self.step += 1;
        self.start_step(context)
    }

    /// Starts the current step of the stage. The mover does not wait for the source to remove the moved rows, so the
    /// next move can start while any replica still has them.
    fn start_step(&mut self, context: &mut StepContext<'_>) -> bool {
        let moving = current_move(context);
        let phase = match moving.stage.steps::<MutantRules>().get(self.step) {
            Some(MoverStep::FenceDestination) => Phase::Fencing(shard_index(moving.destination), BTreeMap::new()),
            Some(MoverStep::FenceSource) => Phase::Fencing(shard_index(moving.source), BTreeMap::new()),
            Some(MoverStep::Precopy | MoverStep::Transfer) => Phase::Pulling(None, BTreeMap::new()),
            Some(MoverStep::AwaitRemoval) => return self.next_step(context),
            None => Phase::Changing,
        };
        self.enter(context, phase)
    }

    fn next_row(&mut self, context: &mut StepContext<'_>, mut page: Page) -> bool {
        if let Some(copy) = page.copies.pop() {
            return self.enter(context, Phase::Copying(page, copy, BTreeMap::new()));
        }
        if current_move(context).stage == Stage::Joint
            && let Some((row, above)) = page.unsettled.pop()
        {
            let mut settle = Settle::new(context.quorum(row.key_name()), 0);
            let outcome = context.start_attempt(&mut settle, row, Some(above));
            self.phase = Phase::Settling(page, row, settle);
            return outcome.is_some();
        }
        match page.bound {
            Some(bound) => self.enter(context, Phase::Pulling(Some(bound), BTreeMap::new())),
            None => self.next_step(context),
        }
    }

    /// Sends the request of a phase, and discards the replies to any earlier one.
    fn enter(&mut self, context: &mut StepContext<'_>, phase: Phase) -> bool {
        let moving = current_move(context);
        (self.phase, context.endpoint.round) = (phase, 0);
        match &mut self.phase {
            Phase::Fencing(shard, watermarks) => {
                watermarks.clear();
                context.send_to_shard(*shard, Call::Watermark);
            }
            Phase::Pulling(from, pages) => {
                pages.clear();
                context.send_to_shard(shard_index(moving.source), Call::Pull(*from, moving.keys));
            }
            Phase::Copying(_, (row, value), results) => {
                results.clear();
                context.send_to_shard(shard_index(moving.destination), Call::Copy(*row, value.clone()));
            }
            Phase::Settling(..) | Phase::Changing => context.end_round(),
        }
        false
    }
}
