//! Makes an old version current again by writing a new version that shares its body.

use trellis_env::boxed;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::{ObjectInfo, hex};
use trellis_s3api::settings::exposure::{has_public_acl, rejects_public_acls};
use trellis_s3api::store::Origin;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Body, Object};

use super::annotation_rows::AnnotationRows;
use super::annotations::CopiedAnnotations;
use super::locate::{FoundVersion, ObjectRef};
use super::{Destination, Objects, Writer, attributes, parts_of};
use crate::common::cause::ChangeCause;
use crate::common::support::deadline_for;
use crate::data::body::download::PageReads;
use crate::write_failed;

impl Objects {
    /// Restores a version, if the condition holds for the current one. No block is read or written, and the object's
    /// envelope, the header that authenticates its metadata, stays valid, so its encryption key is not needed.
    #[boxed]
    pub async fn restore<'a>(
        &'a self,
        origin: &Origin,
        source: ObjectRef<'a>,
        condition: &WriteCondition,
    ) -> Result<ObjectInfo, StoreError> {
        let ObjectRef { bucket, key, .. } = source;
        let found_version = self.locate(source, Fetch::Full).await?;
        let rows = AnnotationRows::of(source, &found_version);
        let FoundVersion { mut object, version, .. } = found_version;
        let parts = parts_of(&self.coordinator, PageReads::Quorum, &object).await?;
        let Some((id, _)) = version else {
            // Without versioning, the only version is the current one.
            let info = self.envelopes.describe(&object, &parts);
            condition.holds(Some(&info.etag))?;
            return Ok(info);
        };
        let metadata = attributes::to_metadata(&object.headers);
        if has_public_acl(&metadata) && rejects_public_acls(bucket, &*self.buckets.settings_of(bucket).await?) {
            let message =
                "The earlier version has a public ACL, which BlockPublicAcls rejects. Make that version private";
            return Err(StoreError::InvalidRequest(message.to_owned()));
        }

        let mut owner = self.owner_of_new(bucket, key, Some(0)).await?;
        owner.until_us = deadline_for(&self.coordinator, &owner.row, Some(0)).await?;
        let annotations = CopiedAnnotations { source: rows, metadata: &metadata, checksum: None, other_bytes: 0 };
        let has_annotations = self.copy_annotations(&annotations, bucket, key, &mut owner).await?;
        let shares_body_of = (!matches!(object.body, Body::Inline(_))).then_some(id);
        if shares_body_of.is_some() {
            object.headers.insert(Object::BODY_OWNER.to_owned(), hex(&object.body_owner().0));
        }
        (object.version, object.modified_ms) =
            (owner.version, self.coordinator.creation_ms().await.map_err(write_failed)?);
        let description = self.envelopes.describe(&object, &parts);

        let cause = ChangeCause::Copy;
        let destination = Destination { shares_body_of, ..Destination::new(owner, has_annotations) };
        let write = self.write_object(Writer { origin, cause }, bucket, key, object, condition, (&destination, None));
        let parts = description.parts;
        Ok(ObjectInfo { parts, ..write.await?.info })
    }
}
