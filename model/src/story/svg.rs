//! Sequence diagrams and state tables as SVG images, which any browser can display.
//!
//! Lifelines are vertical, and time runs downwards. Requests are solid arrows, replies are dashed, and a lost reply
//! ends in a cross. The final state, if given, appears below the diagram.

use std::fmt::{self, Display, Formatter};

use stateright::Path;

use super::elements::{Event, Line, NoteScope, Party, Table, wrap_words};
use super::mermaid::Diagram;
use super::walk::{Replayable, Walk, walk};

const COLUMN_PX: usize = 190;
const MARGIN_PX: usize = 20;
const LINE_PX: usize = 16;
/// A generous estimate of the width of a character.
const CHARACTER_PX: usize = 7;
const STYLE: &str = "text{font:12px sans-serif;fill:#222}.title{font-weight:bold}.party,.note,td{stroke:#999}\
    .party{fill:#e8eef7}.note{fill:#fff6d5}.cell{fill:#fff;stroke:#ccc}.head{fill:#e8eef7;stroke:#ccc}\
    .life{stroke:#bbb;stroke-dasharray:2 4}.ask,.answer,.lost{stroke:#333;fill:none}.answer,.lost{stroke-dasharray:5 3}";
/// The colours assume a white page, whereas the Explorer and some viewers have a dark one.
const BACKGROUND: &str = "<rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>";
const MARKERS: &str = "<defs><marker id=\"tip\" viewBox=\"0 0 8 8\" refX=\"8\" refY=\"4\" markerWidth=\"8\" \
    markerHeight=\"8\" orient=\"auto\"><path d=\"M0 0L8 4L0 8z\"/></marker><marker id=\"cross\" viewBox=\"0 0 8 8\" \
    refX=\"8\" refY=\"4\" markerWidth=\"9\" markerHeight=\"9\" orient=\"auto\"><path d=\"M0 0L8 8M8 0L0 8\" \
    stroke=\"#b00\" stroke-width=\"2\"/></marker></defs>";

/// A diagram with an optional state table below it. `Display` renders it as SVG.
#[derive(Clone, Debug)]
pub struct Picture<'a> {
    /// The sequence of events.
    pub diagram: &'a Diagram,
    /// The state after the last event.
    pub state: Option<&'a Table>,
}

impl<'a> Picture<'a> {
    /// Creates the picture of a replayed scenario and its final state.
    pub fn of<V>(walk: &'a Walk<V>) -> Self {
        Picture { diagram: &walk.diagram, state: Some(&walk.state) }
    }
}

impl Display for Picture<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut canvas = Canvas::new(self.diagram);
        canvas.heading(self.diagram.title());
        let top = canvas.y;
        let lifelines = canvas.parties();
        for event in self.diagram.events() {
            canvas.event(event);
        }
        let lines = lifelines.into_iter().map(|x| {
            let from = top + 2 * LINE_PX;
            let to = canvas.y;
            format!("<line class=\"life\" x1=\"{x}\" x2=\"{x}\" y1=\"{from}\" y2=\"{to}\"/>")
        });
        let lines: String = lines.collect();
        if let Some(state) = self.state {
            canvas.table(state);
        }
        let width = canvas.width;
        let height = canvas.y + MARGIN_PX;
        write!(
            f,
            "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" viewBox=\"0 0 {width} \
             {height}\"><style>{STYLE}</style>{MARKERS}{BACKGROUND}{lines}{}</svg>",
            canvas.markup
        )
    }
}

/// An SVG image that is being drawn from top to bottom.
struct Canvas {
    parties: Vec<(Party, String)>,
    markup: String,
    width: usize,
    /// The vertical position in pixels at which drawing continues.
    y: usize,
}

impl Canvas {
    fn new(diagram: &Diagram) -> Self {
        let parties: Vec<(Party, String)> = diagram.visible_parties().cloned().collect();
        Canvas { width: 2 * MARGIN_PX + parties.len() * COLUMN_PX, parties, markup: String::new(), y: MARGIN_PX }
    }

    fn heading(&mut self, title: &str) {
        for text_line in wrapped(title, self.width - 2 * MARGIN_PX) {
            self.text("title", "start", MARGIN_PX, self.y, &text_line);
            self.y += LINE_PX;
        }
    }

    /// Draws the participants, and returns the x coordinates of their lifelines.
    fn parties(&mut self) -> Vec<usize> {
        let names: Vec<String> = self.parties.iter().map(|(_, name)| name.clone()).collect();
        let centers: Vec<usize> = (0..names.len()).map(column_center).collect();
        let lines = names.iter().map(|name| wrapped(name, COLUMN_PX - 30).len()).max();
        let height = lines.unwrap_or(1) * LINE_PX + 8;
        for (name, x) in names.iter().zip(&centers) {
            self.text_box("party", (x - COLUMN_PX / 2 + 8, COLUMN_PX - 16, height), name);
        }
        self.y += height + 8;
        centers
    }

    fn event(&mut self, event: &Event) {
        match event {
            Event::Message { from, to, line, text } => {
                let from = self.lifeline_x(*from);
                let to = self.lifeline_x(*to);
                self.message(from, to, *line, text);
            }
            Event::Note(NoteScope::One(party), text) => {
                let x = self.lifeline_x(*party) - COLUMN_PX / 2 + 8;
                self.note(x, COLUMN_PX - 16, text);
            }
            Event::Note(NoteScope::All, text) => self.note(MARGIN_PX, self.width - 2 * MARGIN_PX, text),
        }
    }

    fn message(&mut self, from: usize, to: usize, line: Line, text: &str) {
        let (class, marker) = match line {
            Line::Request => ("ask", "tip"),
            Line::Reply => ("answer", "tip"),
            Line::LostReply => ("lost", "cross"),
        };
        let width = from.abs_diff(to).max(COLUMN_PX) - 10;
        for text_line in wrapped(text, width) {
            self.y += LINE_PX;
            self.text("label", "middle", from.midpoint(to), self.y, &text_line);
        }
        self.y += 5;
        let y = self.y;
        let path_data = if from == to {
            // A message from a node to itself, as when a node that copies a partition also queries its own replica.
            self.y += 10;
            format!("M{from} {y}h36v10h-36")
        } else {
            format!("M{from} {y}H{to}")
        };
        self.markup += &format!("<path class=\"{class}\" d=\"{path_data}\" marker-end=\"url(#{marker})\"/>");
        self.y += 5;
    }

    fn note(&mut self, x: usize, width: usize, text: &str) {
        self.y += 4;
        let height = wrapped(text, width - 14).len() * LINE_PX + 8;
        self.text_box("note", (x, width, height), text);
        self.y += height + 4;
    }

    fn table(&mut self, table: &Table) {
        let columns = table.head.len().max(1);
        let width = (self.width - 2 * MARGIN_PX) / columns;
        self.y += LINE_PX;
        for (class, row) in std::iter::once(("head", &table.head)).chain(table.rows.iter().map(|row| ("cell", row))) {
            let lines = row.iter().map(|cell| wrapped(cell, width - 14).len()).max();
            let height = lines.unwrap_or(1) * LINE_PX + 8;
            for (index, cell) in row.iter().enumerate() {
                self.text_box(class, (MARGIN_PX + index * width, width, height), cell);
            }
            self.y += height;
        }
        for line in &table.below {
            for text_line in wrapped(line, self.width - 2 * MARGIN_PX) {
                self.y += LINE_PX;
                self.text("label", "start", MARGIN_PX, self.y, &text_line);
            }
        }
    }

    /// Draws a box with text, whose top edge is at the current vertical position.
    fn text_box(&mut self, class: &str, (x, width, height): (usize, usize, usize), text: &str) {
        let top = self.y;
        self.markup +=
            &format!("<rect class=\"{class}\" x=\"{x}\" y=\"{top}\" width=\"{width}\" height=\"{height}\" rx=\"2\"/>");
        for (index, text_line) in wrapped(text, width - 14).into_iter().enumerate() {
            self.text("label", "middle", x + width / 2, top + (index + 1) * LINE_PX, &text_line);
        }
    }

    fn text(&mut self, class: &str, anchor: &str, x: usize, y: usize, text: &str) {
        let text = escaped(text);
        self.markup += &format!("<text class=\"{class}\" text-anchor=\"{anchor}\" x=\"{x}\" y=\"{y}\">{text}</text>");
    }

    /// Returns the x coordinate of a participant's lifeline.
    fn lifeline_x(&self, party: Party) -> usize {
        let index = self.parties.iter().position(|(other, _)| *other == party);
        column_center(index.unwrap_or_default())
    }
}

fn column_center(index: usize) -> usize {
    MARGIN_PX + index * COLUMN_PX + COLUMN_PX / 2
}

/// Wraps text into lines that fit the given width.
pub fn wrapped(text: &str, width_px: usize) -> Vec<String> {
    wrap_words(text, (width_px / CHARACTER_PX).max(8))
}

/// Escapes text for XML, and replaces control characters with spaces.
pub fn escaped(text: &str) -> String {
    let printable = text.chars().map(|character| if character.is_control() { ' ' } else { character });
    let printable: String = printable.collect();
    printable.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// Renders the path to a state as SVG, for the explorer.
pub fn picture<W: Replayable>(world: &W, path: Path<W::State, W::Action>) -> Option<String> {
    let start = path.clone().into_states().into_iter().next()?;
    let walk = walk(world, String::new(), start, &path.into_actions()).ok()?;
    Some(Picture::of(&walk).to_string())
}
