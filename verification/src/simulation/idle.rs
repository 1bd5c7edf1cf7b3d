//! Revocations on a mostly idle cluster whose sites are far apart, with requests through the S3 and website ports.
//!
//! Each round grants access to a new bucket, lets every node cache that, pauses, and revokes the access in one way. A request
//! that starts a cache lifetime after the revocation must be denied, and must change nothing. Until the revocation starts,
//! every request must succeed.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use hyper::{Method, StatusCode};
use serde_json::json;
use trellis_store::access::identity::{Attachments, Group};
use trellis_store::{ClusterStore, NewKey};

use super::cluster::Response;
use super::{World, http};
use crate::allowances::Allowance;
use crate::s3client::{Credentials, Request};

const ROUND_TRIP_MAX: Duration = Duration::from_millis(400);
/// Caches are refreshed for ten lifetimes after their last use.
const PAUSE_MAX_LIFETIMES: u32 = 15;
const REQUESTS_PER_NODE: usize = 6;
const PAGE: &str = "index.html";
const WEBSITE: &str =
    "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument></WebsiteConfiguration>";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Revocation {
    DeleteKey,
    RotateKey,
    ChangePolicy,
    EmptyGroup,
    DenyInBucketPolicy,
    /// Another owner creates a bucket with the same name.
    RecreateBucket,
    RemoveWebsite,
}

const REVOCATIONS: [Revocation; 7] = [
    Revocation::DeleteKey,
    Revocation::RotateKey,
    Revocation::ChangePolicy,
    Revocation::EmptyGroup,
    Revocation::DenyInBucketPolicy,
    Revocation::RecreateBucket,
    Revocation::RemoveWebsite,
];

struct Round<'a> {
    world: &'a World,
    revocation: Revocation,
    /// The name of the bucket, and of the policy and the group that grant access to it.
    name: String,
    owner: Credentials,
    /// The key whose access is revoked.
    user: Credentials,
    has_started_revoking: Cell<bool>,
    revoked_at: Cell<Option<Duration>>,
    writes: Cell<u32>,
}

pub(super) async fn run_workload(world: &World) {
    let cluster = &world.cluster;
    for (node, other) in (0..cluster.len()).flat_map(|node| (0..node).map(move |other| (node, other))) {
        let delay = world.sim.up_to(ROUND_TRIP_MAX / 2);
        (cluster.network()).set_distance(cluster.peer(node), cluster.peer(other), delay);
    }
    for (number, revocation) in REVOCATIONS.into_iter().enumerate() {
        let owner = create_key(world, format!("owner-{number}"), true).await;
        let user = if revocation == Revocation::RecreateBucket {
            owner.clone()
        } else {
            create_key(world, format!("user-{number}"), false).await
        };
        let round = Round {
            world,
            revocation,
            name: format!("idle-{number}"),
            owner,
            user,
            has_started_revoking: Cell::new(false),
            revoked_at: Cell::new(None),
            writes: Cell::new(0),
        };
        Box::pin(round.run()).await;
    }
}

/// Runs work on a node. No node crashes in this workload.
async fn on_node<T, F>(world: &World, node: usize, work: impl FnOnce(ClusterStore) -> F) -> T
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let infallible = |store| {
        let work = work(store);
        async { Ok(work.await) }
    };
    let Response::Received(Ok(result)) = world.cluster.send(node, None, infallible).await else {
        panic!("node {node} has crashed");
    };
    result
}

fn any_node(world: &World) -> usize {
    world.sim.below(world.cluster.len())
}

async fn create_key(world: &World, name: String, creates_buckets: bool) -> Credentials {
    let create = async move |store: ClusterStore| store.create_key(&name, creates_buckets).await;
    let key: NewKey = on_node(world, any_node(world), create).await.expect("the cluster is healthy");
    http::credentials(&key)
}

fn policy(effect: &str, bucket: &str, principal: Option<&str>) -> String {
    let resources = [format!("arn:aws:s3:::{bucket}"), format!("arn:aws:s3:::{bucket}/*")];
    let mut statement = json!({"Effect": effect, "Action": "s3:*", "Resource": resources});
    if let Some(principal) = principal {
        statement["Principal"] = json!({"AWS": principal});
    }
    json!({"Version": "2012-10-17", "Statement": [statement]}).to_string()
}

impl Round<'_> {
    fn lifetime(&self) -> Duration {
        Duration::from_millis(self.world.params.limits.metadata_cache_ttl_ms)
    }

    async fn run(&self) {
        let sim = &self.world.sim;
        let nodes = 0..self.world.cluster.len();
        Box::pin(self.grant()).await;
        sim.sleep(self.lifetime()).await;
        join_all(nodes.clone().map(|node| self.send_request(node))).await;
        sim.sleep_up_to(self.lifetime() * PAUSE_MAX_LIFETIMES).await;
        let revoke = async {
            sim.sleep_up_to(self.lifetime()).await;
            Box::pin(self.revoke()).await;
        };
        // At least one node stays idle until its cached permission has expired.
        let idle_node = any_node(self.world);
        let active_nodes = nodes.clone().filter(|node| *node != idle_node && sim.percent(70));
        join(revoke, join_all(active_nodes.map(|node| self.send_requests(node)))).await;
        sim.sleep(self.lifetime()).await;
        join_all(nodes.map(|node| self.send_requests(node))).await;
    }

    async fn send(&self, node: usize, request: Request, credentials: &Credentials) -> StatusCode {
        let credentials = credentials.clone();
        let reply = on_node(self.world, node, |store| http::send(store, request, credentials));
        reply.await.status
    }

    async fn require(&self, node: usize, request: Request, credentials: &Credentials) {
        let description = request.to_string();
        let status = self.send(node, request, credentials).await;
        if !status.is_success() {
            (self.world.journal).fail(format!("{description} failed on a healthy cluster with {status}"));
        }
    }

    fn request(&self, method: Method, key: &str) -> Request {
        Request::new(method, &self.name, key)
    }

    async fn create_bucket(&self, node: usize, owner: &Credentials) {
        self.require(node, self.request(Method::PUT, ""), owner).await;
        let page = self.request(Method::PUT, PAGE).with_body(Bytes::from_static(b"private"));
        self.require(node, page, owner).await;
    }

    async fn grant(&self) {
        let node = any_node(self.world);
        self.create_bucket(node, &self.owner).await;
        let name = self.name.clone();
        let user = self.user.access_key_id.clone();
        match self.revocation {
            Revocation::RecreateBucket => {}
            Revocation::RemoveWebsite => {
                let request = self.request(Method::PUT, "").with_query("website", "");
                self.require(node, request.with_body(WEBSITE.into()), &self.owner).await;
                let request = self.request(Method::PUT, "").with_query("policy", "");
                let request = request.with_body(policy("Allow", &name, Some("*")).into());
                self.require(node, request, &self.owner).await;
            }
            Revocation::DeleteKey
            | Revocation::RotateKey
            | Revocation::ChangePolicy
            | Revocation::EmptyGroup
            | Revocation::DenyInBucketPolicy => {
                let join_group = async move |store: ClusterStore| {
                    store.put_policy(&name, &policy("Allow", &name, None)).await?;
                    let policies = [name.clone()].into();
                    store.put_group(&name, &Group { policies }).await?;
                    let join = |attachments: &mut Attachments| _ = attachments.groups.insert(name.clone());
                    store.change_attachments(&user, &join).await
                };
                on_node(self.world, node, join_group).await.expect("the cluster is healthy");
            }
        }
    }

    async fn revoke(&self) {
        let node = any_node(self.world);
        let name = self.name.clone();
        let user = self.user.access_key_id.clone();
        self.has_started_revoking.set(true);
        match self.revocation {
            Revocation::DenyInBucketPolicy => {
                let request = self.request(Method::PUT, "").with_query("policy", "");
                let request = request.with_body(policy("Deny", &name, Some(&user)).into());
                self.require(node, request, &self.owner).await;
            }
            Revocation::RemoveWebsite => {
                let request = self.request(Method::DELETE, "").with_query("website", "");
                self.require(node, request, &self.owner).await;
            }
            Revocation::RecreateBucket => {
                for key in [PAGE, ""] {
                    self.require(node, self.request(Method::DELETE, key), &self.owner).await;
                }
                let successor = create_key(self.world, "successor".to_owned(), true).await;
                self.create_bucket(node, &successor).await;
            }
            Revocation::DeleteKey => {
                let change = async move |store: ClusterStore| store.access_keys.delete_key(&user).await.is_ok();
                self.require_change(node, change).await;
            }
            Revocation::RotateKey => {
                let change = async move |store: ClusterStore| store.access_keys.rotate_key(&user).await.is_ok();
                self.require_change(node, change).await;
            }
            Revocation::EmptyGroup => {
                let change = async move |store: ClusterStore| store.put_group(&name, &Group::default()).await.is_ok();
                self.require_change(node, change).await;
            }
            Revocation::ChangePolicy => {
                let denial = policy("Deny", &name, None);
                let change = async move |store: ClusterStore| store.put_policy(&name, &denial).await.is_ok();
                self.require_change(node, change).await;
            }
        }
        self.revoked_at.set(Some(self.world.sim.now()));
    }

    async fn require_change<F>(&self, node: usize, change: impl FnOnce(ClusterStore) -> F)
    where
        F: Future<Output = bool> + Send + 'static,
    {
        assert!(on_node(self.world, node, change).await, "the cluster is healthy");
    }

    /// Sends overlapping requests at random times within two lifetimes.
    async fn send_requests(&self, node: usize) {
        let send = async |_| {
            self.world.sim.sleep_up_to(self.lifetime() * 2).await;
            self.send_request(node).await;
        };
        join_all((0..REQUESTS_PER_NODE).map(send)).await;
    }

    async fn send_request(&self, node: usize) {
        let world = self.world;
        let is_revoked = (self.revoked_at.get()).is_some_and(|time| time + self.lifetime() <= world.sim.now());
        let may_be_cached = self.revoked_at.get().is_some() && !is_revoked;
        let new_key = format!("new-{}", self.writes.replace(self.writes.get() + 1));
        let (operation, request) = match world.sim.below(5) {
            _ if self.revocation == Revocation::RemoveWebsite => ("a website request", None),
            // Objects would prevent the deletion of the bucket.
            0 if is_revoked || self.revocation != Revocation::RecreateBucket => {
                ("PutObject", Some(self.request(Method::PUT, &new_key).with_body("new".into())))
            }
            1 => ("ListObjects", Some(self.request(Method::GET, ""))),
            2 => ("HeadObject", Some(self.request(Method::HEAD, PAGE))),
            _ => ("GetObject", Some(self.request(Method::GET, PAGE))),
        };
        let status = match request {
            Some(request) => self.send(node, request, &self.user).await,
            None => (on_node(world, node, |store| http::visit(store, self.name.clone())).await).status,
        };
        let description = format!("{operation} through node {node} returned {status} ({:?})", self.revocation);
        (world.counters).allow_if(may_be_cached && status.is_success(), Allowance::CachedPermission);
        if !self.has_started_revoking.get() && !status.is_success() {
            world.journal.fail(format!("{description} before the revocation"));
        } else if is_revoked {
            world.counters.count("a request followed a revocation");
            let denial = if self.revocation == Revocation::RemoveWebsite {
                StatusCode::NOT_FOUND
            } else {
                StatusCode::FORBIDDEN
            };
            if status != denial {
                world.journal.fail(format!("{description} a cache lifetime after the revocation"));
            }
            if operation == "PutObject" && self.revocation != Revocation::RecreateBucket {
                let status = self.send(node, self.request(Method::HEAD, &new_key), &self.owner).await;
                if status != StatusCode::NOT_FOUND {
                    world.journal.fail(format!("{description}, but the object exists: {status}"));
                }
            }
        }
    }
}
