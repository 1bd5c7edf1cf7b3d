//! The values that a register can have held during an interval.

use super::Span;

/// The writes and the reads of one register.
pub(super) struct Register<V> {
    /// The writes that may have taken effect.
    writes: Vec<(V, Span)>,
    /// The values that the register certainly held at some time during a span.
    facts: Vec<(V, Span)>,
}

impl<V> Default for Register<V> {
    fn default() -> Self {
        let (writes, facts) = (Vec::new(), Vec::new());
        Register { writes, facts }
    }
}

impl<V: Clone + PartialEq> Register<V> {
    /// Adds a write that may have taken effect, any number of times, during `span`.
    pub(super) fn may_write(&mut self, value: V, span: Span) {
        self.writes.push((value, span));
    }

    /// Adds an acknowledged write.
    pub(super) fn write(&mut self, value: V, span: Span) {
        self.read(value.clone(), span);
        self.may_write(value, span);
    }

    pub(super) fn read(&mut self, value: V, span: Span) {
        self.facts.push((value, span));
    }

    /// Whether a write that satisfies `accepts` can be the latest one at some time during `span`.
    pub(super) fn may_show(&self, span: Span, accepts: impl Fn(&V, Span) -> bool) -> bool {
        let is_replaced = |value: &V, written: Span| {
            let mut facts = self.facts.iter();
            facts.any(|(other, seen)| written.end < seen.start && seen.end < span.start && other != value)
        };
        let mut writes = self.writes.iter();
        writes.any(|(value, written)| {
            written.start < span.end && accepts(value, *written) && !is_replaced(value, *written)
        })
    }

    /// Whether the register can have held a value that satisfies `accepts` at some time during `span`.
    pub(super) fn may_hold(&self, span: Span, accepts: impl Fn(&V) -> bool) -> bool {
        self.may_show(span, |value, _| accepts(value))
    }
}
