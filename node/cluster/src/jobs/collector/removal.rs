//! Removes the local dependents of a version that is proven dead.
//!
//! References and attempt logs are removed immediately. Parts and pages are replaced by tombstones a [grace
//! period](is_dependent_due) after this node found their version dead. A part or a log owns further dependents, and its
//! removal causes a notice like any other deletion. The parts that a live object does not use are removed too.

use bytes::Bytes;
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_env::tags::garbage_record::DEPENDENTS;
use trellis_spec::block::{Dead, DeadOwner, DropOutcome, is_dependent_due};
use trellis_spec::layout::Partition;
use trellis_spec::register::{Accepted, Fetch};
use trellis_spec::row::{Address, BlockName, BlockReference, Row, VersionId};
use trellis_storage::{Change, SpaceClass};

use super::queue::{Candidate, Wait};
use super::unused_parts::FinalParts;
use super::verdict::{Subject, Verdict};
use super::{Collector, STEP_ROWS, elapsed};
use crate::blocks::block_store::BlockStoreError;
use crate::blocks::dependents::{Dependent, PART, REFERENCE, record_key};
use crate::common::job::Job;
use crate::common::keyspace::{CellsError, end_of};
use crate::inventory::reclaimable::WaitReason;
use crate::peers::trust::as_us;
use crate::permit::Removal;

/// The number of index entries that are read at once. It is small, because the first one often decides.
const STEP_ENTRIES: usize = 32;
/// The number of blocks of one version that are measured. Most of its blocks have the same size.
const SAMPLE_BLOCKS: usize = 32;

/// The content of a dependent.
pub(super) enum Stored {
    Reference(BlockReference),
    Row(Accepted<Row>),
}

/// The progress of one candidate's check.
#[derive(Default)]
struct Check {
    is_dropped: bool,
    /// The latest verdict, which usually applies to the next dependent too.
    last: Option<(Subject, Verdict)>,
    /// The manifest of the version, if it is a live multipart object.
    parts: Option<FinalParts>,
    wait: Option<Wait>,
    /// The number of local blocks that are expected to be freed.
    block_count: u64,
    /// The first of those blocks.
    sample: Vec<BlockName>,
}

impl Check {
    /// Keeps the wait that ends first.
    fn wait_for(&mut self, wait: Wait) {
        let waits = self.wait.into_iter().chain([wait]);
        self.wait = waits.min_by_key(|wait| (wait.reason == WaitReason::OpenUpload, wait.retry_us));
    }

    fn count_block(&mut self, block: BlockName) {
        self.block_count += 1;
        if self.sample.len() < SAMPLE_BLOCKS {
            self.sample.push(block);
        }
    }
}

impl Collector {
    /// Removes the dependents of a version that are garbage. Returns the candidate if it needs another check.
    #[boxed]
    pub(super) async fn collect_version(
        &self,
        version: VersionId,
        old: Candidate,
    ) -> Result<Option<Candidate>, BlockStoreError> {
        let mut check = Check { is_dropped: old.is_dropped, ..Check::default() };
        let mut from = record_key(DEPENDENTS, &version.0);
        let end = end_of(&from);
        loop {
            let keys = self.keys(&from, &end, STEP_ENTRIES)?;
            for key in &keys {
                if *key < from {
                    continue;
                }
                from = key_after(key);
                if let Some(dependent) = Dependent::parse(key)
                    && !self.collect_dependent(&dependent, &mut check).await?
                {
                    from = end_of(&Dependent::prefix(version, dependent.table));
                }
            }
            if keys.len() < STEP_ENTRIES {
                return Ok(self.remaining_candidate(old, check).await);
            }
        }
    }

    /// The candidate that stays in the queue after a check, if any.
    async fn remaining_candidate(&self, old: Candidate, check: Check) -> Option<Candidate> {
        let wait = check.wait?;
        let blocks = check.sample.first().map(|first| (check.block_count, *first));
        // During an outage, every round checks the candidate again, and must not measure the same blocks each time.
        let mut bytes = old.bytes.filter(|_| blocks == old.blocks);
        if blocks.is_some() && bytes.is_none() {
            let sample_bytes: u64 = self.measure(&check.sample).await.values().sum();
            bytes = Some(sample_bytes.saturating_mul(check.block_count) / check.sample.len() as u64);
        }
        Some(Candidate { is_dropped: check.is_dropped, wait, blocks, bytes })
    }

    /// Returns false if the version's other dependents in this table need no check.
    async fn collect_dependent(&self, dependent: &Dependent, check: &mut Check) -> Result<bool, BlockStoreError> {
        let permit = self.disk_permit().await;
        let loaded = self.load(dependent);
        drop(permit);
        let stored = match loaded {
            Ok(Some(stored)) => stored,
            // The row has moved to another node or shard.
            Ok(None) => {
                self.apply(vec![(dependent.index_key(), Change::Remove)], SpaceClass::Upkeep).await?;
                return Ok(true);
            }
            // The repair of the row queues the version again.
            Err(error) if error.is_corrupt() => return Ok(true),
            Err(error) => return Err(error.into()),
        };
        let Some(subject) = self.subject_of(dependent, &stored) else {
            return Ok(true);
        };
        let verdict = match check.last.take().filter(|(last, _)| *last == subject) {
            Some((_, verdict)) => verdict,
            None => self.verdict(&subject, check.is_dropped).await,
        };
        // Annotations and logs can have different owners.
        let is_dead = matches!(verdict, Verdict::Dead(_) | Verdict::DeadUpload(_));
        let mut continues = is_dead || matches!(dependent.table, b'a' | b'l');
        match (&verdict, stored) {
            (Verdict::Alive, _) if dependent.table == PART => {
                continues = self.collect_if_unused(&subject, dependent, check).await;
            }
            (Verdict::Alive, _) => {}
            (Verdict::Undecided(wait), _) => {
                check.wait_for(*wait);
                if dependent.table == REFERENCE && (check.is_dropped || wait.grace_end_us.is_some()) {
                    self.count_blocks(dependent.version, check).await?;
                }
            }
            (Verdict::Dead(proofs), Stored::Reference(reference)) => {
                if !self.drop_reference(dependent.partition, reference, proofs.last()).await? {
                    check.wait_for(Wait::default());
                }
            }
            (Verdict::Dead(proofs), Stored::Row(row)) => match &subject {
                // If the local copy of the log is stale, the removal's guard fails.
                Subject::Log(address, _) => {
                    let is_removed = match self.coordinator.permit(Job::Collector, Removal::Rows) {
                        Some(permit) => self.coordinator.collect_attempt_log(&permit, address, &row, proofs).await,
                        None => false,
                    };
                    self.record_removal(is_removed, check);
                }
                Subject::Version(..) | Subject::Upload(_) => {
                    if let Some(proof) = proofs.last().map(DeadOwner::of_version) {
                        self.delete_if_due(dependent, &row, &proof, check).await?;
                    }
                }
            },
            (Verdict::DeadUpload(proof), Stored::Row(row)) => self.delete_if_due(dependent, &row, proof, check).await?,
            (Verdict::DeadUpload(_), Stored::Reference(_)) => unreachable!("the subject of a reference is a version"),
        }
        check.last = Some((subject, verdict));
        Ok(continues)
    }

    /// Collects a part of a live object if its manifest omits the part. Returns false if the other parts need no check.
    #[boxed]
    async fn collect_if_unused(&self, subject: &Subject, part: &Dependent, check: &mut Check) -> bool {
        let (Subject::Upload(upload), Some(address)) = (subject, Address::of_key(part.key.clone())) else {
            return false;
        };
        let is_unused = async {
            if check.parts.is_none() {
                check.parts = self.final_parts(upload).await?;
            }
            match &mut check.parts {
                Some(parts) => self.is_unused(upload, parts, &part.key).await.map(Some),
                None => Ok(None),
            }
        };
        match is_unused.await {
            // No download can have used the part, so it needs no grace period.
            Ok(Some(true)) => self.delete_row(address, check).await,
            Ok(Some(false)) => {}
            // The end of the upload causes a notice.
            Ok(None) => return false,
            Err(_) => {
                check.wait_for(Wait::default());
                return false;
            }
        }
        true
    }

    fn load(&self, dependent: &Dependent) -> Result<Option<Stored>, CellsError> {
        let replica = &self.coordinator.replica;
        if dependent.table == REFERENCE {
            return Ok(replica.block_store().references().get(dependent)?.map(Stored::Reference));
        }
        let Some(epoch) = replica.epoch(dependent.partition) else {
            return Ok(None);
        };
        let cell = replica.cells().load(epoch, &dependent.key, Fetch::Metadata)?.value;
        Ok(cell.accepted.filter(|row| row.content.live().is_some()).map(Stored::Row))
    }

    /// Replaces a part, a page or an annotation of a dead version with a tombstone, if its grace period has ended.
    #[boxed]
    async fn delete_if_due(
        &self,
        dependent: &Dependent,
        row: &Accepted<Row>,
        proof: &DeadOwner,
        check: &mut Check,
    ) -> Result<(), CellsError> {
        let (Some(row), Some(address)) = (row.content.live(), Address::of_key(dependent.key.clone())) else {
            return Ok(());
        };
        let is_covered = row.needed_by().is_some_and(|owner| proof.covers(&owner));
        debug_assert!(is_covered, "the verdict is about the owner of the row");
        if !is_covered {
            check.wait_for(Wait::default());
            return Ok(());
        }
        let coordinator = &self.coordinator;
        let grace = self.grace();
        let now = coordinator.env.clock.monotonic();
        let dead_for = elapsed(&mut self.state.lock().dead_since, dependent.version, now);
        if let Some(part) = row.part()
            && let Some(now_us) = coordinator.replica.grace_start_us()
        {
            // The part's blocks can be read only through the dead version, so their grace period started when it was
            // found dead.
            let since_us = now_us.saturating_sub(as_us(dead_for));
            self.unreadable.lock().await.record((address.clone(), part.version), None, since_us);
        }
        let [dead_ms, grace_ms] = [dead_for, grace].map(|time| time.as_millis() as u64);
        if !is_dependent_due::<NodeRules>(row, dead_ms, grace_ms) {
            let retry_us = self.deadline_clock_us().saturating_add(as_us(grace.saturating_sub(dead_for)));
            check.wait_for(Wait { reason: WaitReason::Grace, retry_us, grace_end_us: Some(retry_us) });
            if let Some(part) = row.part() {
                self.count_blocks(part.version, check).await?;
            }
            return Ok(());
        }
        self.delete_row(address, check).await;
        Ok(())
    }

    async fn delete_row(&self, address: Address, check: &mut Check) {
        let is_removed = match self.coordinator.permit(Job::Collector, Removal::Rows) {
            Some(permit) => self.coordinator.delete_dead_row(&permit, address).await,
            None => false,
        };
        self.record_removal(is_removed, check);
        // An upload can have thousands of parts, so the rate limit does not wait for the end of the page.
        self.throttle_removals(1).await;
    }

    fn record_removal(&self, is_removed: bool, check: &mut Check) {
        if is_removed {
            self.state.lock().collected.rows += 1;
        } else {
            check.wait_for(Wait::default())
        }
    }

    /// Drops a reference if the proof covers it. Returns false if that must be retried.
    async fn drop_reference(
        &self,
        partition: Partition,
        reference: BlockReference,
        proof: Option<&Dead>,
    ) -> Result<bool, BlockStoreError> {
        let mut unreadable = self.unreadable.lock().await;
        let (Some(proof), Some(now_us)) = (proof, self.coordinator.replica.grace_start_us()) else {
            return Ok(false);
        };
        let Some(permit) = self.coordinator.permit(Job::Collector, Removal::DeadReference(partition)) else {
            return Ok(false);
        };
        let version = (reference.owner.clone(), reference.version);
        let block = reference.block;
        let since_us = unreadable.block_since_us::<NodeRules>(&version, block, now_us);
        let outcome = self.block_store().drop_reference(&permit, partition, reference, proof.clone(), since_us).await?;
        unreadable.record_drop(block, since_us, outcome);
        self.state.lock().collected.references += u64::from(outcome != DropOutcome::Kept);
        Ok(true)
    }

    /// Drops the references that a proof covers, whether or not they are indexed yet.
    pub(super) async fn search_and_drop(&self, proof: &Dead) -> Result<(), BlockStoreError> {
        let mut from = None;
        loop {
            let page = self.block_store().references().walk(from, STEP_ROWS)?;
            for (partition, reference) in page.found {
                if reference.version == proof.subject().version {
                    self.drop_reference(partition, reference, Some(proof)).await?;
                }
            }
            from = page.next;
            if from.is_none() {
                return Ok(());
            }
        }
    }

    /// Counts the local blocks that only this version refers to.
    async fn count_blocks(&self, version: VersionId, check: &mut Check) -> Result<(), CellsError> {
        let store = self.coordinator.replica.block_store();
        let references = store.references();
        let mut from = Dependent::prefix(version, REFERENCE);
        let end = end_of(&from);
        loop {
            let _permit = self.disk_permit().await;
            let keys = self.keys(&from, &end, STEP_ENTRIES)?;
            for dependent in keys.iter().filter_map(|key| Dependent::parse(key)) {
                if let Ok(Some(reference)) = references.get(&dependent)
                    && !store.retains(dependent.partition)
                    && !references.has_others(dependent.partition, &reference)?
                {
                    check.count_block(reference.block);
                }
            }
            match keys.get(STEP_ENTRIES - 1) {
                Some(last) => from = key_after(last),
                None => return Ok(()),
            }
        }
    }
}

fn key_after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}
