//! Explains the access decision for a request without sending it.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeSet;

use super::ObjectStore;
use crate::access::acl::ACL;
use crate::access::actions::{self, LIST_BUCKETS, ResourceKind, UPLOAD_ACTIONS};
use crate::access::facts::{Facts, Key, Source};
use crate::access::identity::{Context, ContextFacts, Identity, Session};
use crate::access::policy::PolicyQuery;
use crate::access::policy::identity::Query;
use crate::access::{AccessRequest, Decision, Request, Subject, decide};
use crate::bucket::{AccessKey, Action, BucketCreation, BucketInfo, BucketName, Caller};
use crate::error::StoreError;
use crate::object::{Metadata, ObjectKey};
use crate::settings::Settings;
use crate::store::HeadObject;
use crate::tags::Tags;

/// The actions of STS that an access key can sign.
const STS_ACTIONS: [&str; 3] = ["sts:AssumeRole", "sts:GetCallerIdentity", "sts:GetSessionToken"];

/// An access decision, and the rule that made it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    /// Whether the request would be allowed.
    pub is_allowed: bool,
    /// The statement, grant or other rule that decides.
    pub reason: String,
    /// The condition keys that the decision has tested, and whose values depend on the client, such as `aws:SourceIp`.
    pub tested_keys: BTreeSet<String>,
}

/// Facts that record the lookups for [`Explanation::tested_keys`].
struct RecordedFacts<'f> {
    facts: &'f dyn Facts,
    tested_keys: RefCell<BTreeSet<String>>,
}

/// A request in an existing bucket, with everything that its decision depends on.
struct BucketCheck<'c> {
    identity: Identity,
    /// The name of the caller in the bucket's policy.
    name_in_bucket: String,
    bucket: BucketInfo,
    settings: &'c Settings,
    key: Option<ObjectKey>,
    /// The metadata of the object, if it exists.
    metadata: Option<Metadata>,
    context: &'c Context,
}

/// Decides whether an access key or role may perform an action, such as `s3:GetObject`, on a resource: `BUCKET`,
/// `BUCKET/KEY` or an ARN. Fails with [`StoreError::InvalidRequest`] if they do not describe a request.
/// With `session`, the decision is for that session of the key or role.
pub async fn explain(
    store: &dyn ObjectStore,
    caller: &AccessKey,
    session: Option<Session>,
    action: &str,
    resource: &str,
    context: &Context,
) -> Result<Explanation, StoreError> {
    let Some(signer) = store.principal(caller).await? else {
        return Ok(denial("the access key is disabled, suspended or expired"));
    };
    let caller = &signer.credential.principal(caller);
    let mut identity = signer.identity.as_deref().cloned().unwrap_or_default();
    caller.as_str().clone_into(&mut identity.id);
    identity.session = session.or(identity.session);
    let delegation = store.delegation(caller).await?;
    let global = |query, is_granted| {
        let request = Request::Global { query, is_granted };
        let facts = ContextFacts::new(context);
        let facts = RecordedFacts::new(&facts);
        let decision = decide(Some(&identity), &request, &facts);
        facts.explain(&decision)
    };
    if action.get(..4).is_some_and(|service| service.eq_ignore_ascii_case("sts:")) {
        if !STS_ACTIONS.iter().any(|known| known.eq_ignore_ascii_case(action)) {
            let message = format!("\"{action}\" is not an STS action of a key; use {}", STS_ACTIONS.join(", "));
            return Err(StoreError::InvalidRequest(message));
        }
        if action.eq_ignore_ascii_case("sts:GetCallerIdentity") {
            let reason = "this action requires no permission".to_owned();
            return Ok(Explanation { is_allowed: true, reason, tested_keys: BTreeSet::new() });
        }
        return Ok(global(Query::Service { action, resource }, true));
    }
    let (action, kind) = parse_action(action)?;
    if action == LIST_BUCKETS {
        return Ok(global(Query::S3 { action, resource: "" }, true));
    }
    let (name, key) = parse_resource(resource, action, kind)?;
    let confined = "the access key was created for another bucket and can use only that bucket";
    if action == "CreateBucket" {
        let may_create = signer.credential.bucket_creation == BucketCreation::Allowed;
        let resource = name.as_str();
        return Ok(match delegation {
            Some(_) => denial(confined),
            None => global(Query::S3 { action, resource }, may_create),
        });
    }
    let bucket = store.bucket(&name).await?;
    if delegation.is_some_and(|delegation| delegation.bucket != bucket.id) {
        return Ok(denial(confined));
    }
    let settings = store.settings(&bucket).await?;
    let metadata = match &key {
        None => None,
        Some(key) => match store.head_object(HeadObject::current(&bucket, key)).await.result {
            Ok(info) => Some(info.metadata),
            Err(StoreError::NoSuchKey | StoreError::DeleteMarker { .. }) => None,
            Err(error) => return Err(error),
        },
    };
    let check = BucketCheck {
        name_in_bucket: store.key_name(caller, &bucket).await?.unwrap_or_default(),
        identity,
        bucket,
        settings: &settings,
        key,
        metadata,
        context,
    };
    Ok(check.explain(action, kind))
}

impl BucketCheck<'_> {
    /// Evaluates the same actions as the authorizer does for a real request.
    fn explain(&self, action: &'static str, kind: ResourceKind) -> Explanation {
        let plain_action = actions::without_version(action);
        let names_version = plain_action.is_some();
        let action = plain_action.unwrap_or(action);
        let first = self.explain_required(action, names_version, kind);
        match actions::also_required(action) {
            Some(second_action) if first.is_allowed => {
                let mut second = self.explain_required(second_action, names_version, kind);
                second.tested_keys.extend(first.tested_keys);
                if second.is_allowed {
                    second.reason = first.reason;
                } else {
                    let name = if names_version { actions::for_version(second_action) } else { second_action };
                    second.reason = format!("the request also requires s3:{name}: {}", second.reason);
                }
                second
            }
            Some(_) | None => first,
        }
    }

    /// Decides one required action or, if the request names a version, its variant for versions.
    fn explain_required(&self, action: &'static str, names_version: bool, kind: ResourceKind) -> Explanation {
        let (plain, is_explicit_denial) = self.evaluate(action, kind);
        // Without versioning, the only version is the object itself, so a denial of either action applies to both.
        let is_versioned = self.settings.rules(&self.bucket).is_versioned;
        if !names_version || (is_explicit_denial && !is_versioned) {
            return plain;
        }
        let (mut explanation, _) = self.evaluate(actions::for_version(action), kind);
        if !is_versioned {
            explanation.tested_keys.extend(plain.tested_keys);
        }
        explanation
    }

    /// The decision for exactly this action, and whether it is an explicit denial.
    fn evaluate(&self, action: &'static str, kind: ResourceKind) -> (Explanation, bool) {
        let caller = Caller::Key(AccessKey(self.identity.id.clone()));
        let mut facts = ContextFacts::new(self.context);
        facts.tags = self.metadata.as_ref().map(Tags::from_metadata).unwrap_or_default();
        facts.caller = Some(Identity {
            id: self.identity.id.clone(),
            name: self.name_in_bucket.clone(),
            is_role: self.identity.is_role,
            ..Identity::default()
        });
        let request = Request::InBucket(AccessRequest {
            bucket: &self.bucket,
            rules: self.settings.rules(&self.bucket),
            query: PolicyQuery {
                caller: &caller,
                action,
                bucket: &self.bucket.name,
                key: self.key.as_ref().map(ObjectKey::as_str),
            },
            grant: required_grant(action, kind, self.context),
            subject: match &self.metadata {
                Some(metadata) => Subject::Object(metadata.internal.get(ACL).map(String::as_str)),
                None => Subject::None,
            },
        });
        let facts = RecordedFacts::new(&facts);
        match decide(Some(&self.identity), &request, &facts) {
            Decision::Denied(reason) if !reason.is_explicit() && UPLOAD_ACTIONS.contains(&action) => {
                let (mut explanation, _) = self.evaluate("PutObject", kind);
                if explanation.is_allowed {
                    explanation.reason += ", but only for the caller's own uploads";
                }
                explanation.tested_keys.extend(facts.tested_keys.take());
                (explanation, false)
            }
            decision @ (Decision::Allowed(_) | Decision::Denied(_) | Decision::NeedsObject) => {
                (facts.explain(&decision), matches!(&decision, Decision::Denied(reason) if reason.is_explicit()))
            }
        }
    }
}

impl<'f> RecordedFacts<'f> {
    fn new(facts: &'f dyn Facts) -> RecordedFacts<'f> {
        RecordedFacts { facts, tested_keys: RefCell::default() }
    }

    fn explain(&self, decision: &Decision<'_>) -> Explanation {
        Explanation {
            is_allowed: matches!(decision, Decision::Allowed(_)),
            reason: decision.to_string(),
            tested_keys: self.tested_keys.take(),
        }
    }
}

impl Facts for RecordedFacts<'_> {
    fn values(&self, key: &Key) -> Vec<Cow<'_, str>> {
        use Source::{Caller, CallerArn, CallerKind, CallerName, Date, Epoch, Never};
        let depends_on_client = match key {
            Key::Known(known) => {
                !matches!(known.source, Caller | CallerArn | CallerKind | CallerName | Date | Epoch | Never)
            }
            Key::RequestTag(_) => true,
            Key::ExistingTag(_) | Key::Claim(_) => false,
        };
        if depends_on_client {
            self.tested_keys.borrow_mut().insert(key.to_string());
        }
        self.facts.values(key)
    }
}

fn denial(reason: &str) -> Explanation {
    Explanation { is_allowed: false, reason: reason.to_owned(), tested_keys: BTreeSet::new() }
}

/// The permission that a key's grant must include for the operations of this action.
fn required_grant(action: &str, kind: ResourceKind, context: &Context) -> Action {
    let places_hold =
        |(key, value): &(String, String)| key.eq_ignore_ascii_case("s3:object-lock-legal-hold") && value == "ON";
    match (action, kind) {
        ("PutObjectLegalHold", _) if !context.values.iter().any(places_hold) => Action::Administer,
        ("BypassGovernanceRetention", _) => Action::Administer,
        _ if ["Get", "Head", "List"].iter().any(|verb| action.starts_with(verb)) => Action::Read,
        (_, ResourceKind::Object) => Action::Write,
        (_, ResourceKind::Bucket) => Action::Administer,
    }
}

/// Parses one action, with or without `s3:`.
fn parse_action(text: &str) -> Result<(&'static str, ResourceKind), StoreError> {
    let name = if text.contains(':') { text.to_owned() } else { format!("s3:{text}") };
    match actions::expand_for_identity(&name).as_deref() {
        Ok([action]) if !text.contains(['*', '?']) => Ok(*action),
        Ok(_) | Err(_) => Err(StoreError::InvalidRequest(format!(
            "\"{text}\" is not an S3 action; name one without wildcards, such as s3:GetObject or s3:ListBucket"
        ))),
    }
}

fn parse_resource(text: &str, action: &str, kind: ResourceKind) -> Result<(BucketName, Option<ObjectKey>), StoreError> {
    let path = text.strip_prefix("arn:aws:s3:::").or(text.strip_prefix("s3://"));
    let path = path.unwrap_or(text);
    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
    let resource = match (BucketName::parse(bucket), ObjectKey::parse(key.to_owned()), kind) {
        (Ok(bucket), Ok(key), ResourceKind::Object) => Some((bucket, Some(key))),
        (Ok(bucket), _, ResourceKind::Bucket) if key.is_empty() => Some((bucket, None)),
        (_, _, _) => None,
    };
    resource.ok_or_else(|| {
        let form = if kind == ResourceKind::Object { "BUCKET/KEY" } else { "BUCKET" };
        StoreError::InvalidRequest(format!("\"{text}\" is not a resource of s3:{action}; write it as {form}"))
    })
}
