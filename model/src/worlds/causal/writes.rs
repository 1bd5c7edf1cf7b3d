//! The values that the writes of a script send, and the cancellation of a write that replicas have rejected.
//!
//! [`causal`](crate::worlds::causal) defines *item*, *dot*, *token* and *vector*.

use trellis_spec::causal::{Dot, Token, Value};

use super::history::{Writes, lines};
use super::script::{Kind, Line};
use super::{Bytes, CausalWorld, State};
use crate::worlds::rules::MutantRules;

/// The content of the writes that are equal to each other.
const SHARED_CONTENT: Bytes = [u8::MAX];

impl CausalWorld {
    /// The content that a line writes, or `None` for a tombstone.
    pub(super) fn content(&self, op: usize) -> Option<Bytes> {
        let line = &self.script[op];
        let content = if line.has_shared_content() { SHARED_CONTENT } else { [op as u8] };
        (line.kind != Kind::Delete).then_some(content)
    }

    fn dot(&self, op: usize) -> Dot {
        self.dots[op].expect("every write has a dot")
    }

    /// Starts a write whose client has read the writes `seen` and sends their token, and returns its value.
    pub(super) fn start_write(&self, state: &mut State, op: usize, mut token: Token, mut seen: Writes) -> Value<Bytes> {
        let value = |op: usize, token: &Token| Value::new(self.dot(op), token, self.content(op), op as u64);
        let line = &self.script[op];
        if line.has_shared_content() {
            let last_read = state.clients[line.client].reads[line.key].1;
            let values: Vec<_> = lines(last_read).map(|op| value(op, &Token::default())).collect();
            token = token.with_equal_values::<_, MutantRules>(&values, Some(&SHARED_CONTENT));
            seen |= last_read & self.writes(Line::has_shared_content);
        }
        state.history.start_write(op, seen);
        value(op, &token)
    }

    /// Starts the cancellation of a write, and returns its value. The guarantees exempt the write only if no replica
    /// has received it.
    pub(super) fn start_cancellation(&self, state: &mut State, op: usize) -> Value<Bytes> {
        let dot = self.dot(op);
        if !(state.nodes.iter()).any(|node| node.replica.vector().contains(dot)) {
            state.history.cancelled |= 1 << op;
        }
        Value::cancellation(dot)
    }
}
