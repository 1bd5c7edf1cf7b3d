//! Deletes a key or its versions in the destination.

use std::sync::atomic::Ordering;

use hyper::Method;

use super::KeyJob;
use crate::error::{Error, Result};
use crate::ledger::Subject;
use crate::listing::{Entry, NULL_VERSION};
use crate::loss::Loss;
use crate::plan::{Plan, Policy};
use crate::transfer::{CONDITION_ERRORS, Outcome};

impl KeyJob<'_> {
    /// Deletes the key without a version ID. The request is not retried, because each adds a delete marker. It fails
    /// with [`Error::Changed`] if a client has replaced the object that is `expected`.
    pub(super) async fn add_marker(&self, expected: Option<&Entry>) -> Result<Outcome> {
        let destination = &self.job.destination;
        let mut marker = Entry { version: NULL_VERSION.into(), etag: None, size: 0, modified_ms: 0, token: None };
        if self.job.options().dry_run {
            return Ok(Outcome::Copied(marker));
        }
        let call = destination.call("DeleteObject", Method::DELETE).key(self.key);
        let expected = expected.filter(|_| !self.job.rejects_delete_conditions.load(Ordering::Relaxed));
        let condition = expected.and_then(|entry| self.job.condition(Some(entry)));
        let is_conditional = condition.is_some();
        match destination.client.send_once(&call.headers(condition)).await {
            Ok(reply) => marker.version = reply.header("x-amz-version-id").unwrap_or(NULL_VERSION).into(),
            Err(error) if is_conditional && error.has_code(CONDITION_ERRORS) => return Err(Error::Changed),
            Err(error) if is_conditional && error.has_status(&[501]) => {
                self.job.rejects_delete_conditions.store(true, Ordering::Relaxed);
                return Err(Error::Changed);
            }
            Err(error) if error.is_invalid_key() => {
                self.lose(Loss::Keys, format!("not copied: {error}"));
                return Ok(Outcome::Skipped(Loss::Keys));
            }
            Err(error) => return Err(error),
        }
        Ok(Outcome::Copied(marker))
    }

    /// Deletes what the source does not have, oldest first, so that no stale version becomes current.
    pub(super) async fn delete(&self, plan: &Plan, entries: &[Entry], policy: &mut Policy) -> Result<()> {
        let job = self.job;
        let destination = &self.job.destination;
        if plan.deletes_key {
            job.resume_versioning().await?;
            if let Outcome::Copied(marker) = self.add_marker(entries.last()).await? {
                if destination.is_versioned() {
                    self.record_version(&marker)
                } else {
                    // A client may write the same object again, which is then no copy.
                    job.record_absence(Subject::Object(self.key))
                }
            }
            job.session.count(|counts| counts.deleted += 1);
            return Ok(());
        }
        let mut locked = Vec::new();
        for &index in &plan.extra {
            // The versions above one that must stay are left too, because the last may be what keeps it noncurrent.
            if !plan.pairs.is_empty() && locked.last() > plan.pairs.last().map(|pair| &pair.1) {
                break;
            }
            let call = destination.call_version("DeleteObject", Method::DELETE, self.version(&entries[index]));
            let result = if job.options().dry_run { Ok(()) } else { destination.client.send(call).await.map(drop) };
            match result {
                Ok(()) => job.session.count(|counts| counts.deleted += 1),
                Err(error) if error.is_unauthenticated() => return Err(error),
                Err(error) if error.has_status(&[400, 403]) && destination.has_lock != Some(false) => {
                    locked.push(index)
                }
                Err(error) => return Err(error),
            }
        }
        if locked.is_empty() {
            return Ok(());
        }
        job.session.note("Some versions were not deleted, because they are locked or the key may not delete them.");
        // A version that stays above the last pair hides the source's current version, which must be copied again.
        if locked.last() > plan.pairs.last().map(|pair| &pair.1) {
            policy.deletes = false;
            return Err(Error::Changed);
        }
        job.session.count(|counts| counts.extra += locked.len() as u64);
        Ok(())
    }
}
