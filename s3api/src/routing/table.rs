//! The routing table: one row for each S3 operation, with its supported parameters and headers.

use super::headers::{
    ANNOTATION_CONDITIONS, BYPASS_GOVERNANCE, CUSTOMER_ENCRYPTION, DELETE_CONDITIONS, ENCRYPTION, GRANTS, LOCK,
    LOCK_ENABLED, OBJECT_OWNERSHIP, SELF_LOCKOUT, SOURCE_ENCRYPTION, TAGS, TRANSITIONS, WRITE_GRANT,
};
use super::operation::Scope::{self, Bucket, Object, Service};
use super::operation::Support::{self, AsIs, Fixed, Full, Refused};
use super::operation::{Handler, Operation};

/// A list of parameters or headers. In the table, `with` takes the supported parameters, and then the groups of
/// supported headers.
type Names = &'static [&'static str];

const NONE: Names = &[];
const LIST_BUCKETS: Names = &["prefix", "max-buckets", "continuation-token", "bucket-region"];
const ID: Names = &["id"];
const TOKEN: Names = &["continuation-token"];
const LIST_VERSIONS: Names = &["prefix", "delimiter", "max-keys", "encoding-type", "key-marker", "version-id-marker"];
const LIST_V1: Names = &["prefix", "delimiter", "max-keys", "encoding-type", "marker"];
const LIST_V2: Names =
    &["prefix", "delimiter", "max-keys", "encoding-type", "continuation-token", "start-after", "fetch-owner"];
const LIST_UPLOADS: Names = &["prefix", "delimiter", "encoding-type", "key-marker", "upload-id-marker", "max-uploads"];
const LIST_PARTS: Names = &["max-parts", "part-number-marker", "encoding-type"];
const VERSION: Names = &["versionId"];
const ANNOTATION: Names = &["annotationName", "versionId"];
const ANNOTATIONS: Names = &["annotation-prefix", "continuation-token", "max-annotation-results", "versionId"];
const RESPONSE: Names = &[
    "response-content-type",
    "response-content-language",
    "response-expires",
    "response-cache-control",
    "response-content-disposition",
    "response-content-encoding",
    "partNumber",
    "versionId",
];

const CHECKSUM: Names = &[
    "x-amz-checksum-crc32",
    "x-amz-checksum-crc32c",
    "x-amz-checksum-crc64nvme",
    "x-amz-checksum-sha1",
    "x-amz-checksum-sha256",
    "x-amz-checksum-sha512",
    "x-amz-checksum-md5",
    "x-amz-checksum-xxhash64",
    "x-amz-checksum-xxhash3",
    "x-amz-checksum-xxhash128",
];
const CHECKSUM_CHOICE: Names = &["x-amz-checksum-algorithm"];
const CHECKSUM_TYPE: Names = &["x-amz-checksum-type"];
const CHECKSUM_MODE: Names = &["x-amz-checksum-mode"];
const STORAGE: Names = &["x-amz-storage-class", "x-amz-website-redirect-location"];
const SOURCE: Names = &[
    "x-amz-copy-source",
    "x-amz-copy-source-if-match",
    "x-amz-copy-source-if-none-match",
    "x-amz-copy-source-if-modified-since",
    "x-amz-copy-source-if-unmodified-since",
    "x-amz-source-expected-bucket-owner",
];
const SOURCE_RANGE: Names = &["x-amz-copy-source-range"];
const DIRECTIVES: Names = &["x-amz-metadata-directive", "x-amz-tagging-directive", "x-amz-object-annotation-directive"];
const OBJECT_SIZE: Names = &["x-amz-mp-object-size"];
const ATTRIBUTE_SELECTION: Names = &["x-amz-object-attributes", "x-amz-max-parts", "x-amz-part-number-marker"];
const ATTRIBUTES: Names = &["x-amz-optional-object-attributes"];
const BYPASS: Names = &[BYPASS_GOVERNANCE];
/// AWS no longer requires this token to enable Object Lock on an existing bucket.
const LOCK_TOKEN: Names = &["x-amz-bucket-object-lock-token"];
/// No bucket requires MFA, so this header has no effect.
const MFA: Names = &["x-amz-mfa"];
/// Notification destinations are never sent a test message, so there is no validation to skip.
const VALIDATION: Names = &["x-amz-skip-destination-validation"];

const fn row(name: &'static str, method: &'static str, scope: Scope, selectors: Names, support: Support) -> Operation {
    Operation { name, method, scope, selectors, support, parameters: NONE, headers: &[] }
}

impl Operation {
    /// Sets the supported parameters and groups of headers.
    const fn with(self, parameters: Names, headers: &'static [Names]) -> Operation {
        Operation { parameters, headers, ..self }
    }
}

/// All S3 operations. The first matching row is used, so rows with more selectors come first.
#[rustfmt::skip] // One line for each operation.
pub const TABLE: &[Operation] = &[
    row("ListBuckets", "GET", Service, NONE, Full(Handler::ListBuckets)).with(LIST_BUCKETS, &[]),

    row("GetBucketAbac", "GET", Bucket, &["abac"], Fixed),
    row("GetBucketAccelerateConfiguration", "GET", Bucket, &["accelerate"], Fixed),
    row("GetBucketAcl", "GET", Bucket, &["acl"], Full(Handler::Acl)),
    row("GetBucketAnalyticsConfiguration", "GET", Bucket, &["analytics", "id"], Fixed),
    row("ListBucketAnalyticsConfigurations", "GET", Bucket, &["analytics"], Fixed).with(TOKEN, &[]),
    row("GetBucketCors", "GET", Bucket, &["cors"], Full(Handler::BucketCors)),
    row("GetBucketDefaultStorageClass", "GET", Bucket, &["default-storage-class"], Refused),
    row("GetBucketEncryption", "GET", Bucket, &["encryption"], Full(Handler::BucketEncryption)),
    row("GetBucketIntelligentTieringConfiguration", "GET", Bucket, &["intelligent-tiering", "id"], Fixed),
    row("ListBucketIntelligentTieringConfigurations", "GET", Bucket, &["intelligent-tiering"], Fixed).with(TOKEN, &[]),
    row("GetBucketInventoryConfiguration", "GET", Bucket, &["inventory", "id"], Fixed),
    row("ListBucketInventoryConfigurations", "GET", Bucket, &["inventory"], Fixed).with(TOKEN, &[]),
    row("GetBucketLifecycleConfiguration", "GET", Bucket, &["lifecycle"], Full(Handler::Lifecycle)),
    row("GetBucketLocation", "GET", Bucket, &["location"], Full(Handler::GetBucketLocation)),
    row("GetBucketLogging", "GET", Bucket, &["logging"], Fixed),
    row("GetBucketMetadataConfiguration", "GET", Bucket, &["metadataConfiguration"], Fixed),
    row("GetBucketMetadataTableConfiguration", "GET", Bucket, &["metadataTable"], Refused),
    row("GetBucketMetricsConfiguration", "GET", Bucket, &["metrics", "id"], Fixed),
    row("ListBucketMetricsConfigurations", "GET", Bucket, &["metrics"], Fixed).with(TOKEN, &[]),
    row("GetBucketNotificationConfiguration", "GET", Bucket, &["notification"], Full(Handler::Notification)),
    row("GetBucketOwnershipControls", "GET", Bucket, &["ownershipControls"], Full(Handler::OwnershipControls)),
    row("GetBucketPolicy", "GET", Bucket, &["policy"], Full(Handler::BucketPolicy)),
    row("GetBucketPolicyStatus", "GET", Bucket, &["policyStatus"], Full(Handler::BucketPolicy)),
    row("GetBucketReplication", "GET", Bucket, &["replication"], Fixed),
    row("GetBucketRequestPayment", "GET", Bucket, &["requestPayment"], Fixed),
    row("GetBucketTagging", "GET", Bucket, &["tagging"], Full(Handler::Tagging)),
    row("GetBucketVersioning", "GET", Bucket, &["versioning"], Full(Handler::GetBucketVersioning)),
    row("GetBucketWebsite", "GET", Bucket, &["website"], Full(Handler::BucketWebsite)),
    row("GetObjectLockConfiguration", "GET", Bucket, &["object-lock"], Full(Handler::GetObjectLockConfiguration)),
    row("GetPublicAccessBlock", "GET", Bucket, &["publicAccessBlock"], Full(Handler::PublicAccessBlock)),
    row("CreateSession", "GET", Bucket, &["session"], Refused),
    row("ListObjectVersions", "GET", Bucket, &["versions"], Full(Handler::ListObjectVersions)).with(LIST_VERSIONS, &[ATTRIBUTES]),
    row("ListMultipartUploads", "GET", Bucket, &["uploads"], Full(Handler::ListMultipartUploads)).with(LIST_UPLOADS, &[]),
    row("ListObjectsV2", "GET", Bucket, &["list-type=2"], Full(Handler::ListObjectsV2)).with(LIST_V2, &[ATTRIBUTES]),
    row("ListObjects", "GET", Bucket, NONE, Full(Handler::ListObjects)).with(LIST_V1, &[ATTRIBUTES]),
    row("HeadBucket", "HEAD", Bucket, NONE, Full(Handler::HeadBucket)),

    row("PutBucketAbac", "PUT", Bucket, &["abac"], Refused),
    row("PutBucketAccelerateConfiguration", "PUT", Bucket, &["accelerate"], AsIs),
    row("PutBucketAcl", "PUT", Bucket, &["acl"], Full(Handler::Acl)).with(NONE, &[GRANTS, WRITE_GRANT]),
    row("PutBucketAnalyticsConfiguration", "PUT", Bucket, &["analytics"], Refused),
    row("PutBucketCors", "PUT", Bucket, &["cors"], Full(Handler::BucketCors)),
    row("PutBucketDefaultStorageClass", "PUT", Bucket, &["default-storage-class"], Refused),
    row("PutBucketEncryption", "PUT", Bucket, &["encryption"], Full(Handler::BucketEncryption)),
    row("PutBucketIntelligentTieringConfiguration", "PUT", Bucket, &["intelligent-tiering"], Refused),
    row("PutBucketInventoryConfiguration", "PUT", Bucket, &["inventory"], Refused),
    row("PutBucketLifecycleConfiguration", "PUT", Bucket, &["lifecycle"], Full(Handler::Lifecycle))
        .with(NONE, &[TRANSITIONS]),
    row("PutBucketLogging", "PUT", Bucket, &["logging"], AsIs),
    row("PutBucketMetricsConfiguration", "PUT", Bucket, &["metrics"], Refused),
    row("PutBucketNotificationConfiguration", "PUT", Bucket, &["notification"], Full(Handler::Notification)).with(NONE, &[VALIDATION]),
    row("PutBucketOwnershipControls", "PUT", Bucket, &["ownershipControls"], Full(Handler::OwnershipControls)),
    row("PutBucketPolicy", "PUT", Bucket, &["policy"], Full(Handler::BucketPolicy)).with(NONE, &[SELF_LOCKOUT]),
    row("PutBucketReplication", "PUT", Bucket, &["replication"], Refused),
    row("PutBucketRequestPayment", "PUT", Bucket, &["requestPayment"], AsIs),
    row("PutBucketTagging", "PUT", Bucket, &["tagging"], Full(Handler::Tagging)),
    row("PutBucketVersioning", "PUT", Bucket, &["versioning"], Full(Handler::PutBucketVersioning)).with(NONE, &[MFA]),
    row("PutBucketWebsite", "PUT", Bucket, &["website"], Full(Handler::BucketWebsite)),
    row("PutObjectLockConfiguration", "PUT", Bucket, &["object-lock"], Full(Handler::PutObjectLockConfiguration))
        .with(NONE, &[LOCK_TOKEN]),
    row("PutPublicAccessBlock", "PUT", Bucket, &["publicAccessBlock"], Full(Handler::PublicAccessBlock)),
    row("UpdateBucketMetadataAnnotationTableConfiguration", "PUT", Bucket, &["metadataAnnotationTable"], Refused),
    row("UpdateBucketMetadataInventoryTableConfiguration", "PUT", Bucket, &["metadataInventoryTable"], Refused),
    row("UpdateBucketMetadataJournalTableConfiguration", "PUT", Bucket, &["metadataJournalTable"], Refused),
    row("CreateBucket", "PUT", Bucket, NONE, Full(Handler::CreateBucket))
        .with(NONE, &[GRANTS, WRITE_GRANT, OBJECT_OWNERSHIP, &[LOCK_ENABLED]]),

    row("DeleteBucketAnalyticsConfiguration", "DELETE", Bucket, &["analytics"], Fixed).with(ID, &[]),
    row("DeleteBucketCors", "DELETE", Bucket, &["cors"], Full(Handler::BucketCors)),
    row("DeleteBucketEncryption", "DELETE", Bucket, &["encryption"], Full(Handler::BucketEncryption)),
    row("DeleteBucketIntelligentTieringConfiguration", "DELETE", Bucket, &["intelligent-tiering"], Fixed).with(ID, &[]),
    row("DeleteBucketInventoryConfiguration", "DELETE", Bucket, &["inventory"], Fixed).with(ID, &[]),
    row("DeleteBucketLifecycle", "DELETE", Bucket, &["lifecycle"], Full(Handler::Lifecycle)),
    row("DeleteBucketMetadataConfiguration", "DELETE", Bucket, &["metadataConfiguration"], Refused),
    row("DeleteBucketMetadataTableConfiguration", "DELETE", Bucket, &["metadataTable"], Refused),
    row("DeleteBucketMetricsConfiguration", "DELETE", Bucket, &["metrics"], Fixed).with(ID, &[]),
    row("DeleteBucketOwnershipControls", "DELETE", Bucket, &["ownershipControls"], Full(Handler::OwnershipControls)),
    row("DeleteBucketPolicy", "DELETE", Bucket, &["policy"], Full(Handler::BucketPolicy)),
    row("DeleteBucketReplication", "DELETE", Bucket, &["replication"], AsIs),
    row("DeleteBucketTagging", "DELETE", Bucket, &["tagging"], Full(Handler::Tagging)),
    row("DeleteBucketWebsite", "DELETE", Bucket, &["website"], Full(Handler::BucketWebsite)),
    row("DeletePublicAccessBlock", "DELETE", Bucket, &["publicAccessBlock"], Full(Handler::PublicAccessBlock)),
    row("DeleteBucket", "DELETE", Bucket, NONE, Full(Handler::DeleteBucket)),

    row("CreateBucketMetadataConfiguration", "POST", Bucket, &["metadataConfiguration"], Refused),
    row("CreateBucketMetadataTableConfiguration", "POST", Bucket, &["metadataTable"], Refused),
    row("DeleteObjects", "POST", Bucket, &["delete"], Full(Handler::DeleteObjects)).with(NONE, &[BYPASS, MFA]),
    row("PostObject", "POST", Bucket, NONE, Full(Handler::PostObject)),

    row("GetObjectAcl", "GET", Object, &["acl"], Full(Handler::Acl)).with(VERSION, &[]),
    row("GetObjectAnnotation", "GET", Object, &["annotation", "annotationName"], Full(Handler::Annotations))
        .with(VERSION, &[CHECKSUM_MODE]),
    row("ListObjectAnnotations", "GET", Object, &["annotation"], Full(Handler::Annotations)).with(ANNOTATIONS, &[]),
    row("GetObjectAttributes", "GET", Object, &["attributes"], Full(Handler::GetObjectAttributes)).with(VERSION, &[ATTRIBUTE_SELECTION, CUSTOMER_ENCRYPTION]),
    row("GetObjectLegalHold", "GET", Object, &["legal-hold"], Full(Handler::GetObjectLegalHold)).with(VERSION, &[]),
    row("GetObjectRetention", "GET", Object, &["retention"], Full(Handler::GetObjectRetention)).with(VERSION, &[]),
    row("GetObjectTagging", "GET", Object, &["tagging"], Full(Handler::Tagging)).with(VERSION, &[]),
    row("GetObjectTorrent", "GET", Object, &["torrent"], Refused),
    row("GetPart", "GET", Object, &["part"], Refused),
    row("ListParts", "GET", Object, &["uploadId"], Full(Handler::ListParts)).with(LIST_PARTS, &[CUSTOMER_ENCRYPTION]),
    row("GetObject", "GET", Object, NONE, Full(Handler::GetObject))
        .with(RESPONSE, &[CHECKSUM_MODE, CUSTOMER_ENCRYPTION]),
    row("HeadObject", "HEAD", Object, NONE, Full(Handler::HeadObject))
        .with(RESPONSE, &[CHECKSUM_MODE, CUSTOMER_ENCRYPTION]),

    row("PutObjectAcl", "PUT", Object, &["acl"], Full(Handler::Acl)).with(VERSION, &[GRANTS, WRITE_GRANT]),
    row("PutObjectAnnotation", "PUT", Object, &["annotation"], Full(Handler::Annotations))
        .with(ANNOTATION, &[CHECKSUM, ANNOTATION_CONDITIONS]),
    row("PutObjectLegalHold", "PUT", Object, &["legal-hold"], Full(Handler::PutObjectLock)).with(VERSION, &[]),
    row("PutObjectRetention", "PUT", Object, &["retention"], Full(Handler::PutObjectLock)).with(VERSION, &[BYPASS]),
    row("PutObjectTagging", "PUT", Object, &["tagging"], Full(Handler::Tagging)).with(VERSION, &[]),
    row("RenameObject", "PUT", Object, &["renameObject"], Refused),
    row("UpdateObjectEncryption", "PUT", Object, &["encryption"], Refused),
    row("UploadPartCopy", "PUT", Object, &["uploadId", "partNumber", "@x-amz-copy-source"], Full(Handler::UploadPartCopy))
        .with(NONE, &[SOURCE, SOURCE_RANGE, CUSTOMER_ENCRYPTION, SOURCE_ENCRYPTION]),
    row("UploadPart", "PUT", Object, &["uploadId", "partNumber"], Full(Handler::UploadPart))
        .with(NONE, &[CHECKSUM, CUSTOMER_ENCRYPTION]),
    row("CopyObject", "PUT", Object, &["@x-amz-copy-source"], Full(Handler::CopyObject))
        .with(NONE, &[STORAGE, GRANTS, TAGS, SOURCE, DIRECTIVES, CHECKSUM_CHOICE, ENCRYPTION,
            CUSTOMER_ENCRYPTION, SOURCE_ENCRYPTION, LOCK]),
    row("PutObject", "PUT", Object, NONE, Full(Handler::PutObject)).with(NONE, &[STORAGE, GRANTS, TAGS, CHECKSUM,
        ENCRYPTION, CUSTOMER_ENCRYPTION, LOCK]),

    row("AbortMultipartUpload", "DELETE", Object, &["uploadId"], Full(Handler::AbortMultipartUpload)),
    row("DeleteObjectAnnotation", "DELETE", Object, &["annotation"], Full(Handler::Annotations))
        .with(ANNOTATION, &[ANNOTATION_CONDITIONS]),
    row("DeleteObjectTagging", "DELETE", Object, &["tagging"], Full(Handler::Tagging)).with(VERSION, &[]),
    row("DeleteObject", "DELETE", Object, NONE, Full(Handler::DeleteObject)).with(VERSION, &[BYPASS, MFA, DELETE_CONDITIONS]),

    row("CreateMultipartUpload", "POST", Object, &["uploads"], Full(Handler::CreateMultipartUpload))
        .with(NONE, &[STORAGE, GRANTS, TAGS, CHECKSUM_CHOICE, CHECKSUM_TYPE, ENCRYPTION,
            CUSTOMER_ENCRYPTION, LOCK]),
    row("CompleteMultipartUpload", "POST", Object, &["uploadId"], Full(Handler::CompleteMultipartUpload))
        .with(NONE, &[CHECKSUM, CHECKSUM_TYPE, OBJECT_SIZE, CUSTOMER_ENCRYPTION]),
    row("RestoreObject", "POST", Object, &["restore"], Refused),
    row("SelectObjectContent", "POST", Object, &["select"], Refused),
];
