//! The ACLs of versions and buckets.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::atomic::Ordering;

use quick_xml::escape::escape;
use serde::Serialize;

use super::Attributes;
use super::compare::{Comparison, Update};
use crate::bucket::{BUCKET_ACL, Reading, Subresource, Version};
use crate::error::Result;
use crate::job::{Job, PROBE_KEY};
use crate::journal::Mark;
use crate::ledger::Subject;
use crate::loss::Loss;
use crate::xml::Element;

pub(crate) const OBJECT_ACL: Subresource = Subresource { operations: ["GetObjectAcl", "PutObjectAcl"], ..BUCKET_ACL };
const ALL_USERS: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
/// Marks a public `READ` grant that comes from the permissions of a Trellis bucket and not from the object's ACL.
const IMPLIED_PUBLIC_READ: &str = "x-trellis-implied-public-read";
/// The elements that identify a grantee, each with the grantee's type.
const GRANTEE_KINDS: [(&str, &str); 3] =
    [("URI", "Group"), ("ID", "CanonicalUser"), ("EmailAddress", "AmazonCustomerByEmail")];

/// The grants to others than the owner, whose ID differs between stores.
pub(crate) type Grants = BTreeSet<Grant>;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Grant {
    /// An entry of [`GRANTEE_KINDS`].
    kind: (&'static str, &'static str),
    pub(super) grantee: String,
    permission: String,
}

impl Grant {
    pub(crate) fn is_group(&self) -> bool {
        self.kind == GRANTEE_KINDS[0]
    }

    /// Whether the grantee is an access key or a role.
    pub(super) fn is_key(&self) -> bool {
        self.kind == GRANTEE_KINDS[1]
    }

    /// The grant as a word in the value of a tag.
    pub(super) fn to_word(&self) -> String {
        format!("{}:{}={}", self.permission, self.kind.0, self.grantee)
    }

    pub(super) fn from_word(word: &str) -> Option<Grant> {
        let (permission, rest) = word.split_once(':')?;
        let (element, grantee) = rest.split_once('=')?;
        Some(Grant {
            kind: GRANTEE_KINDS.into_iter().find(|kind| kind.0 == element)?,
            grantee: grantee.to_owned(),
            permission: permission.to_owned(),
        })
    }
}

pub(crate) fn owner(reading: &Reading) -> Option<&str> {
    reading.document()?.child("Owner")?.get("ID")
}

pub(crate) fn parse(reading: &Reading) -> Grants {
    let Reading::Present(reply, document) = reading else {
        return Grants::new();
    };
    // Garage and MinIO have no ACLs. They return one without an owner, which only reflects the caller's permissions.
    if owner(reading).is_none() {
        return Grants::new();
    }
    let parse_grant = |grant: &Element| {
        let element = grant.child("Grantee")?;
        let (kind, grantee) = GRANTEE_KINDS.into_iter().find_map(|kind| Some((kind, element.get(kind.0)?)))?;
        let permission = grant.get("Permission")?;
        let is_implied = reply.header(IMPLIED_PUBLIC_READ).is_some() && grantee == ALL_USERS && permission == "READ";
        (!is_implied && Some(grantee) != owner(reading)).then(|| Grant {
            kind,
            grantee: grantee.to_owned(),
            permission: permission.to_owned(),
        })
    };
    document.list("AccessControlList", "Grant").filter_map(parse_grant).collect()
}

pub(crate) fn to_document(owner: &str, grants: &Grants) -> Vec<u8> {
    let full_control =
        Grant { kind: GRANTEE_KINDS[1], grantee: owner.to_owned(), permission: "FULL_CONTROL".to_owned() };
    let mut list = String::new();
    for grant in grants.iter().chain([&full_control]) {
        let (element, kind) = grant.kind;
        let grantee = escape(grant.grantee.as_str());
        let permission = escape(grant.permission.as_str());
        let _ = write!(
            list,
            "<Grant><Grantee xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:type=\"{kind}\">\
             <{element}>{grantee}</{element}></Grantee><Permission>{permission}</Permission></Grant>"
        );
    }
    let document = format!(
        "<AccessControlPolicy xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Owner><ID>{}</ID></Owner>\
         <AccessControlList>{list}</AccessControlList></AccessControlPolicy>",
        escape(owner)
    );
    document.into_bytes()
}

/// The headers that give a new object these grants, and full control to its owner.
pub(crate) fn to_headers(owner: Option<&str>, grants: &Grants) -> BTreeMap<String, String> {
    let mut headers = BTreeMap::<String, String>::new();
    let is_public_read = |grant: &Grant| grant.grantee == ALL_USERS && grant.permission == "READ";
    if grants.is_empty() {
        return headers;
    } else if grants.iter().all(is_public_read) {
        return [("x-amz-acl".to_owned(), "public-read".to_owned())].into();
    }
    let others = grants.iter().filter(|grant| Some(grant.grantee.as_str()) != owner);
    let others = others.map(|grant| (grant.permission.as_str(), grant.kind.0, grant.grantee.as_str()));
    for (permission, element, grantee) in others.chain(owner.map(|owner| ("FULL_CONTROL", "ID", owner))) {
        let name = format!("x-amz-grant-{}", permission.to_ascii_lowercase().replace('_', "-"));
        let list = headers.entry(name).or_default();
        let separator = if list.is_empty() { "" } else { "," };
        let _ = write!(list, "{separator}{}=\"{grantee}\"", element.to_ascii_lowercase());
    }
    headers
}

/// The grants as the ledger records them.
fn present(grants: &Grants) -> Option<&Grants> {
    (!grants.is_empty()).then_some(grants)
}

impl Job {
    /// Whether no client has changed the ACL of an object in a destination without versioning.
    pub(super) async fn may_discard_acl(&self, existing: Version<'_>, attributes: &Attributes) -> Result<bool> {
        let grants = if attributes.may_have_acl {
            parse(&self.destination.read(OBJECT_ACL, Some(existing)).await?)
        } else {
            Grants::new()
        };
        Ok(self.may_replace(self.attribute(existing, OBJECT_ACL.query), present(&grants)))
    }

    pub(super) async fn source_grants(&self, version: Version<'_>, attributes: &Attributes) -> Result<Option<Grants>> {
        if !attributes.may_have_acl {
            return Ok(Some(Grants::new()));
        }
        let reading = self.source.read(OBJECT_ACL, Some(version)).await?;
        if let Reading::Denied(error) = reading {
            self.lose(Loss::Acls, Some(version.key), error);
            return Ok(None);
        }
        if let (Some(owner), Some(bucket_owner)) = (owner(&reading), &self.source.owner)
            && owner != bucket_owner
        {
            self.lose(Loss::Acls, Some(version.key), format!("the copy does not belong to {owner}"));
        }
        self.restorable_grants(parse(&reading), version.key).await.map(Some)
    }

    pub(super) async fn update_acl(&self, comparison: Comparison<'_>) -> Result<Update> {
        match &comparison.original.acl {
            Some(grants) if grants.is_empty() && !comparison.copy.may_have_acl => {
                self.record_absence(self.attribute(comparison.source, OBJECT_ACL.query));
                Ok(Update::Unneeded)
            }
            Some(grants) => {
                let versions = [comparison.source, comparison.destination];
                let update = self.write_grants(Some(versions), comparison.is_new, grants).await?;
                if !grants.is_empty() && matches!(update, Update::Unneeded | Update::Done) {
                    self.settle_acl(versions);
                }
                Ok(update)
            }
            None => Ok(Update::Unneeded),
        }
    }

    /// Records that a restore is about to write a version without its grants. Without that record, a rerun could not tell
    /// them from grants that a client has removed.
    pub(crate) fn record_pending_acl(&self, source: Version<'_>) {
        if let Some(journal) = &self.journal {
            journal.insert(Mark::Acl(&self.destination.name, source));
        }
    }

    /// Whether a restore has written this copy without its grants.
    pub(crate) fn has_pending_acl(&self, [source, copy]: [Version<'_>; 2]) -> bool {
        let bucket = &self.destination.name;
        let marks = [Mark::Acl(bucket, source), Mark::WithheldAcl(bucket, copy)];
        (self.journal.iter()).any(|journal| marks.iter().any(|mark| journal.contains(*mark)))
    }

    /// Gives the copy of a version the grants that a restore has delayed, unless that copy is current.
    pub(crate) async fn write_delayed_acl(
        &self,
        versions @ [source, _]: [Version<'_>; 2],
        grants: &Grants,
        is_current: bool,
    ) -> Result<()> {
        let update = if self.lacks_restrictions {
            self.omit_grants(Some(versions)).await?
        } else if self.options().dry_run {
            Update::Done
        } else if is_current {
            Update::Impossible("an old version gets its ACL only after the later versions are restored".to_owned())
        } else {
            self.write_grants(Some(versions), false, grants).await?
        };
        match update {
            Update::Unneeded | Update::Done => self.settle_acl(versions),
            Update::Conflict => self.conflict(Some(source.key), Loss::Acls.name()),
            Update::Impossible(detail) => self.lose(Loss::Acls, Some(source.key), detail),
        }
        Ok(())
    }

    /// Leaves the restore unfinished, so that its journal lets a rerun add the grants without overwriting anything.
    async fn omit_grants(&self, versions: Option<[Version<'_>; 2]>) -> Result<Update> {
        let bucket = &self.destination.name;
        if let Some((journal, [source, copy])) = self.journal.as_ref().zip(versions)
            && journal.contains(Mark::Acl(bucket, source))
        {
            // The rerun can be days later, and must then change only this copy. Only a listing has its exact time.
            let (listed, _) = Box::pin(self.destination.look_up(copy.key)).await?;
            if let Some(entry) = listed.iter().find(|entry| entry.version == copy.entry.version) {
                journal.insert(Mark::WithheldAcl(bucket, Version { key: copy.key, entry }));
            }
            journal.remove(Mark::Acl(bucket, source));
        }
        let is_gap = !self.options().accepts(Loss::Acls);
        self.gaps.fetch_add(u64::from(is_gap), Ordering::Relaxed);
        let advice = if is_gap {
            "run the restore again with --settings, and --overwrite if it has other ones, or with --accept-loss \
                 bucket-settings to grant the access anyway"
        } else {
            "to add them later, run the restore with --settings --overwrite"
        };
        Ok(Update::Impossible(format!(
            "the grants are omitted, because the bucket lacks the settings that restricted them; {advice}"
        )))
    }

    fn settle_acl(&self, versions @ [source, copy]: [Version<'_>; 2]) {
        let bucket = &self.destination.name;
        if let Some(journal) = self.journal.as_ref().filter(|_| self.has_pending_acl(versions)) {
            journal.remove(Mark::Acl(bucket, source));
            journal.remove(Mark::WithheldAcl(bucket, copy));
        }
    }

    /// Copies the ACL of the bucket.
    pub(crate) async fn mirror_bucket_acl(&self) -> Result<()> {
        let update = match self.source_setting(BUCKET_ACL).await? {
            Reading::Denied(error) => Update::Impossible(error),
            reading @ Reading::Present(..) => {
                let Some(grants) = self.safe_grants(parse(&reading), None) else {
                    return Ok(());
                };
                let grants = self.restorable_grants(grants, PROBE_KEY).await?;
                self.write_grants(None, false, &grants).await?
            }
            Reading::Absent | Reading::Unsupported => Update::Unneeded,
        };
        match update {
            Update::Unneeded => {}
            Update::Done => self.session.count(|counts| counts.settings += 1),
            Update::Conflict => self.conflict(None, BUCKET_ACL.query),
            Update::Impossible(detail) => self.lose(Loss::Acls, None, detail),
        }
        Ok(())
    }

    /// Writes the ACL of the copy in a pair of versions, or else that of the bucket. `is_new` is as in [`Comparison`].
    async fn write_grants(&self, versions: Option<[Version<'_>; 2]>, is_new: bool, grants: &Grants) -> Result<Update> {
        let (subresource, subject, version) = match versions {
            Some([source, copy]) => (OBJECT_ACL, self.attribute(source, OBJECT_ACL.query), Some(copy)),
            None => (BUCKET_ACL, Subject::Setting(BUCKET_ACL.query), None),
        };
        let reading = self.destination.read(subresource, version).await?;
        // A grantee that owns the copy needs no grant.
        let mut grants = grants.clone();
        grants.retain(|grant| Some(grant.grantee.as_str()) != owner(&reading));
        let existing = parse(&reading);
        if existing == grants || is_new {
            self.record_copy(subject, present(&existing));
        }
        let probe_key = version.map_or(PROBE_KEY, |version| version.key);
        if existing == grants || Box::pin(self.differs_by_deleted_keys(&existing, &grants, probe_key)).await? {
            return Ok(Update::Unneeded);
        }
        if let Some(obstacle) = reading.obstacle() {
            return Ok(Update::Impossible(obstacle));
        }
        let is_pending = existing.is_empty() && versions.is_some_and(|versions| self.has_pending_acl(versions));
        if !is_new && !is_pending && !self.may_replace(subject, present(&existing)) {
            return Ok(Update::Conflict);
        }
        if self.lacks_restrictions && !grants.is_subset(&existing) {
            return self.omit_grants(versions).await;
        }
        if self.options().dry_run {
            return Ok(Update::Done);
        }
        self.record_attempt(subject, present(&grants));
        let document = to_document(owner(&reading).unwrap_or_default(), &grants);
        if let Some(error) = self.destination.try_write(self.destination.put(subresource, version, document)).await? {
            return Ok(Update::Impossible(error));
        }
        let stored = parse(&self.destination.read(subresource, version).await?);
        self.record_copy(subject, present(&stored));
        Ok(if stored == grants {
            Update::Done
        } else {
            Update::Impossible("the destination stored other grants".to_owned())
        })
    }
}
