//! Delays the ACL of a restored version while it could give more access than it did in the snapshot.
//!
//! Versions are written oldest first, so each is current for a moment, or until an interrupted restore is repeated. With its
//! grants, an old version would then be readable under a key that is private or deleted in the snapshot.

use super::KeyJob;
use crate::error::Result;
use crate::listing::Entry;
use crate::object::Description;
use crate::object::acl::Grants;

/// The grants that a copy gets after the later versions of its key.
#[derive(Clone)]
pub(super) struct DelayedGrants {
    pub(super) original: Entry,
    pub(super) copy: Entry,
    pub(super) grants: Grants,
}

impl KeyJob<'_> {
    /// Describes a version without its grants, and returns those separately. Returns `None` if the version is uploaded as
    /// it is.
    pub(super) async fn separate_grants(&self, entry: &Entry, is_last: bool) -> Result<Option<(Description, Grants)>> {
        let job = self.job;
        let version = self.version(entry);
        if !job.is_restore() || entry.is_marker() || (is_last && !job.lacks_restrictions) {
            return Ok(None);
        }
        let Some(attributes) = job.source.head(version).await?.filter(|found| found.may_have_acl) else {
            return Ok(None);
        };
        let mut description = job.describe(version, attributes).await?;
        let grants = description.acl.as_mut().map(std::mem::take).unwrap_or_default();
        if !grants.is_empty() {
            job.record_pending_acl(version);
        }
        Ok(Some((description, grants)))
    }

    pub(super) fn delay_grants(&self, original: &Entry, copy: &Entry, grants: Grants) {
        if !grants.is_empty() {
            let delayed = DelayedGrants { original: original.clone(), copy: copy.clone(), grants };
            self.delayed.lock().insert(original.version.clone(), delayed);
        }
    }

    /// Writes the delayed grants. `newest` is the key's current version in the destination.
    pub(super) async fn write_delayed_grants(&self, newest: Option<&Entry>) -> Result<()> {
        // Each entry stays until its write has succeeded, because a retry skips the versions that were copied.
        let delayed = self.delayed.lock().clone();
        for (id, DelayedGrants { original, copy, grants }) in delayed {
            let is_current = newest.is_some_and(|newest| newest.version == copy.version);
            let versions = [self.version(&original), self.version(&copy)];
            self.job.write_delayed_acl(versions, &grants, is_current).await?;
            self.delayed.lock().remove(&id);
        }
        Ok(())
    }
}
