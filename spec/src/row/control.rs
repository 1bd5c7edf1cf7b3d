//! Buckets, bucket names and access keys, which are stored in registers and changed by compare-and-swap.

use alloc::collections::BTreeMap;
use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::address::BucketId;
use super::blob::Blob;
use crate::register::OpId;

/// A bucket's row. It is written before the row of its name, so a bucket that a crash leaves without a name is
/// invisible.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Bucket {
    /// The bucket's ID.
    pub id: BucketId,
    /// The name under which it was created.
    pub name: String,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The ID of the access key that owns the bucket, and has all permissions on it.
    pub owner: String,
    /// The permissions of other access keys, by key ID.
    pub grants: BTreeMap<String, Grant>,
    /// The number of hash shards of the bucket's index. Together with an object's key, it determines the placement of
    /// the object's row.
    pub shards: u16,
    /// Whether the bucket is active, being deleted or deleted.
    pub state: BucketState,
}

/// The permissions on a bucket of an access key other than its owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Grant {
    /// Read and list objects.
    Read,
    /// Read, list, write and delete objects.
    ReadWrite,
}

/// The stage of a bucket's deletion, if any.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum BucketState {
    /// The bucket is in use.
    Active,
    /// A deletion is checking whether the bucket is empty.
    Deleting {
        /// The deletion that most recently started or took over.
        by: OpId,
        /// When that deletion started, in milliseconds since the Unix epoch. An abandoned deletion is undone after a
        /// timeout.
        since_ms: u64,
    },
    /// The bucket is deleted permanently.
    Deleted,
}

/// The row that maps a bucket name to a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BucketName {
    /// The bucket.
    pub bucket: BucketId,
}

/// An access key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AccessKey {
    /// The access key ID.
    pub id: String,
    /// A descriptive name for operators.
    pub name: String,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The secret access key, encrypted under a key derived from the cluster secret.
    pub wrapped_secret: Blob,
    /// The permissions that are not specific to a bucket.
    pub rights: KeyRights,
}

/// A cluster-wide document other than a bucket or an access key, addressed by a kind and a name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// The content, in a self-describing format so that later releases can add fields.
    pub text: Blob,
}

/// The permissions of an access key that are not specific to a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum KeyRights {
    /// The key may create buckets.
    CreateBuckets,
    /// The key has no such permissions.
    None,
}

/// The state of a bucket's gate, which determines whether and how objects may be written. The rules are in
/// [`crate::gate`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Gate {
    /// Objects may be written, without versioning. A gate that was never written is open.
    #[default]
    Open,
    /// Objects may not be written, because the bucket is being deleted or has been deleted.
    Closed,
    /// Objects are written as versions. Releases before format 8 cannot read this state or the following ones.
    Enabled,
    /// Objects are written as null versions, because versioning is suspended.
    Suspended,
    /// Like `Closed`, in a bucket that has had versioning.
    ClosedVersioned,
}
