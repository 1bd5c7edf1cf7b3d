//! Sends the requests of the [workload for attributes](super), and records them in the history. No read uses a cache.

use bytes::Bytes;
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{AccessKey, BucketInfo, BucketName};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::{Bypass, Lock, LockChange, Mode, Retention};
use trellis_s3api::object::{InternalMetadataChange, ObjectKey, Timestamp};
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::annotations::{AnnotationName, AnnotationScan, PutAnnotation};
use trellis_s3api::store::{HeadObject, ObjectAddress, ObjectStore, Origin};
use trellis_s3api::tags;
use trellis_store::access::identity::{Group, IdentityError};
use trellis_store::{ClusterStore, KeyError, RightChange, RightsError};

use super::subject::{Attribute, BUCKET_PREFIX, Subject};
use crate::history::{Action, Condition, Outcome};
use crate::simulation::clients::session::{Session, download, unknown};
use crate::simulation::cluster::Response;
use crate::simulation::faults::cuts::Change;

/// The value of an attribute. Each starts as `None`, which the history records as a missing key.
pub(super) type Value = Option<String>;

/// The name of the access key that stands for `None`.
pub(super) const FIRST_KEY_NAME: &str = "first";
/// The entry of an object's internal metadata that has its ACL.
const ACL: &str = "x-amz-acl";
/// The document of a bucket's tags, before and after their only value.
const BUCKET_TAGS: [&str; 2] = ["<Tagging><TagSet><Tag><Key>state</Key><Value>", "</Value></Tag></TagSet></Tagging>"];
/// The document of the policy, before and after its only value.
const POLICY: [&str; 2] = [
    r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"s3:GetObject","Resource":"*","Sid":""#,
    r#""}]}"#,
];
/// The name of the policy and of the group.
const IDENTITY_NAME: &str = "staff";
/// The value of the register of an access key, an alias or a group that exists.
pub(super) const EXISTS: &str = "exists";

/// A request about one attribute, which runs on a node.
struct Request {
    store: ClusterStore,
    origin: Origin,
    subject: Subject,
    attribute: Attribute,
    /// Whether it addresses the version by its ID, rather than as the current one.
    names_version: bool,
}

impl Session {
    /// Reads an attribute, and records all that the response shows. Returns `None` if the request fails.
    pub(super) async fn read_attribute(&self, node: usize, subject: &Subject, attribute: Attribute) -> Option<Value> {
        let call = self.world.journal.now();
        let response = self.send(node, |store| Box::pin(self.request(store, subject, attribute).read()));
        let values = self.result_of(&subject.register(attribute), response.await).ok()?;
        let mut requested = None;
        for (shown, value) in values {
            self.record_read(call, subject.register(shown), value.clone());
            if shown == attribute {
                requested = Some(value);
            }
        }
        requested
    }

    pub(super) async fn set_attribute(
        &self,
        node: usize,
        subject: &Subject,
        attribute: Attribute,
        value: &Value,
    ) -> Outcome {
        let _exposure = self.expose(attribute.change(), node);
        let call = self.world.journal.now();
        let key = subject.register(attribute);
        let write = |store| Box::pin(self.request(store, subject, attribute).write(value.clone()));
        let (Ok(outcome) | Err(outcome)) = self.result_of(&key, self.send(node, write).await);
        self.record_write(call, key, value.clone(), outcome.clone());
        outcome
    }

    /// Creates an access key, and returns its ID if that was acknowledged.
    pub(super) async fn create_key(&self, node: usize, name: &'static str) -> Option<AccessKey> {
        let _exposure = self.expose(Change::CreateKey, node);
        let response = self.send(node, |store| async move { Ok(store.create_key(name, false).await) });
        let Response::Received(Ok(Ok(key))) = response.await else {
            return None;
        };
        Some(key.id)
    }

    /// Creates, deletes and reads an access key, each through a random node.
    pub(super) async fn use_transient_key(&self) {
        let world = &self.world;
        let random_node = || world.sim.below(world.cluster.len());
        let call = world.journal.now();
        let Some(id) = self.create_key(random_node(), "transient").await else {
            return;
        };
        let register = format!("access key {}", id.as_str());
        self.record_write(call, register.clone(), Some(EXISTS.to_owned()), Outcome::Done);

        let call = world.journal.now();
        let node = random_node();
        let deleted_id = id.clone();
        let exposure = self.expose(Change::DeleteKey, node);
        let response = self
            .send(node, |store| async move { key_outcome(store.access_keys.delete_key(deleted_id.as_str()).await) });
        let (Ok(outcome) | Err(outcome)) = self.result_of(&register, response.await);
        drop(exposure);
        self.record_write(call, register.clone(), None, outcome);

        let call = world.journal.now();
        let response = self.send(random_node(), |store| async move { store.access_keys.key_uncached(&id).await });
        if let Ok(key) = self.result_of(&register, response.await) {
            self.record_read(call, register, key.map(|_| EXISTS.to_owned()));
        }
    }

    fn request(&self, store: ClusterStore, subject: &Subject, attribute: Attribute) -> Request {
        Request {
            store,
            origin: self.origin(None),
            subject: subject.clone(),
            attribute,
            names_version: self.world.sim.percent(50),
        }
    }

    /// Translates a failure into its outcome. The subjects always exist, so only a transient error is valid.
    fn result_of<T>(&self, register: &str, response: Response<T>) -> Result<T, Outcome> {
        match response {
            Response::Received(Ok(result)) => Ok(result),
            Response::Received(Err(
                error @ (StoreError::OutcomeUnknown
                | StoreError::Unavailable(_)
                | StoreError::SlowDown
                | StoreError::StorageFull),
            )) => {
                self.count_error(&error);
                Err(unknown(&error.to_string()))
            }
            Response::Received(Err(error)) => {
                let problem = format!("a valid request was rejected: {error}");
                self.world.journal.fail_key(register.to_owned(), problem);
                Err(unknown(&error.to_string()))
            }
            Response::NotSent => Err(failed("the node was down")),
            Response::Crashed | Response::Abandoned => Err(unknown("no response")),
        }
    }

    fn record_read(&self, call: u64, key: String, value: Value) {
        let condition = Condition::Always;
        let outcome = value.map_or(Outcome::NotFound, |value| Outcome::Found { value });
        self.record(call, Action::Get { key, condition }, outcome);
    }

    fn record_write(&self, call: u64, key: String, value: Value, outcome: Outcome) {
        let condition = Condition::Always;
        let action = match value {
            Some(value) => Action::Put { key, value, condition },
            None => Action::Delete { key, condition },
        };
        self.record(call, action, outcome);
    }
}

impl Request {
    fn address(&self) -> ObjectAddress<'_> {
        let subject = &self.subject;
        ObjectAddress {
            bucket: &subject.bucket,
            key: &subject.key,
            version: self.names_version.then_some(&subject.version),
        }
    }

    /// Returns the attribute, and any others that the response has.
    async fn read(self) -> Result<Vec<(Attribute, Value)>, StoreError> {
        let Request { store, subject, .. } = &self;
        let value = match self.attribute {
            Attribute::Tags | Attribute::Acl | Attribute::LegalHold | Attribute::Retention => {
                return self.read_headers().await;
            }
            Attribute::Annotation => match store.get_annotation(self.address(), &annotation_name()).await {
                Ok(reader) => Some(String::from_utf8_lossy(&download(store, reader).await?.1).into_owned()),
                Err(StoreError::NoSuchAnnotation) => None,
                Err(error) => return Err(error),
            },
            Attribute::BucketTags => {
                let settings = store.buckets.settings_uncached(&subject.bucket).await?;
                let [start, end] = BUCKET_TAGS;
                let document = settings.get(Setting::Tagging);
                document.map(|document| document.trim_start_matches(start).trim_end_matches(end).to_owned())
            }
            Attribute::Permission => {
                let bucket = store.buckets.bucket_uncached(&subject.bucket.name).await?;
                let grants = bucket.ok_or(StoreError::NoSuchBucket)?.grants;
                let grant = grants.iter().find(|grant| grant.key == subject.access_key);
                grant.map(|grant| format!("{:?}", grant.access))
            }
            Attribute::KeyName => {
                let key = store.access_keys.key_uncached(&subject.access_key).await?;
                Some(key.ok_or(StoreError::NoSuchKey)?.name).filter(|name| name != FIRST_KEY_NAME)
            }
            Attribute::Alias => store.buckets.resolve_name(&self.alias()).await?.map(|_| EXISTS.to_owned()),
            Attribute::Policy => {
                let [start, end] = POLICY;
                let document = store.policy(IDENTITY_NAME).await?;
                document.map(|document| document.trim_start_matches(start).trim_end_matches(end).to_owned())
            }
            Attribute::Group => store.groups().await?.first().map(|_| EXISTS.to_owned()),
        };
        Ok(vec![(self.attribute, value)])
    }

    async fn read_headers(&self) -> Result<Vec<(Attribute, Value)>, StoreError> {
        let head = self.store.head_object(HeadObject::new(self.address())).await;
        let metadata = head.result?.metadata;
        let lock = Lock::from_metadata(&metadata);
        let retained_until = lock.retention.map(|retention| retention.until.ms().to_string());
        Ok(vec![
            (Attribute::Tags, metadata.internal.get(tags::HEADER).cloned()),
            (Attribute::Acl, metadata.internal.get(ACL).cloned()),
            (Attribute::LegalHold, lock.legal_hold.then(|| "held".to_owned())),
            (Attribute::Retention, retained_until),
        ])
    }

    async fn write(self, value: Value) -> Result<Outcome, StoreError> {
        let Request { store, subject, .. } = &self;
        match self.attribute {
            Attribute::Tags => self.change_header(tags::HEADER, value).await?,
            Attribute::Acl => self.change_header(ACL, value).await?,
            Attribute::LegalHold => self.change_lock(LockChange::LegalHold(value.is_some())).await?,
            Attribute::Retention => {
                let retention = value.map(|ms| Retention {
                    mode: Mode::Governance,
                    until: Timestamp::from_ms(ms.parse().expect("the values are numbers")),
                });
                let change = LockChange::Retention(retention, Bypass::Governance);
                self.change_lock(change).await?;
            }
            Attribute::Annotation => match self.change_annotation(value).await {
                Err(StoreError::ObjectLocked) => return Ok(failed("the version has a legal hold")),
                result => result?,
            },
            Attribute::BucketTags => {
                let document = value.map(|value| BUCKET_TAGS.join(&value));
                let change = SettingsChange::from([(Setting::Tagging, document)]);
                store.change_settings(&self.origin, &subject.bucket, change).await?;
            }
            Attribute::Permission => self.change_permission(value.is_some()).await?,
            Attribute::KeyName => {
                let name = value.unwrap_or_else(|| FIRST_KEY_NAME.to_owned());
                return key_outcome(store.access_keys.rename_key(subject.access_key.as_str(), name).await);
            }
            Attribute::Alias if value.is_some() => store.buckets.add_alias(&subject.bucket, &self.alias()).await?,
            Attribute::Alias => match store.buckets.remove_alias(&subject.bucket, &self.alias()).await {
                Err(StoreError::NoSuchBucket) => return Ok(failed("the alias does not exist")),
                result => result?,
            },
            Attribute::Policy => {
                return match value {
                    Some(value) => identity_outcome(store.put_policy(IDENTITY_NAME, &POLICY.join(&value)).await),
                    None => identity_outcome(store.delete_policy(IDENTITY_NAME).await),
                };
            }
            Attribute::Group => {
                return identity_outcome(match value {
                    Some(_) => store.put_group(IDENTITY_NAME, &Group::default()).await,
                    None => store.delete_group(IDENTITY_NAME).await,
                });
            }
        }
        Ok(Outcome::Done)
    }

    fn alias(&self) -> BucketName {
        BucketName::parse(&format!("{}-alias", self.subject.bucket.name)).expect("the names are short")
    }

    async fn change_header(&self, name: &str, value: Value) -> Result<(), StoreError> {
        let change = InternalMetadataChange::from([(name.to_owned(), value)]);
        let written = self.store.change_internal_metadata(&self.origin, self.address(), change);
        written.await.map(drop)
    }

    async fn change_lock(&self, change: LockChange) -> Result<(), StoreError> {
        let changed = self.store.change_lock(&self.origin, self.address(), change);
        changed.await.map(drop)
    }

    async fn change_annotation(&self, value: Value) -> Result<(), StoreError> {
        let Request { store, origin, .. } = self;
        let name = annotation_name();
        let condition = WriteCondition::default();
        let Some(text) = value else {
            let deleted = store.delete_annotation(origin, self.address(), &name, condition, Bypass::Governance);
            return deleted.await;
        };
        let put = PutAnnotation { name, object: condition };
        let text = Body::from_bytes(Bytes::from(text));
        let written = store.put_annotation(origin, self.address(), put, text, Bypass::Governance);
        written.await.map(drop)
    }

    async fn change_permission(&self, is_allowed: bool) -> Result<(), StoreError> {
        let Subject { bucket, access_key, .. } = &self.subject;
        let change = if is_allowed { RightChange::AllowWrite } else { RightChange::DenyAll };
        match self.store.buckets.change_permission(&bucket.name, access_key, change).await {
            Ok(_) => Ok(()),
            Err(RightsError::Store(error)) => Err(error),
            Err(error) => Err(StoreError::InvalidRequest(error.to_string())),
        }
    }
}

/// The size of the annotation of an object, which counts towards the usage of its bucket. No other workload has any.
pub(crate) async fn annotation_bytes(
    store: &ClusterStore,
    bucket: &BucketInfo,
    key: &ObjectKey,
) -> Result<u64, StoreError> {
    if !bucket.name.as_str().starts_with(BUCKET_PREFIX) {
        return Ok(0);
    }
    let page = store.list_annotations(ObjectAddress::current(bucket, key), AnnotationScan::first(1));
    Ok(page.await?.entries.iter().map(|annotation| annotation.info.size).sum())
}

/// The outcome of a change of an access key that exists.
fn key_outcome<T>(result: Result<T, KeyError>) -> Result<Outcome, StoreError> {
    match result {
        Ok(_) => Ok(Outcome::Done),
        Err(KeyError::RenewedMeanwhile(_)) => Ok(failed("the key was modified concurrently")),
        Err(KeyError::Store(error)) => Err(error),
        Err(error) => Err(StoreError::InvalidRequest(error.to_string())),
    }
}

/// The outcome of a change of the policy or the group.
fn identity_outcome<T>(result: Result<T, IdentityError>) -> Result<Outcome, StoreError> {
    match result {
        Ok(_) => Ok(Outcome::Done),
        Err(IdentityError::NotFound(reason) | IdentityError::Conflict(reason)) => Ok(failed(&reason)),
        Err(IdentityError::Store(error) | IdentityError::Key(KeyError::Store(error))) => Err(error),
        Err(error) => Err(StoreError::InvalidRequest(error.to_string())),
    }
}

fn failed(reason: &str) -> Outcome {
    Outcome::Failed { reason: reason.to_owned() }
}

fn annotation_name() -> AnnotationName {
    AnnotationName::parse("note").expect("letters are valid in a name")
}
