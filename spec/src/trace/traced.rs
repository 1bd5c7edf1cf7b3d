//! How each kind of attempt is recorded.

use super::{AttemptKind, Guarded, Outcome, Traced, ValueRef, Values, values};
use crate::block::{Finding, Inquiry, InquirySubject};
use crate::flaw::Rules;
use crate::register::{
    Change, Conditional, ConditionalOutcome, Read, ReadOutcome, Settle, SettleOutcome, Write, WriteOutcome,
};
use crate::row::Row;

impl<R: Rules> Traced for Read<Row, R> {
    fn made(&self, _: &mut Values) -> AttemptKind {
        AttemptKind::Read { fetch: self.fetch }
    }

    fn outcome<F: FnMut(&Row) -> ValueRef>(outcome: &ReadOutcome<Row>, mention: &mut F) -> Outcome {
        Outcome::Read(match outcome {
            ReadOutcome::Found(found) => {
                ReadOutcome::Found(found.as_ref().map(|found| values::accepted(found, mention)))
            }
            ReadOutcome::Gated => ReadOutcome::Gated,
            ReadOutcome::Unreached => ReadOutcome::Unreached,
        })
    }
}

impl<R: Rules> Traced for Write<Row, R> {
    fn made(&self, values: &mut Values) -> AttemptKind {
        AttemptKind::Write {
            mode: self.mode,
            op: self.op,
            content: values::content(&self.content, &mut |row| values.mention(row)),
            until: self.until,
        }
    }

    fn outcome<F: FnMut(&Row) -> ValueRef>(outcome: &WriteOutcome, _: &mut F) -> Outcome {
        Outcome::Write(*outcome)
    }
}

impl<R: Rules> Traced for Settle<Row, R> {
    /// Only a standalone attempt is recorded this way, so its rounds are numbered from one.
    fn made(&self, _: &mut Values) -> AttemptKind {
        AttemptKind::Settle
    }

    fn outcome<F: FnMut(&Row) -> ValueRef>(outcome: &SettleOutcome<Row>, mention: &mut F) -> Outcome {
        Outcome::Settle(match outcome {
            SettleOutcome::Settled(value) => SettleOutcome::Settled(values::accepted(value, mention)),
            SettleOutcome::Gated => SettleOutcome::Gated,
            SettleOutcome::Unreached => SettleOutcome::Unreached,
        })
    }
}

impl<C: Change<Row> + Guarded, R: Rules> Traced for Conditional<Row, C, R> {
    fn made(&self, values: &mut Values) -> AttemptKind {
        let mut mention = |row: &Row| values.mention(row);
        let swap = self.change.swap();
        AttemptKind::Conditional {
            op: self.op,
            swap: swap.map(|swap| (swap.guard.clone(), values::content(&swap.content, &mut mention))),
            until: self.until,
        }
    }

    fn outcome<F: FnMut(&Row) -> ValueRef>(outcome: &ConditionalOutcome<Row>, mention: &mut F) -> Outcome {
        Outcome::Conditional(values::conditional(outcome, mention))
    }
}

impl<R: Rules> Traced for Inquiry<Row, R> {
    fn made(&self, _: &mut Values) -> AttemptKind {
        let InquirySubject { owner, version, until } = self.subject.clone();
        AttemptKind::Inquiry { owner, version, until }
    }

    fn outcome<F: FnMut(&Row) -> ValueRef>(outcome: &Finding<Row>, mention: &mut F) -> Outcome {
        match outcome {
            Finding::Dead(_) => Outcome::Dead,
            Finding::Alive(value) => Outcome::Alive(values::accepted(value, mention)),
            Finding::Unreached => Outcome::Untold,
        }
    }
}
