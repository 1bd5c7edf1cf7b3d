//! Creates the destination bucket, and applies the settings that objects depend on.

use hyper::Method;

use super::{ENCRYPTION, OWNERSHIP, PUBLIC_ACCESS_BLOCK, Value};
use crate::bucket::{Bucket, CONTENT_ADDRESSED, OBJECT_LOCK, Reading, VERSIONING, Versioning};
use crate::error::{Error, Result};
use crate::job::Job;
use crate::ledger::Subject;
use crate::loss::Loss;
use crate::profile::DEFAULT_REGION;
use crate::xml::Element;

impl Job {
    pub(crate) async fn prepare_destination(&mut self) -> Result<()> {
        let wants_versions = matches!(self.wanted_versioning(), Versioning::Enabled | Versioning::Suspended);
        let wants_lock = self.wants_lock();
        if let Some(record) = self.source_record() {
            self.source.content_addressing = record.content_addressing.clone();
        }
        if !self.destination.exists {
            self.create_bucket().await?;
        }
        if (self.source.versioning, self.destination.versioning) == (Versioning::Enabled, Versioning::Suspended) {
            let subject = Subject::Setting(VERSIONING.query);
            self.keeps_suspension = !self.may_replace(subject, Some(&"Suspended")) && !self.may_add(subject);
        }
        if wants_versions && !self.destination.is_versioned() {
            self.enable_versioning().await?;
        }
        if wants_lock && self.destination.has_lock == Some(false) {
            self.enable_lock().await?;
        }
        if self.source.content_addressing.is_some()
            && !self.options().backup
            && self.source.content_addressing != self.destination.content_addressing
        {
            let detail = "content addressing can be set only when a Trellis bucket is created";
            self.lose(Loss::BucketSettings, None, detail.to_owned());
        }
        let encryption = self.destination.read(ENCRYPTION, None).await?;
        // Such a store would ignore the request for encryption, and store the object as it is.
        self.can_encrypt = !matches!(encryption, Reading::Unsupported);
        self.changes_etags =
            encryption.document().is_some_and(|root| root.leaves().iter().any(|leaf| leaf.text.starts_with("aws:kms")));
        if self.options().backup {
            return Ok(());
        }
        // A backup that could not apply the default encryption has unencrypted copies, which get it back in this way.
        if self.source_record().is_some() && Value::of(&self.source.read(ENCRYPTION, None).await?).is_none() {
            self.mirror_setting(ENCRYPTION).await?;
        }
        // This comes first, because it can keep objects with a public ACL private.
        self.previews_block = Box::pin(self.mirror_block()).await? && self.options().dry_run;
        Box::pin(self.mirror_implicit_settings()).await?;
        Box::pin(self.find_missing_restriction()).await
    }

    /// Whether the source, or the origin of a backup, has Object Lock.
    fn wants_lock(&self) -> bool {
        let recorded = self.source_record().map(|record| record.read(OBJECT_LOCK));
        let state = recorded.as_ref().and_then(|reading| reading.document()?.get("ObjectLockEnabled"));
        self.source.has_lock == Some(true) || state.is_some()
    }

    pub(crate) async fn create_bucket(&mut self) -> Result<()> {
        if self.options().dry_run {
            self.fail_verification("the destination does not have the bucket");
            self.destination.content_addressing = self.source.content_addressing.clone();
            return Ok(());
        }
        let client = self.destination.client.clone();
        let name = self.destination.name.clone();
        let mut call = self.destination.call("CreateBucket", Method::PUT);
        call = call.headers(self.source.content_addressing.as_ref().map(|value| (CONTENT_ADDRESSED, value)));
        if client.profile.region != DEFAULT_REGION {
            let location = Element::value("LocationConstraint", client.profile.region.as_str());
            call = call.body(Element::group("CreateBucketConfiguration", vec![location]).to_document());
        }
        // Many stores can enable Object Lock only now.
        let with_lock = self.wants_lock();
        let lock_header = with_lock.then_some(("x-amz-bucket-object-lock-enabled", "true"));
        let mut result = client.send(call.clone().headers(lock_header)).await;
        if with_lock && result.as_ref().is_err_and(Error::is_final_rejection) {
            result = client.send(call).await;
        }
        match result {
            Err(error) if !error.has_code(&["BucketAlreadyOwnedByYou"]) => return Err(error),
            Ok(_) | Err(_) => self.destination = Bucket::open(&client, &name).await?,
        }
        if !self.destination.exists {
            return Err(Error::Other(
                "the new destination bucket is not visible yet; run the command again".to_owned(),
            ));
        }
        if self.destination.versioning == Versioning::Unknown {
            self.destination.versioning = Versioning::Off;
        }
        // A store can give a new bucket these settings, which no client has chosen.
        for setting in [ENCRYPTION, OWNERSHIP, PUBLIC_ACCESS_BLOCK] {
            if let Some(value) = Value::of(&self.destination.read(setting, None).await?) {
                self.record_copy(Subject::Setting(setting.query), Some(&value.to_bytes()));
            }
        }
        Ok(())
    }

    async fn enable_versioning(&mut self) -> Result<()> {
        let destination = &self.destination;
        let obstacle = if !destination.lists_versions {
            Some("the destination does not support versioning".to_owned())
        } else if self.options().dry_run {
            self.fail_verification("the destination does not have versioning");
            None
        } else {
            self.record_copy(Subject::Setting(VERSIONING.query), Some(&"Enabled"));
            match destination.client.send(destination.put_versioning("Enabled")).await {
                Ok(_) => None,
                // Older versions cannot be added later, so a missing permission must be resolved first.
                Err(error) if error.has_status(&[403]) && !self.options().accepts(Loss::Versions) => return Err(error),
                Err(error) if error.is_final_rejection() => Some(error.to_string()),
                Err(error) => return Err(error),
            }
        };
        match obstacle {
            Some(detail) => self.lose(Loss::Versions, None, detail),
            None => (self.destination.versioning, self.has_enabled_versioning) = (Versioning::Enabled, true),
        }
        Ok(())
    }

    async fn enable_lock(&mut self) -> Result<()> {
        let destination = &self.destination;
        let obstacle = if !destination.is_versioned() {
            Some("the destination has no versioning, and so no Object Lock".to_owned())
        } else if self.options().dry_run {
            self.fail_verification("the destination does not have Object Lock");
            None
        } else {
            self.resume_versioning().await?;
            let document =
                Element::group("ObjectLockConfiguration", vec![Element::value("ObjectLockEnabled", "Enabled")]);
            destination.try_write(destination.put(OBJECT_LOCK, None, document.to_document().into_bytes())).await?
        };
        match obstacle {
            Some(detail) => self.lose(Loss::Locks, None, detail),
            None => self.destination.has_lock = Some(true),
        }
        Ok(())
    }
}
