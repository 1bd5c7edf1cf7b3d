//! One row on one replica, whose corrupt body is restored and whose tombstone is purged.
//!
//! | Letter | Actor |
//! |---|---|
//! | `W` | Writes an object. All writers share an operation ID, like the retries of one request. |
//! | `D` | Deletes the object. |
//! | `P` | Obtains a promise, and then fails. |
//! | `C` | Corrupts the inline body. |
//! | `O` | Offers any value that was ever written, with or without its body. |
//! | `G` | Settles the row if it needs that, and otherwise purges it. |

use trellis_spec::register::corrupt::restores;
use trellis_spec::register::{Accepted, Cell, Content, OpId, Purpose, Request};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::{is_unsettled, tombstone_ballot, watermark_after_purge};

use super::{Action, Findings, System};
use crate::operations::value::{Body, OpIndex, RowValue};
use crate::worlds::rules::MutantRules;

const RESTORES_OWN_BODY: &str = "a corrupt body is restored only from the same value";
const KEEPS_PROMISE: &str = "a purge loses no promise";
const IS_COLLECTABLE: &str = "a row without an object is either purged or settled";
const RESTORED: &str = "a body is restored";
const SETTLED: &str = "a row is settled";

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Replica {
    cell: Cell<RowValue>,
    watermark: Stamp,
    /// The objects that were written, oldest first.
    history: Vec<Accepted<RowValue>>,
    is_done: Vec<bool>,
}

impl Replica {
    fn next_ballot(&self) -> Stamp {
        Stamp::new(self.cell.promised.max(self.watermark).time + 1, 0)
    }

    fn serve(&mut self, request: &Request<RowValue>) {
        if let Some(cell) = self.cell.serve::<MutantRules>(self.watermark, request).changed {
            self.cell = cell;
        }
    }

    fn write(&mut self, content: Content<RowValue>) {
        let ballot = self.next_ballot();
        let op = OpId::default();
        let base = None;
        let value = Accepted { ballot, op, base, content };
        self.history.extend(value.content.live().map(|_| value.clone()));
        self.serve(&Request::Write(value));
    }

    fn purged_watermark(&self) -> Option<Stamp> {
        watermark_after_purge::<_, MutantRules>(&self.cell, self.watermark, tombstone_ballot(&self.cell)?)
    }
}

impl System for Replica {
    const INVARIANTS: &[&str] = &[RESTORES_OWN_BODY, KEEPS_PROMISE, IS_COLLECTABLE];
    const WITNESSES: &[&str] = &[RESTORED, SETTLED];

    fn new(_: &str, actors: usize) -> Self {
        Replica { cell: Cell::default(), watermark: Stamp::ZERO, history: Vec::new(), is_done: vec![false; actors] }
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'C' => ("disk", 1),
            'O' => ("repair", 4),
            'G' => ("collector", 2),
            _ => ("coordinator", 1),
        }
    }

    fn step(
        &mut self,
        letter: char,
        Action { actor, choice }: Action,
        findings: &mut Findings,
    ) -> Option<&'static str> {
        let is_repeatable = matches!(letter, 'O' | 'G');
        if std::mem::replace(&mut self.is_done[actor], !is_repeatable) {
            return None;
        }
        let description = match (letter, choice) {
            ('W', _) => {
                self.write(Content::Value(RowValue::Object(OpIndex(actor as u8), Body::Here)));
                "write an object"
            }
            ('D', _) => {
                self.write(Content::Tombstone);
                "delete the object"
            }
            ('P', _) => {
                let ballot = self.next_ballot();
                let purpose = Purpose::Propose;
                self.serve(&Request::Prepare { ballot, purpose });
                "obtain a promise"
            }
            ('C', _) => {
                self.cell.accepted = Some(self.cell.accepted.as_ref()?.head());
                "corrupt the body"
            }
            ('O', _) => {
                let value = self.history.get(choice / 2)?;
                let offered = if choice.is_multiple_of(2) { value.clone() } else { value.head() };
                let stored = self.cell.accepted.as_mut();
                let stored = stored.filter(|stored| !stored.content.is_whole() && restores(stored, &offered))?;
                stored.content = offered.content;
                findings.require(RESTORES_OWN_BODY, self.history.last() == Some(&*stored));
                findings.witness(RESTORED, true);
                "restore the body"
            }
            (_, 0) => {
                is_unsettled(&self.cell).then(|| self.write(Content::Tombstone))?;
                findings.witness(SETTLED, true);
                "settle the row"
            }
            _ => {
                self.watermark = self.purged_watermark()?;
                findings.require(KEEPS_PROMISE, self.watermark >= std::mem::take(&mut self.cell).promised);
                "purge the tombstone"
            }
        };
        let has_object = (self.cell.accepted.as_ref()).is_some_and(|value| value.content.live().is_some());
        let is_collectable = is_unsettled(&self.cell) || self.purged_watermark().is_some();
        findings.require(IS_COLLECTABLE, has_object || is_collectable || self.cell == Cell::default());
        Some(description)
    }

    fn facts(&self) -> Vec<String> {
        let content = match self.cell.accepted.as_ref().map(|value| &value.content) {
            None => "no value",
            Some(Content::Tombstone) => "a tombstone",
            Some(content) if content.is_whole() => "an object",
            Some(Content::Value(_)) => "an object without its body",
        };
        vec![
            format!("{content} at {}", self.cell.ballot().time),
            format!("promise {}", self.cell.promised.time),
            format!("purge watermark {}", self.watermark.time),
        ]
    }
}
