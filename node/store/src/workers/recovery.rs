//! The worker that [reconciles](trellis_spec::recovery) all buckets after a forced layout, and then searches for lost
//! data.
//!
//! See `docs/concepts/glossary.md` for the terms.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use trellis_cluster::inventory::retries::{Backoff, Cause};
use trellis_cluster::shards::Survey;
use trellis_cluster::{
    BucketDamage, ClusterError, Coordinator, DamagedKeys, LostBlocks, RecoveryRun, RecoveryStage, Runner, Target,
    find_missing_keys, has_items, poll_audits, recheck_missing_keys, shard_map_in,
};
use trellis_env::boxed;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::hex;
use trellis_spec::block::usage::RESTORED_UNTIL;
use trellis_spec::layout::{Forced, Layout, LayoutVersion, Partition};
use trellis_spec::register::Fetch;
use trellis_spec::row::{
    Address, Block, BlockName, BlockReference, Body, BucketId, BucketState, ITEM_SHARDS, Manifest, Object, Part,
    Placement, Row, VersionId, bucket_of, successor,
};
use trellis_spec::shard::ShardMap;
use trellis_spec::version::VersionId::Null;
use trellis_spec::version::lock::Lock;

use crate::buckets::Buckets;
use crate::common::support::{CoordinatorExt, system_table};

const CONCURRENT_BUCKETS: usize = 16;
/// The delay before a retry doubles up to this limit.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);

/// Reconciles buckets.
pub(crate) struct Reconciler {
    coordinator: Arc<Coordinator>,
    buckets: Arc<Buckets>,
    /// Held while the audit waits, so that its concurrent checks share one rate limit.
    rate_limiter: tokio::sync::Mutex<()>,
}

impl Reconciler {
    pub(crate) fn new(coordinator: Arc<Coordinator>, buckets: Arc<Buckets>) -> Self {
        Reconciler { coordinator, buckets, rate_limiter: tokio::sync::Mutex::default() }
    }

    /// Runs until the node stops.
    #[boxed]
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.recover(), self.watch_missing_keys(), self.buckets.watch_paused_lifecycles());
    }

    /// Removes the records of missing objects once they are restored or deleted, and detects the end of all audits.
    #[boxed]
    async fn watch_missing_keys(&self) {
        let coordinator = &*self.coordinator;
        let mut changes = coordinator.layouts().changes();
        while coordinator.recovery.now().forced == LayoutVersion::default() {
            changes.changed().await;
        }
        let mut runner = Runner::new(coordinator);
        loop {
            runner.after(Duration::from_millis(coordinator.limits.gc_interval_ms.max(1))).await;
            poll_audits(coordinator).await;
            if runner.try_attempt() {
                // Objects can stay missing indefinitely. If some have returned, a restore is probably in progress.
                runner.record(recheck_missing_keys(coordinator).await);
            }
        }
    }

    #[boxed]
    async fn recover(&self) {
        loop {
            let run = self.coordinator.recovery.run();
            tokio::select! {
                biased;
                () = self.until_superseded(run) => {}
                () = self.run_next_stage(run) => {}
            }
            self.coordinator.replica.repairs().recovery.end();
        }
    }

    /// Returns when another forced layout, or an operator's request, has started a new run.
    async fn until_superseded(&self, run: RecoveryRun) {
        let recovery = &self.coordinator.recovery;
        let mut layouts = self.coordinator.layouts().changes();
        let mut requests = recovery.changes();
        while recovery.run() == run {
            tokio::select! {
                biased;
                () = layouts.changed() => {}
                () = requests.changed() => {}
            }
        }
    }

    /// Reconciles the buckets or checks the objects for lost data, whichever is due. Returns only after it has changed
    /// the recorded progress.
    #[boxed]
    async fn run_next_stage(&self, run: RecoveryRun) {
        let coordinator = &*self.coordinator;
        let is_fenced = coordinator.layouts().now().fenced().is_some();
        if run.recovery.is_pending() && !is_fenced {
            self.retry(|| self.reconcile_buckets()).await;
            coordinator.recovery.finish(run, coordinator.until_us(None));
            let layout = run.recovery.forced.0;
            tracing::info!(layout, "reconciled all buckets after a forced layout; automatic deletion resumes");
        } else if coordinator.recovery.needs_audit() && !is_fenced {
            self.audit().await;
            coordinator.recovery.finish_audit(run);
        } else {
            std::future::pending::<()>().await;
        }
    }

    /// Repeats an attempt until it succeeds. The status shows the last error.
    async fn retry<T, F: Future<Output = Result<T, String>>>(&self, attempt: impl Fn() -> F) -> T {
        let mut runner = Runner::new(&self.coordinator);
        let delay = Duration::from_millis(self.coordinator.limits.sync_retry_delay_ms.max(1));
        loop {
            match attempt().await {
                Ok(result) => return result,
                Err(error) => {
                    tracing::info!(error, "the recovery from a forced layout is delayed; retrying");
                    self.coordinator.replica.repairs().recovery.failed(&error);
                }
            }
            runner.retry(delay, RETRY_DELAY_MAX).await;
        }
    }

    /// Reconciles all buckets. A bucket that fails does not keep the others from being reconciled.
    #[boxed]
    async fn reconcile_buckets(&self) -> Result<(), String> {
        let coordinator = &*self.coordinator;
        let progress = &self.coordinator.replica.repairs().recovery;
        let may_be_rolled_back = coordinator.recovery.is_metadata_suspect();
        let survey = if may_be_rolled_back {
            Survey::read(coordinator).await.map_err(|error| error.to_string())?
        } else {
            Survey::default()
        };
        progress.begin(RecoveryStage::Buckets, 0);
        let ids = self.bucket_ids(&survey).await;
        let ids = ids.map_err(|error| format!("cannot list the buckets: {error}"))?;
        progress.begin(RecoveryStage::Buckets, ids.len());
        let survey = &survey;
        let mut result = Ok(());
        let reconcile =
            |id: BucketId| async move { (id, self.buckets.reconcile(id, survey, may_be_rolled_back).await) };
        let mut attempts = stream::iter(ids).map(reconcile).buffer_unordered(CONCURRENT_BUCKETS);
        while let Some((id, outcome)) = attempts.next().await {
            match outcome {
                Ok(()) => progress.step(),
                Err(error) => result = Err(format!("bucket with ID {}: {error}", hex(&id.0))),
            }
        }
        result?;
        let damage_result = record_damage(coordinator).await;
        damage_result.map_err(|error| format!("cannot list the buckets: {error}"))
    }

    /// The buckets that have a row, with or without a name, and those whose own row is lost but whose shards still have
    /// their [fences](trellis_spec::shard::Fence). Deleted buckets are included only if some partition may have lost
    /// the gates that reject writes to them.
    async fn bucket_ids(&self, survey: &Survey) -> Result<BTreeSet<BucketId>, StoreError> {
        let rows = system_table(&self.coordinator, b"b").await?;
        let buckets = rows.iter().filter_map(|(_, row)| row.bucket());
        let may_lack_gates = !self.coordinator.recovery.damaged().is_empty();
        let affected = buckets.filter(|bucket| bucket.state != BucketState::Deleted || may_lack_gates);
        Ok(affected.map(|bucket| bucket.id).chain(survey.split_buckets()).collect())
    }
}

// Checks that the objects in this node's partitions can still be read after a forced layout.
//
// Anti-entropy repair finds lost blocks through their references, which are lost together with a block's partition.
// The audit starts from the rows of objects instead, and also finds lost parts and lost pages of manifests. It restores
// the references of missing blocks, because repairs and imports from old disks accept only referenced blocks.

/// The tables of objects, including null versions, and of other versions.
const TABLES: [&[u8]; 2] = [b"o", b"v"];
const PAGE_ROWS: usize = 256;
/// The number of objects, and of blocks of each, that are checked concurrently.
const CONCURRENT_CHECKS: usize = 8;

/// The row and the version that a reference names.
type Owner = (Address, VersionId);

/// Data that an object depends on.
enum Dependency {
    /// A body, and the part that it belongs to, if any.
    Body(Body, Option<Owner>),
    /// A part, or a page of a manifest with the part that it belongs to, if any.
    Row(Address, Option<Owner>),
}

/// The result of checking the objects of one partition.
#[derive(Default)]
struct Findings {
    lost: LostBlocks,
    /// Whether an object could not be checked because of a corrupt row, which may stay corrupt for months.
    is_incomplete: bool,
}

/// Why an object could not be checked.
enum CheckError {
    Corrupt,
    /// A fault such as an outage, after which the check of the partition is repeated.
    Temporary(String),
}

impl From<ClusterError> for CheckError {
    fn from(error: ClusterError) -> Self {
        if error == ClusterError::Corrupt { CheckError::Corrupt } else { CheckError::Temporary(error.to_string()) }
    }
}

impl Findings {
    /// Adds the result for one object. A corrupt row does not keep the other objects from being checked.
    fn add(&mut self, check: Result<Option<BlockReference>, CheckError>) -> Result<(), String> {
        match check {
            Ok(loss) => loss.iter().for_each(|reference| self.lost.add(reference)),
            Err(CheckError::Corrupt) => self.is_incomplete = true,
            Err(CheckError::Temporary(error)) => return Err(error),
        }
        Ok(())
    }

    fn is_empty(&self) -> bool {
        self.lost.is_empty() && !self.is_incomplete
    }
}

impl Reconciler {
    /// Returns when no object in this node's partitions has lost data. Until then, the status lists those that have.
    #[boxed]
    async fn audit(&self) {
        let coordinator = &*self.coordinator;
        let repairs = self.coordinator.replica.repairs();
        let partitions = coordinator.replica.partitions_of_rows();
        repairs.recovery.begin(RecoveryStage::Audit, partitions.len());
        // This comes first, because the transition to the new layout moves the block references to other nodes.
        self.retry(|| find_missing_keys(coordinator)).await;
        let mut all_findings = BTreeMap::new();
        for partition in partitions {
            self.until_synced(partition).await;
            let findings = self.retry(|| self.audit_partition(partition)).await;
            repairs.copies.record_unreadable(partition, &findings.lost);
            all_findings.insert(partition, findings);
            repairs.recovery.step();
        }
        let mut backoff = None::<Backoff>;
        loop {
            let local_partitions = coordinator.replica.partitions_of_rows();
            all_findings.retain(|partition, findings| !findings.is_empty() && local_partitions.contains(partition));
            let mut interval_ms = coordinator.limits.gc_interval_ms;
            if all_findings.values().any(|findings| findings.is_incomplete) {
                repairs.recovery.failed(&ClusterError::Corrupt);
                // Most corrupt rows are repaired within seconds.
                interval_ms = coordinator.limits.sync_retry_delay_ms.max(1);
            } else {
                repairs.recovery.end();
            }
            if all_findings.is_empty() {
                return;
            }
            coordinator.env.clock.sleep(Duration::from_millis(interval_ms)).await;
            let attempt = coordinator.attempt();
            if backoff.as_ref().is_some_and(|backoff| !backoff.allows(&attempt)) {
                continue;
            }
            for (partition, findings) in &mut all_findings {
                *findings = self.retry(|| self.recheck(*partition, findings)).await;
                repairs.copies.record_unreadable(*partition, &findings.lost);
            }
            backoff = Some(attempt.failed(backoff.as_ref(), Cause::Unknown, coordinator.env.clock.monotonic()));
        }
    }

    /// Returns when this node has all rows of the partition, or is no longer one of its replicas.
    async fn until_synced(&self, partition: Partition) {
        let coordinator = &*self.coordinator;
        let mut changes = self.coordinator.layouts().changes();
        let is_syncing = || {
            let synced_version = coordinator.layouts().synced(partition, coordinator.me());
            let is_local = coordinator.replica.partitions_of_rows().contains(&partition);
            is_local && synced_version < coordinator.recovery.now().forced
        };
        while is_syncing() {
            changes.changed().await;
        }
    }

    /// Checks earlier losses again, and omits the objects that have since been deleted, overwritten or repaired.
    #[boxed]
    async fn recheck(&self, partition: Partition, previous: &Findings) -> Result<Findings, String> {
        if previous.is_incomplete {
            return self.audit_partition(partition).await;
        }
        let mut findings = Findings::default();
        for reference in Vec::from_iter(previous.lost.references().cloned()) {
            findings.add(self.check_row(reference.owner).await)?;
        }
        if findings.lost.is_empty() && previous.lost.is_truncated() {
            self.audit_partition(partition).await
        } else {
            Ok(findings)
        }
    }

    #[boxed]
    async fn audit_partition(&self, partition: Partition) -> Result<Findings, String> {
        let coordinator = &*self.coordinator;
        let mut findings = Findings::default();
        let mut buckets_with_locks = BTreeSet::<BucketId>::new();
        for table in TABLES {
            let mut next = Some(table.to_vec());
            let end = successor(table).unwrap_or_default();
            while let Some(from) = next {
                let rows = coordinator.replica.rows();
                let page = match rows.scan_local(partition, &from, &end, PAGE_ROWS) {
                    Err(error) if error.is_corrupt() => {
                        findings.is_incomplete = true;
                        rows.scan_local_intact(partition, &from, &end, PAGE_ROWS)
                    }
                    page => page,
                };
                let page = page.map_err(|error| error.to_string())?;
                let mut objects = Vec::new();
                for (key, cell) in page.cells {
                    let key = coordinator.logical_key(partition, &key);
                    let row = cell.accepted.as_ref().and_then(|accepted| accepted.content.live());
                    let (Some(bucket), Some(row)) = (bucket_of(&key), row) else {
                        continue;
                    };
                    let is_locked = row.version().is_some_and(|version| version.lock != Lock::default());
                    if is_locked && buckets_with_locks.insert(bucket) {
                        self.throttle(1).await;
                        let result = self.buckets.restore_object_lock(bucket).await;
                        result.map_err(|error| format!("cannot restore Object Lock: {error}"))?;
                    }
                    let placement = Placement::Index(bucket, 0);
                    let object = row.object().filter(|object| !matches!(object.body, Body::Inline(_)));
                    objects.extend(object.map(|object| (Address { placement, key }, object.clone())));
                }
                for chunk in objects.chunks(CONCURRENT_CHECKS) {
                    let mut checks = Vec::new();
                    for (address, object) in chunk {
                        checks.push(self.check_local(address, object));
                    }
                    for check in join_all(checks).await {
                        findings.add(check)?;
                    }
                }
                next = page.bound;
                self.throttle(1).await;
            }
        }
        Ok(findings)
    }

    /// Checks an object from this node's replica. That row may be stale, so a loss is confirmed on a quorum.
    async fn check_local(&self, address: &Address, object: &Object) -> Result<Option<BlockReference>, CheckError> {
        if self.first_missing(object, None).await?.is_none() {
            return Ok(None);
        }
        let loss = self.check_row(address.clone()).await?;
        if loss.as_ref().is_some_and(|loss| loss.version == object.version) {
            self.first_missing(object, Some(&owner_of(address, object))).await?;
        }
        Ok(loss)
    }

    /// Reads a row from a quorum, and returns a reference to the first missing block, part or page of its object.
    #[boxed]
    async fn check_row(&self, owner: Address) -> Result<Option<BlockReference>, CheckError> {
        let row = self.live_row(owner.clone()).await?;
        let Some(object) = row.as_ref().and_then(Row::object) else {
            return Ok(None);
        };
        Ok(self.first_missing(object, None).await?.map(|block| BlockReference {
            block,
            owner,
            version: object.version,
            until: 0,
        }))
    }

    /// The hash of a block that no replica has, or of the key of a missing row. If the `owner` of the object's blocks is
    /// given, all of them are checked, and the missing ones get their references back.
    #[boxed]
    async fn first_missing(&self, object: &Object, owner: Option<&Owner>) -> Result<Option<BlockName>, CheckError> {
        let coordinator = &*self.coordinator;
        let mut dependencies = vec![Dependency::Body(object.body.clone(), None)];
        let mut first = None;
        let mut has_corrupt_row = false;
        while let Some(next) = dependencies.pop() {
            if first.is_some() && owner.is_none() {
                break;
            }
            match next {
                Dependency::Body(Body::Inline(_), _) => {}
                Dependency::Body(Body::Blocks(blocks), part) => {
                    for chunk in blocks.chunks(CONCURRENT_CHECKS) {
                        self.throttle(chunk.len() as u64).await;
                        let probes: Vec<_> = chunk.iter().map(|block| coordinator.has_block(*block)).collect();
                        for (block, exists) in chunk.iter().zip(join_all(probes).await) {
                            if exists.map_err(|error| CheckError::Temporary(error.to_string()))? {
                                continue;
                            }
                            let Some(owner) = owner else {
                                return Ok(Some(block.name));
                            };
                            first = first.or(Some(block.name));
                            self.restore_reference(*block, part.as_ref().unwrap_or(owner)).await;
                        }
                    }
                }
                Dependency::Body(Body::Paged(pages), part) => {
                    let numbers = (0..).take(pages.page_bytes.len());
                    let page = |number| Dependency::Row(Address::manifest(pages.manifest, number), part.clone());
                    dependencies.extend(numbers.map(page));
                }
                Dependency::Row(address, part) => match self.live_row(address.clone()).await {
                    Ok(Some(row)) => dependencies.extend(dependencies_of(address, row, part)),
                    Ok(None) => first = first.or(Some(BlockName::of(&address.key))),
                    Err(ClusterError::Corrupt) => has_corrupt_row = true,
                    Err(error) => return Err(error.into()),
                },
            }
        }
        if first.is_none() && has_corrupt_row { Err(CheckError::Corrupt) } else { Ok(first) }
    }

    async fn restore_reference(&self, block: Block, (owner, version): &Owner) {
        let reference =
            BlockReference { block: block.name, owner: owner.clone(), version: *version, until: RESTORED_UNTIL };
        self.throttle(1).await;
        (self.coordinator.restore_reference_of_owners(reference, block.length)).await;
    }

    /// Waits for the time that the rate limit of background work allots to this many requests.
    async fn throttle(&self, requests: u64) {
        let _guard = self.rate_limiter.lock().await;
        self.coordinator.throttle_steps(requests).await;
    }

    async fn live_row(&self, address: Address) -> Result<Option<Row>, ClusterError> {
        self.throttle(1).await;
        let found = self.coordinator.read_row(&Target::of(address), Fetch::Metadata).await;
        Ok(found?.into_live())
    }
}

/// The owner that an upload gives to the blocks of the object in this row. That of a version is its attempt log, which
/// also covers the versions that share its blocks.
fn owner_of(row: &Address, object: &Object) -> Owner {
    let version = object.body_owner();
    match row.versioned_key().filter(|key| key.version(Null) != *row) {
        Some(key) => (key.attempt_log(version), version),
        None => (row.clone(), version),
    }
}

/// The data that the part or page at `address` refers to. `part` is the part that a page belongs to.
fn dependencies_of(address: Address, row: Row, part: Option<Owner>) -> Vec<Dependency> {
    let manifest = if let Row::Page(page) = row {
        page.listed
    } else if let Row::Manifest(manifest) = row {
        manifest
    } else {
        let body = |part: &Part| Dependency::Body(part.body.clone(), Some((address, part.version)));
        return Vec::from_iter(row.part().map(body));
    };
    match manifest {
        Manifest::Blocks(blocks) => vec![Dependency::Body(Body::Blocks(blocks), part)],
        Manifest::Parts(parts) => (parts.into_iter().map(|part| Dependency::Row(part.part, None))).collect(),
    }
}

// Records which key ranges a forced layout has affected, before their shards can move.
//
// A shard is a range of a bucket's keys whose rows are stored in one partition.

/// Records the damage of the forced layouts that have no record yet. The buckets must have been reconciled.
#[boxed]
async fn record_damage(coordinator: &Coordinator) -> Result<(), StoreError> {
    let losses = coordinator.recovery.losses();
    let layouts = coordinator.layouts().now();
    let recorded_layout = losses.recorded_layout();
    let rows = system_table(coordinator, b"b").await?;
    let mut damage = Vec::new();
    for layout in layouts.peer.knowledge.since(recorded_layout.next()) {
        let Some(forced) = &layout.forced else { continue };
        // A node that joins after the forced layout also finds buckets that were created since, and must skip them. A
        // member of that layout reconciles immediately, so it needs no such limit.
        let decided_ms = layouts.dates(layout.version).decided_ms;
        let decided_ms = decided_ms.filter(|_| layout.member(layouts.peer.me).is_none());
        let latest_ms = decided_ms.map_or(u64::MAX, |ms| ms.saturating_add(coordinator.limits.clock_skew_max_ms));
        for (_, row) in &rows {
            let bucket = row.bucket().filter(|bucket| bucket.state != BucketState::Deleted);
            let Some(bucket) = bucket.filter(|bucket| bucket.created_ms <= latest_ms) else {
                continue;
            };
            let map = shard_map_in(row).unwrap_or_else(|| ShardMap::single(bucket.id));
            let mut items = (0..ITEM_SHARDS).map(|shard| Placement::Items(bucket.id, shard));
            damage.push(BucketDamage {
                bucket: bucket.id,
                layout: layout.version,
                objects: damaged_keys(layout, forced, &map),
                affects_items: has_items(row) && items.any(|placement| is_damaged(layout, forced, placement)),
            });
        }
    }
    damage.retain(|damage| damage.affects_items || !damage.objects.is_empty());
    losses.record_damage(layouts.newest(), &damage);
    Ok(())
}

fn damaged_keys(layout: &Layout, forced: &Forced, map: &ShardMap) -> Vec<DamagedKeys> {
    // The shard map may have been rebuilt from the [fences](trellis_spec::shard::Fence). It then omits any shard that
    // was lost together with its fence.
    let may_hide_shards = map.version() > 0 && is_damaged(layout, forced, Placement::System);
    let mut ranges: Vec<DamagedKeys> = Vec::new();
    for (index, shard) in map.shards().iter().enumerate() {
        let placement = Placement::Index(shard.id, 0);
        let keys = map.span(index);
        if !may_hide_shards && !is_damaged(layout, forced, placement) {
            continue;
        }
        let has_surviving_replica = !forced.gone.contains(&placement.partition(layout));
        match ranges.last_mut() {
            Some(last)
                if last.to.as_ref() == Some(&keys.from) && last.has_surviving_replica == has_surviving_replica =>
            {
                last.to = keys.to;
            }
            Some(_) | None => ranges.push(DamagedKeys { from: keys.from, to: keys.to, has_surviving_replica }),
        }
    }
    ranges
}

/// Whether the forced layout may have lost rows of this placement's partition.
fn is_damaged(layout: &Layout, forced: &Forced, placement: Placement) -> bool {
    let partition = placement.partition(layout);
    forced.doubtful.contains(&partition) || forced.gone.contains(&partition)
}
