//! Sends requests about versions to a node, and records them with their responses.

use std::future::Future;
use std::time::Duration;

use trellis_cluster::BlockError;
use trellis_s3api::body::Body;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::lock::{Bypass, Lock, LockChange};
use trellis_s3api::object::version::VersionId;
use trellis_s3api::object::{InternalMetadataChange, Metadata, ObjectInfo, ObjectKey};
use trellis_s3api::reads::Guarantee;
use trellis_s3api::store::multipart::Completion;
use trellis_s3api::store::versions::DeleteObject;
use trellis_s3api::store::{CompleteUpload, GetObject, ObjectAddress, ObjectStore, Origin, PutObject};
use trellis_s3api::tags;
use trellis_store::ClusterStore;

use super::Log;
use crate::history::Condition;
use crate::history::reads::STALENESS_RESOLUTION_NS;
use crate::history::versions::{Action, Attributes, Content, Id, Outcome, Source, Span};
use crate::k2v::nanos;
use crate::simulation::clients::session::{ObjectPath, Session, Size, WaitMode, download, key, write_condition};
use crate::simulation::cluster::Response;
use crate::simulation::faults::cuts::Change;
use crate::simulation::{Feature, World};

/// How often an unconditional completion of a multipart upload is sent.
const COMPLETE_ATTEMPTS: usize = 3;

/// One client's connection to the cluster.
pub(super) struct Requester {
    pub(super) session: Session,
    pub(super) log: Log,
}

/// The arguments that all requests about a key have.
pub(super) struct Request {
    pub(super) store: ClusterStore,
    origin: Origin,
    pub(super) bucket: BucketInfo,
    key: ObjectKey,
}

impl Requester {
    pub(super) fn new(number: u32, world: &World, log: &Log, wait_mode: WaitMode) -> Self {
        Requester { session: Session::new(number, world, wait_mode), log: log.clone() }
    }

    /// Sends a request. It looks up the bucket first, as the S3 server does. An error is translated to its outcome.
    pub(super) async fn send<T, F>(
        &self,
        node: usize,
        path: &ObjectPath,
        work: impl FnOnce(Request) -> F,
    ) -> Result<T, Outcome>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        let name = path.bucket.name.clone();
        let origin = self.session.origin(None);
        let response = self.session.send(node, |store| {
            let work = work(Request { store: store.clone(), origin, bucket: path.bucket.clone(), key: key(path) });
            async move {
                match store.bucket(&name).await {
                    Ok(_) => work.await.map(Some),
                    Err(_) => Ok(None),
                }
            }
        });
        match response.await {
            Response::Received(Ok(Some(response))) => Ok(response),
            Response::Received(Ok(None)) | Response::NotSent => Err(Outcome::Failed),
            Response::Received(Err(error)) => Err(self.outcome_of(&error)),
            Response::Crashed | Response::Abandoned => Err(Outcome::Unknown("no response".to_owned())),
        }
    }

    #[allow(clippy::wildcard_enum_match_arm, reason = "any other error leaves the outcome unknown")]
    fn outcome_of(&self, error: &StoreError) -> Outcome {
        let world = &self.session.world;
        match error {
            StoreError::NoSuchKey | StoreError::NoSuchVersion => Outcome::Missing,
            StoreError::DeleteMarker { version, .. } => Outcome::Found(id_of(version), Content::Marker, None),
            StoreError::PreconditionFailed => Outcome::Refused,
            StoreError::ObjectLocked => Outcome::Locked,
            StoreError::InvalidRequest(_) => Outcome::Failed,
            _ if world.params.is_fault_free() && matches!(error, StoreError::Unavailable(_)) => {
                world.journal.fail(format!("a request failed without a fault: {error}"));
                Outcome::Unknown(error.to_string())
            }
            _ => {
                self.session.count_error(error);
                Outcome::Unknown(format!("{error:?}"))
            }
        }
    }

    pub(super) fn record(
        &self,
        path: &ObjectPath,
        start: u64,
        action: Action,
        result: Result<Outcome, Outcome>,
    ) -> Outcome {
        let (Ok(outcome) | Err(outcome)) = result;
        let end = self.log.now();
        self.log.record(path, Span { start, end }, action, outcome.clone());
        outcome
    }

    fn record_write(
        &self,
        path: &ObjectPath,
        start: u64,
        source: Source,
        condition: Condition,
        result: Result<Outcome, Outcome>,
    ) -> Outcome {
        let result = match (result, &source) {
            (Err(Outcome::Missing), Source::Upload(..) | Source::Marker) => Err(Outcome::Refused),
            // The error can concern either the source or the condition.
            (Err(Outcome::Missing), Source::Restore(_)) if !condition.is_always() => Err(Outcome::Failed),
            (result, _) => result,
        };
        let versioning = self.log.versioning_since(&path.bucket, start);
        self.record(path, start, Action::Write(source, condition, versioning), result)
    }

    pub(super) async fn put(
        &self,
        node: usize,
        path: &ObjectPath,
        size: Size,
        attributes: Attributes,
        condition: Condition,
    ) -> Outcome {
        let _exposure = self.session.expose(Change::Put, node);
        let (body, etag) = self.session.body(size);
        let start = self.log.now();
        let mut put =
            PutObject { metadata: Metadata::default(), condition: write_condition(&condition), ..PutObject::default() };
        attributes.lock.write_to(&mut put.metadata);
        put.metadata.change(&tagging(attributes.tags.clone()));
        let encryption = self.session.encryption();
        let result = self.send(node, path, |request| async move {
            let body_key = encryption.seal(&request.store, &mut put.metadata).await?;
            let body = Body::from_bytes(body).encrypted(body_key.as_ref());
            request
                .store
                .put_object(&request.origin, &request.bucket, &request.key, put, body)
                .await
                .map(|written| written.info)
        });
        let result = result.await.map(written_outcome);
        self.record_write(path, start, Source::Upload(etag, attributes), condition, result)
    }

    /// Writes an object as a multipart upload. Each attempt to complete it is a separate write. All of them start with
    /// the first, because a retry can return the result of an earlier attempt.
    pub(super) async fn upload(&self, mut node: usize, path: &ObjectPath, condition: Condition) -> Outcome {
        let Some((upload, parts, etag)) = self.session.upload_parts(node, path).await else {
            return Outcome::Failed;
        };
        let world = &self.session.world;
        let start = self.log.now();
        let source = Source::Upload(etag, Attributes::default());
        let mut result = Err(Outcome::Failed);
        for number in 0..if condition.is_always() { COMPLETE_ATTEMPTS } else { 1 } {
            let _exposure = self.session.expose(Change::CompleteUpload, node);
            let upload = upload.clone();
            let precondition = write_condition(&condition);
            let completion = Completion { parts: parts.clone(), ..Completion::default() };
            let attempt_result = self.send(node, path, |request| async move {
                let completed = request.store.complete_upload(
                    &request.origin,
                    &request.bucket,
                    &request.key,
                    CompleteUpload::new(&upload, completion, precondition),
                );
                completed.await.map(|written| written.info)
            });
            let attempt_result = attempt_result.await.map(written_outcome);
            if number == 0 {
                result = attempt_result;
            } else if matches!(attempt_result, Ok(_) | Err(Outcome::Unknown(_))) {
                let earlier = std::mem::replace(&mut result, attempt_result);
                self.record_write(path, start, source.clone(), condition.clone(), earlier);
            }
            if !matches!(result, Err(Outcome::Unknown(_))) {
                break;
            }
            node = world.sim.below(world.cluster.len());
        }
        if result.is_ok() {
            world.counters.count("versions: a multipart upload was completed");
        }
        self.record_write(path, start, source, condition, result)
    }

    pub(super) async fn create_marker(&self, node: usize, path: &ObjectPath, condition: Condition) -> Outcome {
        let start = self.log.now();
        let _exposure = self.session.expose(Change::Delete, node);
        let delete = DeleteObject { condition: write_condition(&condition), ..DeleteObject::default() };
        let result = self.send(node, path, |request| async move {
            request.store.delete_object(&request.origin, &request.bucket, &request.key, delete).await
        });
        let result = result.await.map(|deletion| match deletion.version {
            Some(id) => Outcome::Written(id_of(&id), Content::Marker),
            None => Outcome::Done,
        });
        self.record_write(path, start, Source::Marker, condition, result)
    }

    pub(super) async fn restore(&self, node: usize, path: &ObjectPath, source: Id, condition: Condition) -> Outcome {
        let _exposure = self.session.expose(Change::RestoreVersion, node);
        let start = self.log.now();
        let precondition = write_condition(&condition);
        let result = self.send(node, path, |request| async move {
            let key = &request.key;
            let version = &version_id(source);
            request
                .store
                .restore_version(&request.origin, ObjectAddress::by_id(&request.bucket, key, version), precondition)
                .await
        });
        // Without versioning, a restore writes nothing.
        let result = result.await.map(|info| match VersionId::from_metadata(&info.metadata) {
            Some(_) => written_outcome(info),
            None => Outcome::Failed,
        });
        self.record_write(path, start, Source::Restore(source), condition, result)
    }

    /// Reads a version, and verifies its bytes.
    pub(super) async fn get(&self, node: usize, path: &ObjectPath, id: Option<Id>) -> Outcome {
        let start = self.log.now();
        let result = self.send(node, path, |request| async move {
            let Request { store, bucket, key, .. } = &request;
            let reader = match &id.map(version_id) {
                Some(version) => {
                    store.get_object(GetObject::new(ObjectAddress::by_id(bucket, key, version))).await.result?
                }
                None => store.get_object(GetObject::current(bucket, key)).await.result?,
            };
            let (version, _) = version_in(reader.info());
            Ok((version, download(store, reader).await))
        });
        let result = result.await.and_then(|(version, downloaded)| match downloaded {
            Ok((info, bytes)) => Ok(self.found_outcome(path, &info, &bytes)),
            // The manual allows this error, because the blocks of a deleted version are kept only for the grace period.
            Err(StoreError::Internal(message))
                if message == BlockError::Missing.to_string() && self.log.has_outlasted_grace(path, version, start) =>
            {
                Err(Outcome::Unknown(message))
            }
            Err(error) => Err(self.outcome_of(&error)),
        });
        self.record(path, start, Action::Get(id), result)
    }

    /// Reads the current version in bounded mode, and records a linearizable read that started at its
    /// [horizon](crate::history::reads).
    pub(super) async fn get_bounded(&self, node: usize, path: &ObjectPath, max_stale: Duration) -> Outcome {
        let mut start = self.log.now();
        let response = self.send(node, path, |request| async move {
            let read = request
                .store
                .get_object(GetObject::current(&request.bucket, &request.key).with_guarantee(Some(Guarantee::Bounded)))
                .await;
            Ok((async { download(&request.store, read.result?).await }.await, read.staleness))
        });
        let result = response.await.and_then(|(result, staleness)| {
            if let Some(staleness) = staleness {
                self.session.world.counters.count("versions: a bounded read was local");
                self.session.world.journal.record_use(Feature::ReadModes, &path.bucket);
                start = start.saturating_sub(nanos(staleness.min(max_stale)) + STALENESS_RESOLUTION_NS);
            }
            let (info, bytes) = result.map_err(|error| self.outcome_of(&error))?;
            Ok(self.found_outcome(path, &info, &bytes))
        });
        self.record(path, start, Action::Get(None), result)
    }

    fn found_outcome(&self, path: &ObjectPath, info: &ObjectInfo, bytes: &[u8]) -> Outcome {
        let journal = &self.session.world.journal;
        if journal.body(info.etag.as_str()).is_none_or(|written| written != bytes) {
            journal.fail_key(path.key.clone(), format!("the bytes are not those of {}", info.etag));
        }
        self.session.record_download(&path.bucket, info);
        let attributes = Attributes {
            tags: info.metadata.internal.get(tags::HEADER).cloned(),
            lock: Lock::from_metadata(&info.metadata),
        };
        let (id, content) = version_in(info);
        Outcome::Found(id, content, Some(attributes))
    }

    pub(super) async fn delete(&self, node: usize, path: &ObjectPath, id: Id, bypass: Bypass) -> Outcome {
        let _exposure = self.session.expose(Change::DeleteVersion, node);
        let start = self.log.now();
        let delete = DeleteObject { version: Some(version_id(id)), bypass, ..DeleteObject::default() };
        let result = self.send(node, path, |request| async move {
            request.store.delete_object(&request.origin, &request.bucket, &request.key, delete).await
        });
        let result = result.await.map(|_| Outcome::Done);
        self.record(path, start, Action::Delete(id, bypass), result)
    }

    pub(super) async fn set_tags(&self, node: usize, path: &ObjectPath, id: Id, tags: String) -> Outcome {
        let _exposure = self.session.expose(Change::Tags, node);
        let start = self.log.now();
        let change = tagging(Some(tags.clone()));
        let result = self.send(node, path, |request| async move {
            let key = &request.key;
            let version = &version_id(id);
            request
                .store
                .change_internal_metadata(&request.origin, ObjectAddress::by_id(&request.bucket, key, version), change)
                .await
                .map(|written| written.info)
        });
        let result = result.await.map(|_| Outcome::Done);
        self.record(path, start, Action::SetTags(id, tags), result)
    }

    pub(super) async fn change_lock(&self, node: usize, path: &ObjectPath, id: Id, change: LockChange) -> Outcome {
        let kind = match change {
            LockChange::LegalHold(_) => Change::LegalHold,
            LockChange::Retention(..) => Change::Retention,
        };
        let _exposure = self.session.expose(kind, node);
        let start = self.log.now();
        let result = self.send(node, path, |request| async move {
            request
                .store
                .change_lock(
                    &request.origin,
                    ObjectAddress::by_id(&request.bucket, &request.key, &version_id(id)),
                    change,
                )
                .await
        });
        let result = result.await.map(|_| Outcome::Done);
        self.record(path, start, Action::ChangeLock(id, change), result)
    }
}

fn tagging(tags: Option<String>) -> InternalMetadataChange {
    InternalMetadataChange::from([(tags::HEADER.to_owned(), tags)])
}

fn written_outcome(info: ObjectInfo) -> Outcome {
    let (id, content) = version_in(&info);
    Outcome::Written(id, content)
}

fn version_in(info: &ObjectInfo) -> (Id, Content) {
    let id = VersionId::from_metadata(&info.metadata).map_or(Id::Null, |id| id_of(&id));
    (id, Content::Object(info.etag.as_str().to_owned()))
}

/// A node's version IDs are hexadecimal numbers in the order of the versions.
pub(super) fn stamp_of(id: &VersionId) -> Option<u128> {
    u128::from_str_radix(id.as_str(), 16).ok()
}

pub(super) fn id_of(id: &VersionId) -> Id {
    stamp_of(id).map_or(Id::Null, Id::Stamped)
}

fn version_id(id: Id) -> VersionId {
    match id {
        Id::Null => VersionId::null(),
        Id::Stamped(stamp) => VersionId::parse(&format!("{stamp:032x}")).expect("digits are valid in an ID"),
    }
}
