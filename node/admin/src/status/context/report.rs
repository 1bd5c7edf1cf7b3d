//! Assembles the [`Status`] of a node.

use std::collections::BTreeSet;

use futures_util::future::{join, join3};
use trellis_cluster::folder::NodeName;
use trellis_cluster::transition::adoption::are_irreplaceable;
use trellis_cluster::{self as cluster, Reason, Redundancy};
use trellis_config::partitions;
use trellis_env::boxed;
use trellis_s3api::front::WallTime;
use trellis_s3api::object::hex;
use trellis_spec::layout::Knowledge;
use trellis_storage::Inodes;

use super::{AdminContext, health_status, member};
use crate::status::peers::mismatch::find_mismatch;
use crate::status::redundancy::transition::{Transition, transition};
use crate::status::redundancy::writes::write_outage;
use crate::status::redundancy::{copies, survey};
use crate::status::verdict::{Assessment, Outage};
use crate::status::{LayoutStatus, LegacyVerdict, NodeDisks, Status, StorageStatus};

/// The number of objects with lost blocks that a status lists.
const LOST_OBJECTS_SHOWN: usize = 5;

impl AdminContext {
    /// The current status, for which all nodes are queried.
    #[boxed]
    pub async fn status(&self) -> Status {
        let coordinator = self.coordinator();
        let (redundancy, moves) = (cluster::assess_redundancy(coordinator), self.store().all_shard_moves());
        let (redundancy, storage, moves) = join3(redundancy, self.storage(), moves).await;
        let mut status = self.assemble(redundancy, storage).await;
        status.moves = moves;
        let older_nodes = cluster::older_nodes(coordinator);
        status.older_nodes = older_nodes.iter().map(ToString::to_string).collect();
        if status.copies.lacks.iter().any(|missing| missing.why == Reason::Lost) {
            status.lost = Some(cluster::lost_objects(coordinator, LOST_OBJECTS_SHOWN).await);
        }
        status
    }

    /// The status for frequent callers. It reuses the cached replica reports of all nodes. It omits lost objects, nodes
    /// that run an older version, and transfers of key ranges between shards.
    pub(crate) async fn recent_status(&self) -> Status {
        let (survey, storage) = join(self.survey_within(survey::STATUS_WAIT), self.storage()).await;
        let redundancy = survey.map(|survey| survey.redundancy.clone());
        self.assemble(redundancy.unwrap_or_default(), storage).await
    }

    /// The inodes of this node's directories.
    pub(crate) async fn inodes(&self) -> Vec<(String, Inodes)> {
        self.inner.storage.inodes(&self.inner.components).await
    }

    /// The problems with this node's certificates. The task that watches their files logs them.
    fn certificate_warnings(&self) -> Vec<String> {
        let Some(certificates) = self.certificates() else {
            return Vec::new();
        };
        let mut warnings = certificates.warnings(WallTime::from_seconds((self.now_ms() / 1000).cast_signed()));
        warnings.extend(certificates.reload_failure().map(|error| {
            format!(
                "cannot reload the certificates: {error}. The previous ones remain in use, but a restart would fail"
            )
        }));
        warnings
    }

    async fn storage(&self) -> StorageStatus {
        self.inner.storage.status(&self.inner.components).await
    }

    async fn assemble(&self, redundancy: Redundancy, storage: StorageStatus) -> Status {
        let components = &self.inner.components;
        let (replication, mut disks, work) = copies::status(self, redundancy, self.now_ms());
        let (snapshot, nodes) = (self.layouts(), self.nodes());
        let rank = |disks: &NodeDisks| nodes.iter().position(|node| node.id == disks.id);
        disks.sort_by_key(rank);
        let unusable: BTreeSet<_> = (replication.lacks.iter())
            .filter(|missing| matches!(missing.exact_reason(), Reason::OldCopy | Reason::Away))
            .filter_map(|missing| Some(missing.id.parse::<NodeName>().ok()?.id()))
            .collect();
        // A copy that has a rival, or reaches no peer, knows nothing about the state of the cluster.
        let needs_adoption = replication.lacks.iter().any(|missing| missing.why == Reason::OldCopy)
            && !components.standing.is_duplicate()
            && components.mesh.status().iter().any(|peer| peer.is_connected())
            && are_irreplaceable(&snapshot.peer.knowledge, &unusable);
        let mut warnings: Vec<String> = self
            .rejection_reason()
            // It would advise a replacement.
            .filter(|_| !needs_adoption)
            .into_iter()
            .chain(self.warnings().await)
            .collect();
        warnings.extend(self.certificate_warnings());
        warnings.extend(self.rotation_warnings().await);
        let mut status = Status {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            id: components.name.to_string(),
            data_folder: components.data_folder.display().to_string(),
            uptime_seconds: self.uptime().as_secs(),
            health: health_status(self.health()),
            layout: LayoutStatus {
                transition: transition(self, &snapshot),
                ..layout_status(&snapshot.peer.knowledge)
            },
            odd: find_mismatch(&nodes, components.standing.clock_differs_us().is_some()),
            nodes,
            copies: replication,
            storage,
            disks,
            work,
            moves: None,
            warnings,
            uploads: self.uploads(),
            webhooks: self.webhooks(),
            older_nodes: Vec::new(),
            lost: None,
            console: components.console.clone(),
            overall: Assessment::default(),
            verdict: LegacyVerdict::default(),
        };
        let outage = Outage {
            needs_adoption,
            system_replicas: self.system_outage(),
            writes: write_outage(&status, |can_write| {
                let name = |node| member(&snapshot, node).map(|member| NodeName::of(member).to_string());
                let accepts = |node| name(node).is_some_and(|id| can_write(&id));
                let blocked = self.quorums(&snapshot).find_unavailable(accepts)?;
                Some(blocked.partitions)
            }),
        };
        status.overall = Assessment::during(&status, outage);
        status.verdict = status.overall.state.into();
        status
    }
}

fn layout_status(knowledge: &Knowledge) -> LayoutStatus {
    let Some(newest) = knowledge.newest() else {
        return LayoutStatus::default();
    };
    let oldest = newest
        .partitions()
        .map(|partition| knowledge.view(partition).lo.0)
        .min();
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
