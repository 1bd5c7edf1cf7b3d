//! Finds the parts that a live multipart object does not [use](UsedParts), because they were repeated or omitted.

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::recovery::Recovery;
use trellis_spec::row::{Address, Manifest, PageRef, Row, VersionId};
use trellis_spec::upload::{UsedParts, is_sole_manifest};

use super::Collector;
use crate::coordinator::rows::operations::ClusterError;

/// The manifest of a completed upload.
pub(super) struct FinalParts {
    manifest: PageRef,
    used: UsedParts,
    /// The state of the recovery before the upload's row was read.
    recovery: Recovery,
    /// Whether all versions of the upload have this manifest; `None` until an unused part has been found.
    is_sole: Option<bool>,
}

impl Collector {
    /// Reads the manifest of an upload. Returns `None` if the upload is not completed, or a page is missing.
    #[boxed]
    pub(super) async fn final_parts(&self, upload: &Address) -> Result<Option<FinalParts>, ClusterError> {
        let recovery = self.coordinator.recovery.now();
        let row = self.read_live(upload.clone()).await?;
        let Some(manifest) = row.as_ref().and_then(|row| row.upload()?.final_manifest::<NodeRules>()) else {
            return Ok(None);
        };
        let mut pages = Vec::new();
        for number in (0..).take(manifest.page_bytes.len()) {
            let page = self.read_live(Address::manifest(manifest.manifest, number)).await?;
            pages.push(page.and_then(listed_in));
        }
        Ok(UsedParts::of::<NodeRules>(pages).map(|used| FinalParts {
            manifest: manifest.clone(),
            used,
            recovery,
            is_sole: None,
        }))
    }

    /// Whether the part of `upload` with this row key may be collected.
    #[boxed]
    pub(super) async fn is_unused(
        &self,
        upload: &Address,
        parts: &mut FinalParts,
        part: &[u8],
    ) -> Result<bool, ClusterError> {
        if parts.used.contains(part) {
            return Ok(false);
        }
        if parts.is_sole.is_none()
            && let Some((object, id)) = upload.uploaded_object()
            && let Some(key) = object.versioned_key()
        {
            self.state.lock().steps += 1;
            let rows = (self.coordinator.search_versions(&key, VersionId(id.0), usize::MAX)).await?;
            let stored = Vec::from_iter(rows.iter().filter_map(|(_, row)| row.object().cloned()));
            parts.is_sole = Some(is_sole_manifest::<NodeRules>(&parts.manifest, &stored));
        }
        // A forced layout can have reopened the upload since its row was read.
        if !parts.recovery.proves_absence::<NodeRules>(self.coordinator.recovery.now()) {
            return Err(ClusterError::NoQuorum);
        }
        Ok(parts.is_sole == Some(true))
    }

    async fn read_live(&self, address: Address) -> Result<Option<Row>, ClusterError> {
        self.state.lock().steps += 1;
        self.coordinator.read_live(address).await
    }
}

fn listed_in(row: Row) -> Option<Manifest> {
    if let Row::Page(page) = row {
        Some(page.listed)
    } else if let Row::Manifest(manifest) = row {
        Some(manifest)
    } else {
        None
    }
}
