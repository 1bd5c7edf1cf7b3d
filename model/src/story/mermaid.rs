//! Sequence diagrams in Mermaid notation, which many Markdown viewers render.
//!
//! Each message is an arrow, and each local event is a note. Steps have the same numbers as in the transcript. Requests
//! are solid lines, replies are dotted, and a lost reply ends in a cross.

use std::fmt;

use super::elements::{Event, Line, NoteScope, Party};

/// A sequence diagram. `Display` renders it as Mermaid text.
#[derive(Clone, Debug)]
pub struct Diagram {
    title: String,
    parties: Vec<(Party, String)>,
    events: Vec<Event>,
}

impl Diagram {
    /// Creates an empty diagram with these participants, from left to right.
    pub fn new(title: String, parties: Vec<(Party, String)>) -> Self {
        Diagram { title, parties, events: Vec::new() }
    }

    /// Adds the participants that the diagram does not have yet, such as a shard that a step has created.
    pub(crate) fn include(&mut self, mut parties: Vec<(Party, String)>) {
        parties.retain(|(party, _)| self.parties.iter().all(|(known, _)| known != party));
        self.parties.extend(parties);
    }

    /// Adds the events of a step, and labels the first one with the step's number.
    pub fn step(&mut self, number: usize, events: Vec<Event>) {
        let numbered = events.into_iter().enumerate().map(|(index, mut event)| {
            if index == 0 {
                let (Event::Message { text, .. } | Event::Note(_, text)) = &mut event;
                *text = format!("{number}. {text}");
            }
            event
        });
        self.events.extend(numbered);
    }

    /// Adds a final note that spans all participants.
    pub fn conclude(&mut self, text: String) {
        self.events.push(Event::Note(NoteScope::All, text));
    }

    pub(crate) fn title(&self) -> &str {
        &self.title
    }

    pub(crate) fn events(&self) -> &[Event] {
        &self.events
    }

    /// Returns the participants to draw. The one for delayed messages is omitted if there are no such messages.
    pub(crate) fn visible_parties(&self) -> impl Iterator<Item = &(Party, String)> {
        let is_delayed = |event: &Event| matches!(event, Event::Message { from: Party::UnderWay, .. });
        let any_delayed = self.events.iter().any(is_delayed);
        let is_visible = move |(party, _): &&(Party, String)| any_delayed || *party != Party::UnderWay;
        self.parties.iter().filter(is_visible)
    }

    fn note_span(&self, scope: NoteScope) -> String {
        let ends = (self.visible_parties().next(), self.visible_parties().last());
        match (scope, ends) {
            (NoteScope::One(party), _) => id(party),
            (NoteScope::All, (Some((first, _)), Some((last, _)))) => format!("{},{}", id(*first), id(*last)),
            (NoteScope::All, (None, _) | (_, None)) => String::new(),
        }
    }
}

impl fmt::Display for Diagram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "sequenceDiagram\n    title {}", escaped(&self.title))?;
        for (party, name) in self.visible_parties() {
            writeln!(f, "    participant {} as {}", id(*party), escaped(name))?;
        }
        for event in &self.events {
            match event {
                Event::Message { from, to, line, text } => {
                    writeln!(f, "    {}{}{}: {}", id(*from), arrow(*line), id(*to), escaped(text))?;
                }
                Event::Note(scope, text) => writeln!(f, "    Note over {}: {}", self.note_span(*scope), escaped(text))?,
            }
        }
        Ok(())
    }
}

fn id(party: Party) -> String {
    match party {
        Party::Client(client) => format!("client{client}"),
        Party::UnderWay => "underway".to_owned(),
        // A bare number could be mistaken for the number of a step.
        Party::Node(name) if name.is_ascii_digit() => format!("node{name}"),
        Party::Node(name) => name.to_string(),
    }
}

fn arrow(line: Line) -> &'static str {
    match line {
        Line::Request => "->>",
        Line::Reply => "-->>",
        Line::LostReply => "--x",
    }
}

/// Escapes the characters that Mermaid would parse as the end of a statement, a comment, an entity, a formula or a tag.
pub fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '#' | ';' | '%' | '$' | '&' | '<' | '>' | '"' | '\\' => {
                escaped += &format!("#{};", u32::from(character));
            }
            control if control.is_control() => escaped.push(' '),
            plain => escaped.push(plain),
        }
    }
    escaped
}
