//! The requests that the clients of a [scenario](super) send.

use std::sync::Arc;

use bytes::Bytes;
use trellis_locks::Mutex;
use trellis_model::operations::script::Kind;
use trellis_model::operations::value::{Condition as Guard, OpIndex};
use trellis_model::worlds::blocks::Program;

use super::Replay;
use crate::clock::Clock;
use crate::history::Condition;
use crate::s3client::{PART_MIN_BYTES, Session, etag_of};

/// The prefix of all object keys in the scenario.
pub(super) const PREFIX: &str = "object-";
/// The key of the object that is copied.
pub(super) const SOURCE: &str = "source";
/// The size of the first block, which the objects of a block scenario share.
pub(super) const BLOCK_BYTES: usize = 1 << 20;

/// The proposals that were reported as elected, each with its layout version and operation.
#[derive(Clone, Debug, Default)]
pub(super) struct Candidates(Arc<Mutex<Vec<(u64, OpIndex)>>>);

impl Candidates {
    fn record_election(&self, version: u64, op: OpIndex) {
        let mut elected = self.0.lock();
        elected.push((version, op));
    }

    /// Describes two proposals that were elected under the same version, if there are any.
    pub(super) fn contradiction(&self) -> Option<String> {
        let mut elected = self.0.lock().clone();
        elected.sort_unstable();
        let pair = elected.windows(2).find(|pair| pair[0].0 == pair[1].0)?;
        Some(format!("#{} and #{} were both elected as layout {}", pair[0].1.0, pair[1].1.0, pair[0].0))
    }
}

impl Replay<'_> {
    /// Sends the request of an operation, unless it has already been sent.
    pub(super) fn start(&mut self, op: OpIndex) {
        let Some(session) = self.sessions.get_mut(usize::from(op.0)).and_then(Option::take) else {
            return;
        };
        let operation = self.plan.ops[usize::from(op.0)];
        let key = format!("{PREFIX}{:02}", operation.key.0);
        self.last_start = Clock::start();
        match &self.plan.block {
            // The last operation, after those of the clients, is the garbage collector. It needs no request, because
            // each node runs its own.
            Some(scenario) => {
                if let Some(program) = scenario.programs.get(usize::from(op.0)) {
                    self.clients.spawn(send_block_request(session, *program, op, key));
                }
            }
            None if operation.kind == Kind::Elect => {
                let operator = self.operator.clone();
                let candidates = self.candidates.clone();
                let coordinator = u16::try_from(self.coordinator_of(op.0.into()) + 1).unwrap_or(u16::MAX);
                self.clients.spawn(async move {
                    if let Some(version) = operator.propose_tag(coordinator, &format!("proposed-by-{}", op.0)).await {
                        candidates.record_election(version, op);
                    }
                });
            }
            None => _ = self.clients.spawn(send_row_request(session, operation.kind, op, key)),
        }
    }
}

/// Sends the request of a row operation. The session records its outcome.
async fn send_row_request(mut session: Session, kind: Kind, op: OpIndex, key: String) {
    match kind {
        Kind::Write => drop(session.put(&key, body(op), Condition::Always).await),
        Kind::Put(guard) => drop(session.put(&key, body(op), condition(guard)).await),
        Kind::Delete => drop(session.delete(&key, Condition::Always).await),
        Kind::Remove(guard) => drop(session.delete(&key, condition(guard)).await),
        Kind::Read | Kind::Head => drop(session.get(&key, Condition::Always).await),
        Kind::List => drop(session.list(PREFIX).await),
        Kind::DropBucket => _ = session.delete_bucket(PREFIX).await,
        // These operations have no S3 request.
        Kind::Again(_) | Kind::Elect => {}
    }
}

/// Sends the request of an operation in a block scenario.
async fn send_block_request(mut session: Session, program: Program, op: OpIndex, key: String) {
    match program {
        Program::Put => drop(session.put(&key, body_with_block(BLOCK_BYTES, op), Condition::Always).await),
        Program::Copy => drop(session.copy(SOURCE, &key, etag_of(&source_body())).await),
        Program::Delete => drop(session.delete(&key, Condition::Always).await),
        Program::Upload => {
            let parts = [vec![7; PART_MIN_BYTES].into(), body(op)];
            drop(session.upload(&key, &parts, Condition::Always).await);
        }
        Program::DropBucket => _ = session.delete_bucket(PREFIX).await,
        // These operations have no client request in a replay.
        Program::Abort | Program::Resume | Program::Finish | Program::Change => {}
    }
}

/// The body of the object that is copied. It starts with the shared block.
pub(super) fn source_body() -> Bytes {
    [&vec![7; BLOCK_BYTES][..], b"the source"].concat().into()
}

fn body_with_block(bytes: usize, op: OpIndex) -> Bytes {
    [&vec![7; bytes][..], &body(op)].concat().into()
}

fn body(op: OpIndex) -> Bytes {
    format!("the body of #{}\n", op.0).into()
}

fn condition(guard: Guard) -> Condition {
    match guard {
        Guard::Absent => Condition::Absent,
        Guard::Present => Condition::Present,
        Guard::WrittenBy(op) => Condition::Is(etag_of(&body(op))),
    }
}
