//! The worker that converts this node's blocks between copies and [shares](trellis_spec::share).
//!
//! It visits only the blocks in its [queue](crate::blocks::conversions). A block is queued when its references or its
//! files change. All blocks of a partition are queued when this node's share or the set of coded buckets changes. A
//! cluster that has never had shares does no work.

mod import;
mod settings;
mod visit;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use trellis_env::boxed;
use trellis_locks::Mutex;
use trellis_spec::layout::{Layout, Partition};
use trellis_spec::peer::Peer;
use trellis_spec::quorum::NodeId;
use trellis_spec::share::{Pieces, Share};

use super::runner::Runner;
use crate::blocks::block_store::{BlockStore, BlockStoreError};
use crate::blocks::conversions::Baseline;
use crate::common::job::Job;
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::{Place, Spread};
use crate::inventory::conversion::ConversionPause;
use crate::inventory::due::Priority;
use crate::inventory::retries::{Backoff, Cause};
use crate::inventory::workers::WorkerState;
use crate::replica::digest::BETWEEN_STEPS;
pub use import::{Imported, import_block};
use settings::Settings;
pub use settings::announce_redundancy_change;
use visit::Visitor;

/// The longest interval between two rounds. A shorter `limits.gc_interval_ms` takes precedence.
const INTERVAL_MAX: Duration = Duration::from_secs(10);
/// The settings are read again after this many intervals, in case an announcement was missed.
const SETTINGS_INTERVALS: u32 = 60;
/// One owner of each partition starts at once. The others wait this many intervals, which avoids duplicate work.
const FOLLOWER_INTERVALS: u32 = 2;
const CONCURRENT_PARTITIONS: usize = 4;
const PAGE_REFERENCES: usize = 256;

/// The background worker that converts blocks.
pub struct Conversion {
    coordinator: Arc<Coordinator>,
    partitions: Mutex<BTreeMap<Partition, Progress>>,
}

/// The state of a partition whose queue has been counted.
#[derive(Debug, Clone, Default)]
struct Progress {
    baseline: Option<Baseline>,
    /// Whether all blocks have been queued, so that the partition's size must be measured again afterwards.
    is_size_stale: bool,
    /// The monotonic time of the first visit; `None` while the queue is empty.
    due: Option<Duration>,
    /// The schedule after a visit that has left blocks in the queue, and their number.
    backoff: Option<(Backoff, u64)>,
    pause: Option<ConversionPause>,
}

impl Conversion {
    /// Creates the conversion of the coordinator's node.
    pub fn new(coordinator: Arc<Coordinator>) -> Self {
        let partitions = Mutex::default();
        Conversion { coordinator, partitions }
    }

    /// Runs forever.
    pub async fn run(self) {
        let layouts = self.coordinator.layouts();
        let mut changes = layouts.changes();
        while !layouts.now().peer.knowledge.has_had_shares() {
            changes.changed().await;
        }
        let mut settings = self.changed_settings(None).await;
        loop {
            settings = tokio::select! {
                biased;
                changed = self.changed_settings(Some(&settings)) => changed,
                () = self.convert_forever(&settings) => unreachable!("the rounds never end"),
            };
            // The change may have interrupted a round.
            let progress = self.coordinator.progress(Job::Conversion);
            if progress.report().state == WorkerState::Working {
                progress.end(None);
            }
        }
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(self.coordinator.limits.gc_interval_ms).min(INTERVAL_MAX)
    }

    fn block_store(&self) -> &BlockStore {
        self.coordinator.replica.block_store()
    }

    fn newest<T: Default>(&self, read: impl FnOnce(&Layout) -> T) -> T {
        self.coordinator.layouts().now().newest_layout().map(read).unwrap_or_default()
    }

    fn update<T>(&self, partition: Partition, change: impl FnOnce(&mut Progress) -> T) -> T {
        change(self.partitions.lock().entry(partition).or_default())
    }

    /// Waits until the settings differ from `current`, and reports the progress meanwhile.
    async fn changed_settings(&self, current: Option<&Settings>) -> Settings {
        let env = &self.coordinator.env;
        let state = &self.coordinator.replica.conversion;
        let mut is_due = current.is_none();
        let mut intervals = 0_u32;
        loop {
            if is_due {
                let announcements = state.unread_announcements();
                if let Ok(settings) = Settings::read(&self.coordinator).await {
                    let have_changed = Some(&settings) != current;
                    state.record_read(announcements, have_changed);
                    if have_changed {
                        return settings;
                    }
                    is_due = false;
                }
            }
            self.report(is_due.then_some(ConversionPause::Settings)).await;
            let is_announced = env.timeout(self.interval(), state.announced()).await.is_ok();
            intervals = (intervals + 1) % SETTINGS_INTERVALS;
            is_due |= is_announced || intervals == 0;
        }
    }

    #[boxed]
    async fn convert_forever<'a>(&'a self, settings: &'a Settings) {
        let mut runner = Runner::new(&self.coordinator);
        let progress = self.coordinator.progress(Job::Conversion);
        loop {
            let mut scanned = self.newest(|layout| Some((layout.version, settings.hash)));
            let mut partitions: Vec<Partition> = self.newest(|layout| layout.block_partitions().collect());
            for partition in &partitions {
                if let Err(error) = self.queue_if_outdated(*partition, settings).await {
                    let pause = local_failure(&self.coordinator, &error);
                    self.update(*partition, |progress| progress.pause = Some(pause));
                    scanned = None;
                }
            }
            self.coordinator.replica.conversion.set_scanned(scanned);
            partitions.retain(|partition| self.is_due(*partition));
            if !partitions.is_empty() {
                progress.begin(partitions.len() as u64);
                self.report(None).await;
                partitions.sort_by_cached_key(|partition| !self.starts_first(*partition));
                let convert = |partition| self.convert(partition, settings);
                stream::iter(partitions).for_each_concurrent(CONCURRENT_PARTITIONS, convert).await;
                progress.end(None);
                self.report(None).await;
            }
            runner.after(self.interval()).await;
        }
    }

    /// The baseline that the partition should have; `None` if this node has nothing to convert there.
    fn current_baseline(&self, partition: Partition, settings: &Settings) -> Option<Baseline> {
        let snapshot = self.coordinator.layouts().now();
        let Peer { me, knowledge } = &snapshot.peer;
        let share = knowledge.newest()?.share(*me, partition)?;
        let unchanged = knowledge.newest_first().take_while(|layout| layout.share(*me, partition) == Some(share));
        let baseline = Baseline { share_since: unchanged.last()?.version, settings: settings.hash };
        (share != Share::Copy || knowledge.possible_pieces(*me, partition) != Pieces::COPY).then_some(baseline)
    }

    /// Queues all blocks of a partition if its baseline has changed.
    async fn queue_if_outdated(&self, partition: Partition, settings: &Settings) -> Result<(), BlockStoreError> {
        let replica = &self.coordinator.replica;
        let store = self.block_store();
        let queue = self.block_store().conversions();
        if !self.partitions.lock().contains_key(&partition) {
            queue.count(partition).await?;
            let stored = queue.baseline(partition).await?;
            self.update(partition, |progress| progress.baseline = stored);
        }
        let baseline = self.current_baseline(partition, settings);
        if baseline.is_none() || self.update(partition, |progress| progress.baseline) == baseline {
            return Ok(());
        }
        // Without a baseline, no trim removes an entry, and an interrupted scan is repeated under any settings.
        self.update(partition, |progress| progress.baseline = None);
        queue.set_baseline(partition, None).await?;
        let mut after = None;
        loop {
            let permit = replica.disk_permit().await;
            let page = || store.references().page_after(partition, after, PAGE_REFERENCES);
            let (references, next, _) = replica.read(page).await?;
            for reference in references {
                store.enqueue(reference.block).await?;
            }
            drop(permit);
            let Some(next) = next else { break };
            after = Some(next);
            replica.sleep(BETWEEN_STEPS).await;
        }
        queue.set_baseline(partition, baseline).await?;
        let is_size_stale = queue.length(partition) > 0;
        self.update(partition, |progress| *progress = Progress { baseline, is_size_stale, ..Progress::default() });
        Ok(())
    }

    fn starts_first(&self, partition: Partition) -> bool {
        let share = self.newest(|layout| layout.share(self.coordinator.me(), partition));
        !matches!(share, Some(Share::Fragment(fragment)) if fragment.slot() > 0)
    }

    /// Updates the schedule of a partition, and returns whether its queue should be visited now.
    fn is_due(&self, partition: Partition) -> bool {
        let coordinator = &self.coordinator;
        let now = self.coordinator.env.clock.monotonic();
        let length = self.block_store().conversions().length(partition);
        let is_empty = length == 0;
        let view = coordinator.layouts().now().peer.knowledge.view(partition);
        self.update(partition, |progress| {
            let has_resumed = match progress.pause {
                Some(ConversionPause::Offline(_)) => offline_owner(coordinator, &self.place(partition)).is_none(),
                pause => pause == Some(ConversionPause::LayoutChange),
            };
            if is_empty || has_resumed {
                (progress.due, progress.backoff, progress.pause) = (None, None, None);
            }
            if is_empty {
                if std::mem::take(&mut progress.is_size_stale) {
                    let repairs = coordinator.replica.repairs();
                    repairs.disk_scans.invalidate(&[partition]);
                    repairs.due.add([partition], Priority::Routine);
                }
                return false;
            }
            // Only a node that needs copies has work during a transition: it frees the space of its old fragments.
            if view.lo < view.hi && self.newest(Layout::has_shares) {
                progress.pause = Some(ConversionPause::LayoutChange);
                return false;
            }
            if let Some((backoff, remaining)) = &mut progress.backoff {
                if length > *remaining {
                    backoff.hasten();
                }
                return backoff.allows(&coordinator.attempt());
            }
            let intervals = if self.starts_first(partition) { 0 } else { FOLLOWER_INTERVALS };
            now >= *progress.due.get_or_insert(now + self.interval() * intervals)
        })
    }

    fn place(&self, partition: Partition) -> Place {
        self.coordinator.place_of(partition, Spread::Majorities)
    }

    /// Visits the queue of a partition, and schedules the next visit.
    async fn convert(&self, partition: Partition, settings: &Settings) {
        let visitor = Visitor { coordinator: &self.coordinator, settings, place: self.place(partition) };
        let attempt = self.coordinator.attempt();
        let result = visitor.visit_queue().await;
        self.coordinator.progress(Job::Conversion).step();
        let remaining = self.block_store().conversions().length(partition);
        self.update(partition, |progress| match result {
            Ok(()) => (progress.due, progress.backoff, progress.pause) = (None, None, None),
            Err(pause) => {
                let cause = match pause {
                    Some(ConversionPause::Offline(node)) => Cause::Offline(node),
                    Some(_) | None => Cause::Unknown,
                };
                let previous = progress.backoff.take().map(|(backoff, _)| backoff);
                let backoff = attempt.failed(previous.as_ref(), cause, self.coordinator.env.clock.monotonic());
                progress.backoff = Some((backoff, remaining));
                // An owner usually lags only because an upload is still in flight.
                progress.pause =
                    pause.filter(|pause| previous.is_some() || !matches!(pause, ConversionPause::Behind(_)));
            }
        });
    }

    #[boxed]
    async fn report(&self, mut paused: Option<ConversionPause>) {
        const SAMPLE_BLOCKS: usize = 32;
        let queue = self.block_store().conversions();
        let partitions = self.partitions.lock().clone();
        let mut sample = Vec::new();
        for (partition, progress) in partitions {
            let length = queue.length(partition);
            paused = paused.into_iter().chain(progress.pause.filter(|_| length > 0)).min();
            if length > 0 && sample.len() < SAMPLE_BLOCKS {
                sample.extend(queue.page(partition, None).await.unwrap_or_default());
            }
        }
        sample.truncate(SAMPLE_BLOCKS);
        let average_bytes = self.block_store().average_copy_bytes(&sample).await;
        self.coordinator.replica.conversion.set_progress(average_bytes, paused);
        let reason = paused.map(|_| "some blocks cannot be converted yet; `trellis status` shows why".to_owned());
        self.coordinator.progress(Job::Conversion).set_paused(reason);
    }
}

fn offline_owner(coordinator: &Coordinator, place: &Place) -> Option<NodeId> {
    place.sets.members().into_iter().find(|node| !coordinator.is_connected(*node))
}

fn local_failure(coordinator: &Coordinator, error: &BlockStoreError) -> ConversionPause {
    tracing::debug!(%error, "cannot convert a block; it will be retried");
    coordinator.progress(Job::Conversion).failed(error);
    if error.is_full() { ConversionPause::Full(coordinator.me()) } else { ConversionPause::Behind(coordinator.me()) }
}
