//! The node that drives one stage of a move. It stops when a replica rejects its map.

use std::collections::BTreeMap;

use trellis_spec::layout::Pulled;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Accepted, Settle, SettleOutcome};
use trellis_spec::shard::{Change, Move, MoverStep, Stage, TransferPage, is_copied, transfer_page};
use trellis_spec::stamp::Stamp;

use super::actor::{Event, Turn, is_quorum, shard_index};
use super::replica::{Call, Reply, Row, Value};
use crate::worlds::rules::MutantRules;

type Page = TransferPage<Row, Value>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Mover {
    /// The index of the current step of the stage.
    step: usize,
    /// The highest floor on a quorum of the source.
    floor: Stamp,
    phase: Phase,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum Phase {
    Fencing(usize, BTreeMap<NodeId, Stamp>),
    Pulling(Option<Row>, BTreeMap<NodeId, Pulled<Row, Value>>),
    /// With the replicas' results so far.
    Copying(Page, (Row, Accepted<Value>), BTreeMap<NodeId, bool>),
    Settling(Page, Row, Settle<Value, MutantRules>),
    #[default]
    Changing,
}

fn moving(turn: &Turn<'_>) -> Move {
    turn.map().moving().expect("a mover starts under a move").clone()
}

impl Mover {
    pub(super) fn is_changing(&self) -> bool {
        self.phase == Phase::Changing
    }

    /// Handles an event, and returns whether the mover has stopped.
    pub(super) fn on(&mut self, turn: &mut Turn<'_>, event: Event) -> bool {
        if matches!(event, Event::NewMap | Event::Crash) {
            return true;
        }
        let moving = moving(turn);
        let (source, destination) = (shard_index(moving.source), shard_index(moving.destination));
        let is_precopy = moving.stage == Stage::Copying;
        match (&mut self.phase, event) {
            (_, Event::Start) => self.start_step(turn),
            (Phase::Settling(page, row, settle), event) => match turn.drive(settle, *row, event) {
                Some(SettleOutcome::Settled(_)) => {
                    let page = page.clone();
                    self.next_row(turn, page)
                }
                outcome => outcome.is_some(),
            },
            (_, Event::NewView) => self.enter(turn, self.phase.clone()),
            (Phase::Fencing(shard, floors), Event::Reply(from, Reply::Stamp(floor))) => {
                floors.insert(from, floor);
                if !is_quorum(turn.sets(*shard), |node| floors.contains_key(&node)) {
                    return false;
                }
                if *shard == source && is_precopy {
                    self.floor = floors.values().copied().max().unwrap_or_default();
                }
                self.next_step(turn)
            }
            (Phase::Pulling(_, pages), Event::Reply(from, Reply::Pulled(page))) => {
                pages.insert(from, page);
                transfer_page::<_, _, MutantRules>(turn.sets(source), pages)
                    .is_some_and(|page| self.next_row(turn, page))
            }
            (Phase::Pulling(..), Event::Timeout) if is_precopy => self.next_step(turn),
            (Phase::Copying(page, (row, value), results), event) => {
                let has_timed_out = matches!(event, Event::Timeout);
                if let Event::Reply(from, Reply::Done(is_stored)) = event {
                    results.insert(from, is_stored);
                }
                if !is_copied::<MutantRules>(turn.sets(destination), |node| results.get(&node) == Some(&true)) {
                    if !has_timed_out && !turn.link.pending.is_empty() {
                        return false;
                    }
                    page.unsettled.push((*row, value.ballot));
                }
                let page = page.clone();
                self.next_row(turn, page)
            }
            (Phase::Changing, Event::Advance) => {
                let change = match moving.stage {
                    Stage::Copying => Change::Join(self.floor),
                    Stage::Joint => Change::Commit(None),
                    Stage::Moved | Stage::Abandoned => Change::Finish,
                };
                if turn.link.map == turn.state.maps.len() - 1 {
                    turn.state.change_map(change);
                }
                true
            }
            _ => false,
        }
    }

    fn next_step(&mut self, turn: &mut Turn<'_>) -> bool {
        self.step += 1;
        self.start_step(turn)
    }

    /// The mover does not await the removal, so the next move can start while departed rows remain anywhere.
    fn start_step(&mut self, turn: &mut Turn<'_>) -> bool {
        let moving = moving(turn);
        let phase = match moving.stage.steps::<MutantRules>().get(self.step) {
            Some(MoverStep::FenceDestination) => Phase::Fencing(shard_index(moving.destination), BTreeMap::new()),
            Some(MoverStep::FenceSource) => Phase::Fencing(shard_index(moving.source), BTreeMap::new()),
            Some(MoverStep::Precopy | MoverStep::Transfer) => Phase::Pulling(None, BTreeMap::new()),
            Some(MoverStep::AwaitRemoval) => return self.next_step(turn),
            None => Phase::Changing,
        };
        self.enter(turn, phase)
    }

    fn next_row(&mut self, turn: &mut Turn<'_>, mut page: Page) -> bool {
        if let Some(copy) = page.copies.pop() {
            return self.enter(turn, Phase::Copying(page, copy, BTreeMap::new()));
        }
        if moving(turn).stage == Stage::Joint
            && let Some((row, above)) = page.unsettled.pop()
        {
            let mut settle = Settle::new(turn.quorum(row.name()), 0);
            let outcome = turn.begin(&mut settle, row, Some(above));
            self.phase = Phase::Settling(page, row, settle);
            return outcome.is_some();
        }
        match page.bound {
            Some(bound) => self.enter(turn, Phase::Pulling(Some(bound), BTreeMap::new())),
            None => self.next_step(turn),
        }
    }

    /// Sends the request of a phase, and discards the replies to any earlier one.
    fn enter(&mut self, turn: &mut Turn<'_>, phase: Phase) -> bool {
        let moving = moving(turn);
        (self.phase, turn.link.round) = (phase, 0);
        match &mut self.phase {
            Phase::Fencing(shard, floors) => {
                floors.clear();
                turn.send_to_shard(*shard, Call::Floor);
            }
            Phase::Pulling(from, pages) => {
                pages.clear();
                turn.send_to_shard(shard_index(moving.source), Call::Pull(*from, moving.keys));
            }
            Phase::Copying(_, (row, value), results) => {
                results.clear();
                turn.send_to_shard(shard_index(moving.destination), Call::Copy(*row, value.clone()));
            }
            Phase::Settling(..) | Phase::Changing => turn.end_round(),
        }
        false
    }
}
