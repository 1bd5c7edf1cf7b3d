//! A log of operations, for protocols in which a single node orders them.
//!
//! The papers call it the *history*. Each entry includes the outcome for its client. A register would need only the
//! last value and the length of the log. The rest is kept so that another node can respond to the clients of a failed
//! one.

use std::fmt::{self, Debug, Formatter};

use crate::operations::coordinator::Outcome;
use crate::operations::value::OpIndex;
use crate::workbench::Request;

/// An operation in the log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Record {
    /// The operation's index.
    pub op: OpIndex,
    /// The register's value after the operation.
    pub value: Option<OpIndex>,
    /// The result for the client.
    pub outcome: Outcome,
}

impl Debug for Record {
    /// Uses the notation of transcripts, which omits the outcome of a successful write.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.op.fmt(f)?;
        if self.outcome != Outcome::Wrote {
            write!(f, " {:?}", self.outcome)?;
        }
        Ok(())
    }
}

/// A sequence of operations.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Log(Vec<Record>);

impl Debug for Log {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Log {
    /// The register's current value.
    pub fn value(&self) -> Option<OpIndex> {
        self.value_at(self.len())
    }

    /// The register's value after the first `length` operations.
    pub fn value_at(&self, length: usize) -> Option<OpIndex> {
        let last = length.checked_sub(1)?;
        self.0.get(last)?.value
    }

    /// Applies a request to the current value, and appends and returns its record.
    pub fn append(&mut self, request: Request) -> Record {
        let (value, outcome) = request.apply(self.value());
        let op = request.op;
        let record = Record { op, value, outcome };
        self.push(record.clone());
        record
    }

    /// Appends a record that another node has ordered.
    pub fn push(&mut self, record: Record) {
        self.0.push(record);
    }

    /// The number of operations.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the log has no operations.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The records from `position` onwards, with their positions.
    pub fn records_from(&self, position: usize) -> impl Iterator<Item = (usize, &Record)> {
        self.0.iter().enumerate().skip(position)
    }

    /// Whether `shorter` is a prefix of this log.
    pub fn extends(&self, shorter: &Log) -> bool {
        self.0.starts_with(&shorter.0)
    }
}
