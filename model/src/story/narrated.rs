//! Transcripts, diagrams and state tables for a world that describes only its participants and its messages.
//!
//! A new world gets `replay` and `explore` by implementing [`Narrated`], and by an entry in `parts/erased.rs`. The
//! explorer does not sort the replicas of rows and blocks, so it shows more states than `check` counts.

use std::fmt::{self, Display, Write as _};

use stateright::Model;

use super::elements::{Event, Line, Names, NoteScope, Party, Table};
use super::walk::{Replayable, is_enabled, violated_properties};

/// A world that describes its participants and messages. Every such world is [`Replayable`].
pub trait Narrated: Model<Action: Copy + PartialEq, State: Clone + PartialEq> + Sized {
    /// Describes the participants in a state, from left to right. Entries for the same party are merged.
    fn lifelines(&self, state: &Self::State) -> Vec<Lifeline>;

    /// Returns the messages of a step, or a note if it has none. Notes about new facts are added automatically.
    fn messages(&self, last: &Self::State, action: Self::Action) -> Vec<Event>;

    /// Returns the lines below the state table, such as the details of a violation.
    fn remarks(&self, _: &Self::State) -> Vec<String> {
        Vec::new()
    }

    /// Returns whether a step can be taken. A world overrides this if its random walks take steps that
    /// [`Model::actions`] omits as redundant.
    fn allows(&self, state: &Self::State, action: Self::Action) -> bool {
        is_enabled(self, state, action)
    }

    /// Returns the initial state with this index. A world overrides this if its random walks start from more states
    /// than [`Model::init_states`] returns.
    fn nth_start(&self, index: usize) -> Option<Self::State> {
        self.init_states().into_iter().nth(index)
    }
}

/// A participant of a diagram, and its part of a state.
#[derive(Clone, Debug)]
pub struct Lifeline {
    party: Party,
    name: String,
    operations: Vec<String>,
    facts: Vec<String>,
    activity: Vec<String>,
}

/// Whether a state satisfies every invariant of its world.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validity {
    /// Every invariant holds.
    Valid,
    /// An invariant is violated.
    Invalid,
}

impl Lifeline {
    /// A participant with a short name.
    pub fn new(party: Party, name: impl Into<String>) -> Self {
        Lifeline { party, name: name.into(), operations: Vec::new(), facts: Vec::new(), activity: Vec::new() }
    }

    /// The client with this index, which runs the operation with this label.
    pub fn client(index: usize, operation: String) -> Self {
        Lifeline { operations: vec![operation], ..Lifeline::new(Party::client(index), format!("client {index}")) }
    }

    /// The node with this index, whose name is the noun followed by a letter.
    pub fn node(index: usize, noun: &str) -> Self {
        Lifeline::new(Party::node(index), format!("{noun} {}", letter(index)))
    }

    /// The participant that stands for the senders of delayed requests, whose replies no coordinator awaits any more.
    /// `count` is the number of such requests that can still arrive.
    pub fn late_requests(count: usize) -> Self {
        let activity = (count > 0).then(|| format!("{count} in flight"));
        Lifeline::new(Party::UnderWay, "late requests").with_activity(activity)
    }

    /// Adds stored values or results. The diagram has a note for each fact in the step in which it first holds.
    pub fn with_facts<T: Into<String>>(mut self, facts: impl IntoIterator<Item = T>) -> Self {
        self.facts.extend(facts.into_iter().map(Into::into));
        self
    }

    /// Adds work in progress, which appears only in the state table.
    pub fn with_activity(mut self, activity: Option<String>) -> Self {
        self.activity.extend(activity);
        self
    }

    fn label(&self) -> String {
        if self.operations.is_empty() {
            self.name.clone()
        } else {
            format!("{} ({})", self.name, self.operations.join(", "))
        }
    }
}

/// The letter that names the node with this index.
pub fn letter(index: usize) -> char {
    char::from(b'A' + index as u8)
}

impl Party {
    /// The client with this index.
    pub fn client(index: usize) -> Self {
        Party::Client(index as u8)
    }

    /// The node with this index.
    pub fn node(index: usize) -> Self {
        Party::Node(letter(index))
    }

    /// A request from this participant.
    pub fn sends(self, to: Party, text: impl Into<String>) -> Event {
        self.message(to, Line::Request, text.into())
    }

    /// A reply from this participant, which is either received or lost.
    pub fn replies(self, to: Party, text: impl Into<String>, is_received: bool) -> Event {
        let line = if is_received { Line::Reply } else { Line::LostReply };
        self.message(to, line, text.into())
    }

    /// A local event of this participant.
    pub fn note(self, text: impl Into<String>) -> Event {
        Event::Note(NoteScope::One(self), text.into())
    }

    fn message(self, to: Party, line: Line, text: String) -> Event {
        Event::Message { from: self, to, line, text }
    }
}

impl Display for Validity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Validity::Valid => "no violation",
            Validity::Invalid => "invalid state",
        })
    }
}

impl<W: Narrated> Replayable for W {
    type Verdict = Validity;

    /// Nodes are never reordered, so the lifelines determine their names.
    fn names(&self) -> Names {
        Names::letters(0)
    }

    fn parties(&self, first: &W::State) -> Vec<(Party, String)> {
        let lifelines = merged_lifelines(self, first).into_iter();
        lifelines.map(|lifeline| (lifeline.party, lifeline.label())).collect()
    }

    fn events(&self, last: &W::State, action: W::Action, _: &Names) -> Vec<Event> {
        let mut events = self.messages(last, action);
        let changes = new_facts(self, last, &successor(self, last, action));
        events.extend(changes.into_iter().map(|(lifeline, facts)| lifeline.party.note(facts)));
        events
    }

    fn step(&self, last: &W::State, action: W::Action, names: &Names) -> (String, W::State, Names) {
        let next = successor(self, last, action);
        let lifelines = merged_lifelines(self, &next);
        let messages = self.messages(last, action);
        let sentences: Vec<String> = messages.iter().map(|event| sentence(event, &lifelines)).collect();
        let mut text = sentences.join("; ");
        for (lifeline, facts) in new_facts(self, last, &next) {
            // Writing to a string cannot fail.
            let _ = write!(text, "\n       {}: {facts}", lifeline.name);
        }
        (text, next, names.clone())
    }

    fn table(&self, state: &W::State, _: &Names) -> Table {
        let row = |lifeline: Lifeline| {
            let text = [&lifeline.facts[..], &lifeline.activity[..]].concat().join("; ");
            (lifeline.party != Party::UnderWay || !text.is_empty()).then(|| vec![lifeline.label(), text])
        };
        Table {
            head: vec!["participant".to_owned(), "state".to_owned()],
            rows: merged_lifelines(self, state).into_iter().filter_map(row).collect(),
            below: self.remarks(state),
        }
    }

    fn verdict(&self, state: &W::State) -> Validity {
        if violated_properties(self, state).is_empty() { Validity::Valid } else { Validity::Invalid }
    }

    fn is_possible(&self, state: &W::State, step: W::Action) -> bool {
        self.allows(state, step)
    }

    fn start_state(&self, index: usize) -> Option<W::State> {
        self.nth_start(index)
    }
}

/// The state after a step. A random walk can take a step that changes nothing.
fn successor<W: Narrated>(world: &W, last: &W::State, action: W::Action) -> W::State {
    world.next_state(last, action).unwrap_or_else(|| last.clone())
}

fn merged_lifelines<W: Narrated>(world: &W, state: &W::State) -> Vec<Lifeline> {
    let mut merged: Vec<Lifeline> = Vec::new();
    for lifeline in world.lifelines(state) {
        match merged.iter_mut().find(|other| other.party == lifeline.party) {
            Some(other) => {
                other.operations.extend(lifeline.operations);
                other.facts.extend(lifeline.facts);
                other.activity.extend(lifeline.activity);
            }
            None => merged.push(lifeline),
        }
    }
    merged
}

/// The participants that have new facts in `next`, each with those facts.
fn new_facts<W: Narrated>(world: &W, last: &W::State, next: &W::State) -> Vec<(Lifeline, String)> {
    let earlier = merged_lifelines(world, last);
    let changes = |mut lifeline: Lifeline| {
        let before = earlier.iter().find(|before| before.party == lifeline.party);
        (lifeline.facts).retain(|fact| before.is_none_or(|before| !before.facts.contains(fact)));
        let facts = lifeline.facts.join("; ");
        (!facts.is_empty()).then_some((lifeline, facts))
    };
    merged_lifelines(world, next).into_iter().filter_map(changes).collect()
}

/// Describes an event for the transcript.
fn sentence(event: &Event, lifelines: &[Lifeline]) -> String {
    let name = |party: &Party| {
        let lifeline = lifelines.iter().find(|lifeline| lifeline.party == *party);
        lifeline.map_or("", |lifeline| lifeline.name.as_str())
    };
    match event {
        Event::Message { from, to, line, text } => match line {
            Line::Request => format!("{} to {}: {text}", name(from), name(to)),
            Line::Reply => format!("{} replies: {text}", name(from)),
            Line::LostReply => format!("{} replies: {text} (lost)", name(from)),
        },
        Event::Note(NoteScope::One(party), text) => format!("{}: {text}", name(party)),
        Event::Note(NoteScope::All, text) => text.clone(),
    }
}
