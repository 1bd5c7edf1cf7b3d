//! The walk over rows that go with others: parts of uploads, pages of manifests, and annotations of objects.
//!
//! They go with the version that needs them, but only `collect_grace_ms` after this node found it dead: a download may be
//! reading them. Annotations go at once: they are read whole, and their blocks have a grace of their own. Since when it is dead is remembered in memory alone. A restart makes it later.

use std::time::Duration;

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::block::{UploadFate, proposed_until};
use trellis_spec::layout::Partition;
use trellis_spec::register::{Content, Fetch, OpId};
use trellis_spec::row::{Address, NeededBy, Row, RowKey, VersionId, successor};
use trellis_spec::trace::{FateStep, Record};

use super::{Collector, STEP_ROWS, Version};
use crate::blocks::keeper::KeeperError;
use crate::coordinator::routing::place::Target;

const ANNOTATIONS: &[u8] = b"a";
const ATTEMPT_LOGS: &[u8] = b"l";
/// The tables of attempt logs, parts, pages and annotations. The logs come first, because they can own the others.
const TABLES: [&[u8]; 4] = [ATTEMPT_LOGS, b"p", b"m", ANNOTATIONS];
/// Dead versions whose rows wait for their time; more have to wait until some of these are gone. Some megabytes.
const WAITING_MAX: usize = 1 << 18;

impl Collector {
    pub(super) async fn walk_rows(&mut self) -> Result<(), KeeperError> {
        let peer = &self.coordinator.layouts().now().peer;
        let (me, Some(layout)) = (peer.me, peer.knowledge.newest()) else {
            return Ok(());
        };
        let now = self.coordinator.env.clock.monotonic();
        let found_until = now.checked_sub(self.grace());
        for partition in layout.row_partitions().filter(|partition| layout.holds(me, *partition)) {
            for table in TABLES {
                self.walk_table(partition, table, found_until).await?;
            }
        }
        // What was due was seen in this round and is gone, or waits once more where that failed.
        self.dead_since.retain(|_, since| Some(*since) > found_until);
        Ok(())
    }

    /// Rows go whose version was found dead by `found_until`.
    #[boxed]
    async fn walk_table(
        &mut self,
        partition: Partition,
        table: &[u8],
        found_until: Option<Duration>,
    ) -> Result<(), KeeperError> {
        let replica = self.coordinator.replica.clone();
        let Some(epoch) = replica.epoch(partition) else {
            return Ok(());
        };
        let max_bytes = self.coordinator.limits.scan_max_bytes;
        let end = successor(table).expect("a table's letter is below 0xff");
        let mut from = table.to_vec();
        loop {
            let mut range = replica.cells().scan_intact(epoch, &from, &end, STEP_ROWS, max_bytes)?;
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
                {
                    // Nobody reads its blocks but with the version that is dead.
                    let ago = self.coordinator.env.clock.monotonic().saturating_sub(since);
                    let ago_us = u64::try_from(ago.as_micros()).unwrap_or(u64::MAX);
                    let since_us = self.coordinator.env.clock.wall_us().saturating_sub(ago_us);
                    self.unread.note((address, part.version), None, since_us);
                }
                if Some(since) <= found_until || table == ANNOTATIONS {
                    self.rest(1).await;
                    self.bury(key).await;
                }
            }
            match range.bound {
                Some(bound) => from = bound,
                None => return Ok(()),
            }
            self.rest(1).await;
        }
    }

    /// Since when the version is known to be dead that needs a row; nothing if it is not.
    async fn dead_since(&mut self, needed_by: NeededBy) -> Result<Option<Duration>, KeeperError> {
        let Some(version) = self.dead(needed_by).await? else {
            return Ok(None);
        };
        let now = self.coordinator.env.clock.monotonic();
        if self.dead_since.len() >= WAITING_MAX && !self.dead_since.contains_key(&version) {
            return Ok(None);
        }
        Ok(Some(*self.dead_since.entry(version).or_insert(now)))
    }

    /// The version that needs a row, if it is dead.
    async fn dead(&mut self, needed_by: NeededBy) -> Result<Option<VersionId>, KeeperError> {
        let version = match &needed_by {
            NeededBy::Version { row, version, .. } => (row.clone(), *version),
            NeededBy::Upload(upload) => match upload.uploaded_object() {
                Some((object, upload)) => (object, VersionId(upload.0)),
                None => return Ok(None),
            },
        };
        if !self.known.contains_key(&version) {
            let owners = match needed_by {
                NeededBy::Version { row, until, .. } => Some((vec![row], until)),
                NeededBy::Upload(upload) => self.upload_is_over(&upload).await,
            };
            match owners {
                Some((owners, until)) => self.find_out_in_all(&version, owners, until).await?,
                // Of an upload that nobody ended.
                None => {
                    let dead = super::deleted_with_bucket(&self.coordinator, &version.0, version.1).await;
                    self.known.insert(version.clone(), dead);
                }
            }
        }
        Ok(matches!(self.known.get(&version), Some(Some(_))).then_some(version.1))
    }

    /// Finds out whether `version` is dead in all `owners`, of which its own row is the last.
    async fn find_out_in_all(
        &mut self,
        version: &Version,
        owners: Vec<Address>,
        until: u64,
    ) -> Result<(), KeeperError> {
        for owner in owners {
            let owned = (owner, version.1);
            self.find_out(std::iter::once((owned.clone(), until))).await?;
            if !matches!(self.known.get(&owned), Some(Some(_))) {
                self.known.insert(version.clone(), None);
                break;
            }
        }
        Ok(())
    }

    /// The owners of the upload's object and until when it may have been proposed, if no completion proposes it any more.
    async fn upload_is_over(&self, upload: &Address) -> Option<(Vec<Address>, u64)> {
        self.stroll(1).await;
        let found = self
            .coordinator
            .read(&Target::of(upload.clone()), Fetch::Head)
            .await
            .ok()?;
        let row = found.into_live()?.upload()?.clone();
        let fate = proposed_until::<NodeRules>(&row);
        let recorder = self.coordinator.replica.recorder();
        if let Some(recorder) = recorder.filter(|recorder| recorder.wants(&upload.key)) {
            recorder.record(&Record::Fate(FateStep {
                key: upload.key.clone(),
                upload: row.clone(),
                fate,
            }));
        }
        match fate {
            UploadFate::UpToObject(until) => Some((row.owners(upload), until)),
            UploadFate::Kept => None,
        }
    }

    /// Makes a tombstone of a row. The blocks that it names follow in the walk over references.
    async fn bury(&mut self, key: RowKey) {
        let Some(address) = Address::of_key(key) else {
            return;
        };
        let op = OpId(self.coordinator.env.random_id());
        let buried = self
            .coordinator
            .write(&Target::of(address), op, Content::Tombstone, u64::MAX)
            .await;
        self.collected.rows += u64::from(buried.is_ok());
    }
}
