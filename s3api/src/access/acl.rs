//! Access control lists (ACLs) of buckets and objects.
//!
//! An ACL is stored as text: the name of a canned ACL, or `grants:` followed by the individual grants. The prefix
//! `owner:KEY;` is added if an object does not belong to the bucket owner.

use crate::bucket::{AccessKey, Caller};
use crate::http::uri;

/// The header that sets a canned ACL, and the name of the metadata entry that stores an object's ACL.
pub(crate) const ACL: &str = "x-amz-acl";

const GRANTS: &str = "grants:";
/// The prefix of the ACL of an object that does not belong to the bucket owner.
const OWNER: &str = "owner:";

/// An ACL, with its grants in the order of a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Acl {
    pub(crate) grants: Vec<AclGrant>,
    /// The object's owner, if that is not the bucket owner.
    pub(crate) owner: Option<AccessKey>,
    /// The name, if this is a canned ACL.
    canned: Option<&'static str>,
}

/// A permission and its grantee.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AclGrant {
    pub(crate) grantee: Grantee,
    pub(crate) permission: Permission,
}

/// The callers that a grant applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Grantee {
    /// The owner of the bucket or object.
    Owner,
    /// All callers, including anonymous ones.
    AllUsers,
    /// All callers that sign their requests.
    AuthenticatedUsers,
    /// The log delivery group of AWS, which no caller belongs to here.
    LogDelivery,
    Key(AccessKey),
}

/// An ACL permission. `Acp` stands for access control policy, which is the ACL itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Permission {
    Read,
    Write,
    ReadAcp,
    WriteAcp,
    FullControl,
}

/// The canned ACLs, with their grants to grantees other than the owner.
const CANNED: [(&str, &[(Grantee, Permission)]); 8] = [
    ("private", &[]),
    ("bucket-owner-read", &[]),
    ("bucket-owner-full-control", &[]),
    // AWS uses this ACL to read machine images. It grants nothing here.
    ("aws-exec-read", &[]),
    ("public-read", &[(Grantee::AllUsers, Permission::Read)]),
    ("public-read-write", &[(Grantee::AllUsers, Permission::Read), (Grantee::AllUsers, Permission::Write)]),
    ("authenticated-read", &[(Grantee::AuthenticatedUsers, Permission::Read)]),
    ("log-delivery-write", &[(Grantee::LogDelivery, Permission::Write), (Grantee::LogDelivery, Permission::ReadAcp)]),
];

impl Acl {
    /// The default ACL.
    pub(crate) fn private() -> Acl {
        let owner = AclGrant { grantee: Grantee::Owner, permission: Permission::FullControl };
        Acl { grants: vec![owner], owner: None, canned: Some(CANNED[0].0) }
    }

    /// The canned ACL with this name. The comparison must be case-sensitive, as it is in policy conditions.
    pub(crate) fn canned(name: &str) -> Option<Acl> {
        let (name, other_grants) = CANNED.iter().find(|(canned_name, _)| *canned_name == name)?;
        let other_grants = other_grants.iter().cloned();
        let mut grants: Vec<AclGrant> =
            other_grants.map(|(grantee, permission)| AclGrant { grantee, permission }).collect();
        grants.append(&mut Acl::private().grants);
        Some(Acl { grants, owner: None, canned: Some(name) })
    }

    /// An ACL with these grants. Groups come first, as in canned ACLs; the order has no effect.
    pub(crate) fn from_grants(mut grants: Vec<AclGrant>) -> Acl {
        grants.sort_by_key(|grant| matches!(grant.grantee, Grantee::Owner | Grantee::Key(_)));
        Acl { grants, owner: None, canned: None }
    }

    /// Parses the output of [`Acl::to_text`].
    pub(crate) fn parse(text: &str) -> Option<Acl> {
        let Some((owner, list)) = text.strip_prefix(OWNER).and_then(|text| text.split_once(';')) else {
            return Acl::parse_list(text);
        };
        Some(Acl { owner: Some(AccessKey(uri::decode(owner).ok()?)), ..Acl::parse_list(list)? })
    }

    fn parse_list(text: &str) -> Option<Acl> {
        let Some(list) = text.strip_prefix(GRANTS) else {
            return Acl::canned(text);
        };
        let grants = list.split(',').filter(|grant| !grant.is_empty()).map(|grant| {
            let (permission, grantee) = grant.split_once('=')?;
            Some(AclGrant { grantee: Grantee::parse(grantee)?, permission: Permission::parse(permission)? })
        });
        grants.collect::<Option<_>>().map(Acl::from_grants)
    }

    /// The stored form of the ACL.
    pub(crate) fn to_text(&self) -> String {
        let list = match self.canned {
            Some(name) => name.to_owned(),
            None => {
                let grants = self.grants.iter();
                let grants = grants.map(|grant| format!("{}={}", grant.permission.name(), grant.grantee.to_text()));
                format!("{GRANTS}{}", grants.collect::<Vec<_>>().join(","))
            }
        };
        match &self.owner {
            Some(owner) => format!("{OWNER}{};{list}", uri::encode(owner.as_str().as_bytes(), b"")),
            None => list,
        }
    }

    /// The name, if this is a canned ACL.
    pub(crate) fn canned_name(&self) -> Option<&'static str> {
        self.canned
    }

    /// The permission that a canned ACL gives the bucket owner on an object that another key owns.
    pub(crate) fn for_bucket_owner(&self) -> Option<Permission> {
        match self.canned {
            Some("bucket-owner-read") => Some(Permission::Read),
            Some("bucket-owner-full-control") => Some(Permission::FullControl),
            Some(_) | None => None,
        }
    }

    /// Whether only the owner has permissions.
    pub(crate) fn is_private(&self, owner: &AccessKey) -> bool {
        let mut grants = self.grants.iter();
        grants.all(|grant| match &grant.grantee {
            Grantee::Owner => true,
            Grantee::Key(key) => key == owner,
            Grantee::AllUsers | Grantee::AuthenticatedUsers | Grantee::LogDelivery => false,
        })
    }

    /// Whether the ACL gives permissions only to the bucket owner, so that it is accepted when ACLs are disabled. AWS
    /// does not accept the canned ACL `private` in that case.
    pub(crate) fn grants_only_to(&self, owner: &AccessKey) -> bool {
        self.canned.is_none_or(|canned| canned == "bucket-owner-full-control") && self.is_private(owner)
    }

    /// Whether the ACL grants a permission to all users, or to all authenticated users.
    pub(crate) fn is_public(&self) -> bool {
        let mut grants = self.grants.iter();
        grants.any(|grant| matches!(grant.grantee, Grantee::AllUsers | Grantee::AuthenticatedUsers))
    }

    /// Whether the ACL allows the caller an action. `on_object` distinguishes the ACL of an object from that of a
    /// bucket.
    pub(crate) fn allows(&self, caller: &Caller, action: &str, on_object: bool, ignores_public: bool) -> bool {
        let Some(required) = required_permission(action, on_object) else {
            return false;
        };
        if on_object && matches!(caller, Caller::Key(key) if self.owner.as_ref() == Some(key)) {
            return true;
        }
        self.grants.iter().any(|grant| {
            let is_grantee = match (&grant.grantee, caller) {
                (Grantee::AllUsers, _) | (Grantee::AuthenticatedUsers, Caller::Key(_)) => !ignores_public,
                (Grantee::Key(key), Caller::Key(caller)) => key == caller,
                // Owners have all permissions regardless of the ACL.
                (Grantee::Owner | Grantee::LogDelivery, _)
                | (Grantee::AuthenticatedUsers | Grantee::Key(_), Caller::Anonymous) => false,
            };
            is_grantee && (grant.permission == required || grant.permission == Permission::FullControl)
        })
    }
}

/// The ACL permission that allows an action, according to AWS. Many actions have none.
pub(crate) fn required_permission(action: &str, on_object: bool) -> Option<Permission> {
    match (on_object, action) {
        (false, "ListBucket" | "ListBucketVersions" | "ListBucketMultipartUploads") => Some(Permission::Read),
        (false, "PutObject" | "DeleteObject") => Some(Permission::Write),
        (false, "GetBucketAcl") => Some(Permission::ReadAcp),
        (false, "PutBucketAcl") => Some(Permission::WriteAcp),
        (true, "GetObject" | "GetObjectVersion") => Some(Permission::Read),
        (true, "GetObjectAcl" | "GetObjectVersionAcl") => Some(Permission::ReadAcp),
        (true, "PutObjectAcl" | "PutObjectVersionAcl") => Some(Permission::WriteAcp),
        (_, _) => None,
    }
}

impl Grantee {
    fn parse(text: &str) -> Option<Grantee> {
        Some(match text {
            "owner" => Grantee::Owner,
            "everybody" => Grantee::AllUsers,
            "signed" => Grantee::AuthenticatedUsers,
            "log-delivery" => Grantee::LogDelivery,
            _ => Grantee::Key(AccessKey(uri::decode(text.strip_prefix("key:")?).ok()?)),
        })
    }

    fn to_text(&self) -> String {
        match self {
            Grantee::Owner => "owner".to_owned(),
            Grantee::AllUsers => "everybody".to_owned(),
            Grantee::AuthenticatedUsers => "signed".to_owned(),
            Grantee::LogDelivery => "log-delivery".to_owned(),
            Grantee::Key(key) => format!("key:{}", uri::encode(key.as_str().as_bytes(), b"")),
        }
    }
}

impl Permission {
    pub(crate) const ALL: [Permission; 5] =
        [Permission::Read, Permission::Write, Permission::ReadAcp, Permission::WriteAcp, Permission::FullControl];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Permission::Read => "READ",
            Permission::Write => "WRITE",
            Permission::ReadAcp => "READ_ACP",
            Permission::WriteAcp => "WRITE_ACP",
            Permission::FullControl => "FULL_CONTROL",
        }
    }

    pub(crate) fn parse(name: &str) -> Option<Permission> {
        Permission::ALL.into_iter().find(|permission| permission.name() == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acl_round_trips_through_its_stored_form() {
        let grant = |grantee, permission| AclGrant { grantee, permission };
        let grants = vec![
            grant(Grantee::Key(AccessKey("a,b=c %".to_owned())), Permission::ReadAcp),
            grant(Grantee::AllUsers, Permission::Read),
            grant(Grantee::LogDelivery, Permission::Write),
        ];
        for acl in [Acl::from_grants(grants), Acl::from_grants(Vec::new()), Acl::private()] {
            assert_eq!(Acl::parse(&acl.to_text()), Some(acl));
        }
        let owned_by_anna = Acl { owner: Some(AccessKey("anna;private".to_owned())), ..Acl::private() };
        assert_eq!(Acl::parse(&owned_by_anna.to_text()), Some(owned_by_anna));
        for (name, _) in CANNED {
            assert_eq!(Acl::parse(name).map(|acl| acl.to_text()).as_deref(), Some(name));
        }
        for unknown in [
            "",
            "publik",
            "Public-Read",
            "grants:READ",
            "grants:READ=somebody",
            "grants:LOOK=everybody",
            "owner:anna",
            "owner:anna;owner:anna;private",
        ] {
            assert_eq!(Acl::parse(unknown), None, "{unknown}");
        }
    }

    #[test]
    fn permissions_allow_the_actions_that_aws_documents() {
        let allows = |canned, action, on_object, caller: &Caller| {
            Acl::canned(canned).unwrap().allows(caller, action, on_object, false)
        };
        let anonymous = Caller::Anonymous;
        let key = Caller::Key(AccessKey("k".to_owned()));
        assert!(allows("public-read", "GetObject", true, &anonymous));
        assert!(!allows("public-read", "GetObject", false, &anonymous));
        assert!(allows("public-read", "ListBucket", false, &anonymous));
        assert!(!allows("public-read", "PutObject", false, &key));
        assert!(allows("public-read-write", "PutObject", false, &anonymous));
        assert!(!allows("authenticated-read", "GetObject", true, &anonymous));
        assert!(allows("authenticated-read", "GetObject", true, &key));
        assert!(!allows("public-read-write", "DeleteBucket", false, &key));
        assert!(!Acl::canned("public-read").unwrap().allows(&key, "GetObject", true, true));
        let owned_by_key = Acl { owner: Some(AccessKey("k".to_owned())), ..Acl::private() };
        let other = Caller::Key(AccessKey("other".to_owned()));
        for action in ["GetObject", "GetObjectAcl", "PutObjectAcl"] {
            assert!(owned_by_key.allows(&key, action, true, true));
            assert!(
                !owned_by_key.allows(&other, action, true, true)
                    && !owned_by_key.allows(&anonymous, action, true, true)
            );
        }
        assert!(!owned_by_key.allows(&key, "DeleteObject", true, false));
    }
}
