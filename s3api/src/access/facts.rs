//! Condition keys: the properties of a request that a policy can test. Their values for one request are called its
//! *facts*.

use std::borrow::Cow;
use std::fmt;

use super::budget::Evaluation;
use super::identity::Identity;
use crate::object::lock::{LEGAL_HOLD, MODE, RETAIN_UNTIL};

/// The values of the condition keys for a request.
pub(crate) trait Facts {
    /// The values of a key; empty if the key is absent.
    fn values(&self, key: &Key) -> Vec<Cow<'_, str>>;

    /// The caller, if it is a session. Its own values take precedence over [`Facts::values`].
    fn session(&self) -> Option<&Identity> {
        None
    }

    /// Whether the caller got its session with the token of a provider.
    fn is_user(&self) -> bool {
        self.session().and_then(Identity::user).is_some()
    }

    /// Accounts for `steps` of work. Returns `false` if the evaluation must stop.
    fn spend(&self, _steps: usize) -> bool {
        true
    }

    /// The state that this decision shares with the other decisions of its request.
    fn evaluation(&self) -> Option<&Evaluation> {
        None
    }

    /// Whether that state may cache the results of conditions. It identifies them by position, so only for one policy.
    fn caches_conditions(&self) -> bool {
        true
    }
}

/// The facts of an anonymous request about which nothing else is known.
pub(super) struct Anonymous;

impl Facts for Anonymous {
    fn values(&self, key: &Key) -> Vec<Cow<'_, str>> {
        let is_kind = key.source() == Some(Source::CallerKind);
        is_kind.then_some(Cow::Borrowed("Anonymous")).into_iter().collect()
    }
}

/// A condition key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Key {
    /// One of [`KEYS`].
    Known(&'static KnownKey),
    /// The stored object's tag with this key.
    ExistingTag(String),
    /// The tag with this key that the request sets.
    RequestTag(String),
    /// A property of the caller that only identity policies know, by its full name: `jwt:NAME`, [`GROUPS`], or one of
    /// MinIO's `ldap:NAME`, which never has a value.
    Claim(String),
}

/// A condition key with a fixed name, unlike the keys for tags.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct KnownKey {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) source: Source,
    /// The actions for which the key exists; empty if it exists for all.
    actions: Actions,
}

type Actions = &'static [&'static str];

/// The type of a key's values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Text,
    /// A list of strings.
    Texts,
    Number,
    Date,
    /// A date as seconds since the epoch. Both date and numeric operators apply.
    Epoch,
    Bool,
    Address,
    Arn,
}

/// Where the values of a key come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// The client's IP address.
    Address,
    /// Whether the connection is encrypted.
    Tls,
    /// The TLS version of the connection, such as `1.3`.
    TlsVersion,
    /// The time, as a date.
    Date,
    /// The time, in seconds since the epoch.
    Epoch,
    /// The ID of the access key, if there is one.
    Caller,
    /// The name and the ID of the access key.
    CallerName,
    /// The name and the ID of the access key, each as an ARN.
    CallerArn,
    /// `User` or `Anonymous`.
    CallerKind,
    /// Always `false`, because no request comes from an AWS service.
    Never,
    /// A header.
    Header(&'static str),
    /// A query parameter.
    Parameter(&'static str),
    /// `REST-HEADER`, `REST-QUERY-STRING` or `POST`.
    AuthType,
    /// `AWS4-HMAC-SHA256` or `AWS`.
    SignatureVersion,
    /// The age of the signature in milliseconds.
    SignatureAge,
    /// The names of the tags that the request gives the object.
    TagNames,
    /// Whether the request creates an object.
    Creation,
    /// The end of the retention that the request sets.
    RetainUntil,
    /// The days until the end of that retention, rounded up.
    RetentionDays,
}

/// A key that exists for every action.
const fn key(name: &'static str, kind: Kind, source: Source) -> KnownKey {
    key_for(name, kind, source, &[])
}

const fn key_for(name: &'static str, kind: Kind, source: Source, actions: Actions) -> KnownKey {
    KnownKey { name, kind, source, actions }
}

/// A key whose name is `s3:` followed by the name of the header that holds its value.
const fn header(name: &'static str, actions: Actions) -> KnownKey {
    key_for(name, Kind::Text, Source::Header(name.split_at("s3:".len()).1), actions)
}

pub(crate) const COPY_SOURCE: &str = "x-amz-copy-source";
pub(crate) const IF_MATCH: &str = "if-match";

// The actions of each key, from AWS's Service Authorization Reference for S3.
const LISTS: Actions = &["ListBucket", "ListBucketVersions"];
const WRITES: Actions = &["PutObject"];
const ACL_WRITES: Actions = &["CreateBucket", "PutBucketAcl", "PutObject", "PutObjectAcl", "PutObjectVersionAcl"];
const TAG_WRITES: Actions = &["PutObject", "PutObjectTagging", "PutObjectVersionTagging"];
const RETENTION_WRITES: Actions = &["PutObject", "PutObjectRetention"];
/// The actions on versions. The list includes the unversioned actions on annotations, because a `Deny` of those also
/// covers versions.
const ON_VERSIONS: Actions = &[
    "DeleteObjectAnnotation",
    "DeleteObjectVersion",
    "DeleteObjectVersionAnnotation",
    "DeleteObjectVersionTagging",
    "GetObjectAnnotation",
    "GetObjectVersion",
    "GetObjectVersionAcl",
    "GetObjectVersionAnnotation",
    "GetObjectVersionAttributes",
    "GetObjectVersionTagging",
    "GetObjectVersionTorrent",
    "ListObjectAnnotations",
    "ListObjectVersionAnnotations",
    "PutObjectAnnotation",
    "PutObjectVersionAcl",
    "PutObjectVersionAnnotation",
    "PutObjectVersionTagging",
];
const ON_TAGGED_OBJECTS: Actions = &[
    "DeleteObjectAnnotation",
    "DeleteObjectTagging",
    "DeleteObjectVersionAnnotation",
    "DeleteObjectVersionTagging",
    "GetObject",
    "GetObjectAcl",
    "GetObjectAnnotation",
    "GetObjectAttributes",
    "GetObjectTagging",
    "GetObjectVersion",
    "GetObjectVersionAcl",
    "GetObjectVersionAnnotation",
    "GetObjectVersionAttributes",
    "GetObjectVersionTagging",
    "ListObjectAnnotations",
    "ListObjectVersionAnnotations",
    "PutObjectAcl",
    "PutObjectAnnotation",
    "PutObjectTagging",
    "PutObjectVersionAcl",
    "PutObjectVersionAnnotation",
    "PutObjectVersionTagging",
    "UpdateObjectEncryption",
];

/// The supported condition keys. Others, such as those for AWS networks, are rejected: no request has a value for them,
/// so the policy could not work as intended.
#[rustfmt::skip] // One line for each key.
pub(crate) const KEYS: &[KnownKey] = &[
    key("aws:CurrentTime", Kind::Date, Source::Date),
    key("aws:EpochTime", Kind::Epoch, Source::Epoch),
    key("aws:PrincipalArn", Kind::Arn, Source::CallerArn),
    key("aws:PrincipalIsAWSService", Kind::Bool, Source::Never),
    key("aws:PrincipalType", Kind::Text, Source::CallerKind),
    key("aws:SecureTransport", Kind::Bool, Source::Tls),
    key("aws:SourceIp", Kind::Address, Source::Address),
    key("aws:ViaAWSService", Kind::Bool, Source::Never),
    key("aws:userid", Kind::Text, Source::Caller),
    key("aws:username", Kind::Text, Source::CallerName),
    key("aws:Referer", Kind::Text, Source::Header("referer")),
    key("aws:UserAgent", Kind::Text, Source::Header("user-agent")),
    key("s3:TlsVersion", Kind::Number, Source::TlsVersion),
    key("s3:authType", Kind::Text, Source::AuthType),
    key("s3:signatureAge", Kind::Number, Source::SignatureAge),
    key("s3:signatureversion", Kind::Text, Source::SignatureVersion),
    header("s3:x-amz-content-sha256", &[]),
    key_for("s3:ObjectCreationOperation", Kind::Bool, Source::Creation, WRITES),
    key_for("s3:RequestObjectTagKeys", Kind::Texts, Source::TagNames, TAG_WRITES),
    key_for("s3:delimiter", Kind::Text, Source::Parameter("delimiter"), LISTS),
    key_for("s3:max-keys", Kind::Number, Source::Parameter("max-keys"), LISTS),
    key_for("s3:prefix", Kind::Text, Source::Parameter("prefix"), LISTS),
    key_for("s3:versionid", Kind::Text, Source::Parameter("versionId"), ON_VERSIONS),
    key_for("s3:object-lock-legal-hold", Kind::Text, Source::Header(LEGAL_HOLD), &["PutObject", "PutObjectLegalHold"]),
    key_for("s3:object-lock-mode", Kind::Text, Source::Header(MODE), RETENTION_WRITES),
    key_for("s3:object-lock-remaining-retention-days", Kind::Number, Source::RetentionDays, RETENTION_WRITES),
    key_for("s3:object-lock-retain-until-date", Kind::Date, Source::RetainUntil, RETENTION_WRITES),
    header("s3:if-match", &["DeleteObject", "PutObject"]),
    header("s3:if-none-match", WRITES),
    header("s3:x-amz-acl", ACL_WRITES),
    header("s3:x-amz-copy-source", WRITES),
    header("s3:x-amz-grant-full-control", ACL_WRITES),
    header("s3:x-amz-grant-read", ACL_WRITES),
    header("s3:x-amz-grant-read-acp", ACL_WRITES),
    header("s3:x-amz-grant-write", ACL_WRITES),
    header("s3:x-amz-grant-write-acp", ACL_WRITES),
    header("s3:x-amz-metadata-directive", WRITES),
    header("s3:x-amz-object-ownership", &["CreateBucket"]),
    header("s3:x-amz-server-side-encryption", WRITES),
    header("s3:x-amz-server-side-encryption-aws-kms-key-id", WRITES),
    header("s3:x-amz-server-side-encryption-customer-algorithm", WRITES),
    header("s3:x-amz-storage-class", &["PutObject", "PutObjectAcl", "PutObjectVersionAcl"]),
    header("s3:x-amz-website-redirect-location", WRITES),
];

/// The headers that describe a new object and have a condition key.
pub(crate) const UPLOAD_HEADERS: [&str; 14] = [
    "x-amz-acl",
    "x-amz-grant-full-control",
    "x-amz-grant-read",
    "x-amz-grant-read-acp",
    "x-amz-grant-write",
    "x-amz-grant-write-acp",
    LEGAL_HOLD,
    MODE,
    RETAIN_UNTIL,
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-customer-algorithm",
    "x-amz-storage-class",
    "x-amz-website-redirect-location",
];

/// The condition key for the groups of the caller, as on MinIO.
pub(super) const GROUPS: &str = "aws:groups";
/// The [`Key::Claim`] for the name of the caller's session. A bucket policy tests it only through a principal.
pub(crate) const SESSION_NAME: &str = "sts:RoleSessionName";
const EXISTING_TAG: &str = "s3:ExistingObjectTag/";
const REQUEST_TAG: &str = "s3:RequestObjectTag/";

impl Key {
    /// Parses a condition key. Its name is case-insensitive, except for the key of a tag.
    pub(super) fn parse(name: &str) -> Result<Key, String> {
        let tag = |prefix: &str| {
            let (actual_prefix, tag) = name.split_at_checked(prefix.len())?;
            (actual_prefix.eq_ignore_ascii_case(prefix) && !tag.is_empty()).then(|| tag.to_owned())
        };
        if let Some(tag) = tag(EXISTING_TAG) {
            return Ok(Key::ExistingTag(tag));
        }
        if let Some(tag) = tag(REQUEST_TAG) {
            return Ok(Key::RequestTag(tag));
        }
        let claim = |prefix: &str| Some(format!("{prefix}{}", tag(prefix)?));
        let groups = name.eq_ignore_ascii_case(GROUPS).then(|| GROUPS.to_owned());
        if let Some(name) = claim("jwt:").or_else(|| claim("ldap:")).or(groups) {
            return Ok(Key::Claim(name));
        }
        let known_key = KEYS.iter().find(|key| key.name.eq_ignore_ascii_case(name));
        known_key.map(Key::Known).ok_or_else(|| format!("\"{name}\" is not a supported condition key"))
    }

    pub(super) fn kind(&self) -> Kind {
        match self {
            Key::Known(key) => key.kind,
            Key::ExistingTag(_) | Key::RequestTag(_) | Key::Claim(_) => Kind::Text,
        }
    }

    /// Whether the key can have several values in one request.
    pub(super) fn is_multivalued(&self) -> bool {
        self.kind() == Kind::Texts
    }

    /// Where the key's values come from, unless it is a tag or a claim.
    pub(super) fn source(&self) -> Option<Source> {
        match self {
            Key::Known(key) => Some(key.source),
            Key::ExistingTag(_) | Key::RequestTag(_) | Key::Claim(_) => None,
        }
    }

    /// The actions for which the key exists; empty if it exists for all.
    pub(super) fn actions(&self) -> Actions {
        match self {
            Key::Known(key) => key.actions,
            Key::ExistingTag(_) => ON_TAGGED_OBJECTS,
            Key::RequestTag(_) => TAG_WRITES,
            Key::Claim(_) => &[],
        }
    }

    /// Whether AWS defines the key for this action.
    pub(crate) fn exists_for(&self, action: &str) -> bool {
        self.actions().is_empty() || self.actions().contains(&action)
    }

    /// Whether the key's values are different names for one thing, so that a comparison succeeds if it does for any of
    /// them.
    pub(super) fn has_aliases(&self) -> bool {
        self.uses_caller_name() || matches!(self.source(), Some(Source::Caller | Source::Header(COPY_SOURCE)))
    }

    pub(super) fn is_claim(&self, expected: &str) -> bool {
        matches!(self, Key::Claim(name) if name.eq_ignore_ascii_case(expected))
    }

    /// Whether the key's values can differ between two users of one role and one provider.
    pub(super) fn is_personal(&self) -> bool {
        let is_common = self.is_claim("jwt:iss") || self.is_claim("jwt:aud");
        matches!(self.source(), Some(Source::Caller | Source::CallerName))
            || (matches!(self, Key::Claim(_)) && !is_common)
    }

    /// Whether the key's values include the name of the access key.
    pub(super) fn uses_caller_name(&self) -> bool {
        matches!(self.source(), Some(Source::CallerName | Source::CallerArn))
    }

    /// Whether the key has the same values in all requests of a caller.
    pub(super) fn is_identity(&self) -> bool {
        let is_id_or_kind = matches!(self.source(), Some(Source::Caller | Source::CallerKind));
        is_id_or_kind || self.uses_caller_name() || matches!(self, Key::Claim(_))
    }

    /// Whether the key is absent from every anonymous request.
    pub(super) fn needs_signature(&self) -> bool {
        use Source::{AuthType, Caller, SignatureAge, SignatureVersion};
        let is_signed = matches!(self.source(), Some(Caller | SignatureAge | AuthType | SignatureVersion));
        is_signed || self.uses_caller_name()
    }

    /// Whether the key's values can differ between the objects of one request.
    pub(super) fn varies_by_object(&self) -> bool {
        let in_entry = matches!(self.source(), Some(Source::Parameter(_) | Source::Header(IF_MATCH)));
        in_entry || matches!(self, Key::ExistingTag(_))
    }

    /// Whether the key is about the tags that the request sets.
    pub(crate) fn is_request_tag(&self) -> bool {
        matches!(self, Key::RequestTag(_)) || self.source() == Some(Source::TagNames)
    }

    /// Whether the key is about the retention or the legal hold that the request sets.
    pub(super) fn is_request_lock(&self) -> bool {
        matches!(self.source(), Some(Source::Header(MODE | LEGAL_HOLD) | Source::RetainUntil | Source::RetentionDays))
    }

    /// Whether the parts of a multipart upload inherit the key's values from the request that created the upload.
    pub(super) fn is_inherited_by_parts(&self) -> bool {
        self.is_request_tag()
            || self.is_request_lock()
            || matches!(self.source(), Some(Source::Header(name)) if UPLOAD_HEADERS.contains(&name))
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Key::Known(key) => f.write_str(key.name),
            Key::ExistingTag(tag) => write!(f, "{EXISTING_TAG}{tag}"),
            Key::RequestTag(tag) => write!(f, "{REQUEST_TAG}{tag}"),
            Key::Claim(name) => f.write_str(name),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::{Cow, Facts, Key, Kind};

    /// The values of a request, by the name of their condition key.
    #[derive(Debug, Clone, Default)]
    pub(crate) struct TestFacts(Vec<(String, Vec<String>)>);

    impl TestFacts {
        pub(crate) fn new(facts: &[(&str, &[&str])]) -> TestFacts {
            let to_owned = |(name, values): &(&str, &[&str])| {
                ((*name).to_owned(), values.iter().map(|value| (*value).to_owned()).collect())
            };
            TestFacts(facts.iter().map(to_owned).collect())
        }
    }

    impl Facts for TestFacts {
        fn values(&self, key: &Key) -> Vec<Cow<'_, str>> {
            let found = self.0.iter().find(|(name, _)| Key::parse(name).as_ref() == Ok(key));
            found
                .map_or_else(Vec::new, |(_, values)| values.iter().map(|value| Cow::Borrowed(value.as_str())).collect())
        }
    }

    #[test]
    fn key_names_are_case_insensitive_but_tag_keys_are_not() {
        assert_eq!(Key::parse("AWS:sourceip").map(|key| key.kind()), Ok(Kind::Address));
        let tag = Key::parse("s3:existingobjecttag/Color");
        assert_eq!(tag, Ok(Key::ExistingTag("Color".to_owned())));
        for invalid in ["aws:SourceVpc", "s3:ExistingObjectTag/", "prefix", ""] {
            assert!(Key::parse(invalid).is_err(), "{invalid}");
        }
    }
}
