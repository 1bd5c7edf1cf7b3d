//! Delays the writes of keys that a read [holds](trellis_spec::hold).

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::oneshot;
use trellis_env::Env;
use trellis_env::seeded::NodeRules;
use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::hold::{self, Admission, HoldId, Holds, Ticket};
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::row::RowKey;
use trellis_spec::stamp::Stamp;

use crate::common::limits::Limits;

/// The holds on this replica, and the requests that wait for them.
pub(crate) struct HeldKeys {
    env: Env,
    /// The lifetime of a hold. A write that waits for a failed holder still has half of its deadline left.
    lifetime_ms: u64,
    /// Whether any key may be held, so that ordinary requests need no lock.
    exist: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    holds: Holds,
    delayed: Vec<DelayedRequest>,
}

struct DelayedRequest {
    key: RowKey,
    ticket: Ticket,
    ballot: Stamp,
    resume: oneshot::Sender<()>,
}

impl HeldKeys {
    pub(super) fn new(env: Env, limits: &Limits) -> Self {
        HeldKeys {
            env,
            lifetime_ms: limits.request_deadline_ms / 2,
            exist: AtomicBool::new(false),
            state: Mutex::default(),
        }
    }

    /// Whether any key may be held.
    pub(super) fn exist(&self) -> bool {
        self.exist.load(Ordering::Relaxed)
    }

    /// Places the hold that a call carries, and waits until the call may be served. Returns the reply if it may not.
    pub(super) async fn admit(&self, call: &Call, holder: Option<HoldId>) -> Option<CallReply> {
        let ballot = hold::new_ballot_of(call);
        if ballot.is_none() && holder.is_none() {
            return None;
        }
        let key = hold::key_of(call)?;
        let (timeout, resumed) = {
            let (mut state, now_ms) = self.lock();
            if let Some(id) = holder {
                state.holds.place(&key, id, now_ms.saturating_add(self.lifetime_ms));
            }
            self.exist.store(!state.holds.is_empty(), Ordering::Relaxed);
            let ballot = ballot?;
            let ticket = match state.holds.admit::<NodeRules>(&key, holder) {
                Admission::Serve => return None,
                Admission::Reject => return Some(hold::rejection(call, ballot)),
                Admission::Delay(ticket) => ticket,
            };
            let until_ms = state.holds.blocked_until::<NodeRules>(&key, ticket)?;
            let (resume, resumed) = oneshot::channel();
            state.delayed.retain(|request| !request.resume.is_closed());
            state.delayed.push(DelayedRequest {
                key,
                ticket,
                ballot,
                resume,
            });
            (Duration::from_millis(until_ms.saturating_sub(now_ms)), resumed)
        };
        _ = self.env.timeout(timeout, resumed).await;
        None
    }

    /// Removes the holds of an operation, and resumes the requests that no other hold blocks.
    pub(crate) fn release(&self, id: HoldId) {
        let mut unblocked: Vec<DelayedRequest> = {
            let (mut state, _) = self.lock();
            let State { holds, delayed } = &mut *state;
            holds.release(id);
            self.exist.store(!holds.is_empty(), Ordering::Relaxed);
            let is_unblocked = |request: &mut DelayedRequest| {
                (holds.blocked_until::<NodeRules>(&request.key, request.ticket)).is_none()
            };
            delayed.extract_if(.., is_unblocked).collect()
        };
        // In the order of their ballots, the writes do not reject each other.
        unblocked.sort_by_key(|request| request.ballot);
        for request in unblocked {
            _ = request.resume.send(());
        }
    }

    /// The state without expired holds, and the monotonic time in milliseconds.
    fn lock(&self) -> (MutexGuard<'_, State>, u64) {
        let now_ms = u64::try_from(self.env.clock.monotonic().as_millis()).unwrap_or(u64::MAX);
        let mut state = self.state.lock();
        state.holds.expire(now_ms);
        (state, now_ms)
    }
}
