//! The keys of the workload, the requests about them, and the responses that their writes allow.
//!
//! Each key has one request in flight at most, so its expected state is known without a history checker.

use std::fmt::{self, Display, Formatter};

use bytes::Bytes;
use serde::Deserialize;
use trellis_s3api::body::Body;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::lock::{Bypass, Lock, Mode, Retention};
use trellis_s3api::object::version::VersionId;
use trellis_s3api::object::{ObjectInfo, ObjectKey, Timestamp};
use trellis_s3api::store::items::{ItemKey, ItemStore, ItemWrite};
use trellis_s3api::store::listing::{Entry, list_objects};
use trellis_s3api::store::versions::{DeleteObject, list_versions};
use trellis_s3api::store::{GetObject, ObjectAddress, ObjectStore, Origin, PutObject};
use trellis_store::ClusterStore;

use super::Loss;
use crate::allowances::Allowance;
use crate::simulation::World;
use crate::simulation::busy::first_page;
use crate::simulation::clients::session::{caller, download};
use crate::simulation::cluster::Response;

/// A retention period that outlasts every run.
const RETENTION_MS: u64 = 24 * 3600 * 1000;

/// The kind of a key. Each kind has a separate bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    Plain,
    Versioned,
    /// Every version has a retention period in governance mode.
    Locked,
    /// The bucket is split if there are more nodes than replicas.
    Sharded,
    /// A K2V item.
    Item,
}

/// An object or an item.
#[derive(Clone)]
pub(crate) struct Key {
    pub(crate) kind: Kind,
    pub(crate) bucket: BucketInfo,
    pub(crate) name: String,
    /// The acknowledged writes since the last deletion, oldest first.
    pub(crate) writes: Vec<Write>,
    /// The bodies of the failed writes, which can still take effect.
    pub(crate) failed: Vec<Bytes>,
    /// The part that the last write has lost, if any.
    pub(super) loss: Option<Loss>,
    /// Whether the key was written after the faults began.
    pub(super) is_recent: bool,
}

/// An acknowledged write.
#[derive(Clone)]
pub(crate) struct Write {
    pub(crate) body: Bytes,
    /// Empty for an item.
    pub(crate) etag: String,
    pub(crate) version: Option<VersionId>,
}

impl Write {
    pub(crate) fn of(body: Bytes, info: &ObjectInfo) -> Self {
        Write { body, etag: info.etag.as_str().to_owned(), version: VersionId::from_metadata(&info.metadata) }
    }
}

impl Kind {
    pub(super) const ALL: [Kind; 5] = [Kind::Plain, Kind::Versioned, Kind::Locked, Kind::Sharded, Kind::Item];

    pub(crate) fn has_versions(self) -> bool {
        matches!(self, Kind::Versioned | Kind::Locked)
    }
}

pub(crate) fn origin() -> Origin {
    Origin::new(caller())
}

/// Sends a request through a node.
pub(crate) async fn send<T, F>(world: &World, node: usize, request: impl FnOnce(ClusterStore) -> F) -> Result<T, String>
where
    T: Send + 'static,
    F: Future<Output = Result<T, StoreError>> + Send + 'static,
{
    match world.cluster.send(node, None, |store| Box::pin(request(store))).await {
        Response::Received(result) => result.map_err(|error| format!("node {node} returns {error:?}")),
        Response::NotSent | Response::Crashed | Response::Abandoned => Err(format!("node {node} is down")),
    }
}

/// The keys of a bucket's objects, or of its versions.
pub(super) async fn list(
    store: ClusterStore,
    bucket: BucketInfo,
    of_versions: bool,
) -> Result<Vec<String>, StoreError> {
    store.bucket(&bucket.name).await?;
    if of_versions {
        let listing = list_versions(&store, &bucket, first_page("")).await?;
        return Ok(listing.entries.iter().map(|entry| entry.name().to_owned()).collect());
    }
    let listing = list_objects(&store, &bucket, first_page("")).await?;
    Ok(listing.entries.iter().map(|entry| entry.name().to_owned()).collect())
}

impl Key {
    pub(crate) fn new(kind: Kind, bucket: BucketInfo, name: String) -> Self {
        Key { kind, bucket, name, writes: Vec::new(), failed: Vec::new(), loss: None, is_recent: true }
    }

    /// The writes that must be readable.
    pub(super) fn intact_writes(&self) -> &[Write] {
        let first = if self.kind.has_versions() { 0 } else { self.writes.len().saturating_sub(1) };
        &self.writes[first..self.writes.len() - usize::from(self.loss.is_some())]
    }

    /// Whether the metadata is lost while a replica can still have an earlier value. Only the operator resolves that.
    pub(super) fn needs_operator(&self) -> bool {
        self.loss == Some(Loss::Metadata) && self.writes.len() > 1
    }

    /// Writes a unique body of this size.
    pub(super) async fn write(&mut self, world: &World, node: usize, bytes: u64) -> Result<(), String> {
        let pattern = format!("<{:06}>", world.journal.next_body_number());
        let body = Bytes::from(pattern.repeat(bytes as usize / pattern.len()));
        let until = Timestamp::from_ms(world.cluster.correct_time_us() / 1000 + RETENTION_MS);
        match send(world, node, |store| self.clone().put(store, body.clone(), until)).await {
            Ok(write) => self.writes.push(write),
            Err(error) => {
                world.counters.count("lasting: a write failed");
                world.counters.allow(Allowance::FailedRequest);
                self.failed.push(body);
                return Err(format!("{self}: {error}"));
            }
        }
        Ok(())
    }

    /// Reads the current value and each version. A wrong response fails the run. Returns an error if intact data is
    /// unavailable.
    pub(crate) async fn read(&self, world: &World, node: usize) -> Result<(), String> {
        let last = self.writes.last().map(|write| &write.body);
        let versions = (self.writes.iter()).filter_map(|write| Some((Some(write.version.clone()?), Some(&write.body))));
        for (version, expected) in [(None, last)].into_iter().chain(versions) {
            match send(world, node, |store| self.clone().get(store, version.clone())).await {
                Ok(found) if found.as_ref() == expected => {}
                Ok(Some(found)) if version.is_none() && self.failed.contains(&found) => {
                    world.counters.allow(Allowance::FailedWriteTookEffect);
                }
                Ok(found) => {
                    let start = |body: &Bytes| body.slice(..body.len().min(8));
                    let found = found.as_ref().map(start);
                    let expected = expected.map(start);
                    world.journal.fail(format!(
                        "lasting: node {node} returns {found:?} instead of {expected:?} for {self}, version {version:?}"
                    ));
                }
                Err(_) if self.loss.is_some() && expected == last => {
                    world.counters.count("lasting: a read of a lost row failed");
                    world.counters.allow(Allowance::LostDataUnreadable);
                }
                Err(error) => return Err(format!("{self}, version {version:?}: {error}")),
            }
        }
        Ok(())
    }

    /// Deletes the key with all its versions. After an error, it must be retried before the key is read.
    pub(super) async fn delete(&mut self, world: &World, node: usize) -> Result<(), String> {
        let result = send(world, node, |store| self.clone().remove(store)).await;
        result.map_err(|error| format!("{self}: {error}"))?;
        self.writes.clear();
        if self.loss.take().is_some() {
            world.counters.count("lasting: a lost row was deleted");
        }
        Ok(())
    }

    pub(crate) fn object_key(&self) -> ObjectKey {
        ObjectKey::parse(self.name.clone()).expect("the key is short")
    }

    fn item_key(&self) -> ItemKey {
        ItemKey { partition: "items".to_owned(), sort: self.name.clone() }
    }

    pub(crate) async fn put(self, store: ClusterStore, body: Bytes, until: Timestamp) -> Result<Write, StoreError> {
        let bucket = store.bucket(&self.bucket.name).await?;
        if self.kind == Kind::Item {
            let key = self.item_key();
            let token = None;
            let value = Some(body.clone());
            store.write_items(&bucket, vec![ItemWrite { key, token, value }]).await?;
            let etag = String::new();
            let version = None;
            return Ok(Write { body, etag, version });
        }
        let mut put = PutObject::default();
        let mode = Mode::Governance;
        let lock =
            Lock { retention: (self.kind == Kind::Locked).then_some(Retention { mode, until }), legal_hold: false };
        lock.write_to(&mut put.metadata);
        let key = self.object_key();
        let content = Body::from_bytes(body.clone());
        let info = store.put_object(&origin(), &bucket, &key, put, content).await?.info;
        Ok(Write::of(body, &info))
    }

    pub(crate) async fn get(
        self,
        store: ClusterStore,
        version: Option<VersionId>,
    ) -> Result<Option<Bytes>, StoreError> {
        let bucket = store.bucket(&self.bucket.name).await?;
        let key = &self.object_key();
        if self.kind == Kind::Item {
            let item = store.read_item(&bucket, &self.item_key()).await?;
            return Ok(item.and_then(|item| item.values.into_iter().flatten().next()));
        }
        let opened = match &version {
            Some(version) => store.get_object(GetObject::new(ObjectAddress::by_id(&bucket, key, version))).await.result,
            None => store.get_object(GetObject::current(&bucket, key)).await.result,
        };
        match opened {
            Err(StoreError::NoSuchKey | StoreError::NoSuchVersion | StoreError::DeleteMarker { .. }) => Ok(None),
            opened => Ok(Some(download(&store, opened?).await?.1.into())),
        }
    }

    pub(crate) async fn remove(self, store: ClusterStore) -> Result<(), StoreError> {
        let bucket = store.bucket(&self.bucket.name).await?;
        if self.kind == Kind::Item {
            let key = self.item_key();
            let value = None;
            let token = store.read_item(&bucket, &key).await?.map(|item| item.token);
            return store.write_items(&bucket, vec![ItemWrite { key, token, value }]).await;
        }
        if !self.kind.has_versions() {
            return self.remove_version(&store, None).await;
        }
        for write in self.writes.iter().rev() {
            self.remove_version(&store, write.version.clone()).await?;
        }
        // Failed attempts can have left further versions.
        for entry in list_versions(&store, &bucket, first_page(&self.name)).await?.entries {
            if let Entry::Item(listed) = entry {
                self.remove_version(&store, Some(listed.version)).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn remove_version(
        &self,
        store: &ClusterStore,
        version: Option<VersionId>,
    ) -> Result<(), StoreError> {
        let delete = DeleteObject { version, bypass: Bypass::Governance, ..DeleteObject::default() };
        store.delete_object(&origin(), &self.bucket, &self.object_key(), delete).await?;
        Ok(())
    }
}

impl Display for Key {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let sizes: Vec<usize> = self.writes.iter().map(|write| write.body.len()).collect();
        let bucket = &self.bucket.name;
        let name = &self.name;
        let failed = self.failed.len();
        let loss = self.loss;
        write!(f, "{bucket}/{name} (writes of {sizes:?} bytes, {failed} failed, lost: {loss:?})")
    }
}
