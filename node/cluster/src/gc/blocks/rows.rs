//! Collects the rows that depend on an object version: upload parts, manifest pages and annotations.
//!
//! They are deleted a [grace period](trellis_spec::block::is_dependent_due) after this node found their version dead. That
//! time is kept only in memory, so a restart delays the deletion.
//!
//! A version is *dead* if no row refers to it and none ever can. Its *owners* are the rows that could.

use std::time::Duration;

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::block::{UploadVerdict, is_dependent_due, upload_verdict};
use trellis_spec::layout::Partition;
use trellis_spec::register::{Content, Fetch, OpId};
use trellis_spec::row::{Address, NeededBy, Row, RowKey, VersionId, successor};
use trellis_spec::trace::{Record, UploadVerdictStep};

use super::{Collector, STEP_ROWS, Version};
use crate::blocks::block_store::BlockStoreError;
use crate::coordinator::routing::place::Target;

const ATTEMPT_LOGS: &[u8] = b"l";
/// The tables of attempt logs, parts, pages and annotations. The logs come first, because they can own the others.
const TABLES: [&[u8]; 4] = [ATTEMPT_LOGS, b"p", b"m", b"a"];
/// The maximum number of dead versions in their grace period; further ones wait for a free slot. It limits the memory
/// to a few megabytes.
const WAITING_MAX: usize = 1 << 18;

impl Collector {
    pub(super) async fn walk_rows(&mut self) -> Result<(), BlockStoreError> {
        let peer = &self.coordinator.layouts().now().peer;
        let (me, Some(layout)) = (peer.me, peer.knowledge.newest()) else {
            return Ok(());
        };
        let (started, grace) = (self.coordinator.env.clock.monotonic(), self.grace());
        for partition in layout.row_partitions().filter(|partition| layout.holds(me, *partition)) {
            for table in TABLES {
                self.walk_table(partition, table, started, grace).await?;
            }
        }
        // The rows that were due have been deleted. Where that failed, the grace period starts again.
        self.dead_since
            .retain(|_, since| Some(*since) > started.checked_sub(grace));
        Ok(())
    }

    /// Deletes the rows of a table that were due when the round `started`.
    #[boxed]
    async fn walk_table(
        &mut self,
        partition: Partition,
        table: &[u8],
        started: Duration,
        grace: Duration,
    ) -> Result<(), BlockStoreError> {
        let replica = self.coordinator.replica.clone();
        let Some(epoch) = replica.epoch(partition) else {
            return Ok(());
        };
        let max_bytes = self.coordinator.limits.scan_max_bytes;
        let end = successor(table).expect("a table's tag is below 0xff");
        let mut from = table.to_vec();
        loop {
            let permit = replica.disk_permit().await;
            let mut range = replica.cells().scan_intact(epoch, &from, &end, STEP_ROWS, max_bytes)?;
            drop(permit);
            if table == ATTEMPT_LOGS && !range.cells.is_empty() {
                self.collect_attempt_logs(partition, std::mem::take(&mut range.cells))
                    .await?;
            }
            for (key, cell) in range.cells {
                let row = cell.accepted.as_ref().and_then(|accepted| accepted.content.live());
                let Some(needed_by) = row.and_then(Row::needed_by) else {
                    continue;
                };
                let Some(since) = self.dead_since(needed_by).await? else {
                    continue;
                };
                if let Some(part) = row.and_then(Row::part)
                    && let Some(address) = Address::of_key(key.clone())
                    && let Some(now_us) = self.coordinator.replica.grace_start_us()
                {
                    // The part's blocks can be read only through the dead version, so their grace period started when
                    // it was found dead.
                    let elapsed = self.coordinator.env.clock.monotonic().saturating_sub(since);
                    let elapsed_us = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
                    let since_us = now_us.saturating_sub(elapsed_us);
                    self.unreadable.record((address, part.version), None, since_us);
                }
                let [dead_ms, grace_ms] = [started.saturating_sub(since), grace].map(|time| time.as_millis() as u64);
                if row.is_some_and(|row| is_dependent_due::<NodeRules>(row, dead_ms, grace_ms)) {
                    self.throttle_removals(1).await;
                    self.delete_row(key).await;
                }
            }
            match range.bound {
                Some(bound) => from = bound,
                None => return Ok(()),
            }
            self.throttle_removals(1).await;
        }
    }

    /// When the version that needs a row was found dead. `None` if it is not known to be dead, or too many versions are
    /// waiting.
    async fn dead_since(&mut self, needed_by: NeededBy) -> Result<Option<Duration>, BlockStoreError> {
        let Some(version) = self.dead_version(needed_by).await? else {
            return Ok(None);
        };
        let now = self.coordinator.env.clock.monotonic();
        if self.dead_since.len() >= WAITING_MAX && !self.dead_since.contains_key(&version) {
            return Ok(None);
        }
        Ok(Some(*self.dead_since.entry(version).or_insert(now)))
    }

    /// The version that needs a row, if it is dead.
    async fn dead_version(&mut self, needed_by: NeededBy) -> Result<Option<VersionId>, BlockStoreError> {
        let version = match &needed_by {
            NeededBy::Version { row, version, .. } => (row.clone(), *version),
            NeededBy::Upload(upload) => match upload.uploaded_object() {
                Some((object, upload)) => (object, VersionId(upload.0)),
                None => return Ok(None),
            },
        };
        if !self.verdicts.contains_key(&version) && !self.quiet.is_quiet() {
            let owners = match needed_by {
                NeededBy::Version { row, until, .. } => Some((vec![row], until)),
                NeededBy::Upload(upload) => self.finished_upload(&upload).await,
            };
            match owners {
                Some((owners, until)) => self.check_all_owners(&version, owners, until).await?,
                // The upload was neither completed nor aborted.
                None => {
                    let proof = super::deleted_with_bucket(&self.coordinator, &version.0, version.1).await;
                    if proof.is_some() {
                        self.quiet.require_full_round();
                    }
                    self.verdicts.insert(version.clone(), proof);
                }
            }
        }
        Ok(matches!(self.verdicts.get(&version), Some(Some(_))).then_some(version.1))
    }

    /// Determines whether `version` is dead in all `owners`, the last of which is its own row.
    async fn check_all_owners(
        &mut self,
        version: &Version,
        owners: Vec<Address>,
        until: u64,
    ) -> Result<(), BlockStoreError> {
        for owner in owners {
            let owned_version = (owner, version.1);
            self.check_versions(std::iter::once((owned_version.clone(), until)))
                .await?;
            if !matches!(self.verdicts.get(&owned_version), Some(Some(_))) {
                self.verdicts.insert(version.clone(), None);
                break;
            }
        }
        Ok(())
    }

    /// The owners of the upload's object and its proposal deadline, if no further completion can propose it.
    async fn finished_upload(&mut self, upload: &Address) -> Option<(Vec<Address>, u64)> {
        self.throttle_live_checks(1).await;
        let found = self
            .coordinator
            .read_row(&Target::of(upload.clone()), Fetch::Head)
            .await;
        let found = found.inspect_err(|_| self.quiet.require_full_round()).ok()?;
        let row = found.into_live()?.upload()?.clone();
        let verdict = upload_verdict::<NodeRules>(&row);
        let recorder = self.coordinator.replica.recorder();
        if let Some(recorder) = recorder.filter(|recorder| recorder.is_traced(&upload.key)) {
            recorder.record(&Record::Fate(UploadVerdictStep {
                key: upload.key.clone(),
                upload: row.clone(),
                fate: verdict,
            }));
        }
        match verdict {
            UploadVerdict::UpToObject(until) => Some((row.written_rows::<NodeRules>(upload), until)),
            UploadVerdict::Kept => None,
        }
    }

    /// Replaces a row with a tombstone. The scan of references then releases its blocks.
    async fn delete_row(&mut self, key: RowKey) {
        let Some(address) = Address::of_key(key) else {
            return;
        };
        let op = OpId(self.coordinator.env.random_id());
        let written = self
            .coordinator
            .write_row(&Target::of(address), op, Content::Tombstone, u64::MAX)
            .await;
        self.collected.rows += u64::from(written.is_ok());
    }
}
