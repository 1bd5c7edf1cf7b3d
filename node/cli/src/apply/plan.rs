//! Plans the edits that take a cluster from its current state to the desired one.
//!
//! The *documents* of a bucket are its policy and its CORS, lifecycle and website configurations.

use std::collections::{BTreeMap, BTreeSet};

use trellis_admin::layout::{Change, ChangeRequest, LayoutReport, Role};
use trellis_admin::{
    BucketDocuments, BucketSummary, BucketVersioning, ExportedLabels, Exposure, ImportState, NewAlias, NewBucket,
    RightSummary, alias_name, bucket_name, find_nodes, matching_keys, public_access_blocked_message, routes,
};
use trellis_s3api::access::PublicAccessBlock;
use trellis_s3api::bucket::EVERYONE;
use trellis_s3api::settings::exposure::PublicThrough;
use trellis_s3api::settings::quota::Quota;
use trellis_store::{KeySummary, RightChange};

use super::edit::Edit;
use super::federation::{self, CurrentFederation};
use super::inputs::Inputs;
use super::key_state::{self, CurrentKeys};
use super::policies::{self, CurrentPolicies};
use super::{block, consistency, documents, keys, labels, shares, users, versioning};
use crate::bucket::quota::format_quota;
use crate::declared::{DeclaredBucket, DeclaredNode, DeclaredState};

/// The current state of a cluster.
#[derive(Debug, Clone)]
pub(super) struct CurrentState {
    /// The access keys and the roles.
    pub(super) keys: Vec<KeySummary>,
    pub(super) role_ids: BTreeSet<String>,
    pub(super) buckets: Vec<BucketSummary>,
    /// The names of the coded buckets.
    pub(super) coded_buckets: BTreeSet<String>,
    pub(super) layout: LayoutReport,
    /// The causes of public access in each existing bucket that is to be private, by name.
    pub(super) exposure: BTreeMap<String, Exposure>,
    /// The public access block of each existing bucket for which the file declares one, by name.
    pub(super) blocks: BTreeMap<String, PublicAccessBlock>,
    /// The state of each existing bucket whose versioning or Object Lock the file specifies, by name.
    pub(super) versioning: BTreeMap<String, BucketVersioning>,
    /// The stored documents of each existing bucket for which the file declares one, by name.
    pub(super) documents: BTreeMap<String, BucketDocuments>,
    /// Whether each key with a declared secret exists and has that secret, by ID.
    pub(super) imports: BTreeMap<String, ImportState>,
    pub(super) policies: CurrentPolicies,
    pub(super) federation: CurrentFederation,
    pub(super) key_state: CurrentKeys,
    /// The tags and descriptions, if the file declares any.
    pub(super) labels: ExportedLabels,
}

/// Why planning failed. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum PlanError {
    #[error(
        "bucket {bucket} refers to the access key {key}, which does not exist; add a [[key]] for it, or correct the name"
    )]
    NoKey { key: String, bucket: String },
    #[error("several access keys are named {0}; use an ID from `trellis key list`")]
    SeveralKeys(String),
    #[error("{0} appears twice in the file")]
    Duplicate(String),
    #[error("the name of a key must not be empty, or contain brackets or control characters")]
    KeyName,
    #[error("no node matches {0:?}; run `trellis node list` to see the known nodes")]
    NoNode(String),
    #[error("several nodes match {0:?}; use an ID prefix from `trellis node list`")]
    SeveralNodes(String),
    #[error("node {0} has no role in the layout yet; specify `zone`, and either `capacity` or `gateway`")]
    Incomplete(String),
    #[error("node {0} cannot have a capacity and be a gateway, which stores nothing")]
    Gateway(String),
    #[error(
        "{name} is already a name of bucket {bucket}; choose another name, or remove the alias with `trellis bucket alias`"
    )]
    NameTaken { name: String, bucket: String },
    /// The admin API would reject a step with this message.
    #[error("{0}")]
    Rejected(String),
}

/// Returns the edits in the order in which they must be executed.
pub(super) fn plan(declared: &DeclaredState, inputs: &Inputs, current: &CurrentState) -> Result<Vec<Edit>, PlanError> {
    let mut steps = Vec::new();
    check_unique(
        if declared.role.is_empty() { "key" } else { "key or role" },
        declared.key.iter().map(|key| &key.name),
    )?;
    check_unique("the access key ID", declared.key.iter().filter_map(|key| key.id.as_ref()))?;
    check_unique("bucket", declared.bucket.iter().map(|bucket| &bucket.name))?;
    check_bucket_names(&declared.bucket, &current.buckets)?;
    users::check_references(&inputs.key_references(declared), declared, current)?;
    steps.extend(policies::plan_definitions(declared, &inputs.policies, &current.policies)?);
    steps.extend(key_state::plan_encryption_keys(declared, &current.key_state)?);
    // The keys of a bucket or a user come last, because the bucket and its owner, or the user, must exist first.
    let (declared_roles, mut declared_keys): (Vec<_>, Vec<_>) = declared.key.iter().partition(|key| key.is_role);
    declared_keys.sort_by_key(|key| key.has_holder());
    for key in declared_keys {
        let user = users::resolve(key, declared, current)?;
        steps.extend(keys::plan(key, user, inputs.credentials.get(&key.name), current)?);
        steps.extend(key_state::plan(key, current)?);
    }
    let roles = federation::plan(declared, inputs, current)?;
    steps.extend(roles.into_iter().map(Box::new).map(Edit::Federation));
    for role in declared_roles {
        steps.extend(key_state::plan(role, current)?);
    }
    steps.extend(policies::plan_attachments(declared, &inputs.policies, current)?);
    steps.extend(labels::plan(declared, current)?);
    for bucket in &declared.bucket {
        plan_bucket(bucket, declared, inputs, current, &mut steps)?;
    }
    key_state::create_buckets_first(&mut steps, current)?;
    let layout = &current.layout;
    let factor = declared.layout.replication_factor;
    // Declaring the current factor is a change if the cluster would otherwise grow beyond it.
    let factor =
        factor.filter(|factor| *factor != layout.replication_factor || *factor < layout.desired_replication_factor);
    let redundancy = declared.layout.zone_redundancy;
    let redundancy = redundancy.filter(|redundancy| *redundancy != layout.zone_redundancy);
    if factor.is_some() || redundancy.is_some() {
        steps.push(stage(Change::Config { replication_factor: factor, zone_redundancy: redundancy, offline: None }));
    }
    let nodes = declared.node.iter().flat_map(|node| find_nodes(&layout.nodes, &node.name));
    let nodes: Vec<&String> = nodes.map(|node| &node.id).collect();
    for node in &declared.node {
        steps.extend(node_step(node, layout)?);
    }
    check_unique("node", nodes.into_iter())?;
    shares::plan(declared, current, &mut steps)?;
    Ok(steps)
}

/// Checks that each bucket name and alias is valid, and refers to only one bucket.
fn check_bucket_names(declared: &[DeclaredBucket], existing: &[BucketSummary]) -> Result<(), PlanError> {
    let mut buckets: BTreeMap<&String, &String> = BTreeMap::new();
    for bucket in existing {
        buckets.extend(bucket.aliases.iter().chain([&bucket.name]).map(|name| (name, &bucket.name)));
    }
    for bucket in declared {
        let names = || [&bucket.name].into_iter().chain(&bucket.aliases);
        check_unique("the bucket name", names())?;
        bucket_name(&bucket.name).map_err(rejected)?;
        for name in names() {
            alias_name(name).map_err(rejected)?;
            if let Some(other) = buckets.insert(name, &bucket.name).filter(|other| **other != bucket.name) {
                let name = name.clone();
                let bucket = other.clone();
                return Err(PlanError::NameTaken { name, bucket });
            }
        }
    }
    Ok(())
}

pub(super) fn rejected(error: impl ToString) -> PlanError {
    PlanError::Rejected(error.to_string())
}

pub(super) fn check_unique<'n>(kind: &str, names: impl Iterator<Item = &'n String>) -> Result<(), PlanError> {
    let mut names: Vec<&String> = names.collect();
    names.sort();
    let duplicate = names.windows(2).find(|pair| pair[0] == pair[1]);
    duplicate.map_or(Ok(()), |pair| Err(PlanError::Duplicate(format!("{kind} {}", pair[0]))))
}

/// Resolves a bucket's reference to a key: to the ID of an existing key, or to the declared ID or name of a new one.
///
/// `bucket_id` is the ID of the bucket, if the key may be one that was created for it.
fn resolve_key(
    reference: &str,
    bucket: &str,
    bucket_id: Option<&str>,
    declared: &DeclaredState,
    keys: &[KeySummary],
) -> Result<String, PlanError> {
    let declaration = declared.find_key(reference);
    let reference = declaration.and_then(|key| key.id.as_deref()).unwrap_or(reference);
    let is_declared = declaration.is_some();
    let mut found = matching_keys(keys, reference, bucket_id);
    found.retain(|key| !is_declared || key.id == reference || key.has_global_name(reference));
    match found.as_slice() {
        [key] => {
            if !bucket_id.is_some_and(|bucket_id| key.is_for_bucket(bucket_id)) {
                key.require_independent().map_err(rejected)?;
            }
            Ok(key.id.clone())
        }
        [] if is_declared => Ok(reference.to_owned()),
        [] => Err(PlanError::NoKey { key: reference.to_owned(), bucket: bucket.to_owned() }),
        _ => Err(PlanError::SeveralKeys(reference.to_owned())),
    }
}

/// The change to the read permission for everyone that makes a bucket public or private.
///
/// `documents` are the documents that make the bucket public after the run, if the file declares any.
fn public_step(
    bucket: &DeclaredBucket,
    existing: Option<&BucketSummary>,
    documents: Option<&[PublicThrough]>,
    current: &CurrentState,
) -> Result<Option<RightChange>, PlanError> {
    let has_permission = existing.is_some_and(|existing| existing.public_through.contains(&PublicThrough::Permission));
    let declares_restriction = bucket.block_public_access.is_some_and(|block| block.restrict_buckets);
    match bucket.public {
        None => Ok(None),
        Some(true) if declares_restriction => Err(rejected(format!(
            "bucket {} cannot have both `public` and a `block_public_access` with RestrictPublicBuckets; remove one of them",
            bucket.name
        ))),
        Some(true) if existing.is_some_and(|existing| existing.blocks_public_access) => {
            Err(rejected(public_access_blocked_message(&bucket.name)))
        }
        Some(true) => Ok((!has_permission).then_some(RightChange::AllowRead)),
        Some(false) => {
            let mut exposure = current.exposure.get(&bucket.name).cloned().unwrap_or_default();
            if let Some(documents) =
                documents.filter(|_| !existing.is_some_and(|existing| existing.blocks_public_access))
            {
                let causes = &mut exposure.public_through;
                causes.retain(|cause| *cause != PublicThrough::Policy);
                causes.extend(documents);
            }
            match exposure.obstacles(&bucket.name) {
                Some(obstacles) => Err(rejected(format!("cannot apply `public = false`: {obstacles}"))),
                None => Ok(has_permission.then_some(RightChange::DenyAll)),
            }
        }
    }
}

fn plan_bucket(
    bucket: &DeclaredBucket,
    declared: &DeclaredState,
    inputs: &Inputs,
    current: &CurrentState,
    steps: &mut Vec<Edit>,
) -> Result<(), PlanError> {
    let name = &bucket.name;
    let existing = current.buckets.iter().find(|found| found.name == *name);
    let key = |reference: &String| {
        resolve_key(reference, name, existing.map(|existing| existing.id.as_str()), declared, &current.keys)
    };
    let resolve_all = |reference: &Option<Vec<String>>| {
        reference.iter().flatten().map(key).collect::<Result<Vec<String>, PlanError>>()
    };
    let owner = resolve_key(&bucket.owner, name, None, declared, &current.keys)?;
    let read = resolve_all(&bucket.read)?;
    let write = resolve_all(&bucket.write)?;
    let mut change = |key: &str, change| steps.push(Edit::change_permission(name, key, change));
    let mut permissions = existing.map(|existing| existing.rights.clone()).unwrap_or_default();
    match existing {
        None => {}
        Some(existing) if existing.owner == owner => {}
        Some(existing) => {
            change(&owner, RightChange::Own);
            // Mirror the store, in which the previous owner keeps write access.
            permissions.retain(|permission| permission.key != owner);
            permissions.push(RightSummary {
                key: existing.owner.clone(),
                name: existing.owner_name.clone(),
                writes: true,
                deleted: false,
            });
        }
    }
    let writes =
        |key: &String| permissions.iter().find(|permission| permission.key == *key).map(|permission| permission.writes);
    for key in write.iter().filter(|key| **key != owner && writes(key) != Some(true)) {
        change(key, RightChange::AllowWrite);
    }
    for key in read.iter().filter(|key| **key != owner && !write.contains(key)) {
        match writes(key) {
            None => change(key, RightChange::AllowRead),
            Some(true) if bucket.write.is_some() => change(key, RightChange::DenyWrite),
            Some(_) => {}
        }
    }
    for permission in
        permissions.iter().filter(|permission| !read.contains(&permission.key) && !write.contains(&permission.key))
    {
        // A permission is revoked only if the file specifies the list that covers it.
        let covering_list = if permission.writes { &bucket.write } else { &bucket.read };
        if covering_list.is_some() {
            change(&permission.key, RightChange::DenyAll);
        }
    }
    if let Some(quota) = bucket.quota {
        let quota = Quota { objects: quota.objects, bytes: quota.bytes };
        if quota != existing.map(|existing| existing.quota).unwrap_or_default() {
            let line = format!("~ bucket {name}: quota {}", format_quota(&quota));
            steps.push(Edit::in_bucket(name, line, routes::SetQuota { bucket: name }, &quota));
        }
    }
    let in_bucket = |problem| rejected(format!("bucket {name}: {problem}"));
    let addressing =
        consistency::content_addressing(bucket, inputs.documents.get(name), existing).map_err(in_bucket)?;
    steps.extend(consistency::plan(bucket, addressing, existing).map_err(in_bucket)?);
    let has_alias = |alias: &&String| existing.is_some_and(|existing| existing.aliases.contains(alias));
    for alias in bucket.aliases.iter().filter(|alias| !has_alias(alias)) {
        let line = format!("+ bucket {name}: alias {alias}");
        steps.push(Edit::in_bucket(name, line, routes::AddAlias { bucket: name }, &NewAlias { alias: alias.clone() }));
    }
    let state = current.versioning.get(name).copied().unwrap_or_default();
    steps.extend(versioning::plan(bucket, state).map_err(PlanError::Rejected)?);
    // Documents are set after versioning, because lifecycle rules delete objects permanently in a bucket without
    // versioning. They are set before `public = false`, which fails while a document makes the bucket public.
    let planned = inputs.documents.get(name).map(|documents| documents::plan(bucket, documents, declared, current));
    let planned = planned.transpose().map_err(in_bucket)?;
    let (change, public_documents) = planned.map(|planned| (planned.change, planned.public_through)).unzip();
    steps.extend(change.flatten());
    if let Some(change) = public_step(bucket, existing, public_documents.as_deref(), current)? {
        steps.push(Edit::change_permission(name, EVERYONE, change));
    }
    // The block comes last, because it rejects a public policy.
    let block = block::plan(bucket, current).map_err(in_bucket)?;
    steps.extend(block.map(|block| Edit::BlockPublicAccess(name.clone(), block)));
    if existing.is_none() {
        let create = Edit::create_bucket(&NewBucket {
            name: name.clone(),
            owner,
            content_addressed: addressing.is_some(),
            allow_delete: addressing.is_some_and(|addressing| addressing.allow_delete),
        });
        let first = steps.iter().position(|step| step.bucket() == Some(name));
        steps.insert(first.unwrap_or(steps.len()), create);
    }
    Ok(())
}

fn node_step(declared: &DeclaredNode, layout: &LayoutReport) -> Result<Option<Edit>, PlanError> {
    let name = &declared.name;
    let node = match find_nodes(&layout.nodes, name).as_slice() {
        [] => return Err(PlanError::NoNode(name.clone())),
        [node] => *node,
        _ => return Err(PlanError::SeveralNodes(name.clone())),
    };
    // A witness needs a storage role, but no capacity.
    let stores = layout.roles.iter().any(|role| role.id == node.id && role.role != Role::Gateway);
    let needs_role = declared.witness == Some(true) && !stores;
    let role = match (declared.capacity, declared.gateway) {
        (Some(_), true) => return Err(PlanError::Gateway(name.clone())),
        (Some(capacity_bytes), false) => Some(Role::Storage { capacity_bytes }),
        (None, true) => Some(Role::Gateway),
        (None, false) => needs_role.then_some(Role::Storage { capacity_bytes: 0 }),
    };
    let Some(existing) = layout.roles.iter().find(|role| role.id == node.id) else {
        if declared.zone.is_none() || role.is_none() {
            return Err(PlanError::Incomplete(name.clone()));
        }
        return Ok(Some(stage(Change::Assign {
            node: node.id.clone(),
            zone: declared.zone.clone(),
            role,
            tags: declared.tags.clone(),
        })));
    };
    // A node that lost its partitions because it was offline for a long time regains them automatically.
    let assigned_role = match existing.role {
        Role::Absent { capacity_bytes } => Role::Storage { capacity_bytes },
        role @ (Role::Storage { .. } | Role::Gateway) => role,
    };
    let zone = declared.zone.clone().filter(|zone| *zone != existing.zone);
    let role = role.filter(|role| *role != assigned_role);
    let tags = declared.tags.clone().filter(|tags| *tags != existing.tags);
    let changes = zone.is_some() || role.is_some() || tags.is_some();
    Ok(changes.then(|| stage(Change::Assign { node: node.id.clone(), zone, role, tags })))
}

fn stage(change: Change) -> Edit {
    Edit::Stage(ChangeRequest::Replicas(change))
}
