//! Removes the rows and K2V items of an epoch that this node no longer serves.

use bytes::Bytes;
use trellis_env::boxed;
use trellis_env::tags::table::{HEADS, ITEM_VALUES};
use trellis_spec::peer::Peer;

use super::Handover;
use super::pass::Pass;
use crate::common::job::Job;
use crate::common::keyspace::{CellsError, PREFIX_BYTES, PartitionEpoch, end_of, physical};
use crate::jobs::interrupted::Interrupted;
use crate::permit::{Permit, Removal, is_left};
use crate::replica::handover::Subject;
use crate::replica::items::tables::split_value_key;

/// The number of rows that are checked and removed together. It bounds the delay for client requests.
const PAGE_ROWS: usize = 100;

impl Handover {
    /// Removes all rows and values but those that the owners or the operator may need.
    #[boxed]
    pub(super) async fn leave_rows<'a>(&'a self, pass: &'a Pass<'a>, epoch: PartitionEpoch) -> Result<(), Interrupted> {
        let replica = &self.coordinator.replica;
        let cells = self.coordinator.replica.cells();
        let snapshot = self.coordinator.layouts().now();
        if !is_left(&snapshot, replica.block_store().cleared(), Removal::Epoch(epoch)) {
            return Err(Interrupted::ViewChanged);
        }
        self.record_cleared(&snapshot, epoch.partition, Some(epoch.entered));
        for table in [HEADS, ITEM_VALUES] {
            let mut from = physical(table, epoch, &[]);
            let end = end_of(&from);
            loop {
                let keys = replica.read(|| cells.rows.keys(&from, &end, PAGE_ROWS)).await;
                let keys = keys.map_err(CellsError::from)?.value;
                let Some(last) = keys.last() else { break };
                from = [last, &[0][..]].concat().into();
                let subjects = keys.iter().filter_map(subject_of).collect();
                let removable = pass.check_rows(epoch, subjects, None).await?;
                if removable.is_empty() && pass.is_waiting() {
                    // The remaining pages would wait for the same owners.
                    return Ok(());
                }
                cells.ready().await?;
                cells.remove_handed_over(&self.permit_for(epoch)?, epoch, &removable)?;
                self.coordinator.progress(Job::Handover).add_rows(removable.len() as u64);
            }
        }
        // No request reaches an obsolete epoch, so it has gained no row since its page was checked. The fences and the
        // item rows are removed last, because they describe the rows and values that are kept.
        if pass.report().is_complete() {
            let permit = self.permit_for(epoch)?;
            tracing::info!(?epoch, "handed over the rows of a partition that this node has left");
            while replica.read(|| cells.clear(&permit, epoch, PAGE_ROWS)).await? > 0 {
                cells.ready().await?;
            }
        }
        Ok(())
    }

    /// Fails if a newer layout has made the node keep the epoch, as a forced one can.
    fn permit_for(&self, epoch: PartitionEpoch) -> Result<Permit, Interrupted> {
        let permit = self.permit(Removal::Epoch(epoch))?;
        let snapshot = self.coordinator.layouts().now();
        let Peer { me, knowledge } = &snapshot.peer;
        let is_owner = knowledge.newest().is_some_and(|newest| newest.holds(*me, epoch.partition));
        assert!(
            !permit.is_left(&snapshot, self.coordinator.replica.block_store().cleared())
                || !is_owner
                || knowledge.entered(*me, epoch.partition) != Some(epoch.entered),
            "the rows that the newest layout assigns to this node are never handed over"
        );
        Ok(permit)
    }
}

fn subject_of(physical_key: &Bytes) -> Option<Subject> {
    match physical_key.first() {
        Some(&HEADS) => Some(Subject::Row(physical_key[PREFIX_BYTES..].to_vec())),
        Some(_) | None => split_value_key(physical_key).map(|(key, dot)| Subject::Value(key.to_vec(), dot)),
    }
}
