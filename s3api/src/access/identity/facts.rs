//! The values of condition keys that come from the caller's identity, or from a list instead of an S3 request.

use std::borrow::Cow;
use std::net::IpAddr;

use super::Identity;
use crate::access::budget::Evaluation;
use crate::access::condition::parse_time;
use crate::access::facts::{Facts, GROUPS, Key, Kind, Source};
use crate::http::clock::{self, WallTime};
use crate::http::connection::peer::Peer;
use crate::tags::Tags;

/// The values of the condition keys, for a decision that is not about an S3 request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Context {
    /// Pairs of a condition key, such as `aws:SourceIp`, and one of its values.
    pub values: Vec<(String, String)>,
}

impl Context {
    /// The context of a request from this address, at this time in milliseconds since the Unix epoch.
    pub fn of_request(address: Option<IpAddr>, is_secure: bool, now_ms: u64) -> Context {
        let now = WallTime::from_seconds(i64::try_from(now_ms / 1000).unwrap_or_default());
        let peer = Peer { address, secure: is_secure, ..Peer::default() };
        Context::of_peer(&peer, now)
    }

    pub(crate) fn of_peer(peer: &Peer, now: WallTime) -> Context {
        let values = [
            ("aws:CurrentTime", Some(clock::iso(now))),
            ("aws:EpochTime", Some(now.seconds().to_string())),
            ("aws:SecureTransport", Some(peer.secure.to_string())),
            ("aws:SourceIp", peer.address.map(|address| address.to_string())),
            ("s3:TlsVersion", peer.tls_version.map(str::to_owned)),
        ];
        let values = values.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
        Context { values: values.collect() }
    }

    /// Replaces the values of the keys that `other` has. Fails if one of them is not a condition key, or has a value that
    /// no request can have.
    pub fn overridden(mut self, other: Context) -> Result<Context, String> {
        for (name, value) in &other.values {
            let key = Key::parse(name)?;
            check_value(key.kind(), value).map_err(|valid| format!("{name} must be {valid}, not \"{value}\""))?;
            self.values.retain(|(name, _)| Key::parse(name).as_ref() != Ok(&key));
        }
        self.values.extend(other.values);
        Ok(self)
    }
}

/// Fails with a description of the valid values.
fn check_value(kind: Kind, value: &str) -> Result<(), &'static str> {
    let (is_valid, valid) = match kind {
        Kind::Text | Kind::Texts | Kind::Arn => return Ok(()),
        Kind::Bool => (["true", "false"].iter().any(|word| word.eq_ignore_ascii_case(value)), "true or false"),
        Kind::Address => (value.parse::<IpAddr>().is_ok(), "an IP address such as 192.0.2.1"),
        Kind::Number | Kind::Epoch => (value.parse().is_ok_and(f64::is_finite), "a number"),
        Kind::Date => (parse_time(value).is_some(), "a time such as 2030-01-31T12:00:00Z"),
    };
    if is_valid { Ok(()) } else { Err(valid) }
}

/// The facts of a [`Context`].
pub(crate) struct ContextFacts<'c> {
    values: Vec<(Key, &'c str)>,
    /// The caller as a bucket policy sees it.
    pub(crate) caller: Option<Identity>,
    /// The tags of the stored object.
    pub(crate) tags: Tags,
}

impl<'c> ContextFacts<'c> {
    pub(crate) fn new(context: &'c Context) -> ContextFacts<'c> {
        let parse = |(name, value): &'c (String, String)| Some((Key::parse(name).ok()?, value.as_str()));
        ContextFacts { values: context.values.iter().filter_map(parse).collect(), caller: None, tags: Tags::default() }
    }
}

impl Facts for ContextFacts<'_> {
    fn values(&self, key: &Key) -> Vec<Cow<'_, str>> {
        if let Some(values) = self.caller.as_ref().and_then(|caller| identity_values(caller, key)) {
            return values;
        }
        let given = self.values.iter().filter(|(other, _)| other == key);
        let mut values: Vec<Cow<'_, str>> = given.map(|(_, value)| Cow::Borrowed(*value)).collect();
        if values.is_empty() {
            let stored = match key {
                Key::ExistingTag(tag) => self.tags.get(tag),
                Key::Known(known) if known.source == Source::Never => Some("false"),
                Key::Known(_) | Key::RequestTag(_) | Key::Claim(_) => None,
            };
            values.extend(stored.map(Cow::Borrowed));
        }
        values
    }
}

/// The facts of a request, with `identity` as its caller.
pub(super) struct IdentityFacts<'f> {
    identity: &'f Identity,
    request: &'f dyn Facts,
}

impl<'f> IdentityFacts<'f> {
    pub(super) fn new(identity: &'f Identity, request: &'f dyn Facts) -> IdentityFacts<'f> {
        IdentityFacts { identity, request }
    }
}

impl Facts for IdentityFacts<'_> {
    fn values(&self, key: &Key) -> Vec<Cow<'_, str>> {
        identity_values(self.identity, key).unwrap_or_else(|| self.request.values(key))
    }

    fn session(&self) -> Option<&Identity> {
        self.identity.session.as_ref().map(|_| self.identity)
    }

    fn evaluation(&self) -> Option<&Evaluation> {
        self.request.evaluation()
    }

    fn caches_conditions(&self) -> bool {
        false
    }
}

/// The values of a key that describes the caller; `None` for other keys.
fn identity_values<'i>(identity: &'i Identity, key: &Key) -> Option<Vec<Cow<'i, str>>> {
    let names = [identity.name.as_str(), identity.id.as_str()];
    let names = names.into_iter().filter(|name| !name.is_empty());
    let values = match (key, key.source()) {
        (Key::Claim(name), _) => claim(identity, name).map(|value| Cow::Borrowed(value.as_str())).collect(),
        (_, Some(Source::Caller)) => vec![Cow::Borrowed(identity.id.as_str())],
        (_, Some(Source::CallerName)) => names.map(Cow::Borrowed).collect(),
        (_, Some(Source::CallerArn)) => names.map(|name| principal_arn(identity.is_role, name).into()).collect(),
        (_, Some(Source::CallerKind)) => vec![Cow::Borrowed(principal_type(identity.is_role))],
        (_, _) => return None,
    };
    Some(values)
}

/// The values of a [`Key::Claim`]. Like all condition keys, a claim's name is case-insensitive.
fn claim<'i>(identity: &'i Identity, name: &str) -> impl Iterator<Item = &'i String> + use<'i> {
    let session = identity.session.as_ref();
    let lists = match name.strip_prefix("jwt:") {
        Some(name) => {
            let values = session.and_then(|session| {
                let in_any_case = || session.claims.iter().find(|(other, _)| other.eq_ignore_ascii_case(name));
                session.claims.get(name).or_else(|| Some(in_any_case()?.1))
            });
            [values, None]
        }
        None if name == GROUPS => [Some(&identity.groups), session.map(|session| &session.group_names)],
        None => [None, None],
    };
    lists.into_iter().flatten().flatten()
}

/// The value of `aws:PrincipalType` for a signed request.
pub(crate) fn principal_type(is_role: bool) -> &'static str {
    if is_role { "AssumedRole" } else { "User" }
}

/// A value of `aws:PrincipalArn`.
pub(crate) fn principal_arn(is_role: bool, name: &str) -> String {
    format!("arn:aws:iam:::{}/{name}", if is_role { "role" } else { "user" })
}
