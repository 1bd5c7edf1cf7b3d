//! Drives [`trellis_spec::layout::Sync`] for one partition of rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use trellis_env::seeded::{NodeFlaw, NodeRules, has_flaw};
use trellis_env::{Boxed, CollectTree};
use trellis_link::Lane;
use trellis_locks::Mutex;
use trellis_spec::digest::leaves::Extent;
use trellis_spec::layout::{Pulled, Sync, SyncInput, SyncStep};
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::{NodeId, Verdict, Vote};
use trellis_spec::register::Cell;
use trellis_spec::row::{BucketId, Row, RowKey};
use trellis_spec::shard::RepairRouter;
use trellis_spec::stamp::Stamp;

use super::checkpoints::Checkpoint;
use super::own_page::OwnPage;
use super::set_aside::{Obstacle, Obstacles, SetAside, explain};
use super::sharded::redirects;
use super::{Interrupted, PartitionSync, Purpose, Scope};
use crate::coordinator::quorum::recorded::{self, RecordedSync};
use crate::coordinator::routing::place::Place;
use crate::replica::ReplyWithBody;
use crate::replica::rows::abridged::Abridgement;
use crate::replica::rows::known_runs;
use crate::wire::{decode, encode};

pub(super) type Step = SyncStep<RowKey, Row>;
/// A round, a replica, and its reply unless the call has timed out.
type SourceReply = (u32, NodeId, Option<ReplyWithBody>);
/// The sources whose pull has ended, and the size of each reply.
type PageSizes = Arc<Mutex<Vec<(NodeId, u64)>>>;

/// The state of the driver during one pass over a partition, or while it settles one row.
#[derive(Default)]
pub(super) struct Pass {
    pub(super) calls: FuturesUnordered<Boxed<'static, SourceReply>>,
    pub(super) round: u32,
    /// The replicas that have not served the current page or row.
    pub(super) obstacles: Obstacles,
    pub(super) pages: PageSizes,
    own_page: OwnPage,
    pub(super) router: RepairRouter,
    /// The bucket and the shard of the row that is being settled, if it is in one.
    pub(super) shard: Option<(BucketId, Place)>,
    /// The last row whose request a replica has rejected because of its shard map.
    pub(super) redirected: Option<RowKey>,
    /// The rows of the current page whose copies did not fit.
    pub(super) without_space: BTreeSet<RowKey>,
    pub(super) set_aside: SetAside,
    own_rows: Option<OwnRows>,
    /// The size of the largest inline body that any source has for each row of the current page.
    pub(super) inline_bytes: BTreeMap<RowKey, u64>,
    /// The highest ballot that any other source has accepted for each row of the current page.
    pub(super) remote_ballots: BTreeMap<RowKey, Stamp>,
}

/// The rows of this node's current page, which the sources [need not send](known_runs).
struct OwnRows {
    rows: Vec<(RowKey, Cell<Row>)>,
    runs: Abridgement,
}

impl Pass {
    /// The state in which a row of the current page is settled.
    pub(super) fn for_row(&mut self, key: &RowKey) -> Pass {
        let mut pass = Pass {
            pages: self.pages.clone(),
            router: self.router.clone(),
            without_space: self.without_space.take(key).into_iter().collect_tree(),
            remote_ballots: self.remote_ballots.remove_entry(key).into_iter().collect_tree(),
            ..Pass::default()
        };
        pass.set_aside.is_full = self.set_aside.is_full;
        pass.set_aside.full_nodes.clone_from(&self.set_aside.full_nodes);
        pass
    }

    /// Whether a source has replied to the current pull.
    pub(super) fn has_page_from(&self, node: NodeId) -> bool {
        let pages = self.pages.lock();
        pages.iter().any(|&(source, bytes)| source == node && bytes > 0)
    }

    /// Restores the rows that a source has omitted according to `body`. Returns `None` if that is malformed.
    fn complete(&self, page: &mut Pulled<RowKey, Row>, body: &[u8]) -> Option<()> {
        if body.is_empty() {
            return Some(());
        }
        let omitted: Vec<usize> = decode(body).ok()?;
        known_runs::restore(&mut page.rows, &omitted, &self.own_rows.as_ref()?.rows)
    }

    fn record_page(&mut self, page: &Pulled<RowKey, Row>, is_remote: bool) {
        for (key, cell) in &page.rows {
            if let Some(accepted) = cell.accepted.as_ref().filter(|_| is_remote) {
                let ballot = self.remote_ballots.entry(key.clone()).or_insert(accepted.ballot);
                *ballot = accepted.ballot.max(*ballot);
            }
            if let Some(row) = cell.accepted.as_ref().and_then(|accepted| accepted.content.live()) {
                let bytes = self.inline_bytes.entry(key.clone()).or_default();
                *bytes = row.inline_bytes().max(*bytes);
            }
        }
    }
}

impl<S: Scope> PartitionSync<'_, S> {
    /// Pulls, settles and copies the rows, page by page. `resumed` is the protocol of an interrupted attempt.
    pub(super) async fn sync_rows(
        &self,
        resumed: Option<Sync<RowKey, Row, NodeRules>>,
    ) -> Result<S::Outcome, Interrupted> {
        let extent = self.scope.extent();
        // A replay starts at the first page.
        let recorder = self.coordinator.replica.recorder().filter(|_| resumed.is_none());
        let sync = resumed.unwrap_or_else(|| Sync::new(self.sources.clone()));
        let mut protocol = recorded::sync(recorder, sync, extent);
        let mut has_pulled = false;
        let mut pass = Pass::default();
        let mut step = protocol.on(SyncInput::Start);
        loop {
            self.check_view()?;
            step = match step {
                SyncStep::Done(synced) => {
                    pass.calls.clear();
                    self.pace_pages(&pass.pages).await;
                    self.check_view()?;
                    return Ok(self.scope.outcome(synced.announcement()));
                }
                SyncStep::Pull { round, from } => {
                    pass.router.on_page();
                    pass.calls.clear();
                    self.pace_pages(&pass.pages).await;
                    // After rows were set aside, the protocol starts again. That is left to the next run.
                    if from.is_none() {
                        pass.set_aside.check(self.coordinator, &self.place).await?;
                    }
                    if std::mem::replace(&mut has_pulled, true) && pass.set_aside.is_empty() {
                        self.save_checkpoint(Checkpoint::Rows(Box::new(Sync::clone(&protocol))));
                    }
                    let pull = Call::Pull { extent, from, limit: self.page_limit() };
                    self.pull_own_page(&mut pass, &pull).await;
                    self.pull_from_all(&mut pass, round, &pull, self.step_timeout());
                    SyncStep::Wait
                }
                SyncStep::Raise(watermark) => {
                    self.raise(watermark).await?;
                    protocol.on(SyncInput::Raised)
                }
                SyncStep::Copy(rows) => {
                    let uncopied =
                        self.copy_all(rows, pass.set_aside.is_full || self.is_repair_without_space()).await?;
                    pass.without_space = uncopied.without_space;
                    protocol.on(SyncInput::Copied(uncopied.blocked))
                }
                SyncStep::Again { above } => self.settle_page(&mut protocol, &mut pass, above).await?,
                SyncStep::Ask(..) | SyncStep::Gated(_) => return Err(Interrupted::NoQuorum),
                SyncStep::Wait => self.next_step(&mut protocol, &mut pass, self.step_timeout()).await?,
            };
        }
    }

    /// Whether some replica has rejected the row that is being settled, and the other connected ones are no quorum.
    pub(super) fn is_obstructed(&self, protocol: &RecordedSync<'_>, pass: &Pass) -> bool {
        let vote = |node| match pass.obstacles.get(&node) {
            None | Some(Obstacle::Unstored) if self.coordinator.is_connected(node) => Vote::Open,
            None | Some(_) => Vote::No,
        };
        !pass.obstacles.is_empty()
            && (protocol.settling_sets()).is_some_and(|sets| sets.verdict(vote) == Verdict::Impossible)
    }

    /// Reads this node's page before those of the sources, unless the partition is new here. A repair may [count it
    /// early](OwnPage::Held).
    async fn pull_own_page(&self, pass: &mut Pass, pull: &Call) {
        (pass.own_page, pass.own_rows) = (OwnPage::Delayed, None);
        if self.scope.extent() == Extent::Everything || self.sources.is_only_source() {
            return;
        }
        let reply = self.pull(self.coordinator.me(), pull.clone(), None, self.step_timeout());
        let Some((CallReply::Pulled(page), _)) = reply.await else {
            return;
        };
        if S::PURPOSE == Purpose::Repair {
            pass.own_page = OwnPage::Held(page.clone());
        }
        let runs = Abridgement::KnownRuns(known_runs::digests(&page.rows));
        pass.own_rows = Some(OwnRows { rows: page.rows, runs });
    }

    /// Whether there is no quorum of pages without this node's.
    fn needs_own_page(&self) -> bool {
        let is_excluded = |node| node == self.coordinator.me() || !self.coordinator.is_connected(node);
        self.sources.is_only_source()
            || (S::PURPOSE == Purpose::Repair && self.sources.pulled_sets().lacks_quorum_without(is_excluded))
    }

    /// Charges the pages that have arrived to the limit on background traffic.
    async fn pace_pages(&self, pages: &PageSizes) {
        let pages = std::mem::take(&mut *pages.lock());
        for (node, bytes) in pages {
            self.coordinator.pace_background(node, bytes).await;
        }
    }

    /// Passes replies to the protocol until it returns a step other than `Wait`. Fails once `timeout` has passed and
    /// every call has ended.
    pub(super) async fn next_step(
        &self,
        protocol: &mut RecordedSync<'_>,
        pass: &mut Pass,
        timeout: Duration,
    ) -> Result<Step, Interrupted> {
        let mut deadline = self.coordinator.env.clock.sleep(timeout);
        let mut straggler_timeout = self.coordinator.straggler_timer(&self.place);
        loop {
            let step = tokio::select! {
                biased;
                Some(reply) = pass.calls.next() => self.on_reply(protocol, pass, reply),
                () = &mut straggler_timeout => {
                    straggler_timeout = self.coordinator.straggler_timer(&self.place);
                    protocol.on(SyncInput::StragglerTimeout)
                }
                () = &mut deadline, if pass.calls.is_empty() => return Err(if pass.obstacles.is_empty() {
                    Interrupted::NoQuorum
                } else {
                    Interrupted::Rejected(explain(self.coordinator, &self.place, &pass.obstacles))
                }),
            };
            self.check_view()?;
            if step != SyncStep::Wait {
                return Ok(step);
            }
            if self.is_obstructed(protocol, pass) {
                // The caller sets the row aside instead of retrying it.
                return Ok(SyncStep::Again { above: Stamp::ZERO });
            }
        }
    }

    fn on_reply(&self, protocol: &mut RecordedSync<'_>, pass: &mut Pass, reply: SourceReply) -> Step {
        let (round, node, Some((reply, body))) = reply else {
            return SyncStep::Wait;
        };
        if round == pass.round && redirects(&mut pass.router, protocol.settling(), &reply) {
            // The shard map is read again.
            pass.router.on_page();
            pass.redirected = protocol.settling().cloned();
            return SyncStep::Again { above: Stamp::ZERO };
        }
        if let Some(obstacle) = Obstacle::of(&reply, &body).filter(|_| round == pass.round) {
            if obstacle == Obstacle::Full
                && !has_flaw(NodeFlaw::FullReplicaBlocksSync)
                && let Ok(vote) = decode(&body)
            {
                pass.obstacles.insert(node, Obstacle::Unstored);
                return protocol.on(SyncInput::Unstored(round, node, vote));
            }
            pass.obstacles.insert(node, obstacle);
        }
        match reply {
            CallReply::Pulled(mut pulled) => {
                if pass.complete(&mut pulled, &body).is_none() {
                    pass.obstacles.insert(node, Obstacle::Failing);
                    return SyncStep::Wait;
                }
                let pages = pass.own_page.on_page(self.coordinator.me(), node, pulled);
                for (source, page) in &pages {
                    pass.record_page(page, *source != self.coordinator.me());
                }
                let mut steps = pages.into_iter().map(|(node, page)| protocol.on(SyncInput::Pulled(round, node, page)));
                steps.find(|step| *step != SyncStep::Wait).unwrap_or(SyncStep::Wait)
            }
            CallReply::Row { reply, .. } => {
                self.coordinator.observe(&reply);
                protocol.on(SyncInput::Reply(round, node, reply))
            }
            CallReply::Refused(_)
            | CallReply::Scanned(_)
            | CallReply::Summaries(_)
            | CallReply::Deleted(_)
            | CallReply::Stored
            | CallReply::NeedData => SyncStep::Wait,
            CallReply::Block | CallReply::NoBlock | CallReply::References { .. } => SyncStep::Wait,
            CallReply::Key { .. } | CallReply::Current(_) | CallReply::Versions { .. } => SyncStep::Wait,
            CallReply::Searched(_) | CallReply::CurrentHeads(_) => SyncStep::Wait,
            CallReply::Digest { .. } | CallReply::Leaves(_) | CallReply::Items { .. } => SyncStep::Wait,
            CallReply::Resharded { .. } | CallReply::Move(_) | CallReply::Local(_) => SyncStep::Wait,
            CallReply::Reported(_) | CallReply::Forgotten(_) | CallReply::Full | CallReply::Failed => SyncStep::Wait,
        }
    }

    /// Durably raises this node's purge watermark. That opens the partition, so the gates and fences are stored first.
    pub(crate) async fn raise(&self, watermark: Stamp) -> Result<(), Interrupted> {
        Box::pin(self.open(self.step_timeout())).await?;
        let context = self.place.sync_context();
        Ok(self.coordinator.replica.rows().raise_watermark(context, watermark).await?)
    }

    pub(super) fn page_limit(&self) -> u32 {
        u32::try_from(self.coordinator.limits.scan_max_rows).unwrap_or(u32::MAX)
    }

    /// Requests a page from every source. `timeout` limits the time without progress.
    pub(super) fn pull_from_all(&self, pass: &mut Pass, round: u32, pull: &Call, timeout: Duration) {
        let me = self.coordinator.me();
        let sources = self.sources.pull_nodes();
        let page_sizes = PageSizes::default();
        let pull = |&node: &NodeId| -> Boxed<'static, SourceReply> {
            let page_sizes = page_sizes.clone();
            let page = self.pull(node, pull.clone(), pass.own_rows.as_ref(), timeout);
            let pending_reply = async move { (round, node, page.await) };
            if node != me || self.needs_own_page() {
                return Box::pin(async move {
                    let reply = pending_reply.await;
                    let bytes = reply.2.as_ref().map_or(0, |(page, _)| encode(page).len() as u64);
                    page_sizes.lock().push((node, bytes));
                    reply
                });
            }
            // A missing row is copied directly if the other replicas agree on it. This node's own reply would force the
            // row to be settled, so it is delayed, and matters only if too few others reply.
            let is_pending = move |other: NodeId| {
                let page_sizes = page_sizes.lock();
                page_sizes.iter().all(|(node, _)| *node != other)
            };
            let timer = self.coordinator.straggler_timer(&self.place);
            let delay = (self.coordinator.calls).extend_while_transferring(timer, sources.clone(), is_pending);
            Box::pin(async move {
                delay.await;
                pending_reply.await
            })
        };
        pass.calls = sources.iter().map(pull).collect();
        pass.inline_bytes.clear();
        pass.remote_ballots.clear();
        (pass.round, pass.pages, pass.obstacles) = (round, page_sizes, Obstacles::new());
    }

    /// Requests a page, without the rows that are in `own` if the source is another node.
    fn pull(
        &self,
        node: NodeId,
        pull: Call,
        own: Option<&OwnRows>,
        timeout: Duration,
    ) -> Boxed<'static, Option<ReplyWithBody>> {
        let calls = &self.coordinator.calls;
        let own = own.filter(|_| node != calls.me);
        let pending = (self.coordinator).call_abridged(&self.place, node, Lane::Bulk, pull, own.map(|own| &own.runs));
        calls.transfer(node, Lane::Bulk, timeout, pending)
    }
}
