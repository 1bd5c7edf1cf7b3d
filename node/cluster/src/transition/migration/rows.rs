//! Drives [`trellis_spec::layout::Sync`] for one partition of rows.
//!
//! Sources send heads. A row that this node already holds costs no more than that; the body of one that it lacks is
//! fetched when it is copied.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use trellis_env::Boxed;
use trellis_link::Lane;
use trellis_spec::digest::leaves::Extent;
use trellis_spec::layout::{GatedRow, Sync, SyncInput, SyncStep};
use trellis_spec::peer::{Answer, Call};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Accepted, Ask, Audience};
use trellis_spec::row::{Row, RowKey, bucket_of, gate_of};
use trellis_spec::stamp::Stamp;

use super::sharded::Shards;
use super::{Interrupted, Scope, Syncing};
use crate::common::amount::Amount;
use crate::coordinator::Contention;
use crate::coordinator::quorum::retry::Tries;
use crate::coordinator::quorum::watched::{self, WatchedSync};
use crate::replica::Payload;
use crate::replica::pull::RowCopied;

type Step = SyncStep<RowKey, Row>;
type Heard = (u32, NodeId, Answer);
type Calls = FuturesUnordered<Boxed<'static, Heard>>;

/// Bodies fetched at a time.
const BODIES_AT_A_TIME: usize = 8;

impl<S: Scope> Syncing<'_, S> {
    /// From the first page to what follows.
    pub async fn rows(&self) -> Result<S::Outcome, Interrupted> {
        let (recorder, extent) = (self.coordinator.replica.recorder(), self.scope.extent());
        let mut protocol = watched::sync(recorder, Sync::new(self.sources.clone()), extent);
        let mut calls = Calls::new();
        let mut tries = Tries::new(self.coordinator.env.clock.monotonic());
        let (mut stamp, mut settled) = (Stamp::ZERO, None);
        let mut shards = Shards::default();
        let mut step = protocol.on(SyncInput::Start);
        loop {
            self.check_view()?;
            step = match step {
                SyncStep::Done(synced) => return Ok(self.scope.outcome(synced.announcement())),
                SyncStep::Pull { round, from } => {
                    shards.start_page();
                    calls = self.pull_from_all(round, extent, from.as_ref(), self.page_limit());
                    SyncStep::Wait
                }
                SyncStep::Ask(key, ask) => {
                    calls.extend(self.settle_at_all(&key, &ask));
                    SyncStep::Wait
                }
                SyncStep::Raise(floor) => {
                    self.raise(floor).await?;
                    protocol.on(SyncInput::Raised)
                }
                SyncStep::Copy(rows) => protocol.on(SyncInput::Copied(self.copy_all(rows).await?)),
                SyncStep::Again { above } => {
                    let settling = protocol.settling().cloned();
                    if let Some(key) = &settling
                        && self.settle_sharded(&mut shards, key, above.max(stamp)).await?
                    {
                        step = protocol.on(SyncInput::Rerouted);
                        continue;
                    }
                    if settling == settled {
                        self.coordinator.pause(&mut tries, Contention::Expected).await;
                    } else {
                        // Another row: nobody is known to compete for it.
                        tries = Tries::new(self.coordinator.env.clock.monotonic());
                        settled = settling;
                    }
                    stamp = self.coordinator.stamp(above.max(stamp));
                    protocol.on(SyncInput::Again(stamp))
                }
                SyncStep::Gated(key) => match self.fate(&key).await {
                    GatedRow::BucketGone => protocol.on(SyncInput::Gated(GatedRow::BucketGone)),
                    // Until then there is other work to do.
                    GatedRow::BucketThere => return Err(Interrupted::Gated),
                },
                SyncStep::Wait => {
                    self.hear(&mut protocol, &mut calls, &mut shards, self.step_limit())
                        .await?
                }
            };
        }
    }

    /// Waits for at most `timeout` until there is something to do.
    pub(super) async fn hear(
        &self,
        protocol: &mut WatchedSync<'_>,
        calls: &mut Calls,
        shards: &mut Shards,
        timeout: Duration,
    ) -> Result<Step, Interrupted> {
        let mut deadline = self.coordinator.env.clock.sleep(timeout);
        let mut patience = self.coordinator.patience(&self.place);
        loop {
            let step = tokio::select! {
                biased;
                Some((round, node, answer)) = calls.next() => match shards.redirects(protocol.settling(), &answer) {
                    true => SyncStep::Again { above: Stamp::ZERO },
                    false => self.on_answer(protocol, round, node, answer),
                },
                () = &mut patience => {
                    patience = self.coordinator.patience(&self.place);
                    protocol.on(SyncInput::Patience)
                }
                () = &mut deadline => return Err(Interrupted::Unreached),
            };
            self.check_view()?;
            if step != SyncStep::Wait {
                return Ok(step);
            }
        }
    }

    fn on_answer(&self, protocol: &mut WatchedSync<'_>, round: u32, node: NodeId, answer: Answer) -> Step {
        match answer {
            Answer::Pulled(pulled) => protocol.on(SyncInput::Pulled(round, node, pulled)),
            Answer::Row { reply, .. } => {
                self.coordinator.observe(&reply);
                protocol.on(SyncInput::Reply(round, node, reply))
            }
            Answer::Refused(_)
            | Answer::Scanned(_)
            | Answer::Summaries(_)
            | Answer::Deleted(_)
            | Answer::Stored
            | Answer::NeedData => SyncStep::Wait,
            Answer::Block | Answer::NoBlock | Answer::References { .. } => SyncStep::Wait,
            Answer::Key { .. } | Answer::Current(_) | Answer::Versions { .. } => SyncStep::Wait,
            Answer::Searched(_) | Answer::CurrentHeads(_) => SyncStep::Wait,
            Answer::Digest { .. } | Answer::Leaves(_) | Answer::Items { .. } => SyncStep::Wait,
            Answer::Resharded { .. } | Answer::Move(_) | Answer::Local(_) => SyncStep::Wait,
            Answer::Reported(_) | Answer::Forgotten(_) | Answer::Full | Answer::Failed => SyncStep::Wait,
        }
    }

    /// Raises this node's floor, durably. That would open the partition, so the gates and fences are stored first.
    pub(crate) async fn raise(&self, floor: Stamp) -> Result<(), Interrupted> {
        Box::pin(self.open(self.step_limit())).await?;
        let at = self.place.sync_context();
        Ok(self.coordinator.replica.raise_floor(at, floor).await?)
    }

    pub(super) fn page_limit(&self) -> u32 {
        u32::try_from(self.coordinator.limits.scan_max_rows).unwrap_or(u32::MAX)
    }

    pub(super) fn pull_from_all(&self, round: u32, extent: Extent, from: Option<&RowKey>, limit: u32) -> Calls {
        let pull = |node: NodeId| {
            let from = from.cloned();
            let called = self.call(round, node, Lane::Bulk, Call::Pull { extent, from, limit });
            if node != self.coordinator.me() || self.sources.is_only_source() {
                return called;
            }
            // What this node lacks is copied where the others agree on it. Its own answer makes it a row in flight, to be
            // settled, and is needed only where too few others answer.
            let patience = self.coordinator.patience(&self.place);
            let last: Boxed<'static, Heard> = Box::pin(async move {
                patience.await;
                called.await
            });
            last
        };
        self.sources.pulled().into_iter().map(pull).collect()
    }

    fn settle_at_all(&self, key: &RowKey, ask: &Ask<Row>) -> Vec<Boxed<'static, Heard>> {
        let nodes = match ask.audience {
            Audience::All => self.sources.settled(),
            Audience::One(node) => vec![node],
        };
        let settle = |node: NodeId| {
            let call = Call::Row {
                key: key.clone(),
                gate: gate_of(key),
                request: ask.request.clone(),
            };
            self.call(ask.round, node, Lane::Control, call)
        };
        nodes.into_iter().map(settle).collect()
    }

    fn call(&self, round: u32, node: NodeId, lane: Lane, call: Call) -> Boxed<'static, Heard> {
        let envelope = self.place.envelope(call);
        let answered = self.coordinator.call(node, lane, envelope, Payload::Nothing);
        Box::pin(async move { (round, node, answered.await.0) })
    }

    /// Takes settled rows into the own ones; those that a promise keeps out are to be settled above it.
    async fn copy_all(&self, rows: Vec<(RowKey, Accepted<Row>)>) -> Result<Vec<(RowKey, Stamp)>, Interrupted> {
        let copies = rows.into_iter().map(|(key, held)| self.copy(key, held));
        let mut copied = futures_util::stream::iter(copies).buffer_unordered(BODIES_AT_A_TIME);
        let mut blocked = Vec::new();
        while let Some(kept_out) = copied.next().await {
            blocked.extend(kept_out?);
        }
        // What was copied is durable before anything follows from it.
        self.coordinator.replica.copies_durable().await?;
        Ok(blocked)
    }

    async fn copy(&self, key: RowKey, held: Accepted<Row>) -> Result<Option<(RowKey, Stamp)>, Interrupted> {
        match self.take(&key, &held).await? {
            RowCopied::Held => Ok(None),
            RowCopied::Taken => {
                self.copied(Amount::row(&key, &held)).await;
                Ok(None)
            }
            RowCopied::Promised(above) => Ok(Some((key, above))),
            RowCopied::NeedsBody => match self.whole(&key, &held).await {
                Some(whole) => match self.take(&key, &whole).await? {
                    RowCopied::Held | RowCopied::NeedsBody => Ok(None),
                    RowCopied::Taken => {
                        self.copied(Amount::row(&key, &whole)).await;
                        Ok(None)
                    }
                    RowCopied::Promised(above) => Ok(Some((key, above))),
                },
                // It was replaced meanwhile: what is there now is settled like any row in flight.
                None => Ok(Some((key, held.ballot))),
            },
        }
    }

    pub(super) async fn take(&self, key: &RowKey, held: &Accepted<Row>) -> Result<RowCopied, Interrupted> {
        let copied = self.coordinator.replica.copy(self.place.sync_context(), key, held);
        Ok(copied.await?)
    }

    /// The same value with its body, from any node that still has it.
    async fn whole(&self, key: &RowKey, held: &Accepted<Row>) -> Option<Accepted<Row>> {
        for node in self.coordinator.nearest_first(self.sources.pulled()) {
            if node == self.coordinator.me() {
                continue;
            }
            if let Some(found) = self
                .coordinator
                .fetch_stored(&self.place, node, key, self.step_limit())
                .await
                && found.ballot == held.ballot
                && found.op == held.op
                && found.content.is_whole()
            {
                return Some(found);
            }
        }
        None
    }

    /// What became of the bucket of a row that its gate keeps from being settled.
    async fn fate(&self, key: &RowKey) -> GatedRow {
        match bucket_of(key) {
            Some(bucket) => self.gatekeeper.behind_gate(bucket).await,
            None => GatedRow::BucketThere,
        }
    }
}
