//! The values that a register, here one variable such as the tags of a version, can have held during an interval.

use super::Span;

/// The writes and the reads of one register.
pub(super) struct Register<V> {
    /// The writes that may have taken effect.
    writes: Vec<(V, Span)>,
    /// The values that the register certainly held at some time during a span.
    observations: Vec<(V, Span)>,
}

impl<V> Default for Register<V> {
    fn default() -> Self {
        let writes = Vec::new();
        let observations = Vec::new();
        Register { writes, observations }
    }
}

impl<V: Clone + PartialEq> Register<V> {
    /// Adds a write that may have taken effect during `span`.
    pub(super) fn may_write(&mut self, value: V, span: Span) {
        self.writes.push((value, span));
    }

    /// Adds an acknowledged write.
    pub(super) fn write(&mut self, value: V, span: Span) {
        self.read(value.clone(), span);
        self.may_write(value, span);
    }

    pub(super) fn read(&mut self, value: V, span: Span) {
        self.observations.push((value, span));
    }

    /// Whether a write that satisfies `accepts` can be the latest one at some time during `span`.
    pub(super) fn may_show(&self, span: Span, accepts: impl Fn(&V, Span) -> bool) -> bool {
        let is_replaced = |value: &V, written_during: Span| {
            let mut observations = self.observations.iter();
            observations.any(|(other, observed_during)| {
                written_during.end < observed_during.start && observed_during.end < span.start && other != value
            })
        };
        let mut writes = self.writes.iter();
        writes.any(|(value, written_during)| {
            written_during.start < span.end && accepts(value, *written_during) && !is_replaced(value, *written_during)
        })
    }

    /// Whether a value that has only one write was observed, and then another value, both before `span`.
    pub(super) fn has_returned(&self, value: &V, span: Span) -> bool {
        let writes = self.writes.iter().filter(|(written, _)| written == value);
        let sightings = self.observations.iter().filter(|(observed, _)| observed == value);
        let Some(written_by) = sightings.map(|(_, during)| during.end).min() else {
            return false;
        };
        let mut others = self.observations.iter().filter(|(observed, _)| observed != value);
        writes.count() == 1 && others.any(|(_, during)| written_by < during.start && during.end < span.start)
    }

    /// Whether the register can have held a value that satisfies `accepts` at some time during `span`.
    pub(super) fn may_hold(&self, span: Span, accepts: impl Fn(&V) -> bool) -> bool {
        self.may_show(span, |value, _| accepts(value))
    }
}
