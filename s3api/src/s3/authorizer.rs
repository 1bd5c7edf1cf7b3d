//! Authorisation of requests: gathers the facts that [`access`](crate::access) needs, and turns its verdicts into S3
//! errors.
//!
//! A *grant* is the permission that an access key has in a bucket without any policy or ACL ([`crate::bucket::Grant`]).
//!
//! `Metadata::internal` is an object's internal metadata, such as its tags, ACL, lock and encryption parameters.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use tracing::{debug, info};

use super::consistency::ReadWithMode;
use super::facts::{Entry, RequestFacts};
use super::request::S3Request;
use super::server::ServerState;
use super::upload_context::UploadContext;
use crate::access::acl::ACL;
use crate::access::actions::{self, UPLOAD_ACTIONS};
use crate::access::budget::Evaluation;
use crate::access::identity::Identity;
use crate::access::policy::identity::Query;
use crate::access::policy::{Needs, PolicyQuery};
use crate::access::{AccessRequest, Basis, Decision, DenialReason, Request, Rules, Subject, Verdict, decide};
use crate::bucket::{Action, BucketInfo, BucketName, Caller, EVERYONE, access};
use crate::error::StoreError;
use crate::http::error::{Code, DELETE_MARKER, S3Error};
use crate::http::{clock, headers};
use crate::object::version::{VERSION_ID, VersionId};
use crate::object::{ObjectInfo, ObjectKey};
use crate::s3::caching::Route;
use crate::s3::ops::compatibility;
use crate::settings::versioning::Versioning;
use crate::settings::{Setting, Settings};
use crate::store::scan::UploadId;
use crate::store::{HeadObject, ObjectAddress};

/// Authorises the actions of one request in one bucket.
pub(crate) struct Authorizer<'c> {
    request: &'c S3Request,
    pub(crate) bucket: BucketInfo,
    pub(crate) settings: Arc<Settings>,
    /// The version that the request addresses in this bucket.
    pub(crate) version: Option<VersionId>,
    /// The name of the caller in this bucket, if the policy uses names.
    caller_name: Option<String>,
    evaluation: Evaluation,
}

/// A permission that a request needs.
#[derive(Clone, Copy)]
struct Permission<'p> {
    action: &'static str,
    /// The permission that a key's grant must include to allow the action.
    grant: Action,
    key: Option<&'p ObjectKey>,
    version: Option<&'p VersionId>,
    entry: Entry<'p>,
}

impl<'c> Authorizer<'c> {
    /// Looks up a bucket and its rules. Rejects the request if `owner_header` names another owner, or if the caller's
    /// key is restricted to another bucket.
    pub(crate) async fn for_bucket(
        request: &'c S3Request,
        server: &ServerState,
        name: &BucketName,
        owner_header: &str,
    ) -> Result<Authorizer<'c>, S3Error> {
        let bucket_error = |error: StoreError| S3Error::from(error).field("BucketName", name.as_str());
        let bucket = server.store.bucket(name).await.map_err(bucket_error)?;
        let settings = server.store.settings(&bucket).await.map_err(bucket_error)?;
        let is_target = request.target.bucket() == Some(name);
        if is_target {
            request.body.raw_body.details.record_cors(settings.get(Setting::Cors).is_some());
            request.body.raw_body.details.record_local_reads(settings.consistency().allows_local_reads());
            let _ = request.context.settings.set(Arc::clone(&settings));
        }
        let expected = headers::text(&request.headers, owner_header)?;
        if expected.is_some_and(|owner| owner != bucket.owner.as_str()) {
            return Err(Code::AccessDenied.into());
        }
        let delegation = server.delegation(&request.caller, request.credential.as_ref()).await?;
        if delegation.is_some_and(|delegation| delegation.bucket != bucket.id) {
            let message = "The access key was created for another bucket and can use only that bucket.";
            return Err(S3Error::with(Code::AccessDenied, message));
        }
        // Without versioning, an empty ID is ignored, as in earlier releases. With versioning, that would address the
        // wrong version.
        if request.query.get("versionId") == Some("") && settings.versioning() != Versioning::Unversioned {
            return Err(S3Error::argument("versionId", "", "The version ID must not be empty."));
        }
        let mut authorizer = Authorizer {
            request,
            bucket,
            settings,
            version: request.version()?,
            caller_name: None,
            evaluation: Evaluation::default(),
        };
        if authorizer.rules().policy_needs(None, |needs| needs.caller_name)
            || authorizer.policy_needs(None, |needs| needs.upload)
        {
            // The future is boxed because it is rarely needed, so that it does not enlarge the future of every request.
            Box::pin(authorizer.fetch_facts(server, is_target)).await?;
        }
        Ok(authorizer)
    }

    /// Fetches the name of the caller and the multipart upload, as far as the policy depends on them.
    async fn fetch_facts(&mut self, server: &ServerState, is_target: bool) -> Result<(), S3Error> {
        let S3Request { caller, context, query, .. } = self.request;
        if let Caller::Key(key) = caller
            && self.rules().policy_needs(None, |needs| needs.caller_name)
        {
            self.caller_name = server.store.key_name(key, &self.bucket).await?;
        }
        if !is_target {
            return Ok(());
        }
        if let Some(name) = &self.caller_name {
            let _ = context.caller_name.set(name.clone());
        }
        if let (Some(key), Some(id)) = (self.request.target.key(), query.get("uploadId"))
            && context.upload.get().is_none()
            && self.policy_needs(Some("PutObject"), |needs| needs.upload)
        {
            match server.store.upload_metadata(&self.bucket, key, &UploadId(id.to_owned())).await {
                Ok(metadata) => _ = context.upload.set(UploadContext::from_metadata(&metadata)),
                // The operation reports the missing upload, if the caller is authorised without it.
                Err(StoreError::NoSuchUpload) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Recreates the authorizer of a bucket for which the request has already been authorised, without another lookup.
    pub(crate) fn for_authorized(request: &'c S3Request, bucket: &BucketInfo) -> Authorizer<'c> {
        Authorizer {
            request,
            bucket: bucket.clone(),
            settings: request.context.settings(),
            version: request.version().unwrap_or_default(),
            caller_name: request.context.caller_name.get().cloned(),
            evaluation: Evaluation::default(),
        }
    }

    pub(crate) fn rules(&self) -> &Rules {
        self.settings.rules(&self.bucket)
    }

    /// The policies of the caller, if it has any.
    pub(crate) fn identity(&self) -> Option<&Identity> {
        self.request.identity.as_deref()
    }

    /// The addressed version of `key`.
    pub(crate) fn address<'a>(&'a self, key: &'a ObjectKey) -> ObjectAddress<'a> {
        ObjectAddress { bucket: &self.bucket, key, version: self.version.as_ref() }
    }

    /// The read mode of a GET or HEAD; `None` if the read is linearizable and has no session.
    pub(crate) fn read_with_mode(&self, is_head: bool) -> Result<Option<ReadWithMode>, S3Error> {
        let mode = ReadWithMode::from_request(&self.request.headers, &self.settings, is_head)?;
        Ok(mode.filter(|_| self.version.is_none()))
    }

    fn permission<'p>(&'p self, action: &'static str, grant: Action, key: Option<&'p ObjectKey>) -> Permission<'p> {
        Permission { action, grant, key, version: key.and(self.version.as_ref()), entry: Entry::default() }
    }

    /// Rejects the request unless the caller may perform every action that its operation requires. `grant` is the
    /// permission that a key's grant must include.
    pub(crate) async fn authorize(&self, server: &ServerState, grant: Action) -> Result<(), S3Error> {
        let action = actions::for_operation(self.request.context.operation.name);
        let key = self.request.target.key();
        self.require(server, action, grant, key).await?;
        if let Some(second_action) = actions::also_required(action) {
            self.require(server, second_action, grant, key).await?;
        }
        // The tags of a multipart upload were authorised when it was created.
        let is_part = self.request.context.upload.get().is_some();
        if action == "PutObject" && !is_part && !self.facts(action, Entry::default(), None).new_tags().is_empty() {
            self.require(server, "PutObjectTagging", grant, key).await?;
        }
        Ok(())
    }

    /// Whether a statement of the bucket or the caller needs the fact that `need` selects. With an `action`, only the
    /// statements that cover it count.
    pub(crate) fn policy_needs(&self, action: Option<&str>, need: fn(Needs) -> bool) -> bool {
        self.rules().policy_needs(action, need) || self.identity().is_some_and(|identity| identity.needs(action, need))
    }

    /// Whether a PutObjectTagging can only be authorised after its document was read.
    pub(crate) fn needs_new_tags(&self) -> bool {
        let needs = |action| self.policy_needs(Some(action), |needs| needs.request_tags);
        needs("PutObjectTagging") || needs("PutObjectVersionTagging")
    }

    /// Rejects one entry of a DeleteObjects unless the caller may delete it.
    pub(crate) async fn require_delete(
        &self,
        server: &ServerState,
        object: ObjectAddress<'_>,
        etag: Option<&str>,
    ) -> Result<(), S3Error> {
        let mut permission = self.permission("DeleteObject", Action::Write, Some(object.key));
        (permission.version, permission.entry.etag) = (object.version, etag);
        match self.resolve_verdict(server, permission).await? {
            Verdict::Allowed => Ok(()),
            verdict @ (Verdict::Denied(_) | Verdict::NeedsObject) => {
                let action = object.version.map_or("DeleteObject", |_| "DeleteObjectVersion");
                Err(self.deny(action, Some(object.key), &verdict))
            }
        }
    }

    /// Whether the caller may override the governance retention of a version. Of the grants, only full access includes
    /// that.
    pub(crate) async fn may_bypass(&self, server: &ServerState, object: ObjectAddress<'_>) -> Result<bool, S3Error> {
        let mut permission = self.permission("BypassGovernanceRetention", Action::Administer, Some(object.key));
        permission.version = object.version;
        Ok(self.resolve_verdict(server, permission).await? == Verdict::Allowed)
    }

    /// Rejects the request unless the caller may perform `action`. Reads the object's metadata if the decision depends
    /// on it.
    pub(crate) async fn require(
        &self,
        server: &ServerState,
        action: &'static str,
        grant: Action,
        key: Option<&ObjectKey>,
    ) -> Result<(), S3Error> {
        let mut verdict = self.resolve_verdict(server, self.permission(action, grant, key)).await?;
        if matches!(&verdict, Verdict::Denied(reason) if !reason.is_explicit())
            && (self.is_implied_by_upload(action)
                || (UPLOAD_ACTIONS.contains(&action) && Box::pin(self.is_writing_initiator(server)).await?))
        {
            verdict = Verdict::Allowed;
        }
        // A caller that may write an object through the bucket's ACL may also set the ACL of that new object.
        let is_for_new_object = action == "PutObjectAcl" && self.request.context.operation.name != action;
        if verdict == Verdict::Denied(DenialReason::NoRule)
            && is_for_new_object
            && self.rules().acl_allows_write(&self.request.caller)
        {
            verdict = Verdict::Allowed;
        }
        match verdict {
            Verdict::Allowed => Ok(()),
            Verdict::Denied(_) | Verdict::NeedsObject => {
                Err(Box::pin(self.rejection(server, action, key, verdict)).await)
            }
        }
    }

    /// In compatibility mode, the permission to upload or copy an object, which is checked first, covers its tags.
    fn is_implied_by_upload(&self, action: &str) -> bool {
        matches!(action, "PutObjectTagging" | "GetObjectTagging")
            && actions::for_operation(self.request.context.operation.name) == "PutObject"
            && self.settings.dialect().is_some()
    }

    /// Whether the caller may write the object, and has initiated the upload that the request addresses.
    async fn is_writing_initiator(&self, server: &ServerState) -> Result<bool, S3Error> {
        let key = self.request.object_key()?;
        if !self.allows(server, "PutObject", Action::Write, Some(&key)).await? {
            return Ok(false);
        }
        let id = UploadId(self.request.query.get("uploadId").unwrap_or_default().to_owned());
        let page = server.store.list_parts(&self.bucket, &key, &id, 0, 0, None).await?;
        Ok(page.upload.initiator == Some(self.request.initiator()?.caller))
    }

    /// Whether the caller may also perform `action`. A denial is not logged.
    pub(crate) async fn allows(
        &self,
        server: &ServerState,
        action: &'static str,
        grant: Action,
        key: Option<&ObjectKey>,
    ) -> Result<bool, S3Error> {
        Ok(self.resolve_verdict(server, self.permission(action, grant, key)).await? == Verdict::Allowed)
    }

    /// Evaluates a permission, and looks up the object if the verdict depends on it.
    async fn resolve_verdict(&self, server: &ServerState, permission: Permission<'_>) -> Result<Verdict, S3Error> {
        let Permission { key, grant, .. } = permission;
        let evaluate = |subject: Subject<'_>, object: Option<&ObjectInfo>| self.evaluate(permission, subject, object);
        let Some(key) = key else {
            return Ok(evaluate(Subject::None, None));
        };
        let early_verdict = evaluate(Subject::Unknown, None);
        if early_verdict != Verdict::NeedsObject {
            return Ok(early_verdict);
        }
        let address = ObjectAddress { version: permission.version, ..self.address(key) };
        match server.store.head_object(HeadObject::new(address)).await.result {
            Ok(info) => Ok(evaluate(object_subject(&info), Some(&info))),
            Err(error) if is_missing(&error) || error == StoreError::InvalidVersionId => {
                match evaluate(Subject::None, None) {
                    Verdict::Denied(_) if grant == Action::Read && self.may_list(key) => {
                        Err(self.object_error(error, key))
                    }
                    verdict @ (Verdict::Allowed | Verdict::Denied(_) | Verdict::NeedsObject) => Ok(verdict),
                }
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Whether the caller may also perform `action` on an object that the request has read.
    pub(crate) fn may_read(&self, action: &'static str, key: &ObjectKey, info: &ObjectInfo) -> bool {
        let permission = self.permission(action, Action::Read, Some(key));
        self.evaluate(permission, object_subject(info), Some(info)) == Verdict::Allowed
    }

    /// Authorises a read and returns the result of `lookup`. A caller that may neither read nor list does not learn
    /// whether the object exists.
    ///
    /// `lookup` is passed pinned, because each move would copy several kilobytes.
    pub(crate) async fn read<T>(
        &self,
        key: &ObjectKey,
        lookup: Pin<&mut impl Future<Output = Result<T, StoreError>>>,
        info: impl FnOnce(&T) -> &ObjectInfo,
    ) -> Result<T, S3Error> {
        let permission = self.permission("GetObject", Action::Read, Some(key));
        let evaluate = |subject: Subject<'_>, object: Option<&ObjectInfo>| self.evaluate(permission, subject, object);
        let early_verdict = evaluate(Subject::Unknown, None);
        if matches!(early_verdict, Verdict::Denied(_)) && !self.may_list(key) {
            return Err(self.deny("GetObject", Some(key), &early_verdict));
        }
        let object = lookup.await.map_err(|error| self.object_error(error, key))?;
        if early_verdict == Verdict::Allowed {
            return Ok(object);
        }
        let info = info(&object);
        let verdict = evaluate(object_subject(info), Some(info));
        match verdict {
            Verdict::Allowed => Ok(object),
            Verdict::Denied(_) | Verdict::NeedsObject => Err(self.deny("GetObject", Some(key), &verdict)),
        }
    }

    /// Whether the caller could find out if `key` exists by listing the bucket.
    fn may_list(&self, key: &ObjectKey) -> bool {
        let mut permission = self.permission("ListBucket", Action::Read, None);
        permission.entry.prefix = Some(key.as_str());
        self.evaluate_action(permission, Subject::None, None) == Verdict::Allowed
    }

    /// Evaluates an action together with its equivalents: its variant for versions, such as `GetObjectVersion`, and
    /// MinIO's action for the operation.
    fn evaluate(&self, permission: Permission<'_>, subject: Subject<'_>, object: Option<&ObjectInfo>) -> Verdict {
        let evaluate = |action| self.evaluate_action(Permission { action, ..permission }, subject, object);
        let version_action = permission.version.map(|_| actions::for_version(permission.action));
        let version_action = version_action.filter(|action| *action != permission.action);
        if let Some(action) = version_action.filter(|_| self.rules().is_versioned) {
            return evaluate(action);
        }
        let verdict = evaluate(permission.action);
        if matches!(verdict, Verdict::Denied(DenialReason::Explicit(_)) | Verdict::NeedsObject) {
            return verdict;
        }
        // Without versioning, the only version is the object itself, so a denial of either action applies to both.
        if let Some(action) = version_action {
            return evaluate(action);
        }
        let operation = self.request.context.operation.name;
        let policy = self.rules().parsed_policy();
        let is_named = policy.is_some_and(|policy| actions::is_minio_action(operation) && policy.covers(operation))
            || (self.identity())
                .is_some_and(|identity| actions::is_minio_action(operation) && identity.covers(operation));
        if is_named {
            let minio_verdict = evaluate(operation);
            if !matches!(&minio_verdict, Verdict::Denied(reason) if !reason.is_explicit()) {
                return minio_verdict;
            }
        }
        verdict
    }

    fn facts<'f>(&'f self, action: &'static str, entry: Entry<'f>, object: Option<&'f ObjectInfo>) -> RequestFacts<'f> {
        RequestFacts::new(self.request, action, self.caller_name.as_deref(), entry, object, &self.evaluation)
    }

    fn evaluate_action(
        &self,
        permission: Permission<'_>,
        subject: Subject<'_>,
        object: Option<&ObjectInfo>,
    ) -> Verdict {
        self.decide(self.identity(), permission, subject, object).verdict()
    }

    fn decide<'d>(
        &'d self,
        identity: Option<&'d Identity>,
        permission: Permission<'d>,
        subject: Subject<'d>,
        object: Option<&ObjectInfo>,
    ) -> Decision<'d> {
        let Permission { action, grant, key, version, mut entry } = permission;
        entry.version_id = version.map(VersionId::as_str);
        let access_request = AccessRequest {
            bucket: &self.bucket,
            rules: self.rules(),
            query: PolicyQuery {
                caller: &self.request.caller,
                action,
                bucket: &self.bucket.name,
                key: key.map(ObjectKey::as_str),
            },
            grant,
            subject,
        };
        let facts = self.facts(action, entry, object);
        decide(identity, &Request::InBucket(access_request), &facts)
    }
}

pub(crate) fn is_missing(error: &StoreError) -> bool {
    matches!(error, StoreError::NoSuchKey | StoreError::NoSuchVersion | StoreError::DeleteMarker { .. })
}

fn object_subject(info: &ObjectInfo) -> Subject<'_> {
    Subject::Object(info.metadata.internal.get(ACL).map(String::as_str))
}

// The S3 errors for denied requests and missing objects. They reveal only what the caller is allowed to know.

impl Authorizer<'_> {
    /// Converts a store error about an object. A caller that may not list the bucket does not learn that the object is
    /// missing.
    pub(crate) fn object_error(&self, error: StoreError, key: &ObjectKey) -> S3Error {
        if is_missing(&error) && !self.may_list(key) && !self.reveals_absence(key) {
            Code::AccessDenied.into()
        } else {
            self.convert_error(error, key, self.version.is_some())
        }
    }

    /// The error for an action that is not allowed. In compatibility mode, a writer needs no permission to learn that ACLs are
    /// not supported, but an explicit denial is still reported as one.
    async fn rejection(
        &self,
        server: &ServerState,
        action: &'static str,
        key: Option<&ObjectKey>,
        verdict: Verdict,
    ) -> S3Error {
        if matches!(&verdict, Verdict::Denied(reason) if !reason.is_explicit())
            && let Some(error) = compatibility::acl_change_error(self.request, &self.settings)
            && matches!(self.allows(server, "PutObject", Action::Write, key).await, Ok(true))
        {
            return error;
        }
        self.deny(action, key, &verdict)
    }

    /// The error for a key that is stored with a leading slash, which compatibility mode would drop. A caller that may
    /// not list the bucket does not learn that the key exists.
    pub(crate) fn ambiguous_key_error(&self, key: &ObjectKey) -> S3Error {
        if !self.may_list(key) {
            return Code::AccessDenied.into();
        }
        let message = "An object is stored under this key, but compatibility mode drops the leading slash, so the request \
                       is ambiguous. Set the bucket tag trellis-compatibility to off, move or delete the objects with the \
                       prefix /, and set the tag again.";
        S3Error::with(Code::InvalidBucketState, message).field("Key", key.as_str())
    }

    /// On a website, and in compatibility mode as on MinIO, a caller that may read a key also learns that it is missing.
    fn reveals_absence(&self, key: &ObjectKey) -> bool {
        let permission = self.permission("GetObject", Action::Read, Some(key));
        let is_website = self.request.context.route != Route::Api;
        (is_website || self.settings.dialect().is_some())
            && self.evaluate(permission, Subject::None, None) == Verdict::Allowed
    }

    /// Converts a store error about the tags or the lock of an object. As on AWS, these operations are not allowed on a
    /// delete marker even if the request has no version ID.
    pub(crate) fn subresource_error(&self, error: StoreError, key: &ObjectKey) -> S3Error {
        self.convert_error(error, key, true)
    }

    fn convert_error(&self, error: StoreError, key: &ObjectKey, addresses_marker: bool) -> S3Error {
        if let (StoreError::DeleteMarker { version, modified }, true) = (&error, addresses_marker) {
            return S3Error::new(Code::MethodNotAllowed)
                .field("Method", self.request.context.operation.method)
                .field("ResourceType", "DeleteMarker")
                .header("allow", "DELETE")
                .header("last-modified", clock::http(*modified))
                .header(DELETE_MARKER, "true")
                .header(VERSION_ID, version.as_str());
        }
        if !is_missing(&error) {
            return error.into();
        }
        match (error, &self.version) {
            (StoreError::NoSuchVersion, _) if !self.rules().is_versioned => S3Error::new(Code::NoSuchKey),
            (StoreError::NoSuchVersion, Some(version)) => {
                S3Error::new(Code::NoSuchVersion).field("VersionId", version.as_str())
            }
            (error, _) => error.into(),
        }
        .field("Key", key.as_str())
    }

    /// Logs the reason for a denial, and returns an `AccessDenied` error that does not reveal it.
    pub(crate) fn deny(&self, action: &'static str, key: Option<&ObjectKey>, verdict: &Verdict) -> S3Error {
        let action = self.version.as_ref().map_or(action, |_| actions::for_version(action));
        let rule = match verdict {
            Verdict::Denied(reason) => reason.to_string(),
            Verdict::Allowed | Verdict::NeedsObject => "the decision depends on an object that was not read".to_owned(),
        };
        let bucket = self.bucket.name.as_str();
        let object = key.map(ObjectKey::as_str);
        match &self.request.caller {
            Caller::Key(caller) => info!(key = caller.as_str(), action, bucket, object, rule, "access denied"),
            // Anyone can send anonymous requests, so they could flood the log.
            Caller::Anonymous => debug!(key = EVERYONE, action, bucket, object, rule, "access denied"),
        }
        Code::AccessDenied.into()
    }
}

// Authorisation of the S3 requests that address no existing bucket: CreateBucket and ListBuckets.

/// Rejects the request unless its caller may perform `action` on `resource`. `is_granted` means that the key needs no
/// policy for that.
pub(crate) fn require_global(
    request: &S3Request,
    action: &'static str,
    resource: &str,
    is_granted: bool,
) -> Result<(), S3Error> {
    let evaluation = Evaluation::default();
    let facts = RequestFacts::new(request, action, None, Entry::default(), None, &evaluation);
    let query = Query::S3 { action, resource };
    let identity = request.identity.as_deref();
    match decide(identity, &Request::Global { query, is_granted }, &facts).verdict() {
        Verdict::Allowed => return Ok(()),
        Verdict::Denied(reason) => {
            if let (Caller::Key(key), Some(_)) = (&request.caller, identity) {
                let rule = reason.to_string();
                info!(key = key.as_str(), action, bucket = resource, rule, "access denied");
            }
        }
        Verdict::NeedsObject => {}
    }
    Err(Code::AccessDenied.into())
}

// The checks that start from the grant of a key: those of K2V, and whether a bucket is shared for writing.

impl Authorizer<'_> {
    /// Whether the caller has some way to write objects into the bucket, or is allowed to create it.
    pub(crate) fn is_shared_for_writing(&self) -> bool {
        let caller = &self.request.caller;
        let rules = self.rules();
        let is_allowed = |action, key: Option<&ObjectKey>| {
            self.evaluate(self.permission(action, Action::Write, key), Subject::None, None) == Verdict::Allowed
        };
        let may_write = match self.identity() {
            Some(identity) => {
                let prefixes = identity.prefixes(&self.bucket, &self.facts("PutObject", Entry::default(), None));
                let mut samples = prefixes.iter().filter_map(|prefix| ObjectKey::parse(format!("{prefix}a")).ok());
                samples.any(|key| is_allowed("PutObject", Some(&key)))
            }
            None => {
                self.has_grant(Action::Write)
                    || rules.acl_allows_write(caller)
                    || (rules.parsed_policy()).is_some_and(|policy| policy.may_allow(caller, "PutObject"))
            }
        };
        may_write || is_allowed("CreateBucket", None)
    }

    /// Rejects the request unless its key owns the bucket, was granted `grant`, or has an identity policy that allows
    /// `action`. Denials and session policies apply as to any request.
    pub(crate) fn require_grant(
        &self,
        action: &'static str,
        grant: Action,
        key: Option<&ObjectKey>,
    ) -> Result<(), S3Error> {
        let verdict = match self.decide(self.identity(), self.permission(action, grant, key), Subject::None, None) {
            Decision::Allowed(Basis::BucketPolicy(_) | Basis::Rule(_)) if !self.has_grant(grant) => no_grant(),
            decision @ (Decision::Allowed(_) | Decision::Denied(_) | Decision::NeedsObject) => decision.verdict(),
        };
        self.enforce(&verdict, action, key)
    }

    /// Rejects a batch before its body is read, if the caller can perform none of `actions` on any key.
    pub(crate) fn require_batch_grant(&self, actions: &[&str], grant: Action) -> Result<(), S3Error> {
        let operation = self.request.body.raw_body.details.operation_name();
        let has_grant = self.has_grant(grant);
        let verdict = match self.identity() {
            Some(identity) if actions.iter().any(|action| identity.may_allow(action, has_grant)) => Verdict::Allowed,
            // No statement can name a batch operation as its action, so only an unreadable bucket policy denies it.
            None if has_grant => self.evaluate_action(self.permission(operation, grant, None), Subject::None, None),
            Some(_) | None => no_grant(),
        };
        self.enforce(&verdict, operation, None)
    }

    /// Whether the caller owns the bucket, or has a grant that includes `grant`.
    pub(crate) fn has_grant(&self, grant: Action) -> bool {
        access(&self.request.caller, &self.bucket).allows(grant)
    }

    fn enforce(&self, verdict: &Verdict, action: &'static str, key: Option<&ObjectKey>) -> Result<(), S3Error> {
        match verdict {
            Verdict::Allowed => Ok(()),
            Verdict::Denied(_) | Verdict::NeedsObject => Err(self.deny(action, key, verdict)),
        }
    }
}

fn no_grant() -> Verdict {
    let reason = "no grant or identity policy allows the request";
    Verdict::Denied(DenialReason::Explicit(reason.to_owned()))
}
