//! Rows of what is encrypted. Programs that know nothing of encryption cannot read them, so that none serves them as they are.

use std::collections::BTreeMap;

use trellis_s3api::encryption::{Locked, admit_sealed, is_encrypted};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::Metadata;
use trellis_spec::register::Content;
use trellis_spec::row::{Base, Extended, Object, Row, Upload};

use crate::cluster::SINCE_ENTRIES;
use crate::store::ClusterStore;

impl ClusterStore {
    /// Refuses to encrypt while some node could not read it.
    pub(in crate::store) async fn admit_encrypted(&self, metadata: &Metadata) -> Result<(), StoreError> {
        match is_encrypted(&metadata.beside) {
            true => self.all_read(SINCE_ENTRIES).await,
            false => Ok(()),
        }
    }

    /// Refuses to write a row whose object could not be read, for its encryption key was deleted since its body began.
    pub(in crate::store) async fn admit_row(&self, content: &Content<Row>) -> Result<(), StoreError> {
        let row = content.live();
        let annotation = row.and_then(Row::annotation).map(|annotation| &annotation.text);
        let Some(object) = row.and_then(Row::object).or(annotation) else {
            return Ok(());
        };
        admit_sealed(self, &object.headers)
            .await
            .map_err(|locked| match locked {
                Locked::Store(error) => error,
                Locked::NoSuchKey(_) | Locked::Broken => {
                    StoreError::InvalidRequest("The encryption key of the object was deleted meanwhile".to_owned())
                }
                Locked::NeedsKey | Locked::OtherKey | Locked::NotApplicable => StoreError::Internal(locked.to_string()),
            })
    }
}

/// The row of an object.
pub(in crate::store) fn object_row(object: Object) -> Row {
    match is_encrypted(&object.headers) {
        true => extended(Base::Object(object)),
        false => Row::Object(object),
    }
}

/// The row of an upload.
pub(in crate::store) fn upload_row(upload: Upload) -> Row {
    match is_encrypted(&upload.headers) {
        true => extended(Base::Upload(upload)),
        false => Row::Upload(upload),
    }
}

fn extended(base: Base) -> Row {
    Row::Extended(Extended {
        base,
        document: None,
        fields: BTreeMap::new(),
    })
}
