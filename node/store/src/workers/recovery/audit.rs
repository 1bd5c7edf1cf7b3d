//! Checks that the objects in this node's partitions can still be read after a forced layout.
//!
//! Anti-entropy repair finds lost blocks through their references, which are lost together with a block's partition.
//! The audit starts from the rows of objects instead, and also finds lost parts and lost pages of manifests. It restores
//! the references of missing blocks, because repairs and imports from old disks accept only referenced blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use trellis_cluster::inventory::retries::{Backoff, Cause};
use trellis_cluster::{ClusterError, LostBlocks, RecoveryStage, Target, find_missing_keys};
use trellis_env::boxed;
use trellis_spec::block::usage::RESTORED_UNTIL;
use trellis_spec::layout::Partition;
use trellis_spec::register::Fetch;
use trellis_spec::row::{
    Address, Block, BlockName, BlockReference, Body, BucketId, Manifest, Object, Part, Placement, Row, VersionId,
    bucket_of, successor,
};
use trellis_spec::version::VersionId::Null;
use trellis_spec::version::lock::Lock;

use super::Reconciler;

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
    pub(super) async fn audit(&self) {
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
