//! The keys and roles that the ACLs of a snapshot name, which can have new IDs or no longer exist.

use std::collections::BTreeMap;

use hyper::Method;
use trellis_locks::Mutex;
use trellis_s3api::object::import::UNKNOWN_GRANTEE;

use super::acl::Grants;
use crate::error::{Rejection, Result};
use crate::job::Job;

#[derive(Default)]
pub(crate) struct Grantees {
    /// The IDs of restored roles, by their IDs in the snapshot.
    pub(crate) new_ids: BTreeMap<String, String>,
    /// Whether the destination has each ID that was tested.
    tested: Mutex<BTreeMap<String, bool>>,
}

impl Job {
    /// In a restore, the grants whose grantees exist, with their current IDs. `key` is an object that may be written.
    pub(crate) async fn restorable_grants(&self, grants: Grants, key: &str) -> Result<Grants> {
        if !self.is_restore() {
            return Ok(grants);
        }
        let mut restorable = Grants::new();
        for mut grant in grants {
            if let Some(new_id) = self.grantees.new_ids.get(&grant.grantee) {
                grant.grantee.clone_from(new_id);
            }
            if !grant.is_key() || Box::pin(self.has_grantee(&grant.grantee, key)).await? {
                restorable.insert(grant);
            } else {
                let id = &grant.grantee;
                let note = format!("The key or role {id:?} does not exist, so its grants in ACLs are omitted.");
                self.session.note(&note);
            }
        }
        Ok(restorable)
    }

    /// In a restore, whether an ACL has the wanted grants, and otherwise only those of deleted keys, which have no effect.
    pub(super) async fn differs_by_deleted_keys(&self, existing: &Grants, wanted: &Grants, key: &str) -> Result<bool> {
        if !self.is_restore() || !wanted.is_subset(existing) {
            return Ok(false);
        }
        for grant in existing.difference(wanted) {
            if !grant.is_key() || self.has_grantee(&grant.grantee, key).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// S3 cannot look up an ID, but rejects an upload whose ACL names an unknown one.
    async fn has_grantee(&self, id: &str, key: &str) -> Result<bool> {
        let known = self.grantees.tested.lock().get(id).copied();
        if let Some(exists) = known.or(self.options().dry_run.then_some(true)) {
            return Ok(exists);
        }
        let destination = &self.destination;
        let create = destination.call("CreateMultipartUpload", Method::POST).key(key);
        let create = create.query("uploads", "").header("x-amz-grant-read", format!("id=\"{id}\""));
        let is_unknown_id = |found: &Rejection| found.message.contains(UNKNOWN_GRANTEE);
        let exists = match destination.client.send(create).await {
            Ok(reply) => {
                let document = reply.xml(&["InitiateMultipartUploadResult"])?;
                let upload_id = document.get("UploadId").ok_or_else(|| reply.malformed())?;
                let abort = destination.call("AbortMultipartUpload", Method::DELETE).key(key);
                destination.try_write(abort.query("uploadId", upload_id)).await?;
                true
            }
            Err(error) if error.rejection().is_some_and(is_unknown_id) => false,
            // The write of the ACL reports any other obstacle.
            Err(error) if error.is_final_rejection() => true,
            Err(error) => return Err(error),
        };
        self.grantees.tested.lock().insert(id.to_owned(), exists);
        Ok(exists)
    }
}
