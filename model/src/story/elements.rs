//! The elements from which transcripts and diagrams are built: node names, events and state tables.
//!
//! A *column* is the position of a replica in a state.

use std::fmt::{self, Display};

/// The width of a terminal line, in characters.
const WIDTH: usize = 125;

/// The name of the replica in each column of a state. Symmetry reduction sorts the columns after each step, and the
/// names move with them.
#[derive(Clone, Debug)]
pub struct Names(Vec<char>);

impl Names {
    /// Names the replicas A, B, C, … in column order.
    pub fn letters(replicas: u8) -> Self {
        Names(('A'..).take(replicas.into()).collect())
    }

    /// Names the nodes 0, 1, 2, …, for worlds whose messages refer to nodes by number.
    pub fn numbers(nodes: u8) -> Self {
        Names(('0'..).take(nodes.into()).collect())
    }

    /// The name of the replica in this column.
    pub fn of(&self, column: u8) -> char {
        self.0.get(usize::from(column)).copied().unwrap_or('?')
    }

    /// Returns the names in the order that results from sorting the columns in `columns`.
    pub fn sorted<T: Ord>(&self, columns: &[T]) -> Self {
        let mut order: Vec<usize> = (0..columns.len()).collect();
        order.sort_by(|left, right| columns[*left].cmp(&columns[*right]));
        Names(order.into_iter().map(|column| self.0[column]).collect())
    }

    /// Returns the column indices, ordered by name.
    pub fn by_name(&self) -> Vec<u8> {
        let mut columns: Vec<u8> = (0..self.0.len() as u8).collect();
        columns.sort_by_key(|column| self.of(*column));
        columns
    }
}

/// A participant in a sequence diagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
    /// A client, with the coordinator of its operations.
    Client(u8),
    /// The source of delayed requests whose replies no coordinator awaits. The state no longer records their sender.
    UnderWay,
    /// A replica. It also stands for the coordinator that copies a partition to it for a new layout.
    Node(char),
}

/// How a message is drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Line {
    /// A request.
    Request,
    /// A reply.
    Reply,
    /// A reply that is lost.
    LostReply,
}

/// The participants that a note spans.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoteScope {
    /// One participant.
    One(Party),
    /// All participants.
    All,
}

/// An element of a sequence diagram. A step produces any number of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A message that arrives, or is lost.
    Message {
        /// The sender.
        from: Party,
        /// The recipient.
        to: Party,
        /// The kind of arrow.
        line: Line,
        /// The label.
        text: String,
    },
    /// A local event, such as a crash or the end of an operation.
    Note(NoteScope, String),
}

/// A human-readable description of a state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    /// The column headings.
    pub head: Vec<String>,
    /// One row per node, ordered by name. Each has as many cells as there are headings.
    pub rows: Vec<Vec<String>>,
    /// The lines below the table: messages in flight, the progress of operations, and the verdict.
    pub below: Vec<String>,
}

/// Fits each column to its content. If a line would be too long, the widest columns are wrapped.
impl Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SEPARATOR: &str = " | ";
        let lines = || std::iter::once(&self.head).chain(&self.rows);
        let widths = (0..self.head.len()).map(|column| lines().map(|line| line[column].chars().count()).max());
        let mut widths: Vec<usize> = widths.map(Option::unwrap_or_default).collect();
        while widths.iter().map(|width| width + SEPARATOR.len()).sum::<usize>() > WIDTH + SEPARATOR.len() {
            let Some(widest) = widths.iter_mut().max().filter(|widest| **widest > 0) else {
                break;
            };
            *widest -= 1;
        }
        for line in lines() {
            let cells: Vec<Vec<String>> =
                line.iter().zip(&widths).map(|(cell, width)| wrap_words(cell, *width)).collect();
            for line_index in 0..cells.iter().map(Vec::len).max().unwrap_or_default() {
                let fragments = cells.iter().zip(&widths).map(|(cell, width)| {
                    let fragment = cell.get(line_index).map_or("", String::as_str);
                    format!("{fragment:<width$}")
                });
                writeln!(f, "{}", fragments.collect::<Vec<_>>().join(SEPARATOR).trim_end())?;
            }
        }
        f.write_str(&self.below.join("\n"))
    }
}

/// Wraps text into lines of at most `max_chars` characters. A longer word gets its own line.
pub(crate) fn wrap_words(text: &str, max_chars: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= max_chars => {
                line.push(' ');
                line.push_str(word);
            }
            Some(_) | None => lines.push(word.to_owned()),
        }
    }
    lines
}
