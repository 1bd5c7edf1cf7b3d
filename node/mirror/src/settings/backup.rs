//! The settings of a backup: those of the source are recorded, and copies that an earlier mirror applied are removed.

use super::origin::{Stores, fingerprints};
use super::policy::{allows_everyone, rename_bucket};
use super::record::{Record, read_tags};
use super::{COPIED, CORS, LIFECYCLE, MINIMUM_SIZE, NOTIFICATION, POLICY, PUBLIC_ACCESS_BLOCK, Value, WEBSITE};
use crate::bucket::{BUCKET_ACL, Reading, VERSIONING};
use crate::client::Call;
use crate::error::Result;
use crate::job::Job;
use crate::loss::Loss;
use crate::object::acl;
use crate::xml::Element;

/// The number of buckets by which a record identifies a store.
const FINGERPRINTS_MAX: usize = 16;
const DAY_MS: u64 = 24 * 3600 * 1000;

impl Job {
    fn is_inert(&self) -> bool {
        self.destination_marks.record.as_ref().is_some_and(|record| record.is_inert)
    }

    /// Whether the attributes of existing copies are skipped. Those in a backup of an earlier release include active ACLs.
    pub(crate) fn is_quick(&self) -> bool {
        self.options().quick && (!self.options().backup || self.is_inert())
    }

    /// Records the source's settings. This precedes the objects, so that none is ever copied into a public bucket.
    pub(crate) async fn store_settings(&mut self, stores: Stores<'_>) -> Result<()> {
        // The bucket may have been created since its marks were read.
        self.destination_marks.tags = read_tags(&self.destination).await?;
        let mut record = self.destination_marks.record.clone().unwrap_or_default();
        let created = stores.source.get(&self.source.name).cloned();
        // An empty replacement of the source bucket may be about to be restored from this record.
        let is_replacement = record.created.is_some() && record.created != created;
        if let Some(original) = self.source_record() {
            record = original.clone();
        } else if !is_replacement || self.source_marks.has_objects || !self.destination_marks.has_objects {
            (record.bucket, record.created) = (self.source.name.clone(), created);
            record.origin = fingerprints(stores.source).into_iter().take(FINGERPRINTS_MAX).collect();
            self.read_settings(&mut record).await?;
        }
        let rules = self.destination.read(LIFECYCLE, None).await?;
        let may_expire =
            rules.document().is_some_and(|root| root.all("Rule").any(|rule| rule.get("Status") == Some("Enabled")));
        record.day = may_expire.then(|| self.session.now_ms() / DAY_MS);
        record.is_inert = self.is_inert()
            || (self.remove_applied_settings(&record).await? & self.remove_applied_grants(&record).await?);
        self.write_marks(&record).await
    }

    /// Updates a record. A setting that cannot be read keeps its earlier value.
    async fn read_settings(&self, record: &mut Record) -> Result<()> {
        record.content_addressing = self.source.content_addressing.clone();
        record.denied.clear();
        for setting in COPIED.into_iter().chain([VERSIONING, PUBLIC_ACCESS_BLOCK, BUCKET_ACL]) {
            let reading = self.source_setting(setting).await?;
            let document = match &reading {
                Reading::Present(..) if setting.query == BUCKET_ACL.query => {
                    Some(acl::to_document(acl::owner(&reading).unwrap_or_default(), &acl::parse(&reading)))
                }
                Reading::Present(reply, _) => {
                    if setting.query == LIFECYCLE.query {
                        record.transition_minimum_size = reply.header(MINIMUM_SIZE).map(str::to_owned);
                    }
                    Some(reply.body.to_vec())
                }
                Reading::Absent => None,
                Reading::Unsupported => continue,
                Reading::Denied(error) => {
                    self.lose_setting(setting, error);
                    record.denied.insert(setting.query.to_owned());
                    continue;
                }
            };
            let text = document.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
            record.settings.insert(setting.query.to_owned(), text);
        }
        Ok(())
    }

    /// Removes the settings that equal the source's, and a public policy. Returns whether that succeeded.
    async fn remove_applied_settings(&self, record: &Record) -> Result<bool> {
        let destination = &self.destination;
        let mut is_done = true;
        for setting in [POLICY, WEBSITE, CORS, NOTIFICATION] {
            let Some(existing) = Value::of(&destination.read(setting, None).await?) else {
                continue;
            };
            let is_copy = match Value::of(&record.read(setting)) {
                Some(Value::Json(policy)) => {
                    Value::Json(rename_bucket(&policy, &record.bucket, &destination.name)).is_equivalent(&existing)
                }
                original => original.is_some_and(|original| original.is_equivalent(&existing)),
            };
            let query = setting.query;
            let is_public = serde_json::from_slice(&existing.to_bytes()).is_ok_and(|policy| allows_everyone(&policy));
            if is_copy || is_public {
                let call = if query == NOTIFICATION.query {
                    destination.put(
                        setting,
                        None,
                        Element::group(setting.roots[0], Vec::new()).to_document().into_bytes(),
                    )
                } else {
                    destination.remove(setting)
                };
                is_done &= self.write_setting(call).await?;
                self.note_bucket(&format!(
                    "The {query} setting of the backup is removed, because it is public or a copy."
                ));
            } else {
                self.note_bucket(&format!(
                    "The backup keeps its {query} setting. Remove it if it is an outdated copy."
                ));
            }
        }
        Ok(is_done)
    }

    /// Removes the source's grants and public ones from the bucket's ACL. Returns whether that succeeded.
    async fn remove_applied_grants(&self, record: &Record) -> Result<bool> {
        let destination = &self.destination;
        let copied = acl::parse(&record.read(BUCKET_ACL));
        let reading = destination.read(BUCKET_ACL, None).await?;
        let mut own = acl::parse(&reading);
        own.retain(|grant| !grant.is_group() && !copied.contains(grant));
        let call = destination.put(BUCKET_ACL, None, acl::to_document(acl::owner(&reading).unwrap_or_default(), &own));
        let is_done = own == acl::parse(&reading) || self.write_setting(call).await?;

        // No run visits the copies of deleted objects, which may have public ACLs. Not every store has this setting.
        let block = destination.read(PUBLIC_ACCESS_BLOCK, None).await?;
        if self.destination_marks.has_objects && block.obstacle().is_none() && !self.options().dry_run {
            let empty = Element::group(PUBLIC_ACCESS_BLOCK.roots[0], Vec::new());
            let mut document = block.document().cloned().unwrap_or(empty);
            document.set("IgnorePublicAcls", "true");
            let call = destination.put(PUBLIC_ACCESS_BLOCK, None, document.to_document().into_bytes());
            if let Some(error) = destination.try_write(call).await? {
                self.session.note(&format!("Copies of deleted objects keep their public ACLs: {error}."));
            }
        }
        Ok(is_done)
    }

    /// Sends a write, and returns whether the destination accepted it. A rejection is reported as a loss.
    pub(super) async fn write_setting(&self, call: Call) -> Result<bool> {
        if let Some(error) = self.try_write(call).await? {
            self.lose(Loss::BucketSettings, None, error);
            return Ok(false);
        }
        self.session.count(|counts| counts.settings += 1);
        Ok(true)
    }
}
