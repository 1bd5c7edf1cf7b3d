//! Skips the comparison of a version with its copy while neither has changed since they were last found equal.
//!
//! A [change token](crate::listing::Entry::token) is always obtained before the attributes that it stands for, or together
//! with their write. A concurrent change therefore leaves an outdated token in the ledger, which only causes another
//! comparison.

use serde::Serialize;

use crate::bucket::{Bucket, Version};
use crate::error::Result;
use crate::job::Job;
use crate::ledger::Subject;
use crate::loss::Loss;
use crate::settings::{OWNERSHIP, Restriction};

/// The losses that mean that some attributes may not have been read or compared.
const ATTRIBUTE_LOSSES: [Loss; 4] = [Loss::Tags, Loss::Acls, Loss::Annotations, Loss::Locks];

/// Everything on which the result of a comparison depends.
#[derive(Clone, Copy, Serialize)]
struct Match<'a> {
    tokens: [&'a str; 2],
    /// Whether the source may be a backup, and whether it is one, which changes the meaning of metadata and tags.
    is_backup: [bool; 2],
    /// `--delete` and `--overwrite`. Without them, a comparison tolerates attributes that only the copy has.
    policy: [bool; 2],
    /// Present if either version has an ACL.
    acl_context: Option<&'a AclContext>,
}

/// The state of the buckets that changes the ACLs of their objects, but not their tokens.
#[derive(Serialize)]
pub(crate) struct AclContext {
    /// The owner and the object ownership of each bucket.
    buckets: [[Option<String>; 2]; 2],
    missing_restriction: Option<Restriction>,
}

impl Bucket {
    async fn ownership(&self) -> Result<[Option<String>; 2]> {
        let reading = self.read(OWNERSHIP, None).await?;
        let rule = reading.document().and_then(|document| document.child("Rule"));
        let ownership = rule.and_then(|rule| rule.get("ObjectOwnership"));
        Ok([self.owner.clone(), ownership.map(str::to_owned)])
    }
}

impl Job {
    /// Whether a version and its copy are known to have equal attributes.
    pub(crate) async fn is_known_match(&self, versions @ [_, copy]: [Version<'_>; 2]) -> Result<bool> {
        let Some(plain) = self.match_of(versions).filter(|_| !self.options().verify) else {
            return Ok(false);
        };
        let subject = Subject::Match(copy.key, &copy.entry.version);
        if self.is_recorded(subject, Some(&plain)) {
            return Ok(true);
        }
        let acl_context = Some(self.acl_context().await?);
        Ok(self.is_recorded(subject, Some(&Match { acl_context, ..plain })))
    }

    /// Records that a version and its copy have equal attributes. `has_acl` is whether either may have an ACL.
    pub(crate) async fn record_match(&self, versions @ [_, copy]: [Version<'_>; 2], has_acl: bool) -> Result<()> {
        // Each run must report its losses again, and a missing permission is reported only once for the entire bucket.
        let is_reported = |loss| self.session.has_reported(&self.source.name, Some(loss));
        let Some(mut found) = self.match_of(versions) else {
            return Ok(());
        };
        if ATTRIBUTE_LOSSES.into_iter().any(is_reported) {
            return Ok(());
        }
        if has_acl {
            found.acl_context = Some(self.acl_context().await?);
        }
        self.record_copy(Subject::Match(copy.key, &copy.entry.version), Some(&found));
        Ok(())
    }

    fn match_of<'a>(&self, [original, copy]: [Version<'a>; 2]) -> Option<Match<'a>> {
        // A restore depends on its journal and its options too, and reads the content of copies.
        let is_tracked = self.source.lists_tokens && !self.is_restore();
        is_tracked.then_some(Match {
            tokens: [original.entry.token.as_deref()?, copy.entry.token.as_deref()?],
            is_backup: [self.source_marks.may_be_backup(), self.is_from_backup()],
            policy: [self.options().delete, self.options().overwrites()],
            acl_context: None,
        })
    }

    async fn acl_context(&self) -> Result<&AclContext> {
        let read = || async {
            Ok(AclContext {
                buckets: [self.source.ownership().await?, self.destination.ownership().await?],
                missing_restriction: self.missing_restriction,
            })
        };
        self.acl_context.get_or_try_init(read).await
    }
}
