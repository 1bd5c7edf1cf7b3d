//! The S3 actions that policies name, and the action that each operation requires.

use super::facts::Anonymous;
use super::pattern::{Case, Pattern, Wildcards};

/// The kind of resource that an action applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResourceKind {
    Bucket,
    Object,
}

/// The action of ListBuckets, which only identity policies can allow or deny.
pub(crate) const LIST_BUCKETS: &str = "ListAllMyBuckets";

/// The actions that the initiator of an upload may perform with only the permission to write the object.
pub(crate) const UPLOAD_ACTIONS: [&str; 2] = ["AbortMultipartUpload", "ListMultipartUploadParts"];

/// Actions on objects. AWS has a few more, for features that do not exist here.
const OBJECT_ACTIONS: &[&str] = &[
    "AbortMultipartUpload",
    "BypassGovernanceRetention",
    "DeleteObject",
    "DeleteObjectAnnotation",
    "DeleteObjectTagging",
    "DeleteObjectVersion",
    "DeleteObjectVersionAnnotation",
    "DeleteObjectVersionTagging",
    "GetIncompleteUpload",
    "GetObject",
    "GetObjectAcl",
    "GetObjectAnnotation",
    "GetObjectAttributes",
    "GetObjectLegalHold",
    "GetObjectRetention",
    "GetObjectTagging",
    "GetObjectTorrent",
    "GetObjectVersion",
    "GetObjectVersionAcl",
    "GetObjectVersionAnnotation",
    "GetObjectVersionAttributes",
    "GetObjectVersionForReplication",
    "GetObjectVersionTagging",
    "GetObjectVersionTorrent",
    "InitiateReplication",
    "ListMultipartUploadParts",
    "ListObjectAnnotations",
    "ListObjectVersionAnnotations",
    "ObjectOwnerOverrideToBucketOwner",
    "PutObject",
    "PutObjectAcl",
    "PutObjectAnnotation",
    "PutObjectLegalHold",
    "PutObjectRetention",
    "PutObjectTagging",
    "PutObjectVersionAcl",
    "PutObjectVersionAnnotation",
    "PutObjectVersionTagging",
    "RenameObject",
    "ReplicateDelete",
    "ReplicateObject",
    "ReplicateTags",
    "RestoreObject",
    "UpdateObjectEncryption",
];

/// Actions on buckets.
const BUCKET_ACTIONS: &[&str] = &[
    "CreateBucket",
    "CreateBucketMetadataConfiguration",
    "CreateBucketMetadataTableConfiguration",
    "CreateSession",
    "DeleteBucket",
    "DeleteBucketMetadataConfiguration",
    "DeleteBucketMetadataTableConfiguration",
    "DeleteBucketPolicy",
    "DeleteBucketWebsite",
    "GetAccelerateConfiguration",
    "GetAnalyticsConfiguration",
    "GetBucketAbac",
    "GetBucketAcl",
    "GetBucketCORS",
    "GetBucketDefaultStorageClass",
    "GetBucketLocation",
    "GetBucketLogging",
    "GetBucketMetadataConfiguration",
    "GetBucketMetadataTableConfiguration",
    "GetBucketNotification",
    "GetBucketObjectLockConfiguration",
    "GetBucketOwnershipControls",
    "GetBucketPolicy",
    "GetBucketPolicyStatus",
    "GetBucketPublicAccessBlock",
    "GetBucketRequestPayment",
    "GetBucketTagging",
    "GetBucketVersioning",
    "GetBucketWebsite",
    "GetEncryptionConfiguration",
    "GetIntelligentTieringConfiguration",
    "GetInventoryConfiguration",
    "GetLifecycleConfiguration",
    "GetMetricsConfiguration",
    "GetReplicationConfiguration",
    "ListBucket",
    "ListBucketMultipartUploads",
    "ListBucketVersions",
    "PutAccelerateConfiguration",
    "PutAnalyticsConfiguration",
    "PutBucketAbac",
    "PutBucketAcl",
    "PutBucketCORS",
    "PutBucketDefaultStorageClass",
    "PutBucketLogging",
    "PutBucketNotification",
    "PutBucketObjectLockConfiguration",
    "PutBucketOwnershipControls",
    "PutBucketPolicy",
    "PutBucketPublicAccessBlock",
    "PutBucketRequestPayment",
    "PutBucketTagging",
    "PutBucketVersioning",
    "PutBucketWebsite",
    "PutEncryptionConfiguration",
    "PutIntelligentTieringConfiguration",
    "PutInventoryConfiguration",
    "PutLifecycleConfiguration",
    "PutMetricsConfiguration",
    "PutReplicationConfiguration",
    "UpdateBucketMetadataAnnotationTableConfiguration",
    "UpdateBucketMetadataInventoryTableConfiguration",
    "UpdateBucketMetadataJournalTableConfiguration",
];

/// Actions that MinIO accepts in a bucket policy and AWS does not. The first two also authorise the operations of the
/// same name. The others have no effect here: the operation does not exist, or is not about one bucket.
const MINIO_ACTIONS: &[&str] = &[
    "DeleteBucketCors",
    "HeadBucket",
    "ForceDeleteBucket",
    "ListAllMyBuckets",
    "ListenBucketNotification",
    "ListenNotification",
    "PutObjectFanOut",
    "ResetBucketReplicationState",
];

/// The operations whose action has a different name, as pairs of an operation and its action.
const OPERATION_ACTIONS: &[(&str, &str)] = &[
    ("CompleteMultipartUpload", "PutObject"),
    ("CopyObject", "PutObject"),
    ("CreateMultipartUpload", "PutObject"),
    ("DeleteBucketAnalyticsConfiguration", "PutAnalyticsConfiguration"),
    ("DeleteBucketCors", "PutBucketCORS"),
    ("DeleteBucketEncryption", "PutEncryptionConfiguration"),
    ("DeleteBucketIntelligentTieringConfiguration", "PutIntelligentTieringConfiguration"),
    ("DeleteBucketInventoryConfiguration", "PutInventoryConfiguration"),
    ("DeleteBucketLifecycle", "PutLifecycleConfiguration"),
    ("DeleteBucketMetricsConfiguration", "PutMetricsConfiguration"),
    ("DeleteBucketOwnershipControls", "PutBucketOwnershipControls"),
    ("DeleteBucketReplication", "PutReplicationConfiguration"),
    ("DeleteBucketTagging", "PutBucketTagging"),
    ("DeleteObjects", "DeleteObject"),
    ("DeletePublicAccessBlock", "PutBucketPublicAccessBlock"),
    ("GetBucketAccelerateConfiguration", "GetAccelerateConfiguration"),
    ("GetBucketAnalyticsConfiguration", "GetAnalyticsConfiguration"),
    ("GetBucketCors", "GetBucketCORS"),
    ("GetBucketEncryption", "GetEncryptionConfiguration"),
    ("GetBucketIntelligentTieringConfiguration", "GetIntelligentTieringConfiguration"),
    ("GetBucketInventoryConfiguration", "GetInventoryConfiguration"),
    ("GetBucketLifecycleConfiguration", "GetLifecycleConfiguration"),
    ("GetBucketMetricsConfiguration", "GetMetricsConfiguration"),
    ("GetBucketNotificationConfiguration", "GetBucketNotification"),
    ("GetBucketReplication", "GetReplicationConfiguration"),
    ("GetObjectLockConfiguration", "GetBucketObjectLockConfiguration"),
    ("GetPart", "GetIncompleteUpload"),
    ("GetPublicAccessBlock", "GetBucketPublicAccessBlock"),
    ("HeadBucket", "ListBucket"),
    ("HeadObject", "GetObject"),
    ("ListBucketAnalyticsConfigurations", "GetAnalyticsConfiguration"),
    ("ListBucketIntelligentTieringConfigurations", "GetIntelligentTieringConfiguration"),
    ("ListBucketInventoryConfigurations", "GetInventoryConfiguration"),
    ("ListBucketMetricsConfigurations", "GetMetricsConfiguration"),
    ("ListMultipartUploads", "ListBucketMultipartUploads"),
    ("ListObjectVersions", "ListBucketVersions"),
    ("ListObjects", "ListBucket"),
    ("ListObjectsV2", "ListBucket"),
    ("ListParts", "ListMultipartUploadParts"),
    ("PostObject", "PutObject"),
    ("PutBucketAccelerateConfiguration", "PutAccelerateConfiguration"),
    ("PutBucketAnalyticsConfiguration", "PutAnalyticsConfiguration"),
    ("PutBucketCors", "PutBucketCORS"),
    ("PutBucketEncryption", "PutEncryptionConfiguration"),
    ("PutBucketIntelligentTieringConfiguration", "PutIntelligentTieringConfiguration"),
    ("PutBucketInventoryConfiguration", "PutInventoryConfiguration"),
    ("PutBucketLifecycleConfiguration", "PutLifecycleConfiguration"),
    ("PutBucketMetricsConfiguration", "PutMetricsConfiguration"),
    ("PutBucketNotificationConfiguration", "PutBucketNotification"),
    ("PutBucketReplication", "PutReplicationConfiguration"),
    ("PutObjectLockConfiguration", "PutBucketObjectLockConfiguration"),
    ("PutPublicAccessBlock", "PutBucketPublicAccessBlock"),
    ("SelectObjectContent", "GetObject"),
    ("UploadPart", "PutObject"),
    ("UploadPartCopy", "PutObject"),
];

/// Actions that have another name when the request names a version.
const VERSIONED: &[(&str, &str)] = &[
    ("DeleteObject", "DeleteObjectVersion"),
    ("DeleteObjectTagging", "DeleteObjectVersionTagging"),
    ("GetObject", "GetObjectVersion"),
    ("GetObjectAcl", "GetObjectVersionAcl"),
    ("GetObjectAttributes", "GetObjectVersionAttributes"),
    ("GetObjectTagging", "GetObjectVersionTagging"),
    ("PutObjectAcl", "PutObjectVersionAcl"),
    ("PutObjectTagging", "PutObjectVersionTagging"),
];

/// Like [`VERSIONED`], for annotations. In earlier releases, the first action of each pair also applied to versions, so
/// a policy that withholds the first action must keep withholding the second.
pub(super) const VERSIONED_ANNOTATIONS: &[(&str, &str)] = &[
    ("DeleteObjectAnnotation", "DeleteObjectVersionAnnotation"),
    ("GetObjectAnnotation", "GetObjectVersionAnnotation"),
    ("ListObjectAnnotations", "ListObjectVersionAnnotations"),
    ("PutObjectAnnotation", "PutObjectVersionAnnotation"),
];

/// The action that an operation requires.
pub(crate) fn for_operation(operation: &'static str) -> &'static str {
    translate(OPERATION_ACTIONS, operation)
}

/// Whether MinIO has an action with the name of this operation.
pub(crate) fn is_minio_action(operation: &str) -> bool {
    MINIO_ACTIONS.contains(&operation)
}

/// The action that replaces `action` when the request names a version.
pub(crate) fn for_version(action: &'static str) -> &'static str {
    translate(VERSIONED_ANNOTATIONS, translate(VERSIONED, action))
}

/// The inverse of [`for_version`]. `None` unless `action` applies only to requests that name a version.
pub(crate) fn without_version(action: &str) -> Option<&'static str> {
    let mut pairs = VERSIONED.iter().chain(VERSIONED_ANNOTATIONS);
    pairs.find(|(_, versioned)| *versioned == action).map(|(plain, _)| *plain)
}

/// The second action that every request for `action` requires.
pub(crate) fn also_required(action: &str) -> Option<&'static str> {
    (action == "GetObjectAttributes").then_some("GetObject")
}

/// Looks up `name` in a table of pairs. A name without an entry is returned unchanged.
fn translate(names: &[(&'static str, &'static str)], name: &'static str) -> &'static str {
    let found = names.iter().find(|(from, _)| *from == name);
    found.map_or(name, |(_, to)| to)
}

/// Expands an action in a policy, such as `s3:GetObject`, `s3:Get*` or `*`.
pub(super) fn expand(text: &str) -> Result<Vec<(&'static str, ResourceKind)>, String> {
    let invalid = || format!("\"{text}\" is not an S3 action on buckets or objects");
    let name = match text.split_once(':') {
        Some((service, name)) if service.eq_ignore_ascii_case("s3") => name,
        None if text == "*" => text,
        Some(_) | None => return Err(invalid()),
    };
    let pattern = Pattern::parse(name, Wildcards::Yes)?;
    let objects = OBJECT_ACTIONS.iter().map(|name| (*name, ResourceKind::Object));
    let all = objects.chain(BUCKET_ACTIONS.iter().map(|name| (*name, ResourceKind::Bucket)));
    let matching: Vec<_> = all.filter(|(name, _)| pattern.matches(name, Case::Ignored, &Anonymous)).collect();
    if matching.is_empty() { Err(invalid()) } else { Ok(matching) }
}

/// Like [`expand`], for an identity policy, which also has [`LIST_BUCKETS`] and the actions of MinIO.
pub(crate) fn expand_for_identity(text: &str) -> Result<Vec<(&'static str, ResourceKind)>, String> {
    match minio_action(text) {
        Some(action @ "PutObjectFanOut") => return Ok(vec![(action, ResourceKind::Object)]),
        Some(action) => return Ok(vec![(action, ResourceKind::Bucket)]),
        None => {}
    }
    let pattern = Pattern::parse(text, Wildcards::Yes)?;
    if !pattern.matches(&format!("s3:{LIST_BUCKETS}"), Case::Ignored, &Anonymous) {
        return expand(text);
    }
    let mut matching = expand(text).unwrap_or_default();
    matching.push((LIST_BUCKETS, ResourceKind::Bucket));
    Ok(matching)
}

/// The MinIO-only action that `text` names. Wildcards never match such an action, so that they keep the meaning that
/// they have on AWS.
pub(super) fn minio_action(text: &str) -> Option<&'static str> {
    let (_, name) = text.split_once(':').filter(|(service, _)| service.eq_ignore_ascii_case("s3"))?;
    MINIO_ACTIONS.iter().copied().find(|action| action.eq_ignore_ascii_case(name))
}

/// Every action on buckets and objects, without those of MinIO.
pub(super) fn all() -> impl Iterator<Item = &'static str> {
    OBJECT_ACTIONS.iter().chain(BUCKET_ACTIONS).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routing::table::TABLE;

    #[test]
    fn every_operation_has_an_action() {
        for row in TABLE.iter().filter(|row| row.name != "ListBuckets") {
            let action = for_operation(row.name);
            let is_known = OBJECT_ACTIONS.contains(&action) || BUCKET_ACTIONS.contains(&action);
            assert!(is_known, "{} needs {action}", row.name);
        }
        for (name, version_action) in VERSIONED.iter().chain(VERSIONED_ANNOTATIONS) {
            assert!(OBJECT_ACTIONS.contains(name) && OBJECT_ACTIONS.contains(version_action), "{name}");
        }
    }

    #[test]
    fn actions_are_named_in_any_case_and_with_wildcards() {
        let names = |text| expand(text).map(|found| found.into_iter().map(|(name, _)| name).collect::<Vec<_>>());
        assert_eq!(names("S3:getobject"), Ok(vec!["GetObject"]));
        assert_eq!(names("s3:ListBucket?ersions"), Ok(vec!["ListBucketVersions"]));
        assert_eq!(names("s3:*").unwrap().len(), OBJECT_ACTIONS.len() + BUCKET_ACTIONS.len());
        assert_eq!(names("*"), names("s3:*"));
        for invalid in ["s3:GetObjekt", "GetObject", "ec2:*", "s3:", "", "s3:ListAllMyBuckets"] {
            assert!(names(invalid).is_err(), "{invalid}");
        }
    }
}
