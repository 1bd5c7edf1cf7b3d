//! Assembles the [`Status`] of a node, and collects the facts for its evaluation.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join3, join5};
use trellis_cluster::folder::NodeName;
use trellis_cluster::transition::adoption::are_irreplaceable;
use trellis_cluster::{self as cluster, Coordinator, LayoutSnapshot, Reason, Redundancy};
use trellis_config::partitions;
use trellis_env::{CollectTree, boxed};
use trellis_identity::OpenRole;
use trellis_s3api::front::{Health, WallTime};
use trellis_s3api::object::hex;
use trellis_spec::layout::{Knowledge, Layout};
use trellis_spec::quorum::NodeId;
use trellis_storage::Inodes;

use super::health_status;
use super::serving::missing_system_replicas;
use crate::api::operations::backups::{self, BackupReport};
use crate::context::{AdminContext, member, unavailable_among};
use crate::layout::{avoidable_zone_risk, too_few_replicas};
use crate::status::health::Quorums;
use crate::status::local::exclusion::Exclusion;
use crate::status::peers::links::node_id;
use crate::status::peers::mismatch::find_mismatch;
use crate::status::peers::votes::Votes;
use crate::status::redundancy::completeness::Completeness;
use crate::status::redundancy::copies;
use crate::status::redundancy::shares::ShareSurvey;
use crate::status::redundancy::survey::{self, Survey};
use crate::status::redundancy::transition::{Transition, transition};
use crate::status::redundancy::writes::write_outage;
use crate::status::verdict::next_step::Diagnosis;
use crate::status::verdict::problem::{Problem, ProblemCode, ProblemKind};
use crate::status::verdict::protection::{self, Protection};
use crate::status::verdict::{Assessment, Facts, disks, webhooks};
use crate::status::{LayoutStatus, NodeDisks, NodeStatus, RetainedBlocks, Status, StorageStatus, quotas, storage};

/// The number of objects with lost blocks that a status lists.
const LOST_OBJECTS_SHOWN: usize = 5;
/// How long a status waits for records in the cluster, after which it uses those that it last read.
const RECORDS_TIMEOUT: Duration = Duration::from_secs(2);

/// A status without the fields that `response.rs` adds, and the results of the same survey from which they follow.
pub(crate) struct Assembled {
    pub status: Status,
    pub votes: Votes,
    pub completeness: Completeness,
}

impl AdminContext {
    /// The current status, for which all nodes are queried.
    #[boxed]
    pub(crate) async fn full_status(&self) -> Assembled {
        let coordinator = self.coordinator();
        let survey = Survey::run(coordinator, cluster::assess_redundancy(coordinator));
        let buckets = async {
            // The moves are unknown if the buckets cannot be listed, and the status must then not wait a second time.
            let moves = self.store().sharding.all_moves().await?;
            let quotas = coordinator.env.timeout(RECORDS_TIMEOUT, Box::pin(quotas::warnings(self.store()))).await;
            Some((moves, quotas.ok().flatten()))
        };
        let (survey, storage, buckets) = join3(survey, self.storage(), buckets).await;
        let (moves, quotas) = buckets.unzip();
        let mut assembled = self.assemble(Some(Arc::new(survey)), storage).await;
        let status = &mut assembled.status;
        status.moves = moves;
        status.quotas = quotas.flatten();
        let older_peers = self.inner.components.mesh.older_peers().into_iter();
        status.older_nodes = older_peers.map(|peer| format!("node {peer:.16} runs an older version")).collect();
        if status.copies.lacks.iter().any(|missing| missing.why == Reason::Lost) {
            status.lost = Some(cluster::lost_objects(coordinator, LOST_OBJECTS_SHOWN).await);
        }
        if let Some(shares) = status.shares.as_mut().filter(|shares| shares.code.is_some())
            && let Ok(Some((count, bytes))) = coordinator.env.timeout(RECORDS_TIMEOUT, self.coded_usage()).await
        {
            shares.describe_buckets(count, bytes);
        }
        assembled
    }

    /// The number of coded buckets, and the size of their objects if it is known.
    #[boxed]
    async fn coded_usage(&self) -> Option<(usize, Option<u64>)> {
        let buckets = self.store().buckets.coded_buckets().await.ok()?;
        let usage = self.store().buckets.usage(&buckets).await;
        let sizes = buckets.iter().map(|bucket| Some(usage.get(&bucket.id)?.bytes));
        Some((buckets.len(), sizes.sum()))
    }

    /// The status for frequent callers. It reuses the cached replica reports of all nodes. It omits lost objects, nodes
    /// that run an older version, quotas, and transfers of key ranges between shards.
    pub(crate) async fn recent_status(&self) -> Assembled {
        let (survey, storage) = join(self.survey_within(survey::STATUS_WAIT), self.storage()).await;
        self.assemble(survey, storage).await
    }

    /// The problems of the status for frequent callers. This needs no quorum, and scans no directory.
    #[boxed]
    pub async fn evaluate(&self) -> Assessment {
        let storage = self.inner.storage.without_sizes(&self.inner.components);
        let (survey, storage) = join(self.survey_within(survey::STATUS_WAIT), storage).await;
        self.assemble(survey, storage).await.status.overall
    }

    /// The failures that the cluster survives, for a status that was just assembled.
    pub(crate) fn protection(&self, assembled: &Assembled) -> Protection {
        let has_no_backup = self.inner.backups.lock().as_ref().is_some_and(Vec::is_empty);
        let links = self.relayed_links();
        let Assembled { status, votes, completeness } = assembled;
        let knowledge = &self.layouts().peer.knowledge;
        Protection::of(knowledge, status, votes, completeness, &links, has_no_backup)
    }

    /// The inodes of this node's directories.
    pub(crate) async fn inodes(&self) -> Vec<(String, Inodes)> {
        self.inner.storage.inodes(&self.inner.components).await
    }

    /// The problems with this node's certificates. The task that watches their files logs them.
    fn certificate_problems(&self) -> Vec<Problem> {
        let Some(certificates) = self.certificates() else {
            return Vec::new();
        };
        let warnings = certificates.warnings(WallTime::from_seconds((self.now_ms() / 1000).cast_signed()));
        let invalid = warnings.into_iter().map(|summary| {
            let action = "install a valid certificate; the node reloads the files automatically";
            Problem::new(ProblemCode::CertificateInvalid, summary, action)
        });
        let unreadable = certificates.reload_failure().map(|error| {
            let summary = format!("cannot reload the certificates: {error}");
            let action = "the previous ones remain in use, but a restart would fail, so correct the files";
            Problem::new(ProblemCode::CertificateUnreadable, summary, action)
        });
        invalid.chain(unreadable).collect()
    }

    /// The problems with backups. If their records cannot be read, the previous ones apply, so that an outage does not
    /// appear to resolve a problem.
    async fn backup_problems(&self, has_quorum: bool) -> Vec<Problem> {
        let env = &self.inner.components.env;
        if has_quorum && let Ok(Ok(backups)) = env.timeout(RECORDS_TIMEOUT, Box::pin(backups::list(self))).await {
            *self.inner.backups.lock() = Some(backups);
        }
        let nodes = self.nodes();
        let backups = self.inner.backups.lock();
        let problem = |backup: &BackupReport| protection::backup_problem(backup, &nodes, self.now_ms());
        backups.iter().flatten().filter_map(problem).collect()
    }

    /// The roles that admit more users than they are meant for. If they cannot be read, the previous ones apply.
    async fn role_problems(&self, has_quorum: bool) -> Vec<Problem> {
        let env = &self.inner.components.env;
        if has_quorum && let Ok(Ok(roles)) = env.timeout(RECORDS_TIMEOUT, Box::pin(self.identity().open_roles())).await
        {
            *self.inner.open_roles.lock() = roles;
        }
        let roles = self.inner.open_roles.lock();
        let problem = |open: &OpenRole| {
            Problem::new(ProblemCode::RoleOpen, open.summary(), open.action()).about(open.role.clone())
        };
        roles.iter().map(problem).collect()
    }

    /// The protection that another layout would add. It is determined once for each layout.
    async fn layout_problems(&self, has_quorum: bool) -> Vec<Problem> {
        let snapshot = self.layouts();
        let (version, previous) = self.inner.layout_problems.lock().clone();
        if version == snapshot.newest() || !has_quorum {
            return previous;
        }
        let Ok(replicas) = Box::pin(too_few_replicas(self)).await else {
            return previous;
        };
        let zones = snapshot.newest_layout().and_then(avoidable_zone_risk);
        let mut problems = Vec::new();
        for (code, advice) in [(ProblemCode::TooFewReplicas, replicas), (ProblemCode::ZoneRisk, zones)] {
            problems.extend(advice.map(|advice| Problem::new(code, advice.summary, advice.next_step)));
        }
        *self.inner.layout_problems.lock() = (snapshot.newest(), problems.clone());
        problems
    }

    /// The problems that do not follow from a survey.
    async fn other_problems(&self, has_quorum: bool, needs_adoption: bool) -> Vec<Problem> {
        let (mut problems, rotation, layout, backups, roles) = join5(
            self.logged_problems(),
            self.rotation_problems(),
            self.layout_problems(has_quorum),
            self.backup_problems(has_quorum),
            self.role_problems(has_quorum),
        )
        .await;
        // Its advice to replace the node is wrong if an adoption is needed.
        let cause = self.inner.components.standing.refusal_cause();
        problems.extend(cause.filter(|_| !needs_adoption).map(|cause| {
            let summary = "the other nodes reject this node's data directory";
            Problem::new(ProblemCode::DirectoryRejected, summary, Exclusion::of_rejection(cause).action)
        }));
        problems.extend([self.certificate_problems(), rotation, layout, backups, roles].concat());
        problems.extend(crate::notify::failures(self).into_iter().map(|(name, summary)| {
            let action =
                format!("check the service and the nodes' internet access, then run `trellis notify test {name}`");
            Problem::new(ProblemCode::NotificationFailing, summary, action).about(name)
        }));
        for problem in problems.iter_mut().filter(|problem| problem.code.is_local()) {
            problem.node = Some(self.name().to_string());
        }
        problems
    }

    async fn storage(&self) -> StorageStatus {
        self.inner.storage.status(&self.inner.components).await
    }

    #[boxed]
    async fn assemble(&self, survey: Option<Arc<Survey>>, storage: StorageStatus) -> Assembled {
        let components = &self.inner.components;
        let snapshot = self.layouts();
        let nodes = self.nodes();
        let votes = self.votes(survey.as_deref());
        let survey = &survey.unwrap_or_default();
        let redundancy = &survey.redundancy;
        let mut status = Status {
            id: components.name.to_string(),
            data_dir: components.data_dir.display().to_string(),
            uptime_seconds: self.uptime().as_secs(),
            health: health_status(self.health_with(&votes)),
            odd: find_mismatch(&nodes, components.standing.clock_differs_us().is_some()),
            storage,
            uploads: self.uploads(),
            webhooks: self.webhooks(),
            console: components.console.clone(),
            ..surveyed_status(self.coordinator(), &snapshot, redundancy, nodes)
        };
        status.layout.transition = transition(self, &snapshot);
        let mut facts = Facts {
            exclusion: self.exclusion(),
            missing_quorums: self.summarise_unavailable(&votes),
            lost_relays: self.lost_relays(&status.nodes),
            revoked: self.revoked_among(&status.nodes),
            ..surveyed_facts(&status, &snapshot, &self.quorums(&snapshot), survey, &votes)
        };
        // A copy that has a rival, or reaches no peer, knows nothing about the state of the cluster.
        facts.needs_adoption &= !components.standing.is_duplicate() && votes.connected.len() > 1;
        let has_quorum = missing_system_replicas(&snapshot, &votes.writers).is_empty()
            && votes.readers.contains(&components.name.key);
        let others = self.other_problems(has_quorum, facts.needs_adoption).await;
        facts.problems.extend(others.into_iter().map(Diagnosis::from));
        let unsurveyed = Box::pin(self.unsurveyed_webhook_problems(&status, survey)).await;
        facts.problems.extend(unsurveyed.into_iter().map(Diagnosis::from));
        status.overall = Assessment::evaluate(&status, facts);
        let warnings = status.overall.problems.iter().filter(|problem| problem.kind == ProblemKind::Warning);
        status.warnings = warnings.map(Problem::message).collect();
        let shares = ShareSurvey { snapshot: &snapshot, redundancy, nodes: &status.nodes, readers: &votes.readers };
        status.shares = shares.status();
        Assembled { completeness: Completeness::of(redundancy), status, votes }
    }
}

/// The part of a status that follows from a survey. The other fields are those of a process without problems.
pub(super) fn surveyed_status(
    coordinator: &Coordinator,
    snapshot: &LayoutSnapshot,
    redundancy: &Redundancy,
    nodes: Vec<NodeStatus>,
) -> Status {
    let now_ms = coordinator.env.clock.wall_us() / 1000;
    let (copies, mut disks, work) = copies::status(coordinator, redundancy.clone(), now_ms);
    disks.sort_by_key(|disks: &NodeDisks| nodes.iter().position(|node| node.id == disks.id));
    Status {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        id: String::new(),
        data_dir: String::new(),
        uptime_seconds: 0,
        health: health_status(Health::Well(String::new())),
        layout: layout_status(&snapshot.peer.knowledge),
        odd: None,
        retained: retained_blocks(coordinator, snapshot, redundancy, &nodes),
        nodes,
        copies,
        storage: storage::UNMEASURED,
        disks,
        work,
        moves: None,
        warnings: Vec::new(),
        uploads: None,
        quotas: None,
        webhooks: Vec::new(),
        older_nodes: Vec::new(),
        lost: None,
        console: None,
        overall: Assessment::default(),
        links: Vec::new(),
        background_limit_bytes_per_s: None,
        serving: true,
        healing: None,
        protection: None,
        relayed_links: Vec::new(),
        shares: None,
        former_owners: Vec::new(),
        joining: Vec::new(),
        staged_on: Default::default(),
        backups: Vec::new(),
    }
}

fn retained_blocks(
    coordinator: &Coordinator,
    snapshot: &LayoutSnapshot,
    redundancy: &Redundancy,
    nodes: &[NodeStatus],
) -> Vec<RetainedBlocks> {
    let retained_on = |node: &NodeStatus| {
        let id = node_id(node)?;
        // The survey omits this node if it has been removed from the layout.
        let (bytes, partitions) = if id == coordinator.me() {
            let replica = &coordinator.replica;
            (cluster::retained_bytes(replica), cluster::retained_partitions(replica))
        } else {
            let condition = redundancy.conditions.get(&id)?.condition()?;
            (condition.retained_bytes, condition.retained_partitions.clone())
        };
        // The partitions of blocks follow those of rows, but a layout gives both the same number.
        let first = snapshot.newest_layout()?.block_partitions().next()?;
        let numbers = partitions.iter().map(|partition| partition.0.saturating_sub(first.0));
        (bytes.is_some() || !partitions.is_empty()).then(|| RetainedBlocks {
            id: node.id.clone(),
            bytes: bytes.unwrap_or(0),
            partitions: numbers.collect(),
        })
    };
    nodes.iter().filter_map(retained_on).collect()
}

/// The facts that follow from a survey.
pub(super) fn surveyed_facts(
    status: &Status,
    snapshot: &LayoutSnapshot,
    quorums: &Quorums,
    survey: &Survey,
    votes: &Votes,
) -> Facts {
    let redundancy = &survey.redundancy;
    let name = |node| member(snapshot, node).map(NodeName::of);
    let mut problems = Vec::from_iter(votes.problems(&status.nodes).into_iter().map(Diagnosis::from));
    let shares = ShareSurvey { snapshot, redundancy, nodes: &status.nodes, readers: &votes.readers };
    problems.extend(shares.stalls());
    let witness = snapshot.newest_layout().and_then(Layout::witness);
    for node in &status.nodes {
        if let Some(condition) = node_id(node).and_then(|id| redundancy.conditions.get(&id)?.condition()) {
            let space = disks::space(status, node, condition);
            let webhooks = webhooks::problems(status, &node.id, &condition.webhook_faults);
            problems.extend(space.into_iter().chain(webhooks).map(Diagnosis::from));
        }
    }
    let unusable: BTreeSet<_> = (redundancy.lacks.iter())
        .filter(|missing| matches!(missing.why, Reason::OldCopy | Reason::Offline))
        .map(|missing| missing.node)
        .collect_tree();
    let offline_replicas = missing_system_replicas(snapshot, &votes.connected).into_iter();
    let ids = |nodes: BTreeSet<&NodeId>| {
        let names = nodes.into_iter().copied().filter_map(name);
        names.map(|name| name.to_string()).collect()
    };
    Facts {
        problems,
        needed_nodes: ids(survey.holders.iter().flat_map(|holders| &holders.unreachable).collect_tree()),
        needed_disks: ids(survey.holders.iter().flat_map(|holders| &holders.failing).collect_tree()),
        witness: witness.and_then(name).map(|name| name.to_string()),
        lacks_quorum: unavailable_among(quorums, snapshot, &votes.writers).is_some(),
        system_replicas: offline_replicas.filter_map(name).map(|name| name.to_string()).collect(),
        writes: write_outage(status, |can_store| {
            let accepts = |name: NodeName| votes.writers.contains(&name.key) && can_store(&name.to_string());
            Some(quorums.find_unavailable(|node| name(node).is_some_and(accepts))?.partitions)
        }),
        needs_adoption: redundancy.lacks.iter().any(|missing| missing.why == Reason::OldCopy)
            && are_irreplaceable(&snapshot.peer.knowledge, &unusable),
        ..Facts::default()
    }
}

fn layout_status(knowledge: &Knowledge) -> LayoutStatus {
    let Some(newest) = knowledge.newest() else {
        return LayoutStatus::default();
    };
    let oldest = newest.partitions().map(|partition| knowledge.view(partition).lo.0).min();
    LayoutStatus {
        version: newest.version.0,
        oldest_active: oldest.unwrap_or(newest.version.0),
        hash: hex(&newest.hash()),
        replication_factor: newest.replication_factor,
        partitions: newest.assignment.len(),
        partitions_warning: partitions::warning(newest),
        transition: Transition::default(),
    }
}
