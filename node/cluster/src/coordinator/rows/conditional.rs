//! Conditional writes of rows. A write that loses to a competing one retries after a backoff
//! ([`crate::coordinator::quorum::retry`]).
//!
//! They are single-row Paxos (`docs/design/register.md`).

use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::register::{Accepted, Change, Conditional, ConditionalOutcome, Decision, OpId};
use trellis_spec::row::{Placement, Row, Swap};
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::Guarded;

use super::local::Replicas;
use super::operations::ClusterError;
use crate::coordinator::quorum::hold::Hold;
use crate::coordinator::routing::place::{Subject, Target};
use crate::coordinator::{Contention, Coordinator};

/// The result of a compare-and-swap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Swapped {
    /// The condition held, and the row now has this value.
    Written(Accepted<Row>),
    /// The condition did not hold for this value.
    Refused(Option<Accepted<Row>>),
}

impl Coordinator {
    /// Runs a compare-and-swap, in two round trips.
    #[boxed]
    pub async fn swap_row(
        &self,
        target: &Target,
        op: OpId,
        swap: Swap,
        until_us: u64,
    ) -> Result<Swapped, ClusterError> {
        let timeout = Duration::from_millis(self.limits.request_deadline_ms);
        let key_lock = self.env.timeout(timeout, self.key_locks.lock(&target.address.key)).await;
        let _key_lock = key_lock.map_err(|_| ClusterError::NoQuorum)?;
        self.swap_row_when(target, op, until_us, async { Ok(swap) }).await
    }

    /// Runs a compare-and-swap whose change `pending_swap` supplies while the promises are being collected.
    ///
    /// It does not take the key's lock, because a caller that holds the lock of another key could deadlock with itself.
    pub fn swap_row_when<E: From<ClusterError> + Send>(
        &self,
        target: &Target,
        op: OpId,
        until_us: u64,
        pending_swap: impl Future<Output = Result<Swap, E>> + Send,
    ) -> impl Future<Output = Result<Swapped, E>> {
        self.run_swap(target, op, until_us, pending_swap, None)
    }

    /// Like [`Self::swap_row`], but *holds* the row once a writer has preempted it: replicas then delay other writes.
    /// It does not take the key's lock, whose owner may be waiting for that hold.
    #[boxed]
    pub async fn swap_row_holding<'a>(
        &'a self,
        target: &'a Target,
        op: OpId,
        swap: Swap,
        hold: &'a Hold<'a>,
    ) -> Result<Swapped, ClusterError> {
        self.run_swap(target, op, u64::MAX, async { Ok(swap) }, Some(hold)).await
    }

    async fn run_swap<E: From<ClusterError> + Send>(
        &self,
        target: &Target,
        op: OpId,
        until_us: u64,
        pending_swap: impl Future<Output = Result<Swap, E>> + Send,
        hold: Option<&Hold<'_>>,
    ) -> Result<Swapped, E> {
        self.check_clock().await?;
        let place = self.place_at(&target.address);
        let change = DeferredSwap::default();
        let attempt: Conditional<Row, DeferredSwap, NodeRules> =
            Conditional::new(place.sets.clone(), op, change.clone(), until_us);
        let first_stamp = self.stamp(Stamp::ZERO);
        let mut failure = None;
        let ready = async {
            match pending_swap.await {
                Ok(swap) => change.set(swap),
                Err(error) => {
                    failure = Some(error);
                    ControlFlow::Break(())
                }
            }
        };
        let result = self
            .run_when(
                Subject { hold, ..target.into() },
                place,
                attempt,
                first_stamp,
                Contention::Expected,
                Some(Box::pin(ready)),
            )
            .await;
        if let Some(error) = failure {
            return Err(error);
        }
        let is_object = target.address.versioned_key().is_some() && target.gate.is_some();
        // The gates closed after the promises, so a minority may hold the value. The writer of an object repeats a gated
        // write if the bucket then has versioning.
        if is_object && result.outcome == ConditionalOutcome::Gated {
            return Err(ClusterError::Unknown.into());
        }
        match result.outcome.behind_gate::<NodeRules>(result.gate, is_object) {
            ConditionalOutcome::Written(accepted) => {
                // A site that loses its quorum authorises requests only with buckets and keys that its replicas know to
                // be on a majority, so the replicas are notified of that now.
                if target.address.placement == Placement::System {
                    self.confirm(&target.address, accepted.ballot, Replicas::Connected);
                }
                Ok(Swapped::Written(accepted))
            }
            ConditionalOutcome::Refused(accepted) => Ok(Swapped::Refused(accepted)),
            ConditionalOutcome::Gated => Err(ClusterError::Gated.into()),
            ConditionalOutcome::Unknown => Err(result.rejections.or_unknown().into()),
            ConditionalOutcome::NoQuorum => Err(result.rejections.or_no_quorum().into()),
        }
    }
}

/// A change that is supplied while promises are in flight. The driver holds back all promises until then.
#[derive(Clone, Default)]
struct DeferredSwap(Arc<OnceLock<Swap>>);

impl DeferredSwap {
    fn set(&self, swap: Swap) -> ControlFlow<()> {
        match self.0.set(swap) {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    }
}

impl Change<Row> for DeferredSwap {
    fn decide(&self, current: Option<&Accepted<Row>>) -> Decision<Row> {
        self.0.get().map_or(Decision::Refuse, |swap| swap.decide(current))
    }
}

impl Guarded for DeferredSwap {
    fn swap(&self) -> Option<&Swap> {
        self.0.get()
    }
}
