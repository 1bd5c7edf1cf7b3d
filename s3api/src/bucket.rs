//! Bucket names, access keys, and the permissions that keys have in buckets.
//!
//! There are no accounts: a bucket is owned by an access key, and other keys get access to it through a [`Grant`].
//! A *user* is such a key for which [further keys](UserKey) sign.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::object::Timestamp;

/// The ID of an access key, which also identifies an account.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AccessKey(pub String);

/// The secret of an access key. It is redacted in debug output.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(pub String);

/// The stored properties of an access key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credential {
    /// The secret that signs requests.
    pub secret: Secret,
    /// Whether the key may create buckets.
    pub bucket_creation: BucketCreation,
    /// The key's rate limits.
    pub rate: Rate,
    /// Set if the key signs as a user. The permission and the limits are then those of the user.
    pub user_key: Option<Arc<UserKey>>,
}

impl Credential {
    /// The key or role whose permissions apply to `key`, which has this credential.
    pub fn principal(&self, key: &AccessKey) -> AccessKey {
        self.user_key.as_ref().map_or(key, |user_key| &user_key.user).clone()
    }
}

/// An access key that signs as a user. It has no permissions of its own, and owns nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserKey {
    /// The ID of the access key.
    pub id: AccessKey,
    /// The ID of the user.
    pub user: AccessKey,
}

/// The restrictions of a key that a bucket owner created. Such a key may never create buckets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delegation {
    /// The owner's key. Requests count against its rate limit.
    pub parent: AccessKey,
    /// The only bucket that the key can use.
    pub bucket: BucketId,
}

/// Whether a key may create buckets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum BucketCreation {
    /// The key may create buckets.
    Allowed,
    /// The key may only use the buckets for which it has a grant.
    Denied,
}

/// A bucket name that follows the rules of S3.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BucketName(String);

/// The name breaks the rules of S3.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the bucket name is not valid")]
pub struct InvalidBucketName;

/// The unique ID of a bucket, which only the store interprets. A bucket that is deleted and recreated gets a new ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BucketId(pub [u8; 16]);

/// The stored properties of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketInfo {
    /// The bucket's unique ID.
    pub id: BucketId,
    /// The bucket's name.
    pub name: BucketName,
    /// The creation time.
    pub created: Timestamp,
    /// The key that created the bucket.
    pub owner: AccessKey,
    /// The permissions of keys other than the owner.
    pub grants: Vec<Grant>,
}

/// The wildcard key of a [`Grant`], which stands for all callers, including anonymous ones. Such a grant lets them read
/// objects whose keys they know, but not list the bucket.
pub const EVERYONE: &str = "*";

/// The permissions in a bucket of one key other than the owner.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Grant {
    /// The grantee.
    pub key: AccessKey,
    /// The granted permissions.
    pub access: Access,
}

/// A set of permissions in a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Access {
    /// No permissions.
    None,
    /// List and read.
    Read,
    /// Write and delete objects.
    Write,
    /// List, read, write and delete objects.
    ReadWrite,
    /// Everything, including the deletion of the bucket.
    Full,
}

/// The kind of permission that a request requires in a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Action {
    /// Lists or reads.
    Read,
    /// Writes or deletes objects.
    Write,
    /// Changes the bucket itself.
    Administer,
}

/// The sender of a request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Caller {
    /// The request is not signed.
    Anonymous,
    /// The request is signed with this key.
    Key(AccessKey),
}

/// The permissions of `caller` in `bucket`. The owner has full access, other keys have the union of their grants, and
/// anonymous callers have none. This excludes the permission to read objects in a public bucket
/// ([`BucketInfo::is_public`]).
pub fn access(caller: &Caller, bucket: &BucketInfo) -> Access {
    match caller {
        Caller::Anonymous => Access::None,
        Caller::Key(key) if *key == bucket.owner => Access::Full,
        Caller::Key(key) => {
            let granted = bucket.grants.iter().filter(|grant| grant.key == *key);
            granted.fold(Access::None, |combined, grant| combined.join(grant.access))
        }
    }
}

impl BucketInfo {
    /// Whether a grant lets all callers, including anonymous ones, read the bucket's objects.
    pub fn is_public(&self) -> bool {
        let allows_public_read = |grant: &Grant| grant.key.as_str() == EVERYONE && grant.access.allows(Action::Read);
        self.grants.iter().any(allows_public_read)
    }
}

impl Access {
    /// Whether these permissions include `action`.
    pub fn allows(self, action: Action) -> bool {
        match self {
            Access::None => false,
            Access::Read => action == Action::Read,
            Access::Write => action == Action::Write,
            Access::ReadWrite => action != Action::Administer,
            Access::Full => true,
        }
    }

    /// The union of both sets of permissions.
    #[must_use]
    pub fn join(self, second: Access) -> Access {
        match (self, second) {
            (Access::Full, _) | (_, Access::Full) => Access::Full,
            (Access::None, access) | (access, Access::None) => access,
            (Access::Read, Access::Read) => Access::Read,
            (Access::Write, Access::Write) => Access::Write,
            (Access::Read | Access::Write | Access::ReadWrite, Access::Read | Access::Write | Access::ReadWrite) => {
                Access::ReadWrite
            }
        }
    }
}

impl BucketName {
    /// Checks a name against the rules: 3 to 63 characters of `a-z`, `0-9`, `.` and `-`; a letter or digit at both
    /// ends; no two dots in a row; not an IPv4 address; none of the reserved prefixes and suffixes.
    pub fn parse(name: &str) -> Result<BucketName, InvalidBucketName> {
        if name.starts_with("xn--") { Err(InvalidBucketName) } else { BucketName::parse_alias(name) }
    }

    /// Like [`parse`](Self::parse), but also accepts the prefix `xn--` of an international domain name in Punycode.
    /// Such a name selects a website. Never create a bucket with it, because S3 requests could not address that bucket.
    pub fn parse_alias(name: &str) -> Result<BucketName, InvalidBucketName> {
        const RESERVED_PREFIXES: [&str; 3] = ["sthree-", "sthree-configurator", "amzn-s3-demo-"];
        const RESERVED_SUFFIXES: [&str; 4] = ["-s3alias", "--ol-s3", ".mrap", "--x-s3"];
        let is_lower_alphanumeric = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
        let bytes = name.as_bytes();
        let is_valid = (3..=63).contains(&bytes.len())
            && bytes.iter().all(|&byte| is_lower_alphanumeric(byte) || byte == b'.' || byte == b'-')
            && bytes.first().is_some_and(|&byte| is_lower_alphanumeric(byte))
            && bytes.last().is_some_and(|&byte| is_lower_alphanumeric(byte))
            && !name.contains("..")
            && name.parse::<std::net::Ipv4Addr>().is_err()
            && !RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
            && !RESERVED_SUFFIXES.iter().any(|suffix| name.ends_with(suffix));
        if is_valid { Ok(BucketName(name.to_owned())) } else { Err(InvalidBucketName) }
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl AccessKey {
    /// The key as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for BucketName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for AccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// The rate limits of an access key on each node. 0 means no limit. If a field is null or omitted, the limit in the
/// node's configuration applies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Rate {
    /// The maximum number of requests per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests: Option<u64>,
    /// The maximum throughput of request and response bodies, in bytes per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
}

impl Rate {
    /// Whether neither limit is set, so that the server's defaults apply.
    pub fn is_unset(&self) -> bool {
        *self == Rate::default()
    }

    /// The effective limits: `default` supplies those that are not set, and a limit of 0 becomes `None`.
    pub(crate) fn or(self, default: Rate) -> Rate {
        let limit =
            |limit_of_key: Option<u64>, default: Option<u64>| limit_of_key.or(default).filter(|limit| *limit > 0);
        Rate { requests: limit(self.requests, default.requests), bytes: limit(self.bytes, default.bytes) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_is_the_union_of_permissions_in_any_order() {
        const ALL: [Access; 5] = [Access::None, Access::Read, Access::Write, Access::ReadWrite, Access::Full];
        for first in ALL {
            assert_eq!(first.join(first), first);
            for second in ALL {
                let union = first.join(second);
                assert_eq!(union, second.join(first));
                for action in [Action::Read, Action::Write, Action::Administer] {
                    assert_eq!(union.allows(action), first.allows(action) || second.allows(action));
                }
                for third in ALL {
                    assert_eq!(union.join(third), first.join(second.join(third)));
                }
            }
        }
    }

    #[test]
    fn bucket_names_are_validated_by_the_rules_of_s3() {
        for good in ["abc", "my-bucket.v2", "0a0", &"a".repeat(63)] {
            assert!(BucketName::parse(good).is_ok(), "{good}");
        }
        let long = "a".repeat(64);
        let bad = [
            "",
            "ab",
            "Abc",
            "a_b",
            "-ab",
            "ab-",
            ".ab",
            "ab.",
            "a..b",
            "192.168.0.1",
            "xn--abc",
            "a-s3alias",
            "ä-b-c",
        ];
        for bad in bad.into_iter().chain([long.as_str()]) {
            assert_eq!(BucketName::parse(bad), Err(InvalidBucketName), "{bad}");
        }
    }

    #[test]
    fn only_an_alias_may_start_with_the_punycode_prefix() {
        assert!(BucketName::parse_alias("xn--mller-kva.example").is_ok());
        assert_eq!(BucketName::parse("xn--mller-kva.example"), Err(InvalidBucketName));
        for bad in ["xn--", "xn--a..b", "müller.example", "sthree-abc"] {
            assert_eq!(BucketName::parse_alias(bad), Err(InvalidBucketName), "{bad}");
        }
    }

    #[test]
    fn grants_are_combined_and_the_owner_has_full_access() {
        let key = |name: &str| AccessKey(name.to_owned());
        let grant = |name, access| Grant { key: key(name), access };
        let bucket = BucketInfo {
            id: BucketId([0; 16]),
            name: BucketName::parse("bucket").unwrap(),
            created: Timestamp::from_ms(0),
            owner: key("owner"),
            grants: vec![grant("guest", Access::Read), grant("guest", Access::Write)],
        };
        assert_eq!(access(&Caller::Anonymous, &bucket), Access::None);
        assert_eq!(access(&Caller::Key(key("owner")), &bucket), Access::Full);
        assert_eq!(access(&Caller::Key(key("guest")), &bucket), Access::ReadWrite);
        assert_eq!(access(&Caller::Key(key("other")), &bucket), Access::None);
        assert!(!Access::ReadWrite.allows(Action::Administer));
        assert!(!Access::Write.allows(Action::Read));
    }
}
