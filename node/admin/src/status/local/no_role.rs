//! Explains why a running node stores no data, and what its operator can do about it.
//!
//! A node is *left out* if it had been offline for so long that the layout assigns it no partitions.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trellis_cluster::folder::NodeName;
use trellis_cluster::{Layouts, PeerTrust};
use trellis_env::Env;
use trellis_spec::layout::assign::Role;
use trellis_spec::layout::{Knowledge, Layout, Member, retains_permanently};
use trellis_spec::quorum::NodeId;

/// The delay between a layout change and the log message. The peer that sent the change may also be about to reject
/// this node, and further changes often follow.
const LOG_DELAY: Duration = Duration::from_secs(2);

/// The reason why a node that is not a gateway has no partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "NoRoleReason"))]
#[serde(rename_all = "kebab-case")]
pub enum NoRole {
    /// The node has never been in a layout.
    New,
    /// The node was offline when the current layout was created.
    LeftOut,
    /// The node was removed, but a layout in which it stores data is still active.
    Leaving,
    /// The node was removed, and no active layout includes it.
    Removed,
    /// The node was removed or left out, and may hold data that was lost when a layout was forced.
    Kept,
    /// The node was declared lost, and can never have a role again.
    Lost,
}

impl NoRole {
    /// The reason why the newest layout gives a node no role, or `None` if it has one.
    pub fn of(knowledge: &Knowledge, node: NodeId) -> Option<Self> {
        let is_member = |layout: &Layout| layout.member(node).is_some();
        let is_left_out = |member: &Member| matches!(member.role, Role::Absent { .. });
        if let Some(newest) = knowledge.newest()
            && newest.member(node).is_some_and(is_left_out)
        {
            let is_retained = newest.partitions().any(|partition| retains_permanently(knowledge, node, partition));
            return Some(if is_retained { NoRole::Kept } else { NoRole::LeftOut });
        }
        let newest = knowledge.newest().filter(|newest| !is_member(newest))?;
        let is_needed = |partition| {
            let mut active = knowledge.since(knowledge.view(partition).lo);
            active.any(|layout| layout.holds(node, partition))
        };
        let is_retained = |partition| retains_permanently(knowledge, node, partition);
        Some(if knowledge.lost().contains(&node) {
            NoRole::Lost
        } else if !knowledge.newest_first().any(is_member) {
            NoRole::New
        } else if newest.partitions().any(is_needed) {
            NoRole::Leaving
        } else if newest.partitions().any(is_retained) {
            NoRole::Kept
        } else {
            NoRole::Removed
        })
    }

    /// Describes the consequence for node `id` and the next step, as a phrase that follows "this node" or the node's
    /// name. `options` is appended to the suggested commands.
    pub fn advice(self, id: &str, options: &str) -> String {
        let assign = format!("trellis layout assign {id} --zone ZONE --capacity SIZE{options}");
        match self {
            NoRole::New => format!("has no role yet; to assign one, run: {assign}"),
            NoRole::LeftOut => format!(
                "was left out of the layout while it was offline, and other nodes take over its data. Once it is back \
                 and `trellis layout history{options}` shows no migration in progress, restore its role with \
                 `trellis layout apply{options}`"
            ),
            NoRole::Leaving => format!(
                "was removed from the layout, but is needed until its data has been migrated: keep it running until \
                 `trellis status{options}` shows that it has handed over all its data"
            ),
            NoRole::Removed => format!(
                "was removed from the layout and has no partitions: once `trellis status{options}` shows that it has \
                 handed over all its data, stop it and delete its directories. Keep them while any data is lost, \
                 because they may be needed to restore it. To add it again, run: {assign}"
            ),
            NoRole::Kept => {
                "is no longer in the layout, but may hold data that was lost when a layout was forced: keep its \
                 directories, and keep it running while the other nodes are missing blocks; see docs/operate/disaster-recovery.md"
                    .to_owned()
            }
            NoRole::Lost => {
                "was declared lost: stop it, and keep its directories until you have verified that no data is missing; \
                 it can rejoin only as a new node with an empty data directory"
                    .to_owned()
            }
        }
    }
}

/// Logs once that this node was removed or left out, and the next step. Being declared lost is logged elsewhere.
pub async fn log_removal(env: Env, peer_trust: Arc<PeerTrust>, layouts: Arc<Layouts>, own_name: NodeName) {
    let mut changes = layouts.changes();
    let mut logged = None;
    loop {
        env.clock.sleep(LOG_DELAY).await;
        // If the peers reject this node, for example because its data directory is an outdated copy, it has already
        // logged other advice. It must not be given a role again.
        let no_role =
            NoRole::of(&layouts.now().peer.knowledge, own_name.id()).filter(|_| peer_trust.refusal_message().is_none());
        if let Some(reason @ (NoRole::LeftOut | NoRole::Leaving | NoRole::Removed | NoRole::Kept)) =
            no_role.filter(|_| no_role != logged)
        {
            tracing::warn!("this node {}", reason.advice(&own_name.to_string(), ""));
        }
        logged = no_role;
        changes.changed().await;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use trellis_spec::layout::{Forced, Member, Partition, View, initial, successor};

    use super::*;

    fn member(id: u8) -> Member {
        Member::storage([id; 32], [id; 16], format!("zone-{id}"), 1 << 40)
    }

    #[test]
    fn new_leaving_and_removed_nodes_are_distinguished() {
        let [one, two, three, new_node] = [1, 2, 3, 4].map(member);
        let first = initial(vec![one.clone(), two, three], 2, 8).unwrap();
        let mut requirements = first.requirements();
        requirements.members.retain(|member| member.id != one.id);
        let second = successor(&first, requirements, BTreeMap::new()).unwrap();
        let mut knowledge = Knowledge::of(first.clone());
        assert_eq!(NoRole::of(&knowledge, one.id), None);
        assert_eq!(NoRole::of(&knowledge, new_node.id), Some(NoRole::New));

        let lo = second.version;
        let hi = second.version;
        knowledge.learn(second).unwrap();
        assert_eq!(NoRole::of(&knowledge, one.id), Some(NoRole::Leaving));
        for partition in first.partitions() {
            knowledge.adopt_view(partition, View { lo, hi });
        }
        assert_eq!(NoRole::of(&knowledge, one.id), Some(NoRole::Removed));
        assert_eq!(NoRole::of(&knowledge, new_node.id), Some(NoRole::New));
    }

    #[test]
    fn removed_node_is_kept_if_a_forced_layout_may_have_lost_its_data() {
        let first = initial([1, 2, 3].map(member).to_vec(), 2, 8).unwrap();
        let removed = member(1).id;
        let mut requirements = first.requirements();
        requirements.members.retain(|member| member.id != removed);
        let second = successor(&first, requirements, BTreeMap::new()).unwrap();
        let third = successor(&second, second.requirements(), BTreeMap::new()).unwrap();
        let lo = third.version;
        let hi = third.version;
        let role_after_quorum_loss = |affected: Partition| {
            let forced = Forced { doubtful: BTreeSet::from([affected]), ..Forced::default() };
            let forced = Layout { forced: Some(forced), ..third.clone() };
            let mut knowledge = Knowledge::of(first.clone());
            for layout in [second.clone(), forced] {
                knowledge.learn(layout).unwrap();
            }
            for partition in first.partitions() {
                knowledge.adopt_view(partition, View { lo, hi });
            }
            NoRole::of(&knowledge, removed)
        };
        let find_partition = |is_assigned: bool| {
            let is_match = |partition: &Partition| first.holds(removed, *partition) == is_assigned;
            first.partitions().find(is_match).unwrap()
        };
        assert_eq!(role_after_quorum_loss(find_partition(false)), Some(NoRole::Removed));
        assert_eq!(role_after_quorum_loss(find_partition(true)), Some(NoRole::Kept));
    }
}
