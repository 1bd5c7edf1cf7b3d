//! The form of a version in a backup. Its ACL would publish the copy, and an archival storage class would make it
//! unreadable, so both are stored in tags.

use super::Description;
use super::acl::Grant;
use crate::job::Job;
use crate::loss::Loss;

const ACL_TAG: &str = "trellis-mirror-acl";
const CLASS_TAG: &str = "trellis-mirror-storage-class";
/// The ETag of the original, by which a later run recognises a copy that has another one.
pub(super) const SOURCE_ETAG: &str = "x-amz-meta-mirror-source-etag";
/// The storage classes whose objects Amazon S3 returns only after RestoreObject.
const ARCHIVE_CLASSES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];
/// The limits of S3.
const TAGS_MAX: usize = 10;
const TAG_MAX_BYTES: usize = 256;
const METADATA_MAX_BYTES: usize = 2048;

impl Job {
    /// Converts a version for a backup.
    pub(super) fn deactivate(&self, key: &str, description: &mut Description) {
        let Description { attributes, tags, acl, .. } = description;
        let grants = acl.as_mut().map(std::mem::take).unwrap_or_default();
        let class = attributes
            .storage_class
            .take_if(|class| ARCHIVE_CLASSES.contains(&class.as_str()) && !self.destination.is_trellis());
        let is_plain =
            |word: &String| word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-=._:/@".contains(&byte));
        for (loss, name, words) in [
            (Loss::Acls, ACL_TAG, Vec::from_iter(grants.iter().map(Grant::to_word))),
            (Loss::StorageClasses, CLASS_TAG, Vec::from_iter(class)),
        ] {
            // A client that may only set tags must not choose the ACL that a restore applies.
            if tags.as_mut().is_some_and(|tags| tags.remove(name).is_some()) {
                self.lose(Loss::Tags, Some(key), format!("the tag {name} is reserved for backups"));
            }
            let value = words.join(" ");
            let is_storable =
                self.destination_marks.supports_tags() && value.len() <= TAG_MAX_BYTES && words.iter().all(is_plain);
            match tags.as_mut().filter(|tags| is_storable && tags.len() < TAGS_MAX) {
                _ if words.is_empty() => {}
                Some(tags) => drop(tags.insert(name.to_owned(), value)),
                None => self.lose(loss, Some(key), format!("the backup cannot store the tag {name}={value}")),
            }
        }
        let used_bytes: usize = attributes.metadata.iter().map(|(name, value)| name.len() + value.len()).sum();
        let has_space = used_bytes + SOURCE_ETAG.len() + attributes.etag.len() <= METADATA_MAX_BYTES;
        if (attributes.md5.is_none() || self.changes_etags) && !self.keeps_times && has_space {
            attributes.metadata.insert(SOURCE_ETAG.to_owned(), attributes.etag.clone().into_bytes());
        }
    }

    /// Reverses [`Job::deactivate`] if the source is a backup.
    pub(super) fn reactivate(&self, description: &mut Description) {
        if self.source_marks.may_be_backup() {
            description.attributes.metadata.remove(SOURCE_ETAG);
        }
        if let Some(tags) = description.tags.as_mut().filter(|_| self.is_from_backup()) {
            if let Some(words) = tags.remove(ACL_TAG) {
                description.acl = Some(words.split(' ').filter_map(Grant::from_word).collect());
            }
            if let Some(class) = tags.remove(CLASS_TAG) {
                description.attributes.storage_class = Some(class);
            }
        }
    }
}
