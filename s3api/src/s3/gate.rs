//! Whether the caller may do what a request asks: the request as [`access`](crate::access) sees it, and the ways to ask.

use std::borrow::Cow;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use tracing::{debug, info};

use super::call::Call;
use super::door::Door;
use crate::access::acl::ACL;
use crate::access::facts::{Facts, KEYS, Key, KnownKey, Source};
use crate::access::policy::Deed;
use crate::access::{PolicyRule, Question, Refusal, Rules, Subject, Verdict, actions, decide, is_about_policy};
use crate::bucket::{Action, BucketInfo, BucketName, Caller, EVERYONE};
use crate::error::StoreError;
use crate::http::clock::{self, WallTime};
use crate::http::connection::peer::Peer;
use crate::http::fault::{Code, Fault};
use crate::http::headers;
use crate::object::condition::WriteCondition;
use crate::object::{Metadata, ObjectInfo, ObjectKey};
use crate::routing::operation::Operation;
use crate::settings::Settings;
use crate::store::ObjectStore;
use crate::tags::{HEADER as TAGGING, OBJECT_TAGS_MAX, Tags};

const COPY_SOURCE: &str = "x-amz-copy-source";
const IF_NONE_MATCH: &str = "if-none-match";
/// What proxies say of how the client speaks to them.
pub(super) const FORWARDED_SCHEME: &str = "x-forwarded-proto";
/// The longest header or parameter that policies judge. Matching takes time, and nothing that they ask for needs more.
const JUDGED_MAX_BYTES: usize = 8 << 10;
/// The operations that make an object; parts are none yet.
const CREATING: [&str; 4] = ["PutObject", "CopyObject", "CompleteMultipartUpload", "PostObject"];
/// Who knows the id of an upload has begun it, and may see and end it as long as it may write the object.
const OF_UPLOADS: [&str; 2] = ["AbortMultipartUpload", "ListMultipartUploadParts"];

/// What is asked, when, and from where.
pub(crate) struct Scene {
    pub(super) operation: &'static Operation,
    peer: Peer,
    now: WallTime,
    /// The settings of the bucket that the request names, once they are known.
    settings: OnceLock<Arc<Settings>>,
    /// Of a copy, once its source is open.
    copied: OnceLock<Copied>,
}

/// What a copy is made of.
pub(super) struct Copied {
    /// `BUCKET/KEY`
    pub(super) source: String,
    /// Those that the copy will have.
    pub(super) tags: Tags,
}

/// A bucket, and who may do what in it.
pub(crate) struct Gate<'c> {
    call: &'c Call,
    pub(crate) bucket: BucketInfo,
    pub(crate) settings: Arc<Settings>,
}

impl Scene {
    pub(crate) fn new(operation: &'static Operation, peer: Option<&Peer>, now: WallTime) -> Scene {
        Scene {
            operation,
            peer: peer.copied().unwrap_or_default(),
            now,
            settings: OnceLock::new(),
            copied: OnceLock::new(),
        }
    }

    /// Whether nobody can read along: the client speaks TLS, to this server or to a proxy in front of it, or is on this machine.
    pub(super) fn is_private(&self, headers: &HeaderMap) -> bool {
        let is_here = self.peer.address.is_none_or(|address| address.is_loopback());
        let is_https = |scheme: &HeaderValue| scheme.as_bytes().eq_ignore_ascii_case(b"https");
        // Who lies about it gives nothing away but a key of its own.
        self.peer.secure || is_here || headers.get(FORWARDED_SCHEME).is_some_and(is_https)
    }

    /// The settings of the bucket that the request names.
    pub(crate) fn settings(&self) -> Arc<Settings> {
        self.settings.get().cloned().unwrap_or_default()
    }

    /// Says what is copied, before the call is let into the bucket that it writes to.
    pub(super) fn copies(&self, copied: Copied) {
        // A request has one source.
        let _ = self.copied.set(copied);
    }
}

impl<'c> Gate<'c> {
    /// Looks a bucket up, if it belongs to the owner that the client expects.
    pub(crate) async fn find<S: ObjectStore>(
        call: &'c Call,
        door: &Door<S>,
        name: &BucketName,
        owner_header: &str,
    ) -> Result<Gate<'c>, Fault> {
        let about = |error: StoreError| Fault::from(error).field("BucketName", name.as_str());
        let bucket = door.store.bucket(name).await.map_err(about)?;
        let expected = headers::text(&call.headers, owner_header)?;
        if expected.is_some_and(|owner| owner != bucket.owner.as_str()) {
            return Err(Code::AccessDenied.into());
        }
        let settings = door.store.settings(&bucket).await.map_err(about)?;
        if call.target.bucket() == Some(name) {
            let _ = call.scene.settings.set(Arc::clone(&settings));
        }
        Ok(Gate { call, bucket, settings })
    }

    /// The same gate again, for a bucket that the call has been let into.
    pub(crate) fn again(call: &'c Call, bucket: &BucketInfo) -> Gate<'c> {
        Gate {
            call,
            bucket: bucket.clone(),
            settings: call.scene.settings(),
        }
    }

    pub(crate) fn rules(&self) -> &Rules {
        self.settings.rules(&self.bucket)
    }

    /// Lets the call in if it may do everything that its operation needs. `right` is what a key must have been granted.
    pub(crate) async fn admit<S: ObjectStore>(&self, door: &Door<S>, right: Action) -> Result<(), Fault> {
        let action = actions::of_operation(self.call.scene.operation.name);
        let key = self.call.target.key();
        self.require(door, action, right, key).await?;
        if action == "GetObjectAttributes" {
            self.require(door, "GetObject", right, key).await?;
        }
        if action == "PutObject" && !self.said(None, None).tags().is_empty() {
            self.require(door, "PutObjectTagging", right, key).await?;
        }
        Ok(())
    }

    /// Refuses the call unless it may do `action`, whatever the object has to say in it.
    pub(crate) async fn require<S: ObjectStore>(
        &self,
        door: &Door<S>,
        action: &'static str,
        right: Action,
        key: Option<&ObjectKey>,
    ) -> Result<(), Fault> {
        let mut verdict = self.learn(door, action, right, key).await?;
        if verdict == Verdict::Refused(Refusal::NoRule) && OF_UPLOADS.contains(&action) {
            verdict = self.learn(door, "PutObject", Action::Write, key).await?;
        }
        // Who may write an object by the list of the bucket says who else has rights to it.
        let is_new = action == "PutObjectAcl" && self.call.scene.operation.name != action;
        if verdict == Verdict::Refused(Refusal::NoRule) && is_new && self.rules().lists_let_write(&self.call.caller) {
            verdict = Verdict::Allowed;
        }
        match verdict {
            Verdict::Allowed => Ok(()),
            Verdict::Refused(_) | Verdict::Depends => Err(self.refuse(action, key, &verdict)),
        }
    }

    /// Whether the call may do `action` besides, without a word in the log if not.
    pub(crate) async fn allows<S: ObjectStore>(
        &self,
        door: &Door<S>,
        action: &'static str,
        right: Action,
        key: Option<&ObjectKey>,
    ) -> Result<bool, Fault> {
        Ok(self.learn(door, action, right, key).await? == Verdict::Allowed)
    }

    /// The verdict on `action`; the object is looked up if it depends on that.
    async fn learn<S: ObjectStore>(
        &self,
        door: &Door<S>,
        action: &'static str,
        right: Action,
        key: Option<&ObjectKey>,
    ) -> Result<Verdict, Fault> {
        let ask = |subject: Subject<'_>, metadata: Option<&Metadata>| self.ask(action, right, key, subject, metadata);
        let Some(key) = key else {
            return Ok(ask(Subject::None, None));
        };
        let early = ask(Subject::Unknown, None);
        if early != Verdict::Depends {
            return Ok(early);
        }
        match door.store.head_object(&self.bucket, key).await {
            Ok(info) => Ok(ask(subject(&info), Some(&info.metadata))),
            Err(StoreError::NoSuchKey) => match ask(Subject::None, None) {
                Verdict::Refused(_) if right == Action::Read && self.lists(key) => Err(Code::NoSuchKey.into()),
                verdict @ (Verdict::Allowed | Verdict::Refused(_) | Verdict::Depends) => Ok(verdict),
            },
            Err(error) => Err(error.into()),
        }
    }

    /// Reads an object that `find` finds, if the call may. Who may neither read nor list does not learn whether it exists.
    ///
    /// `find` is pinned where it is made, for each move would copy some kilobytes.
    pub(crate) async fn read<T>(
        &self,
        key: &ObjectKey,
        find: Pin<&mut impl Future<Output = Result<T, StoreError>>>,
        info: impl FnOnce(&T) -> &ObjectInfo,
    ) -> Result<T, Fault> {
        let ask = |subject: Subject<'_>, metadata: Option<&Metadata>| {
            self.ask("GetObject", Action::Read, Some(key), subject, metadata)
        };
        let early = ask(Subject::Unknown, None);
        if matches!(early, Verdict::Refused(_)) && !self.lists(key) {
            return Err(self.refuse("GetObject", Some(key), &early));
        }
        let found = find.await.map_err(|error| self.about_key(error, key))?;
        if early == Verdict::Allowed {
            return Ok(found);
        }
        let info = info(&found);
        let verdict = ask(subject(info), Some(&info.metadata));
        match verdict {
            Verdict::Allowed => Ok(found),
            Verdict::Refused(_) | Verdict::Depends => Err(self.refuse("GetObject", Some(key), &verdict)),
        }
    }

    /// An error of the store about an object. Who may not list a bucket does not learn what is not in it either.
    pub(crate) fn about_key(&self, error: StoreError, key: &ObjectKey) -> Fault {
        match Fault::from(error) {
            fault if fault.code != Code::NoSuchKey => fault,
            fault if self.lists(key) => fault.field("Key", key.as_str()),
            _ => Code::AccessDenied.into(),
        }
    }

    /// Whether the call could list the bucket and see whether `key` is there.
    fn lists(&self, key: &ObjectKey) -> bool {
        let said = self.said(None, Some(key.as_str()));
        self.question("ListBucket", Action::Read, None, Subject::None, &said) == Verdict::Allowed
    }

    fn ask(
        &self,
        action: &'static str,
        right: Action,
        key: Option<&ObjectKey>,
        subject: Subject<'_>,
        existing: Option<&Metadata>,
    ) -> Verdict {
        let said = self.said(existing, None);
        let verdict = self.question(action, right, key, subject, &said);
        let of_version = actions::of_version(action);
        let versioned = self.call.query.text("versionId").is_some() && key == self.call.target.key();
        if !versioned || of_version == action {
            return verdict;
        }
        // The only version is the object itself, so what is denied to one is denied to both.
        match verdict {
            Verdict::Refused(Refusal::Denied(_)) | Verdict::Depends => verdict,
            Verdict::Refused(Refusal::NoRule) | Verdict::Allowed => {
                self.question(of_version, right, key, subject, &said)
            }
        }
    }

    fn said<'s>(&'s self, existing: Option<&'s Metadata>, prefix: Option<&'s str>) -> Said<'s> {
        Said {
            call: self.call,
            existing,
            prefix,
        }
    }

    fn question(
        &self,
        action: &'static str,
        right: Action,
        key: Option<&ObjectKey>,
        subject: Subject<'_>,
        said: &Said<'_>,
    ) -> Verdict {
        let rules = self.rules();
        if self.call.scene.operation.name == "PutObjectTagging" && rules.ask_for_new_tags(action) {
            let why = "the policy asks for the new tags, which are known of uploads alone";
            return Verdict::Refused(Refusal::Denied(why.to_owned()));
        }
        let is_owner = matches!(&self.call.caller, Caller::Key(key) if *key == self.bucket.owner);
        let has_policy = matches!(rules.policy, PolicyRule::Known { .. });
        if has_policy && !(is_owner && is_about_policy(action)) && said.is_too_long() {
            let why = "a header or parameter is longer than policies judge";
            return Verdict::Refused(Refusal::Denied(why.to_owned()));
        }
        let question = Question {
            bucket: &self.bucket,
            rules,
            deed: Deed {
                caller: &self.call.caller,
                action,
                bucket: &self.bucket.name,
                key: key.map(ObjectKey::as_str),
            },
            right,
            subject,
        };
        decide(&question, said)
    }

    /// The client learns that it may not; the operator can learn why.
    pub(crate) fn refuse(&self, action: &str, key: Option<&ObjectKey>, verdict: &Verdict) -> Fault {
        let rule = match verdict {
            Verdict::Refused(refusal) => refusal.to_string(),
            Verdict::Allowed | Verdict::Depends => "it depends on the object".to_owned(),
        };
        let (bucket, object) = (self.bucket.name.as_str(), key.map(ObjectKey::as_str));
        match &self.call.caller {
            Caller::Key(caller) => info!(key = caller.as_str(), action, bucket, object, rule, "access denied"),
            // Strangers may ask for anything, and often.
            Caller::Anonymous => debug!(key = EVERYONE, action, bucket, object, rule, "access denied"),
        }
        Code::AccessDenied.into()
    }
}

fn subject(info: &ObjectInfo) -> Subject<'_> {
    Subject::Object(info.metadata.beside.get(ACL).map(String::as_str))
}

/// What a call says to those who ask by condition keys.
struct Said<'c> {
    call: &'c Call,
    /// The object as it is.
    existing: Option<&'c Metadata>,
    /// In place of the parameter, where nothing is listed.
    prefix: Option<&'c str>,
}

impl Facts for Said<'_> {
    fn values(&self, key: &Key) -> Vec<Cow<'_, str>> {
        let source = match key {
            Key::Known(known) => known.source,
            Key::ExistingTag(tag) => {
                return value(&self.existing.map(Tags::of).unwrap_or_default(), tag);
            }
            Key::RequestTag(tag) => return value(&self.tags(), tag),
        };
        let one = match source {
            Source::TagNames => return self.tags().iter().map(|tag| Cow::Owned(tag.key.clone())).collect(),
            Source::Parameter("prefix") if self.prefix.is_some() => self.prefix.map(Cow::Borrowed),
            Source::Parameter(name) => self.call.query.get(name).map(Cow::Borrowed),
            Source::Header(COPY_SOURCE) => self.call.scene.copied.get().map(|copied| copied.source.as_str().into()),
            // Other values let a write replace the object, so they are no promise to create it.
            Source::Header(IF_NONE_MATCH) if !matches!(self.call.scene.operation.method, "GET" | "HEAD") => {
                let only_new = WriteCondition::create().if_none_match;
                let condition = headers::write_condition(&self.call.headers).ok();
                condition
                    .filter(|found| found.if_none_match == only_new)
                    .map(|_| "*".into())
            }
            Source::Header(name) => self.header(name).map(Cow::Borrowed),
            Source::Address => self.call.scene.peer.address.map(|address| address.to_string().into()),
            Source::Tls => Some(truth(self.call.scene.peer.secure)),
            Source::Never => Some(truth(false)),
            Source::Creation => Some(truth(CREATING.contains(&self.call.scene.operation.name))),
            Source::Date => Some(clock::iso(self.call.scene.now).into()),
            Source::Epoch => Some(self.call.scene.now.seconds().to_string().into()),
            Source::Caller => self.caller().map(Cow::Borrowed),
            Source::CallerArn => self.caller().map(|key| format!("arn:aws:iam:::user/{key}").into()),
            Source::CallerKind => Some(Cow::Borrowed(match self.caller() {
                Some(_) => "User",
                None => "Anonymous",
            })),
            Source::SignaturePlace => self.caller().map(|_| Cow::Borrowed(self.signature_place())),
            Source::SignatureVersion => self.caller().map(|_| Cow::Borrowed(self.signature_version())),
            Source::SignatureAge => self.signature_age().map(|age| age.to_string().into()),
        };
        one.into_iter().collect()
    }
}

impl Said<'_> {
    /// Whether a policy could ask for something longer than is judged.
    fn is_too_long(&self) -> bool {
        let length = |key: &KnownKey| {
            if let Source::Header(name) = key.source {
                self.call.headers.get(name).map_or(0, HeaderValue::len)
            } else if let Source::Parameter(name) = key.source {
                self.call.query.get(name).map_or(0, str::len)
            } else {
                0
            }
        };
        KEYS.iter().any(|key| length(key) > JUDGED_MAX_BYTES)
    }

    fn header(&self, name: &str) -> Option<&str> {
        headers::text(&self.call.headers, name).ok().flatten()
    }

    /// The tags that the request gives an object. Those that S3 does not take are refused later.
    fn tags(&self) -> Tags {
        if let Some(copied) = self.call.scene.copied.get() {
            return copied.tags.clone();
        }
        let tags = self.header(TAGGING).and_then(Tags::decode);
        tags.and_then(|tags| tags.checked(OBJECT_TAGS_MAX).ok())
            .unwrap_or_default()
    }

    fn caller(&self) -> Option<&str> {
        match &self.call.caller {
            Caller::Key(key) => Some(key.as_str()),
            Caller::Anonymous => None,
        }
    }

    /// A parameter of the signature; their names are written in several ways.
    fn signed(&self, name: &str) -> Option<&str> {
        let mut parameters = self.call.query.iter();
        parameters.find_map(|(found, value)| found.eq_ignore_ascii_case(name).then_some(value))
    }

    fn signature_place(&self) -> &'static str {
        let in_query = ["x-amz-signature", "signature"]
            .into_iter()
            .any(|name| self.signed(name).is_some());
        match (self.call.headers.contains_key(AUTHORIZATION), in_query) {
            (true, _) => "REST-HEADER",
            (false, true) => "REST-QUERY-STRING",
            (false, false) => "POST",
        }
    }

    fn signature_version(&self) -> &'static str {
        // Forms of Version 4 must have the date as a field, and those of Version 2 have none.
        let is_old_form = self.call.scene.operation.is_form() && self.header("x-amz-date").is_none();
        let in_header = self.call.headers.get(AUTHORIZATION);
        let is_old_header = in_header.is_some_and(|text| text.as_bytes().trim_ascii_start().starts_with(b"AWS "));
        match self.signed("AWSAccessKeyId") {
            None if !is_old_form && !is_old_header => "AWS4-HMAC-SHA256",
            Some(_) | None => "AWS",
        }
    }

    fn signature_age(&self) -> Option<i64> {
        let date = self.header("x-amz-date").or_else(|| self.signed("x-amz-date"));
        let date = date.and_then(clock::parse_compact)?;
        Some((self.call.scene.now.seconds() - date.seconds()).max(0) * 1000)
    }
}

fn truth(value: bool) -> Cow<'static, str> {
    Cow::Borrowed(if value { "true" } else { "false" })
}

/// The value of the tag of that name.
fn value(tags: &Tags, wanted: &str) -> Vec<Cow<'static, str>> {
    let found = tags.iter().find(|tag| tag.key == wanted);
    found.map(|tag| Cow::Owned(tag.value.clone())).into_iter().collect()
}
