//! Staged layout changes: those that an operator has requested but not yet applied. They are stored in a file on this
//! node only.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};
use trellis_cluster::folder::NodeName;
use trellis_config::Redundancy;
use trellis_env::secret_file::{self, SecretFileError};
use trellis_env::{CollectTree, blocking};
use trellis_spec::layout::{Knowledge, Layout, LayoutRequirements, Member};
use trellis_spec::quorum::NodeId;

use super::factor;
use super::messages::{join_short_ids, short_id};
use super::report::{Change, NewRole, OfflinePolicy, StagedReport};
use super::shares::{ChangeRequest, ShareChanges};
use crate::status::redundancy::transition::Role;

const NAME_MAX_BYTES: usize = 64;
const TAGS_MAX: usize = 16;

/// Layout changes that were requested but not yet applied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Staged {
    /// The change for each affected node.
    pub nodes: BTreeMap<NodeName, StagedNode>,
    /// The new replication factor.
    pub replication_factor: Option<u8>,
    /// The new number of zones that the replicas of each partition span.
    pub zone_redundancy: Option<Redundancy>,
    /// How to treat nodes that have been offline for a long time. If `None`, their data is assigned to other nodes.
    #[serde(rename = "away")]
    pub offline: Option<OfflinePolicy>,
    /// The changes of the erasure code and of the witness.
    #[serde(skip_serializing_if = "ShareChanges::is_empty")]
    pub shares: ShareChanges,
}

/// The staged change for one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "change")]
pub enum StagedNode {
    /// The node is assigned a role.
    Assign {
        /// The zone of the node.
        zone: String,
        /// The new role.
        role: Role,
        /// Free-form labels.
        tags: Vec<String>,
    },
    /// The node is removed from the layout.
    Remove,
}

/// The reason why a change was not staged. Previously staged changes are unaffected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StagedError {
    /// No node ID starts with this prefix.
    #[error(
        "no node matches {0}. `trellis node list` shows the known nodes; to add another one, run `trellis node id` \
         on it and then `trellis node connect ID@HOST:PORT` here"
    )]
    UnknownNode(String),
    /// Several node IDs start with the prefix.
    #[error("several node IDs start with {prefix}: {}; use a longer prefix", join_short_ids(candidates))]
    Ambiguous {
        /// The prefix that was given.
        prefix: String,
        /// The matching nodes.
        candidates: Vec<NodeName>,
    },
    /// The node has the public key of a node in the layout, but a different disk ID. A node ID consists of both.
    #[error(
        "node {} has the key of node {}, which is in the layout with a different disk; create a new node with \
         `trellis node init` in a new directory, or remove the old node from the layout and retry",
        short_id(new),
        short_id(old)
    )]
    SameKey {
        /// The node in the layout.
        old: NodeName,
        /// The node that was to be assigned a role.
        new: NodeName,
    },
    /// The node has no role yet, and the change does not specify both a zone and a role.
    #[error("node {} has no role yet: specify --zone ZONE and --capacity SIZE, or --gateway", short_id(.0))]
    Incomplete(NodeName),
    /// The node to remove or replace is not in the layout.
    #[error("node {} has no role in the layout, so there is nothing to remove", short_id(.0))]
    NotAMember(NodeName),
    /// The replacement node already has a role.
    #[error(
        "node {} already has a role; to move another node's data to it, stage the removal of that node, and increase \
         this node's capacity with `trellis layout assign`",
        short_id(.0)
    )]
    HasRole(NodeName),
    /// The node was declared lost, and can never have a role again.
    #[error(
        "node {} was declared lost when a layout was forced, and can never have a role again. To reuse its machine, \
         create a new node there with `trellis node init` in a new directory, start it, and assign the role to it",
        short_id(.0)
    )]
    Lost(NodeName),
    /// A zone or tag is empty, is too long, or contains control characters.
    #[error("{0:?} is not a name of 1 to {NAME_MAX_BYTES} bytes without control characters")]
    Name(String),
    /// There are too many tags.
    #[error("a node has at most {TAGS_MAX} tags")]
    Tags,
    /// The change specifies no setting.
    #[error("specify a change: --replication-factor N, --zone-redundancy K, --erasure-code CODE, or --away keep")]
    Nothing,
}

impl Staged {
    /// Reads the staged changes from a file. A missing file means that nothing is staged.
    pub fn load(file: &Path) -> Result<Self, SecretFileError> {
        match blocking::run(|| std::fs::read_to_string(file)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Staged::default()),
            Err(error) => Err(secret_file::io_error(file)(error)),
            Ok(text) => serde_json::from_str(&text).map_err(|_| {
                secret_file::malformed(file, "staged changes of the layout; remove it, and stage them again")
            }),
        }
    }

    /// Writes the staged changes to a file.
    pub fn save(&self, file: &Path) -> Result<(), SecretFileError> {
        let text = serde_json::to_string_pretty(self).map_err(std::io::Error::from);
        secret_file::write_public(file, &text.map_err(secret_file::io_error(file))?)
    }

    /// Whether nothing is staged.
    pub fn is_empty(&self) -> bool {
        *self == Staged::default()
    }

    /// Whether the staged replication factor is a choice that has to be [recorded](factor).
    pub(super) fn needs_record(&self, knowledge: &Knowledge) -> bool {
        self.replication_factor.is_some_and(|chosen| factor::needs_record(knowledge, chosen))
    }

    /// Like [`Self::stage`], for a change of any kind.
    pub(super) fn stage_request(
        &mut self,
        newest: &Layout,
        node_names: &BTreeSet<NodeName>,
        lost: &BTreeSet<NodeId>,
        request: ChangeRequest,
    ) -> Result<(), StagedError> {
        let changes = match request {
            ChangeRequest::Replicas(change) => return self.stage(newest, node_names, lost, change),
            ChangeRequest::Shares(changes) if changes.is_empty() => return Err(StagedError::Nothing),
            ChangeRequest::Shares(changes) => changes,
        };
        let mut witnesses = BTreeMap::new();
        for (node, is_witness) in changes.witnesses {
            let name = self.find(node_names, &node)?;
            let assignment = self.current_assignment(newest, &name);
            if assignment.is_none_or(|(_, role, _)| is_witness && role == Role::Gateway) {
                return Err(StagedError::Incomplete(name));
            }
            witnesses.insert(name.to_string(), is_witness);
        }
        self.shares.witnesses.extend(witnesses);
        self.shares.allow_zone_loss |= changes.allow_zone_loss;
        if let Some(choice) = changes.erasure_code {
            self.shares.erasure_code = Some(choice);
            // A code determines the factor.
            self.replication_factor.take_if(|_| choice.0.is_some());
        }
        Ok(())
    }

    /// Stages one change. `node_names` are the nodes that it may refer to, and `lost` are those that cannot get a role.
    pub fn stage(
        &mut self,
        newest: &Layout,
        node_names: &BTreeSet<NodeName>,
        lost: &BTreeSet<NodeId>,
        change: Change,
    ) -> Result<(), StagedError> {
        let not_lost = |name: NodeName| if lost.contains(&name.id()) { Err(StagedError::Lost(name)) } else { Ok(name) };
        match change {
            Change::Assign { node, zone, role, tags } => {
                let name = self.find(node_names, &node).and_then(not_lost)?;
                let assignment = self.build_assignment(newest, name, zone, role, tags)?;
                self.nodes.insert(name, assignment);
            }
            Change::Remove { node } => {
                let name = self.find(node_names, &node)?;
                let is_member = newest.member(name.id()).is_some();
                self.shares.witnesses.remove(&name.to_string());
                match self.nodes.remove(&name) {
                    Some(StagedNode::Assign { .. }) if !is_member => {}
                    _ if is_member => drop(self.nodes.insert(name, StagedNode::Remove)),
                    Some(StagedNode::Assign { .. } | StagedNode::Remove) | None => {
                        return Err(StagedError::NotAMember(name));
                    }
                }
            }
            Change::Replace { old, new } => {
                let new = self.find(node_names, &new).and_then(not_lost)?;
                self.replace(newest, self.find(node_names, &old)?, new)?;
            }
            Change::Config { replication_factor: None, zone_redundancy: None, offline: None } => {
                return Err(StagedError::Nothing);
            }
            Change::Config { replication_factor, zone_redundancy, offline: offline_policy } => {
                self.offline = offline_policy.or(self.offline);
                self.replication_factor = replication_factor.or(self.replication_factor);
                self.zone_redundancy = zone_redundancy.or(self.zone_redundancy);
            }
        }
        Ok(())
    }

    /// Assigns the zone, role and tags of `old` to `new`, and removes `old`. The replacement of a witness is a witness.
    fn replace(&mut self, newest: &Layout, old: NodeName, new: NodeName) -> Result<(), StagedError> {
        let Some((zone, role, tags)) = self.current_assignment(newest, &old) else {
            return Err(StagedError::NotAMember(old));
        };
        let assignment = self.build_assignment(newest, new, Some(zone), Some(role), Some(tags))?;
        let is_staged = self.nodes.get(&new) == Some(&assignment) && self.nodes.get(&old) == Some(&StagedNode::Remove);
        if self.current_assignment(newest, &new).is_some() && !is_staged {
            return Err(StagedError::HasRole(new));
        }
        self.nodes.insert(new, assignment);
        if self.shares.is_witness(newest, old) {
            self.shares.witnesses.insert(new.to_string(), true);
        }
        self.shares.witnesses.remove(&old.to_string());
        match newest.member(old.id()) {
            Some(_) => _ = self.nodes.insert(old, StagedNode::Remove),
            None => _ = self.nodes.remove(&old),
        }
        Ok(())
    }

    /// The zone, role and tags of a node. A staged assignment takes precedence over the layout.
    fn current_assignment(&self, newest: &Layout, name: &NodeName) -> Option<(String, Role, Vec<String>)> {
        match self.nodes.get(name) {
            Some(StagedNode::Assign { zone, role, tags }) => Some((zone.clone(), *role, tags.clone())),
            Some(StagedNode::Remove) | None => newest
                .member(name.id())
                .map(|member| (member.zone.clone(), Role::of(member.role.absent_if(false)), member.labels())),
        }
    }

    /// Finds the known or staged node whose ID starts with `prefix`.
    pub fn find(&self, node_names: &BTreeSet<NodeName>, prefix: &str) -> Result<NodeName, StagedError> {
        let candidates = node_names.iter().chain(self.nodes.keys());
        let matches: BTreeSet<NodeName> =
            candidates.filter(|name| name.to_string().starts_with(prefix)).copied().collect_tree();
        let mut matches = matches.into_iter();
        match (matches.next(), matches.next()) {
            (Some(name), None) if !prefix.is_empty() => Ok(name),
            (None, _) => Err(StagedError::UnknownNode(prefix.to_owned())),
            (Some(first), second) => Err(StagedError::Ambiguous {
                prefix: prefix.to_owned(),
                candidates: [first].into_iter().chain(second).chain(matches).collect(),
            }),
        }
    }

    /// Builds an assignment. Each omitted field keeps its staged value, or else its value in the layout.
    fn build_assignment(
        &self,
        newest: &Layout,
        name: NodeName,
        zone: Option<String>,
        role: Option<Role>,
        tags: Option<Vec<String>>,
    ) -> Result<StagedNode, StagedError> {
        let same_key = |member: &&Member| member.key == name.key.0 && member.disk != name.disk;
        if let Some(old) = newest.members.iter().find(same_key).map(NodeName::of) {
            return Err(StagedError::SameKey { old, new: name });
        }
        let current = self.current_assignment(newest, &name);
        let (old_zone, old_role, old_tags) = match current {
            Some((zone, role, tags)) => (Some(zone), Some(role), tags),
            None => (None, None, Vec::new()),
        };
        let zone_and_role = zone.or(old_zone).zip(role.or(old_role));
        let (zone, role) = zone_and_role.ok_or(StagedError::Incomplete(name))?;
        let tags = tags.unwrap_or(old_tags);
        if tags.len() > TAGS_MAX {
            return Err(StagedError::Tags);
        }
        tags.iter().chain([&zone]).try_for_each(|text| check_name(text))?;
        Ok(StagedNode::Assign { zone, role, tags })
    }

    /// The requirements for the next layout: the newest layout with the staged changes applied.
    pub fn requirements(&self, newest: &Layout) -> LayoutRequirements {
        let is_unchanged = |member: &&Member| !self.nodes.contains_key(&NodeName::of(member));
        let mut members: Vec<Member> = newest.members.iter().filter(is_unchanged).cloned().collect();
        let assigned_members = self.nodes.iter().filter_map(|(name, node)| match node {
            StagedNode::Assign { zone, role, tags } => Some(Member {
                id: name.id(),
                key: name.key.0,
                disk: name.disk,
                zone: zone.clone(),
                role: role.in_layout(),
                tags: tags.clone(),
            }),
            StagedNode::Remove => None,
        });
        members.extend(assigned_members);
        let mut requirements = LayoutRequirements {
            members,
            replication_factor: newest.replication_factor,
            redundancy: self.zone_redundancy.map_or(newest.redundancy, |redundancy| redundancy.0),
        };
        let implied_factor = self.shares.apply(newest, &mut requirements);
        if let Some(factor) = self.replication_factor.or(implied_factor) {
            requirements.replication_factor = factor;
        }
        requirements
    }

    /// Reports the staged changes that differ from the newest layout.
    pub fn report(&self, newest: &Layout) -> StagedReport {
        let is_new = |(name, node): &(&NodeName, &StagedNode)| match node {
            StagedNode::Assign { zone, role, tags } => newest.member(name.id()).is_none_or(|member| {
                (&member.zone, Role::of(member.role.absent_if(false)), &member.labels()) != (zone, *role, tags)
            }),
            StagedNode::Remove => true,
        };
        let role = |(name, node): (&NodeName, &StagedNode)| match node.clone() {
            StagedNode::Assign { zone, role, tags } => NewRole::Assign { id: name.to_string(), zone, role, tags },
            StagedNode::Remove => NewRole::Remove { id: name.to_string() },
        };
        StagedReport {
            nodes: self.nodes.iter().filter(is_new).map(role).collect(),
            replication_factor: self.replication_factor.filter(|new| *new != newest.replication_factor),
            zone_redundancy: self.zone_redundancy.filter(|new| new.0 != newest.redundancy),
            offline: self.offline,
            shares: self.shares.differences(newest),
        }
    }
}

fn check_name(text: &str) -> Result<(), StagedError> {
    if text.is_empty() || text.len() > NAME_MAX_BYTES || text.chars().any(char::is_control) {
        return Err(StagedError::Name(text.to_owned()));
    }
    Ok(())
}
