//! Selects the mostly unused packs whose contents the next backup stores again, so that they can be deleted later.
//!
//! The copies need space before the old packs are freed, so they could make every backup fail on a nearly full destination.
//! Once a run has failed for lack of space, the repository's size at that time therefore limits them.

use super::endings::Endings;
use super::format::Usages;
use super::inventory::Inventory;
use super::names::{Ending, FileId, PACKS, RETIRED, ending_name};
use super::{Repository, split_damage};
use crate::error::Result;

/// A smaller pack is not worth copying again.
const SPARSE_MIN_BYTES: u64 = 1 << 20;

impl Repository {
    /// Retires the sparse packs whose copies fit, and returns a note if others remain. `freed_bytes` of the inventory have
    /// been deleted. If the newest run has failed because the destination `is_full`, the next one needs all of that space.
    pub(super) async fn plan_compaction(
        &self,
        current: &Usages,
        inventory: &Inventory,
        endings: &Endings,
        freed_bytes: u64,
        is_full: bool,
    ) -> Result<Option<String>> {
        let size = inventory.total_bytes();
        // The other half of the free space is left for new data.
        let mut budget = match self.capacity(endings, size).await? {
            Some(_) if is_full => 0,
            Some(capacity) => capacity.saturating_add(freed_bytes).saturating_sub(size) / 2,
            None => u64::MAX,
        };
        let mut packs = sparse(current, inventory);
        packs.sort_by_key(|pack| current[pack].bytes);
        let mut postponed = 0;
        for pack in packs {
            if let Some(rest) = budget.checked_sub(current[&pack].bytes.into()) {
                budget = rest;
                self.retire(pack, inventory).await?;
            } else {
                postponed += 1;
                self.cancel_retirement(pack, inventory).await?;
            }
        }
        Ok((postponed > 0).then(|| {
            format!(
                "mostly unused packs stay, because the destination has been full, and may lack the space to replace them \
                 (packs: {postponed})"
            )
        }))
    }

    /// The size at which the destination was last full, unless it has since been enlarged. The first prune after the failure
    /// records the current `size` in the run's ending.
    async fn capacity(&self, endings: &Endings, size: u64) -> Result<Option<u64>> {
        let Some(run) = endings.last_full() else {
            return Ok(None);
        };
        let name = ending_name(run, Ending::Full);
        let content = self.destination.get(&name, None).await?.unwrap_or_default();
        let Some(capacity) = str::from_utf8(&content).ok().and_then(|text| text.parse::<u64>().ok()) else {
            // If this fails too, the next prune records a smaller size, which is only more cautious.
            let _ = self.destination.put(&name, size.to_string().into()).await;
            return Ok(Some(size));
        };
        // The write that failed did not use up the space, so a slightly larger size is no evidence.
        let is_enlarged = size - size / 5 > capacity;
        Ok((!is_enlarged).then_some(capacity))
    }

    async fn cancel_retirement(&self, pack: FileId, inventory: &Inventory) -> Result<()> {
        // An empty marker can also stand for damage, so only a read is evidence that the pack can be reused.
        if inventory.is_retired(pack)
            && !inventory.is_known_damaged(pack)
            && split_damage(self.read(&pack.name(PACKS)).await)?.is_ok()
        {
            self.destination.delete(&pack.name(RETIRED)).await?;
        }
        Ok(())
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
