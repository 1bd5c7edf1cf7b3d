//! One node's [`Calendar`] while clocks are set years ahead, set back and corrected.
//!
//! The true time does not advance, so every date other than `TODAY_US` is wrong, and the grace period in a cluster of
//! one node never ends. At most a minority of the clocks is wrong at once. A clock that was corrected still counts as
//! wrong until the node has queried it again, unless the node's own clock has changed since. In a cluster of one node,
//! the node starts with the date that it recorded before a short shutdown.
//!
//! A date is *due* when deadlines such as retention periods count as expired. See `docs/design/dates.md`.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::date::{Calendar, Dates, Now, Reading, Record, deadline_extension_us};
use trellis_spec::flaw::Flaw;

use super::rules::{MutantRules, select_rules};
use crate::story::elements::{Event, Party};
use crate::story::narrated::{Lifeline, Narrated};
use crate::workbench::show::words;

const SKEW_US: u64 = 10_000_000;
const YEAR_US: u64 = 365 * 24 * 3_600_000_000;
const TODAY_US: u64 = 50 * YEAR_US;
const SHUTDOWN_US: u64 = 12 * 3_600_000_000;

/// A cluster, as seen by its first node.
#[derive(Clone, Debug)]
pub struct DateWorld {
    nodes: usize,
    missing_guard: Option<Flaw>,
}

/// The setting of a clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Clock {
    /// A year behind.
    Behind,
    /// The true time.
    Right,
    /// A year ahead.
    Ahead,
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    clocks: Vec<Clock>,
    /// Whether the last reading of each node was wrong.
    was_wrong: Vec<bool>,
    calendar: Calendar<usize>,
}

/// One step. A number identifies a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// A clock is set.
    Set(usize, Clock),
    /// A peer replies with its clock.
    Reply(usize),
    /// A peer does not reply.
    Timeout(usize),
    /// The node restarts.
    Restart,
    /// An operator confirms a clock that is right.
    Confirm,
}

impl Clock {
    fn now(self) -> Now {
        let wall_us = match self {
            Clock::Behind => TODAY_US - YEAR_US,
            Clock::Right => TODAY_US,
            Clock::Ahead => TODAY_US + YEAR_US,
        };
        let monotonic_us = 0;
        Now { wall_us, monotonic_us }
    }
}

impl DateWorld {
    /// A cluster with one node for each letter.
    pub(crate) fn new(script: &str, missing_guard: Option<Flaw>) -> Self {
        let nodes = script.len();
        DateWorld { nodes, missing_guard }
    }

    fn start_calendar(&self, record: Option<Record>, now: Now) -> Calendar<usize> {
        let mut calendar = Calendar::new(SKEW_US, vec![(1..self.nodes).collect()], now);
        record.into_iter().for_each(|record| calendar.restore(record, now));
        calendar
    }

    fn dates(&self, state: &State) -> Dates {
        select_rules(self.missing_guard);
        state.calendar.clone().dates::<MutantRules>(state.clocks[0].now())
    }
}

impl Model for DateWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let record = (self.nodes == 1).then(|| Record::at(TODAY_US - SHUTDOWN_US));
        vec![State {
            clocks: vec![Clock::Right; self.nodes],
            was_wrong: vec![false; self.nodes],
            calendar: self.start_calendar(record, Clock::Right.now()),
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for node in 0..self.nodes {
            actions.extend([Clock::Behind, Clock::Right, Clock::Ahead].map(|clock| Action::Set(node, clock)));
        }
        actions.extend((1..self.nodes).flat_map(|peer| [Action::Reply(peer), Action::Timeout(peer)]));
        actions.push(Action::Restart);
        actions.extend((self.nodes == 1 && state.clocks[0] == Clock::Right).then_some(Action::Confirm));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        select_rules(self.missing_guard);
        let mut next = last.clone();
        let now = last.clocks[0].now();
        match action {
            Action::Set(node, clock) => next.clocks[node] = clock,
            Action::Reply(peer) => {
                let wall_us = last.clocks[peer].now().wall_us;
                let sent_us = 0;
                let reading = Some(Reading { wall_us, sent_us });
                next.calendar.on_reading::<MutantRules>(peer, reading, now);
                next.was_wrong[peer] = last.clocks[peer] != Clock::Right;
            }
            Action::Timeout(peer) => {
                next.calendar.on_reading::<MutantRules>(peer, None, now);
                next.was_wrong[peer] = false;
            }
            Action::Restart => next.calendar = self.start_calendar(last.calendar.record(), now),
            Action::Confirm => next.calendar.confirm(now),
        }
        if action == Action::Restart || next.clocks[0] != last.clocks[0] {
            next.was_wrong.fill(false);
        }
        next.calendar.dates::<MutantRules>(next.clocks[0].now());
        let is_wrong = |node: &usize| next.clocks[*node] != Clock::Right || next.was_wrong[*node];
        let is_tolerated = self.nodes == 1 || 2 * (0..self.nodes).filter(is_wrong).count() < self.nodes;
        (is_tolerated && next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("nothing is due early", |world: &DateWorld, state: &State| {
                world.dates(state).due_us <= TODAY_US
            }),
            Property::always("a cluster issues no future stamp", |world: &DateWorld, state: &State| {
                world.nodes == 1 || world.dates(state).stamp_us <= TODAY_US
            }),
            Property::always("no write is backdated", |world: &DateWorld, state: &State| {
                let dates = world.dates(state);
                !dates.trust.allows_writes() || dates.creation_us.min(dates.stamp_us) >= TODAY_US
            }),
            Property::always("every stamp can be overwritten", |world: &DateWorld, state: &State| {
                let row_us = world.dates(state).stamp_us;
                TODAY_US + deadline_extension_us::<MutantRules>(TODAY_US, row_us) >= row_us
            }),
            Property::always("correct clocks end every pause", |world: &DateWorld, state: &State| {
                let corrections = (0..world.nodes).map(|node| Action::Set(node, Clock::Right));
                let recovery_steps = corrections.chain((1..world.nodes).map(Action::Reply));
                let step = |state: State, action| world.next_state(&state, action).unwrap_or(state);
                world.dates(&recovery_steps.fold(state.clone(), step)) == Dates::exact(TODAY_US)
            }),
            Property::sometimes("writes continue despite a wrong clock", |world: &DateWorld, state: &State| {
                state.clocks.contains(&Clock::Ahead) && world.dates(state).trust.allows_writes()
            }),
        ]
    }
}

fn describe_date(date_us: u64) -> &'static str {
    match date_us.cmp(&TODAY_US) {
        Ordering::Less => "the past",
        Ordering::Equal => "today",
        Ordering::Greater => "the future",
    }
}

impl Narrated for DateWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let dates = self.dates(state);
        let observer = Lifeline::node(0, "node").with_facts([
            format!("deadlines are due up to {}", describe_date(dates.due_us)),
            format!("stamps are from {}", describe_date(dates.stamp_us)),
            format!("writes are dated {}", describe_date(dates.creation_us)),
            format!("trust: {}", words(&dates.trust)),
        ]);
        let node = |(index, clock): (usize, &Clock)| {
            Lifeline::node(index, "node").with_facts([format!("clock is {}", words(clock))])
        };
        state.clocks.iter().enumerate().map(node).chain([observer]).collect()
    }

    fn messages(&self, last: &State, action: Action) -> Vec<Event> {
        let observer = Party::node(0);
        match action {
            Action::Set(node, clock) => vec![Party::node(node).note(format!("the clock is set ({})", words(&clock)))],
            Action::Reply(peer) | Action::Timeout(peer) => {
                let reading = describe_date(last.clocks[peer].now().wall_us);
                vec![
                    observer.sends(Party::node(peer), "read the clock"),
                    Party::node(peer).replies(observer, reading, action == Action::Reply(peer)),
                ]
            }
            Action::Restart => vec![observer.note("restarts")],
            Action::Confirm => vec![observer.note("an operator confirms the date")],
        }
    }
}
