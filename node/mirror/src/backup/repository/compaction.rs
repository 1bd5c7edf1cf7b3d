//! Selects the mostly unused packs whose contents the next backup stores again, so that they can be deleted later.

use super::endings::Endings;
use super::format::Usages;
use super::inventory::Inventory;
use super::names::{FileId, PACKS, RETIRED};
use super::{Repository, RunId, split_damage};
use crate::error::Result;

/// A smaller pack is not worth copying again.
const SPARSE_MIN_BYTES: u64 = 1 << 20;

impl Repository {
    /// Retires the sparse packs of the newest snapshot, and returns a note if that is postponed.
    ///
    /// Their copies need space before the old packs can be deleted. On a full destination, they would make every backup fail.
    pub(super) async fn plan_compaction(
        &self,
        newest: Option<RunId>,
        current: &Usages,
        inventory: &Inventory,
        endings: &Endings,
    ) -> Result<Option<String>> {
        let packs = sparse(current, inventory);
        if packs.is_empty() || !endings.was_recently_full(newest) {
            return self.retire(packs, inventory).await.map(|()| None);
        }
        for &pack in &packs {
            // An empty marker can also stand for damage, so only a read is evidence that the pack can be reused.
            if inventory.is_retired(pack)
                && !inventory.is_known_damaged(pack)
                && split_damage(self.read(&pack.name(PACKS)).await)?.is_ok()
            {
                self.destination.delete(&pack.name(RETIRED)).await?;
            }
        }
        Ok(Some(format!(
            "mostly unused packs are not replaced, because that needs free space, and the destination was recently full \
             (packs: {})",
            packs.len()
        )))
    }
}

/// The packs of which the newest snapshot uses less than half. Waiting until older snapshots no longer use the rest would make
/// every snapshot in between keep the entire pack too.
fn sparse(current: &Usages, inventory: &Inventory) -> Vec<FileId> {
    let is_sparse = |file: &FileId| {
        let usage = current[file];
        let is_mostly_unused = |size| size >= SPARSE_MIN_BYTES && u64::from(usage.bytes) < size / 2;
        inventory.defect(*file, usage).is_none() && inventory.size(PACKS, *file).is_some_and(is_mostly_unused)
    };
    current.keys().copied().filter(is_sparse).collect()
}
