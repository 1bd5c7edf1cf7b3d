//! A node that writes, restarts and is restored from a snapshot, while it reports its commit position to two peers.
//!
//! The script lists the events that may happen, and they happen in any order. The snapshot is taken at any moment, also
//! while the node runs, and any exchange with a peer can be delayed indefinitely. Recording a rejection is one step
//! with the check that causes it.
//!
//! A *position* is an incarnation of the node and its number of commits. The node's *history* has an entry for each
//! time that it started, so that it can check the position that a peer has stored. See `docs/design/stale-copies.md`.
//!
//! A real node that crashes between the check and its record is rejected again when it next reaches that peer.

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::flaw::Flaw;
use trellis_spec::incarnation::{History, Position, Start, updated_position};

use super::exception::Exception;
use super::rules::{MutantRules, select_rules};
use crate::story::elements::{self, Party};
use crate::story::narrated::{Lifeline, Narrated};

const PEERS: usize = 2;
const FIRST_START: Start = Start { nonce: 0, number: 1, opened_at: 1 };

/// The events that may happen.
#[derive(Clone, Debug)]
pub struct StaleCopyWorld {
    events: Vec<Event>,
    missing_guard: Option<Flaw>,
    exception: Option<Exception>,
}

/// An event of the script.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Event {
    /// `W`: the node commits a write.
    Write,
    /// `S`: the node crashes, if it is running, and starts.
    Start,
    /// `F`: a start fails after it has opened the log.
    FailedStart,
    /// `U`: the node starts, but cannot persist its history.
    UnrecordedStart,
    /// `O`: an earlier release starts.
    OlderRelease,
    /// `R`: the node stops, and its directory is replaced with the snapshot.
    Restore,
    /// `L`: the node stops, and its history is lost.
    LoseHistory,
    /// `P`: the first peer crashes, and loses every position but the initial one.
    PeerCrash,
}

/// The contents of the node's data directory.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Directory {
    commits: u64,
    starts: u64,
    history: History,
    /// For the checker: the writes in the log, as a bit set.
    writes: u8,
    /// For the checker: whether a check has ever failed on this directory.
    was_rejected: bool,
}

/// The progress of the handshake with a peer: the node checks the peer's stored position, and the peer then accepts the
/// node's report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Trust {
    Unchecked,
    Checked,
    Accepted,
}

/// The volatile state of the running node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Process {
    incarnation: u64,
    opened_at: u64,
    history: History,
    /// Whether changes of the history reach the directory.
    persists: bool,
    peers: [Trust; PEERS],
}

/// The state that a peer keeps about the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Peer {
    position: Position,
    /// For the checker: the writes that were in the log at any report to this peer.
    writes: u8,
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    directory: Directory,
    snapshot: Option<Directory>,
    process: Option<Process>,
    peers: [Peer; PEERS],
    /// The events that have happened, as a bit set.
    happened: u8,
}

/// One step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// The event at this index of the script happens.
    Happen(usize, Event),
    /// The directory is copied.
    Snapshot,
    /// The node checks the position that this peer has stored.
    Check(usize),
    /// The node reports its position to this peer.
    Report(usize),
}

impl Peer {
    fn initial() -> Self {
        let position = Position { incarnation: FIRST_START.incarnation(true), commits: FIRST_START.opened_at };
        Peer { position, writes: 0 }
    }
}

impl State {
    /// The peers whose requests the node serves.
    fn served_peers(&self) -> impl Iterator<Item = &Peer> {
        let process = self.process.as_ref();
        let serving = process.filter(|process| process.history.rejection().is_none());
        let peers = self.peers.iter().enumerate();
        peers.filter_map(move |(index, peer)| (serving?.peers[index] == Trust::Accepted).then_some(peer))
    }

    fn is_missing_writes_of(&self, peer: &Peer) -> bool {
        peer.writes & !self.directory.writes != 0
    }

    fn start(&mut self, event: Event, nonce: u32) {
        self.directory.commits += 1;
        self.directory.starts += 1;
        let start = Start { nonce, number: self.directory.starts, opened_at: self.directory.commits };
        let mut history = self.directory.history.clone();
        history.record_start::<MutantRules>(start);
        let trust = if event == Event::OlderRelease { Trust::Checked } else { Trust::Unchecked };
        self.process = (event != Event::FailedStart).then_some(Process {
            incarnation: start.incarnation(event == Event::Start),
            opened_at: start.opened_at,
            history,
            persists: event == Event::Start,
            peers: [trust; PEERS],
        });
    }

    fn apply_event(&mut self, index: usize, event: Event) -> Option<()> {
        self.happened |= 1 << index;
        match event {
            Event::Write => {
                self.process.as_ref()?;
                self.directory.commits += 1;
                self.directory.writes |= 1 << index;
            }
            Event::Start | Event::FailedStart | Event::UnrecordedStart | Event::OlderRelease => {
                self.start(event, u32::try_from(index).ok()? + 1);
            }
            Event::Restore => (self.directory, self.process) = (self.snapshot.take()?, None),
            Event::LoseHistory => (self.directory.history, self.process) = (History::default(), None),
            Event::PeerCrash => self.peers[0] = Peer::initial(),
        }
        Some(())
    }

    fn check(&mut self, index: usize) -> Option<()> {
        let process = self.process.as_mut()?;
        let position = self.peers[index].position;
        if process.history.contains::<MutantRules>(position) {
            process.peers[index] = Trust::Checked;
        } else {
            process.history.reject(position.commits);
            self.directory.was_rejected = true;
        }
        Some(())
    }

    fn report(&mut self, index: usize) -> Option<()> {
        let process = self.process.as_mut()?;
        let peer = &mut self.peers[index];
        let reported = Position { incarnation: process.incarnation, commits: self.directory.commits };
        match updated_position(Some(peer.position), reported, process.opened_at) {
            Ok(position) => {
                peer.position = position;
                peer.writes |= self.directory.writes;
                process.peers[index] = Trust::Accepted;
                process.history.prune::<MutantRules>(1, process.peers == [Trust::Accepted; PEERS]);
            }
            Err(missing) => {
                process.history.reject(missing);
                self.directory.was_rejected = true;
            }
        }
        Some(())
    }
}

impl StaleCopyWorld {
    /// The world of a script with at most eight of the letters of [`Event`].
    pub(crate) fn new(script: &str, missing_guard: Option<Flaw>, exception: Option<Exception>) -> Self {
        let event = |letter| match letter {
            'W' => Event::Write,
            'S' => Event::Start,
            'F' => Event::FailedStart,
            'U' => Event::UnrecordedStart,
            'O' => Event::OlderRelease,
            'R' => Event::Restore,
            'L' => Event::LoseHistory,
            other => {
                assert_eq!(other, 'P', "scripts of claims are well formed");
                Event::PeerCrash
            }
        };
        StaleCopyWorld { events: script.chars().map(event).collect(), missing_guard, exception }
    }

    /// The events that can happen next. Equal events are interchangeable, so only the first of them is offered.
    fn pending(&self, state: &State) -> impl Iterator<Item = (usize, Event)> {
        let happened = state.happened;
        let is_pending = move |index: usize| happened & (1 << index) == 0;
        let events = self.events.iter().copied().enumerate();
        events.filter(move |&(index, event)| {
            is_pending(index) && (0..index).all(|earlier| self.events[earlier] != event || !is_pending(earlier))
        })
    }

    fn awaits_restore(&self, state: &State) -> bool {
        self.pending(state).any(|(_, event)| event == Event::Restore)
    }

    fn is_restored(&self, state: &State) -> bool {
        self.events.contains(&Event::Restore) && !self.awaits_restore(state)
    }
}

impl Model for StaleCopyWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let history = History::new(vec![FIRST_START], None);
        vec![State {
            directory: Directory {
                commits: FIRST_START.opened_at,
                starts: FIRST_START.number,
                history: history.clone(),
                writes: 0,
                was_rejected: false,
            },
            snapshot: None,
            process: Some(Process {
                incarnation: FIRST_START.incarnation(true),
                opened_at: FIRST_START.opened_at,
                history,
                persists: true,
                peers: [Trust::Accepted; PEERS],
            }),
            peers: [Peer::initial(); PEERS],
            happened: 0,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.extend(self.pending(state).map(|(index, event)| Action::Happen(index, event)));
        if state.snapshot.is_none() && self.awaits_restore(state) {
            actions.push(Action::Snapshot);
        }
        if let Some(process) = &state.process {
            actions.extend((0..PEERS).map(|index| match process.peers[index] {
                Trust::Unchecked => Action::Check(index),
                Trust::Checked | Trust::Accepted => Action::Report(index),
            }));
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        select_rules(self.missing_guard);
        let mut next = last.clone();
        match action {
            Action::Happen(index, event) => next.apply_event(index, event)?,
            Action::Snapshot => next.snapshot = Some(next.directory.clone()),
            Action::Check(index) => next.check(index)?,
            Action::Report(index) => next.report(index)?,
        }
        if let Some(process) = next.process.as_ref().filter(|process| process.persists) {
            next.directory.history.clone_from(&process.history);
        }
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no peer that has seen a lost write is served", |_, state: &State| {
                state.served_peers().all(|peer| !state.is_missing_writes_of(peer))
            }),
            Property::always("a rejected directory never serves again", |_, state: &State| {
                !state.directory.was_rejected || state.served_peers().next().is_none()
            }),
            Property::always("only a restored directory is rejected", |world: &Self, state: &State| {
                !state.directory.was_rejected || world.is_restored(state)
            }),
            Property::always(Exception::UndetectedStaleCopy.title(), |world: &Self, state: &State| {
                let is_stale = state.peers.iter().any(|peer| state.is_missing_writes_of(peer));
                world.exception.is_none() || !is_stale || state.served_peers().next().is_none()
            }),
            Property::sometimes("both peers are served in the end", |world: &Self, state: &State| {
                world.pending(state).next().is_none() && state.served_peers().count() == PEERS
            }),
            Property::sometimes("a restored directory is rejected", |world: &Self, state: &State| {
                state.directory.was_rejected || !world.events.contains(&Event::Restore)
            }),
        ]
    }
}

fn describe_position(position: Position) -> String {
    format!("commit {} of incarnation {:x}", position.commits, position.incarnation)
}

fn describe_writes(writes: u8) -> impl Iterator<Item = String> {
    let indices = (0..u8::BITS).filter(move |index| writes & (1 << index) != 0);
    indices.map(|index| format!("write #{index}"))
}

impl Narrated for StaleCopyWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let status = match &state.process {
            None => "stopped",
            Some(process) if process.history.rejection().is_some() => "rejected as a stale copy",
            Some(_) => "running",
        };
        let snapshot = state.snapshot.as_ref();
        let node = Lifeline::node(0, "node")
            .with_facts([status.to_owned(), format!("{} commits", state.directory.commits)])
            .with_facts(describe_writes(state.directory.writes))
            .with_activity(snapshot.map(|snapshot| format!("a snapshot has {} commits", snapshot.commits)));
        let peer = |(index, peer): (usize, &Peer)| {
            let trust = state.process.as_ref().map(|process| process.peers[index]);
            Lifeline::node(index + 1, "peer")
                .with_facts([format!("has stored {}", describe_position(peer.position))])
                .with_facts(describe_writes(peer.writes).map(|write| format!("has seen {write}")))
                .with_facts((trust == Some(Trust::Accepted)).then_some("accepts the node"))
        };
        let peers = state.peers.iter().enumerate().map(peer);
        [node].into_iter().chain(peers).collect()
    }

    fn messages(&self, last: &State, action: Action) -> Vec<elements::Event> {
        let node = Party::node(0);
        vec![match action {
            Action::Happen(_, event) => match event {
                Event::Write => node.note("commits a write"),
                Event::Start => node.note("restarts"),
                Event::FailedStart => node.note("opens its log, and fails to start"),
                Event::UnrecordedStart => node.note("restarts, but cannot persist its history"),
                Event::OlderRelease => node.note("restarts with an earlier release"),
                Event::Restore => node.note("is restored from the snapshot"),
                Event::LoseHistory => node.note("loses its history"),
                Event::PeerCrash => Party::node(1).note("crashes, and loses the stored position"),
            },
            Action::Snapshot => node.note("a snapshot is taken"),
            Action::Check(index) => Party::node(index + 1).sends(node, describe_position(last.peers[index].position)),
            Action::Report(index) => {
                node.sends(Party::node(index + 1), format!("report commit {}", last.directory.commits))
            }
        }]
    }
}
