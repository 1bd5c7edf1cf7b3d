//! A running node as its operators see it.

mod replacement;
mod report;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use trellis_cluster::events::WebhookStatus;
use trellis_cluster::folder::NodeName;
use trellis_cluster::{Coordinator, Evidence, Known, Standing};
use trellis_config::membership::Membership;
use trellis_config::membership::joining::Invitations;
use trellis_env::Env;
use trellis_link::{Mesh, PeerId, PeerStatus, fanout};
use trellis_s3api::front::Health;
use trellis_s3api::object::hex;
use trellis_s3api::tls::Certificates;
use trellis_spec::layout::Member;
use trellis_spec::quorum::NodeId;
use trellis_storage::{BlockFiles, DiskRows, Opened, Rows};
use trellis_store::ClusterStore;

use super::descriptors;
use super::health::{self, HealthReport, MissingCopies, Quorums};
use super::nodes::nodes;
use super::storage::Storage;
use super::survey::{self, Survey, Surveys};
use super::transition::Stuck;
use super::uploads::{self, UploadsStatus};
use super::warnings::Mounted;
use super::warnings::{corrupt_rows, doubled, missing_objects, paused_lifecycles, rejected_node};
use super::{HealthState, HealthStatus, NodeStatus};

/// The parts of a node that an [`Observer`] looks at. Other crates construct it, so its fields must not change.
pub struct Seen {
    /// The clock.
    pub env: Env,
    /// The object store.
    pub store: ClusterStore,
    /// The links.
    pub mesh: Arc<Mesh>,
    /// The rows.
    pub rows: Arc<DiskRows>,
    /// The blocks.
    pub blocks: Arc<BlockFiles>,
    /// What the peers think of this node.
    pub standing: Arc<Standing>,
    /// What the row store knew when it was opened.
    pub opened: Opened,
    /// What runs operations, and knows the layouts.
    pub coordinator: Arc<Coordinator>,
    /// What is known of other nodes.
    pub membership: Arc<Membership>,
    /// Who may join through this node.
    pub invitations: Arc<Invitations>,
    /// Who the node is.
    pub name: NodeName,
    /// Where its data is.
    pub data_folder: PathBuf,
    /// The folders that are measured.
    pub folders: MeasuredFolders,
    /// The free space below which new data is rejected.
    pub min_free_bytes: u64,
    /// Where the console is, if anywhere.
    pub console: Option<String>,
    /// Where S3 is.
    pub s3: String,
}

/// Folders whose sizes are told.
#[derive(Debug, Clone)]
pub struct MeasuredFolders {
    /// The commit log.
    pub log: PathBuf,
    /// The index of the rows.
    pub index: PathBuf,
}

/// How far a node is in its life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It listens, but something that clients need is not there yet.
    Starting,
    /// It serves.
    Serving,
    /// It takes no more requests.
    Stopping,
}

/// A running node as its operators see it. Clones see the same node.
#[derive(Clone)]
pub struct Observer {
    inner: Arc<Inner>,
}

struct Inner {
    seen: Seen,
    /// The URL of a website, with `{bucket}` in place of the bucket's name. `None` if the node serves no websites.
    website_url: Option<String>,
    certificates: Option<Certificates>,
    /// The quorums of what was known of layouts when they were last asked for.
    quorums: Mutex<Option<(Arc<Known>, Arc<Quorums>)>>,
    started: Duration,
    stage: watch::Sender<Stage>,
    /// Staged changes of the layout are read and written by one at a time.
    staging: Mutex<()>,
    surveys: Arc<Surveys>,
    storage: Storage,
    mounted: Mounted,
}

impl Observer {
    /// An observer of a node that is starting now.
    pub fn new(seen: Seen) -> Self {
        Self::with_ports(seen, None, None)
    }

    /// Like [`Observer::new`], for a node that may serve websites or use TLS.
    pub fn with_ports(seen: Seen, website_url: Option<String>, certificates: Option<Certificates>) -> Self {
        let inner = Inner {
            website_url,
            certificates,
            quorums: Mutex::new(None),
            started: seen.env.clock.monotonic(),
            stage: watch::Sender::new(Stage::Starting),
            staging: Mutex::new(()),
            surveys: Arc::default(),
            storage: Storage::default(),
            mounted: Mounted::look(&seen.data_folder),
            seen,
        };
        Observer { inner: Arc::new(inner) }
    }

    /// The node's object store.
    pub fn store(&self) -> &ClusterStore {
        &self.inner.seen.store
    }

    /// Where people reach S3, as far as the node knows.
    pub fn s3(&self) -> &str {
        &self.inner.seen.s3
    }

    /// The URL at which this node serves the website of a bucket, if it serves websites.
    pub fn website_url(&self, bucket: &str) -> Option<String> {
        Some(self.inner.website_url.as_ref()?.replace("{bucket}", bucket))
    }

    /// The certificates of this node's ports, if they use TLS.
    pub fn certificates(&self) -> Option<&Certificates> {
        self.inner.certificates.as_ref()
    }

    /// The identity of this node.
    pub fn name(&self) -> NodeName {
        self.inner.seen.name
    }

    /// What runs the node's operations.
    pub fn coordinator(&self) -> &Arc<Coordinator> {
        &self.inner.seen.coordinator
    }

    /// What is known of other nodes.
    pub fn membership(&self) -> &Arc<Membership> {
        &self.inner.seen.membership
    }

    /// Who may join through this node.
    pub(crate) fn invitations(&self) -> &Invitations {
        &self.inner.seen.invitations
    }

    /// Where the node keeps everything.
    pub fn data_folder(&self) -> &Path {
        &self.inner.seen.data_folder
    }

    /// Nobody else reads or writes staged changes of the layout as long as this is held.
    pub(crate) fn staging(&self) -> MutexGuard<'_, ()> {
        self.inner.staging.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Says that nothing that clients need is missing any more. A node that stops does not come back.
    pub fn enter_serving(&self) {
        self.inner.stage.send_if_modified(|stage| {
            let is_new = *stage == Stage::Starting;
            if is_new {
                *stage = Stage::Serving;
            }
            is_new
        });
    }

    /// Says that no more requests are taken.
    pub fn enter_stopping(&self) {
        self.inner.stage.send_replace(Stage::Stopping);
    }

    /// Waits until a majority of every partition is connected.
    pub async fn until_connected(&self) {
        self.inner.seen.mesh.until(|peers| self.lack(peers).is_none()).await;
    }

    /// What `/health` answers. It tells strangers nothing about files, names or addresses.
    pub async fn health_report(&self) -> HealthReport {
        let survey = self.survey().await;
        let (known, now) = (self.layouts(), self.survey_time());
        let is_away = health::is_storage_away(&known.peer.knowledge, |key| self.is_connected(key));
        let HealthStatus { state, reason } = health_status(self.readiness());
        HealthReport {
            serving: state == HealthState::Well,
            // The report is public, so it does not identify the node.
            reason: reason.replace(&self.inner.seen.name.to_string(), "ID"),
            redundancy: health::redundancy(survey.as_deref(), now, known.newest(), is_away),
        }
    }

    /// Whether the node can serve.
    pub fn health(&self) -> Health {
        if let Err(error) = self.inner.seen.rows.check() {
            tracing::debug!(%error, "unwell");
            return Health::Unwell("the row store of this node is closed; see its log for the cause\n".to_owned());
        }
        let standing = &self.inner.seen.standing;
        if let Some(cause) = standing.refusal_cause() {
            return Health::Unwell(format!("{}\n", cause.summary()));
        }
        if let Some(fenced) = self.layouts().fenced() {
            return Health::Unwell(format!("{fenced}\n"));
        }
        let lack = self
            .lack(&self.inner.seen.mesh.status())
            .or_else(|| standing.clock_differs_us().map(wrong_clock));
        let stage = *self.inner.stage.borrow();
        match (stage, lack) {
            (Stage::Starting, None) => Health::Unwell("starting\n".to_owned()),
            (Stage::Starting, Some(reason)) => Health::Unwell(format!("starting: {reason}\n")),
            (Stage::Stopping, _) => Health::Unwell("stopping\n".to_owned()),
            (Stage::Serving, Some(reason)) => Health::Unwell(format!("{reason}\n")),
            (Stage::Serving, None) => Health::Well("ok\n".to_owned()),
        }
    }

    /// What uploads hold that nobody finished.
    pub fn uploads(&self) -> Option<UploadsStatus> {
        uploads::status(self.store(), self.now_ms())
    }

    /// What waits for webhooks on this node.
    pub fn webhooks(&self) -> Vec<WebhookStatus> {
        self.store().events().map_or_else(Vec::new, |events| events.status())
    }

    /// Why the peers do not let it serve. The log has it already.
    fn refusal(&self) -> Option<String> {
        self.inner.seen.standing.refused().map(|why| why.to_string())
    }

    /// What an operator should look at.
    pub async fn warnings(&self) -> Vec<String> {
        let seen = &self.inner.seen;
        let double = seen.membership.double();
        let mut warnings: Vec<String> = double
            .map(|other| doubled(&other, &seen.membership.mine()))
            .into_iter()
            .collect();
        let trust = seen.coordinator.replica.dates().trust;
        warnings.extend(super::clock::warning(trust, seen.env.clock.wall_us()));
        warnings.extend(corrupt_rows(&seen.coordinator.replica.repairs().corrupt.get()));
        warnings.extend(
            trellis_cluster::older_nodes(&seen.coordinator)
                .iter()
                .filter_map(rejected_node),
        );
        let recovery = seen.coordinator.replica.repairs().recovery.report();
        warnings.extend(recovery.map(|report| report.to_string()));
        warnings.extend(paused_lifecycles(&seen.store.paused_lifecycles()));
        warnings.extend(missing_objects(seen.coordinator.recovery.losses()));
        let (mounted, data) = (self.inner.mounted, seen.data_folder.clone());
        let look = move || [mounted.warning(&data), descriptors::warning()];
        warnings.extend(tokio::task::spawn_blocking(look).await.into_iter().flatten().flatten());
        warnings
    }

    /// Waits, by the clock of the node.
    pub(super) async fn pause(&self, pause: Duration) {
        self.inner.seen.env.clock.sleep(pause).await;
    }

    /// Since the start.
    pub(crate) fn uptime(&self) -> Duration {
        let now = self.inner.seen.env.clock.monotonic();
        now.saturating_sub(self.inner.started)
    }

    /// So many random bytes, in hexadecimal digits.
    pub(crate) fn random_hex<const N: usize>(&self) -> String {
        let mut random = [0; N];
        self.inner.seen.env.random.fill(&mut random);
        hex(&random)
    }

    /// Milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        self.inner.seen.env.clock.wall_us() / 1000
    }

    /// How redundant everything was a moment ago; nothing if that is not known.
    pub(crate) async fn survey(&self) -> Option<Arc<Survey>> {
        self.survey_within(survey::QUICK).await
    }

    /// What this node knows about its own copies.
    pub fn evidence(&self) -> Evidence {
        let (coordinator, env) = (self.coordinator(), &self.inner.seen.env);
        coordinator.replica.repairs().evidence(env, &self.layouts())
    }

    /// Waits at most this long for a survey. Load balancers and monitoring poll every node, and a survey queries all nodes, so
    /// a large cluster reuses it for longer.
    async fn survey_within(&self, wait: Duration) -> Option<Arc<Survey>> {
        let surveys = &self.inner.surveys;
        match surveys.fresh(self.survey_time(), self.layouts().newest()) {
            Some(survey) => Some(survey),
            None => surveys.newest(self.coordinator(), wait).await,
        }
    }

    /// The time at which the age of a survey is evaluated: the present, less the extra age that the size of the
    /// cluster allows.
    fn survey_time(&self) -> Duration {
        let extra = survey::FRESH * (fanout::rotation_rounds(self.layouts().peer_count()) - 1);
        self.inner.seen.env.clock.monotonic().saturating_sub(extra)
    }

    /// What cannot move to another layout now.
    pub fn stuck(&self) -> Option<Stuck> {
        let known = self.layouts();
        let lack = self.out_of_reach(&known, &self.up(&self.inner.seen.mesh.status()))?;
        let away = lack.missing.iter().filter_map(|node| member(&known, *node));
        Some(Stuck {
            partitions: lack.partitions as u64,
            of: known
                .peer
                .knowledge
                .newest()
                .map_or(0, |newest| newest.assignment.len() as u64),
            away: away.map(NodeName::of).collect(),
        })
    }

    /// This node, and those that are connected to it.
    fn up(&self, peers: &[PeerStatus]) -> BTreeSet<PeerId> {
        let up = peers.iter().filter(|peer| peer.is_connected()).map(|peer| peer.peer);
        up.chain([self.inner.seen.name.key]).collect()
    }

    fn out_of_reach(&self, known: &Arc<Known>, up: &BTreeSet<PeerId>) -> Option<MissingCopies> {
        let is_up = |node| member(known, node).is_some_and(|member| up.contains(&PeerId(member.key)));
        self.quorums(known).lack(is_up)
    }

    /// Which partitions are out of reach, in words.
    fn lack(&self, peers: &[PeerStatus]) -> Option<String> {
        let (known, up) = (self.layouts(), self.up(peers));
        let (knowledge, lack) = (&known.peer.knowledge, self.out_of_reach(&known, &up)?);
        let advice = match up.len() {
            1 if peers.iter().any(PeerStatus::disagrees) => {
                "; other nodes respond, but are incompatible with this node: `trellis status` shows why".to_owned()
            }
            1 => format!(
                "; no known node responds. If all of them have moved or were replaced, run `trellis node connect \
                 {}@HOST:PORT` on one of them, with this node's address",
                self.inner.seen.name
            ),
            _ => String::new(),
        };
        Some(format!(
            "too few replicas are reachable: {} of {} partitions have no quorum (unreachable nodes: {}){advice}",
            lack.partitions,
            knowledge.newest().map_or(0, |newest| newest.assignment.len()),
            lack.missing.len()
        ))
    }

    /// They are found out again when what is known of layouts changes.
    fn quorums(&self, known: &Arc<Known>) -> Arc<Quorums> {
        let mut kept = self.inner.quorums.lock().unwrap_or_else(PoisonError::into_inner);
        match &*kept {
            Some((of, quorums)) if Arc::ptr_eq(of, known) => quorums.clone(),
            Some(_) | None => {
                let quorums = Arc::new(Quorums::of(&known.peer.knowledge));
                *kept = Some((known.clone(), quorums.clone()));
                quorums
            }
        }
    }

    /// All nodes of the newest layout, and all others that are known.
    pub fn nodes(&self) -> Vec<NodeStatus> {
        let seen = &self.inner.seen;
        nodes(
            &self.layouts().peer.knowledge,
            &seen.membership.known(),
            &seen.membership.mine(),
            &seen.mesh.status(),
        )
    }

    /// What is known of layouts now.
    pub fn layouts(&self) -> Arc<Known> {
        self.coordinator().layouts().now()
    }

    /// Whether requests get through to a node, this one included.
    pub fn is_connected(&self, key: PeerId) -> bool {
        let seen = &self.inner.seen;
        key == seen.name.key || seen.mesh.is_connected(key)
    }
}

fn wrong_clock(ahead_us: i64) -> String {
    let (ms, way) = (
        ahead_us.unsigned_abs() / 1000,
        if ahead_us > 0 { "behind" } else { "ahead of" },
    );
    format!(
        "the clock of this node is {way} most other nodes' by {ms} ms or more: it coordinates no writes until the \
         clock is corrected (`timedatectl` shows whether it is synchronised)"
    )
}

/// The newest layout that names a node tells who it is.
fn member(known: &Known, node: NodeId) -> Option<&Member> {
    let mut layouts = known.peer.knowledge.newest_first();
    layouts.find_map(|layout| layout.member(node))
}

fn health_status(health: Health) -> HealthStatus {
    let (state, reason) = match health {
        Health::Well(reason) => (HealthState::Well, reason),
        Health::Unwell(reason) => (HealthState::Unwell, reason),
    };
    let reason = reason.trim_end().to_owned();
    HealthStatus { state, reason }
}
