//! Unconditional writes take effect once, without failing under contention and without an additional round trip.
//!
//! This file has the fixture: nodes with default limits and clocks that differ, and clients of one key.

mod attributes;
mod availability;
mod effects;
mod round_trips;
mod slow_node;

use std::ops::Bound;
use std::time::Duration;

use futures_util::future::join_all;
use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_link::PeerId;
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::BucketName;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::listing::{Entry, Query};
use trellis_s3api::store::multipart::{Completion, NamedPart};
use trellis_s3api::store::scan::UploadBound;
use trellis_s3api::store::versions::{DeleteObject, list_versions};
use trellis_s3api::store::{CompleteUpload, NewUpload, ObjectStore, PartTarget, PutObject};
use trellis_spec::layout::{Member, initial};

use super::{Cluster, DurableState, SETTLE_TIME, World, start_node};
use crate::fixtures::{key, large_disk, origin};

const KEY: &str = "key";
/// The round-trip times between distant sites, and within one site.
const WAN: Duration = Duration::from_millis(100);
const LAN: Duration = Duration::from_millis(1);
/// The clock error of each zone. The clocks are up to 200 ms apart.
const CLOCK_ERRORS_US: [i64; 3] = [0, 100_000, -100_000];
const VERSIONING_STATES: [Versioning; 3] = [Versioning::Unversioned, Versioning::Enabled, Versioning::Suspended];

/// The response to a write, with the ID of its version or marker if the bucket has versioning.
type Response = Result<Option<VersionId>, StoreError>;

/// A cluster in three zones, with three replicas. Node `n` is in zone `n % 3`.
struct Sites {
    simulation: Simulation,
    cluster: Cluster,
}

impl Sites {
    async fn start(simulation: Simulation, nodes: u8, round_trip: Duration, versioning: Versioning) -> Self {
        let member =
            |index: u8| Member::storage([index + 1; 32], [index + 1; 16], format!("zone-{}", index % 3), 1 << 40);
        let members: Vec<Member> = (0..nodes).map(member).collect();
        let faults = Faults { delay_min: round_trip / 2, ..Faults::none() };
        let world = World {
            network: SimulatedNetwork::new(&simulation, faults),
            layout: initial(members.clone(), 3, 16).unwrap(),
            members: members.clone(),
            limits: Limits::default(),
            starts_all_workers: false,
        };
        for (first, second) in members.iter().zip(&members[3..]) {
            world.network.set_distance(PeerId(first.key), PeerId(second.key), LAN / 2);
        }
        let mut nodes = Vec::new();
        for (member, clock_error_us) in members.iter().zip(CLOCK_ERRORS_US.into_iter().cycle()) {
            let process = simulation.node("site");
            process.jump_clock(clock_error_us);
            let durable = DurableState { rows: large_disk(), ..DurableState::default() };
            nodes.push(start_node(&world, process, member, durable));
        }
        let store = &nodes[0].store;
        let name = BucketName::parse("bucket").unwrap();
        let mut bucket = store.create_bucket(&origin(), &name, None).await.unwrap();
        if versioning != Versioning::Unversioned {
            let change = SettingsChange::from([(Setting::Versioning, versioning.document())]);
            store.change_settings(&origin(), &bucket, change).await.unwrap();
        }
        simulation.sleep(SETTLE_TIME).await;
        for node in &nodes {
            bucket = node.store.bucket(&name).await.unwrap();
        }
        let cluster = Cluster { world, nodes, bucket };
        Sites { simulation, cluster }
    }

    async fn put(&self, node: usize, content: String) -> Response {
        let store = &self.cluster.nodes[node].store;
        let body = Body::from_bytes(content.into_bytes());
        let written = store.put_object(&origin(), &self.cluster.bucket, &key(KEY), PutObject::default(), body).await?;
        Ok(VersionId::from_metadata(&written.info.metadata))
    }

    async fn delete(&self, node: usize) -> Response {
        let store = &self.cluster.nodes[node].store;
        let deletion = store.delete_object(&origin(), &self.cluster.bucket, &key(KEY), DeleteObject::default()).await?;
        Ok(deletion.version)
    }

    /// A multipart upload of one part. Only its completion may fail.
    async fn upload(&self, node: usize, content: String) -> Response {
        let store = &self.cluster.nodes[node].store;
        let bucket = &self.cluster.bucket;
        let upload = store.create_upload(&origin(), bucket, &key(KEY), NewUpload::default()).await;
        let target = PartTarget { key: key(KEY), upload: upload.unwrap(), number: 1 };
        let body = Body::from_bytes(content.into_bytes());
        let part = store.put_part(&origin(), bucket, &target, body).await.unwrap();
        let completion = Completion {
            parts: vec![NamedPart { number: 1, etag: part.etag, checksum: None }],
            ..Completion::default()
        };
        let request = CompleteUpload::new(&target.upload, completion, WriteCondition::none());
        let written = store.complete_upload(&origin(), bucket, &key(KEY), request).await?;
        Ok(VersionId::from_metadata(&written.info.metadata))
    }

    /// A PUT or, as every fourth request of a writer, a DELETE.
    async fn put_or_delete(&self, node: usize, writer: usize, round: usize) -> Response {
        match (writer + round) % 4 {
            0 => self.delete(node).await,
            _ => self.put(node, format!("put {writer} {round}")).await,
        }
    }

    /// Runs concurrent writers, each of which calls `write` with its number and that of the round.
    async fn race(
        &self,
        writers: usize,
        rounds: usize,
        write: impl AsyncFn(usize, usize) -> Response,
    ) -> Vec<Response> {
        let run_writer = async |writer| {
            let mut responses = Vec::new();
            for round in 0..rounds {
                self.simulation.sleep(self.simulation.draw_duration(5 * LAN)).await;
                responses.push(write(writer, round).await);
            }
            responses
        };
        let responses = join_all((0..writers).map(&run_writer)).await;
        responses.into_iter().flatten().collect()
    }

    /// The IDs of all versions and markers.
    async fn versions(&self, node: usize) -> Result<Vec<VersionId>, StoreError> {
        let query =
            Query { prefix: String::new(), delimiter: None, from: UploadBound::Key(Bound::Unbounded), limit: 1000 };
        let page = list_versions(&self.cluster.nodes[node].store, &self.cluster.bucket, query).await?;
        assert!(!page.truncated);
        let listed = page.entries.iter().filter_map(Entry::item);
        Ok(listed.map(|entry| entry.version.clone()).collect())
    }

    /// Asserts that each acknowledged write has left one version or marker, and each failed write at most one.
    async fn assert_one_version_each(&self, node: usize, responses: &[Response]) {
        let mut listed = self.versions(node).await.unwrap();
        for id in responses.iter().flatten() {
            let position = listed.iter().position(|listed| Some(listed) == id.as_ref());
            listed.swap_remove(position.unwrap_or_else(|| panic!("the acknowledged version {id:?} is missing")));
        }
        assert!(listed.len() <= errors(responses).len(), "extra versions: {listed:?}");
    }
}

fn errors(responses: &[Response]) -> Vec<&StoreError> {
    responses.iter().filter_map(|response| response.as_ref().err()).collect()
}

/// Asserts that fewer than 1% of the writes have failed.
#[track_caller]
fn assert_few_errors(responses: &[Response]) {
    let errors = errors(responses);
    let total = responses.len();
    assert!(100 * errors.len() < total, "{} of {total} writes failed: {errors:?}", errors.len());
}
