//! Sends the requests of the [workload for local reads](super) to a node, and records them with their responses and
//! session tokens.

use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use trellis_locks::Mutex;
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{InternalMetadataChange, ObjectInfo, ObjectKey};
use trellis_s3api::reads::{Guarantee, Observed, SessionToken, offline};
use trellis_s3api::store::versions::DeleteObject;
use trellis_s3api::store::{GetObject, HeadObject, ObjectAddress, ObjectStore, Origin, PutObject};
use trellis_s3api::tags;
use trellis_store::ClusterStore;

use super::buckets::{Bucket, Kind};
use super::{Workload, search};
use crate::history::reads::{LocalRead, Mode};
use crate::history::{Action, Condition, Outcome};
use crate::k2v::nanos;
use crate::simulation::clients::session::{ObjectPath, Session, WaitMode, download, key, write_condition};
use crate::simulation::cluster::Response;
use crate::simulation::faults::cuts::Change;
use crate::simulation::faults::relayout;
use crate::simulation::{Feature, World, shards};

/// One client's connection to the cluster.
pub(super) struct Requester {
    pub(super) session: Session,
    workload: Workload,
    /// The client's last response about each key.
    last_responses: Mutex<BTreeMap<String, LastResponse>>,
}

/// The guarantee that a client requests.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Read {
    Linearizable,
    Session,
    Bounded,
    ContentAddressed,
}

#[derive(Clone)]
struct LastResponse {
    /// The index of the operation in the history.
    index: usize,
    token: SessionToken,
    value: Option<String>,
}

/// The arguments that all requests about a key have.
struct Request {
    store: ClusterStore,
    origin: Origin,
    bucket: BucketInfo,
    key: ObjectKey,
}

/// An object's metadata and, unless the request was a HEAD, its bytes.
type Object = (ObjectInfo, Option<Vec<u8>>);

impl Requester {
    pub(super) fn new(number: u32, workload: &Workload) -> Self {
        Requester {
            session: Session::new(number, &workload.world, WaitMode::MayAbandon),
            workload: workload.clone(),
            last_responses: Mutex::default(),
        }
    }

    /// The ETag that the client last saw under a key.
    pub(super) fn last_value(&self, path: &ObjectPath) -> Option<String> {
        self.last_responses.lock().get(&path.name())?.value.clone()
    }

    pub(super) async fn put(
        &self,
        node: usize,
        path: &ObjectPath,
        (body, value): (Bytes, String),
        condition: Condition,
    ) -> Outcome {
        let _exposure = self.session.expose(Change::Put, node);
        let call = self.world().journal.now();
        let encryption = self.session.encryption();
        let mut put = PutObject {
            metadata: search::metadata(&self.workload, &value),
            condition: write_condition(&condition),
            ..PutObject::default()
        };
        let response = self.write(node, path, |request| async move {
            let body_key = encryption.seal(&request.store, &mut put.metadata).await?;
            let body = Body::from_bytes(body).encrypted(body_key.as_ref());
            request
                .store
                .put_object(&request.origin, &request.bucket, &request.key, put, body)
                .await
                .map(|written| (written.info, written.token))
        });
        let (response, token) = response.await;
        let key = path.name();
        let outcome = self.session.write_outcome(response, &condition);
        self.record(path, call, Action::Put { key, value, condition }, &outcome, token);
        outcome
    }

    pub(super) async fn delete(&self, node: usize, path: &ObjectPath, condition: Condition) -> Outcome {
        let _exposure = self.session.expose(Change::Delete, node);
        let call = self.world().journal.now();
        let precondition = write_condition(&condition);
        let response = self.write(node, path, |request| async move {
            request
                .store
                .delete_object(&request.origin, &request.bucket, &request.key, DeleteObject::current(precondition))
                .await
                .map(|deletion| ((), deletion.token))
        });
        let (response, token) = response.await;
        let key = path.name();
        let outcome = self.session.write_outcome(response, &condition);
        self.record(path, call, Action::Delete { key, condition }, &outcome, token);
        outcome
    }

    /// Changes the tags of an object, which gives its row a new ballot. The ETag does not change, so the history
    /// records a linearizable read.
    pub(super) async fn change_tags(&self, node: usize, path: &ObjectPath) -> Outcome {
        let _exposure = self.session.expose(Change::Tags, node);
        let call = self.world().journal.now();
        let change = InternalMetadataChange::from([(tags::HEADER.to_owned(), Some(format!("at={call}")))]);
        let response = self.write(node, path, |request| async move {
            request
                .store
                .change_internal_metadata(
                    &request.origin,
                    ObjectAddress::current(&request.bucket, &request.key),
                    change,
                )
                .await
                .map(|written| (written.info, written.token))
        });
        let (response, token) = response.await;
        let outcome = self.read_outcome(path, response.map(|info| (info, None)));
        self.record(path, call, get(path), &outcome, token);
        outcome
    }

    pub(super) async fn search(&self, node: usize, path: &ObjectPath) -> Outcome {
        search::page(&self.workload, &self.session, node, path).await
    }

    /// Sends a GET or a HEAD.
    pub(super) async fn read(&self, node: usize, bucket: &Bucket, path: &ObjectPath, read: Read) -> Outcome {
        let call = self.world().journal.now();
        let previous = self.last_responses.lock().get(&path.name()).cloned();
        let guarantee = match read {
            Read::Linearizable => Guarantee::Linearizable,
            Read::Session => Guarantee::Session(previous.as_ref().map(|previous| previous.token)),
            Read::Bounded => Guarantee::Bounded,
            Read::ContentAddressed => Guarantee::ContentAddressed,
        };
        let offline = matches!(read, Read::Bounded | Read::ContentAddressed).then(|| path.bucket.name.clone());
        let is_head = self.world().sim.percent(25);
        let response = self.send(node, path, offline, move |request| observe(request, guarantee, is_head)).await;
        let mut token = None;
        let mut staleness = None;
        let response = response.and_then(|observed| {
            (token, staleness) = (Some(observed.token), observed.staleness);
            observed.result
        });
        let outcome = self.read_outcome(path, response);
        let index = self.record(path, call, get(path), &outcome, token);
        if !matches!(outcome, Outcome::Found { .. } | Outcome::NotFound) {
            return outcome;
        }
        let previous = previous.filter(|_| read == Read::Session);
        if let (Some(previous), Some(token)) = (&previous, token) {
            self.check_token(path, previous.token, token, staleness.is_some());
        }
        let is_in_outage = || self.world().cluster.is_in_outage(node, Duration::from_nanos(call));
        let mode = match read {
            // A read that is not recorded as local is checked as a linearizable one.
            Read::Linearizable => return outcome,
            Read::Session => Mode::Session { after: previous.map(|previous| previous.index) },
            // Without an outage, the node can reach a quorum, so the read must satisfy the ordinary bound.
            Read::Bounded if bucket.consistency.offline_s > 0 && is_in_outage() => Mode::Offline,
            Read::Bounded => Mode::Bounded,
            Read::ContentAddressed if bucket.allows_deletion() && outcome != Outcome::NotFound => Mode::Bounded,
            Read::ContentAddressed => Mode::ContentAddressed,
        };
        match staleness {
            Some(staleness) => self.record_local_read(index, bucket, mode, staleness, &outcome),
            None => self.world().counters.count("reads: a read fell back to a quorum"),
        }
        outcome
    }

    /// Checks that a local read returned a token no older than the one it was sent with. Tokens order even concurrent
    /// writes and changes of tags, which the history cannot.
    fn check_token(&self, path: &ObjectPath, sent: SessionToken, received: SessionToken, is_local: bool) {
        let is_met = match (sent, received) {
            (SessionToken::Position { order: sent, .. }, SessionToken::Position { order, .. }) => order >= sent,
            (SessionToken::Quorum, _) | (_, SessionToken::Quorum) => false,
        };
        if is_local && !is_met {
            let problem = format!("L4 is violated: a local read with the token {sent} returned {received}");
            self.world().journal.fail_key(path.name(), problem);
        }
    }

    fn record_local_read(&self, index: usize, bucket: &Bucket, mode: Mode, staleness: Duration, outcome: &Outcome) {
        let world = self.world();
        let max_stale = Duration::from_secs(bucket.consistency.max_stale_s.into());
        let bound = match mode {
            Mode::Bounded | Mode::Session { .. } => max_stale,
            Mode::Offline => Duration::from_millis(bucket.consistency.offline_limit_ms()),
            Mode::ContentAddressed => Duration::MAX,
        };
        world.journal.record_use(Feature::ReadModes, &bucket.info);
        world.counters.count(match mode {
            _ if matches!(bucket.kind, Kind::ContentAddressed(_)) => "reads: a content-addressed read was local",
            Mode::Offline if staleness > max_stale => "reads: a read was served offline",
            Mode::Bounded | Mode::Offline | Mode::ContentAddressed => "reads: a bounded read was local",
            Mode::Session { after: Some(_) } => "reads: a session read with a token was local",
            Mode::Session { after: None } => "reads: a session read without a token was local",
        });
        for (event, has_occurred) in [
            ("reads: a local read found an object", *outcome != Outcome::NotFound),
            ("reads: a local read found no object", *outcome == Outcome::NotFound),
            ("reads: a versioned key was read locally", bucket.kind == Kind::Versioned),
            ("reads: a read was local during a layout change", relayout::is_in_transition(world)),
        ] {
            world.counters.add(event, has_occurred.into());
        }
        shards::count_if_moving(world, "reads: a read was local during a shard move");
        let bound = nanos(bound);
        let staleness = nanos(staleness);
        let read = LocalRead { mode, bound, staleness };
        self.workload.history().local_reads.insert(index, read);
    }

    /// Sends a request. It looks up the bucket and its settings first, as the S3 server does. If that fails, the
    /// request counts as not sent.
    async fn send<T, F>(
        &self,
        node: usize,
        path: &ObjectPath,
        offline: Option<BucketName>,
        work: impl FnOnce(Request) -> F,
    ) -> Response<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let name = path.bucket.name.clone();
        let origin = self.session.origin(None);
        let response = self.session.send(node, |store| {
            let work =
                Box::pin(work(Request { store: store.clone(), origin, bucket: path.bucket.clone(), key: key(path) }));
            offline::scope(offline.into_iter().collect(), async move {
                store.settings(&store.bucket(&name).await?).await?;
                Ok(work.await)
            })
        });
        match response.await {
            Response::Received(Err(StoreError::NoSuchBucket)) => {
                let problem = format!("node {node} reports that {} does not exist", path.bucket.name);
                self.world().journal.fail(problem);
                Response::NotSent
            }
            Response::Received(Err(_)) => Response::NotSent,
            response @ (Response::Received(Ok(_)) | Response::NotSent | Response::Crashed | Response::Abandoned) => {
                response
            }
        }
    }

    /// Sends a write, and also returns its token if it succeeds.
    async fn write<T, F>(
        &self,
        node: usize,
        path: &ObjectPath,
        work: impl FnOnce(Request) -> F,
    ) -> (Response<T>, Option<SessionToken>)
    where
        T: Send + 'static,
        F: Future<Output = Result<(T, SessionToken), StoreError>> + Send + 'static,
    {
        let response = self.send(node, path, None, work).await;
        let mut received = None;
        let response = response.and_then(|result| {
            let (output, token) = result?;
            received = Some(token);
            Ok(output)
        });
        (response, received)
    }

    /// Translates the response to a read into its outcome, and compares the bytes with those that were written under
    /// the ETag.
    fn read_outcome(&self, path: &ObjectPath, response: Response<Object>) -> Outcome {
        let journal = &self.world().journal;
        self.session.read_outcome(response.map(|(info, bytes)| {
            let value = info.etag.as_str().to_owned();
            if bytes.is_some() {
                self.session.record_download(&path.bucket, &info);
            }
            if bytes.is_some_and(|bytes| journal.body(&value).is_none_or(|written| written != bytes)) {
                journal.fail_key(path.name(), format!("the bytes are not those of {value}"));
            }
            Outcome::Found { value }
        }))
    }

    /// Records an operation, and returns its index. After an error, the client keeps its previous token.
    fn record(
        &self,
        path: &ObjectPath,
        call: u64,
        action: Action,
        outcome: &Outcome,
        token: Option<SessionToken>,
    ) -> usize {
        let value = match (&action, outcome) {
            (_, Outcome::Found { value }) | (Action::Put { value, .. }, _) => Some(value.clone()),
            _ => None,
        };
        let journal = &self.world().journal;
        let index = journal.record(self.session.number, call, action, outcome.clone());
        if let (Some(token), Outcome::Done | Outcome::Found { .. } | Outcome::NotFound) = (token, outcome) {
            self.last_responses.lock().insert(path.name(), LastResponse { index, token, value });
        }
        index
    }

    fn world(&self) -> &World {
        &self.session.world
    }
}

fn get(path: &ObjectPath) -> Action {
    let key = path.name();
    let condition = Condition::Always;
    Action::Get { key, condition }
}

async fn observe(request: Request, guarantee: Guarantee, is_head: bool) -> Observed<Object> {
    let (result, token, staleness) = if is_head {
        let head = request
            .store
            .head_object(HeadObject::current(&request.bucket, &request.key).with_guarantee(Some(guarantee)))
            .await;
        (head.result.map(|info| (info, None)), head.token, head.staleness)
    } else {
        let get = request
            .store
            .get_object(GetObject::current(&request.bucket, &request.key).with_guarantee(Some(guarantee)))
            .await;
        let result = match get.result {
            Ok(reader) => download(&request.store, reader).await.map(|(info, bytes)| (info, Some(bytes))),
            Err(error) => Err(error),
        };
        (result, get.token, get.staleness)
    };
    Observed { result, token, staleness }
}
