//! How each kind of [attempt](crate::register::Attempt) is recorded in a [trace](super).
//!
//! `kind` returns the arguments from which a replay recreates the attempt. `intern` replaces a row with a reference
//! into the record's [`Values`].

use super::{AttemptKind, Guarded, Outcome, Traced, ValueRef, Values, values};
use crate::block::{Finding, Inquiry, InquirySubject};
use crate::flaw::Rules;
use crate::register::{
    Change, Conditional, ConditionalOutcome, Once, OnceOutcome, Read, ReadOutcome, Settle, SettleOutcome, Write,
    WriteOutcome,
};
use crate::row::Row;

impl<R: Rules> Traced for Read<Row, R> {
    fn kind(&self, _: &mut Values) -> AttemptKind {
        AttemptKind::Read { fetch: self.fetch }
    }

    fn outcome<F: FnMut(&Row) -> ValueRef>(outcome: &ReadOutcome<Row>, intern: &mut F) -> Outcome {
        Outcome::Read(match outcome {
            ReadOutcome::Found(found) => {
                ReadOutcome::Found(found.as_ref().map(|found| values::accepted(found, intern)))
            }
            ReadOutcome::Gated => ReadOutcome::Gated,
            ReadOutcome::NoQuorum => ReadOutcome::NoQuorum,
        })
    }
}

impl<R: Rules> Traced for Write<Row, R> {
    fn kind(&self, values: &mut Values) -> AttemptKind {
        AttemptKind::Write {
            mode: self.mode,
            op: self.op,
            content: values::content(&self.content, &mut |row| values.intern(row)),
            until: self.until,
        }
    }

    fn outcome<F: FnMut(&Row) -> ValueRef>(outcome: &WriteOutcome, _: &mut F) -> Outcome {
        Outcome::Write(*outcome)
    }
}

impl<R: Rules> Traced for Once<Row, R> {
    fn kind(&self, values: &mut Values) -> AttemptKind {
        AttemptKind::Once {
            route: self.first_route.clone(),
            op: self.value.op,
            content: values::content(&self.value.content, &mut |row| values.intern(row)),
            until: self.until,
        }
    }

    fn outcome<F: FnMut(&Row) -> ValueRef>(outcome: &OnceOutcome, _: &mut F) -> Outcome {
        Outcome::Once(*outcome)
    }
}

impl<R: Rules> Traced for Settle<Row, R> {
    /// Only a standalone attempt is recorded this way, so its rounds are numbered from one.
    fn kind(&self, _: &mut Values) -> AttemptKind {
        AttemptKind::Settle
    }

    fn outcome<F: FnMut(&Row) -> ValueRef>(outcome: &SettleOutcome<Row>, intern: &mut F) -> Outcome {
        Outcome::Settle(match outcome {
            SettleOutcome::Settled(value) => SettleOutcome::Settled(values::accepted(value, intern)),
            SettleOutcome::Gated => SettleOutcome::Gated,
            SettleOutcome::NoQuorum => SettleOutcome::NoQuorum,
        })
    }
}

impl<C: Change<Row> + Guarded, R: Rules> Traced for Conditional<Row, C, R> {
    fn kind(&self, values: &mut Values) -> AttemptKind {
        let mut intern = |row: &Row| values.intern(row);
        let swap = self.change.swap();
        AttemptKind::Conditional {
            op: self.op,
            swap: swap.map(|swap| (swap.guard.clone(), values::content(&swap.content, &mut intern))),
            until: self.until,
        }
    }

    fn outcome<F: FnMut(&Row) -> ValueRef>(outcome: &ConditionalOutcome<Row>, intern: &mut F) -> Outcome {
        Outcome::Conditional(values::conditional(outcome, intern))
    }
}

impl<R: Rules> Traced for Inquiry<Row, R> {
    fn kind(&self, _: &mut Values) -> AttemptKind {
        let InquirySubject { owner, version, until } = self.subject.clone();
        AttemptKind::Inquiry { owner, version, until, is_attempt: self.is_attempt }
    }

    fn outcome<F: FnMut(&Row) -> ValueRef>(outcome: &Finding<Row>, intern: &mut F) -> Outcome {
        match outcome {
            Finding::Dead(_) => Outcome::Dead,
            Finding::Alive(value) => Outcome::Alive(values::accepted(value, intern)),
            Finding::NoQuorum => Outcome::Undetermined,
        }
    }
}
