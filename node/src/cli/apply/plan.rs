//! Plans the edits that take a cluster from its current state to the desired one.

use std::collections::BTreeMap;
use std::fmt;

use trellis_admin::layout::{Change, LayoutReport, Role};
use trellis_admin::{
    BucketDocuments, BucketSummary, BucketVersioning, Documents, Exposure, ImportState, NewAlias, NewBucket,
    NewKeyName, NewKeyRights, NewRight, RightSummary, bucket_name, find_nodes, matching, public_access_blocked_message,
};
use trellis_s3api::bucket::{EVERYONE, Secret};
use trellis_s3api::settings::consistency::{Consistency, ContentAddressing};
use trellis_s3api::settings::exposure::PublicThrough;
use trellis_s3api::settings::quota::Quota;
use trellis_store::{KeySummary, RightChange};

use super::file::{WantedBucket, WantedNode, WantedState};
use super::inputs::Inputs;
use super::versioning::{self, VersioningEdit};
use super::{consistency, documents, keys};
use crate::cli::bucket::consistency::summary;
use crate::cli::bucket::create::content_addressing;
use crate::cli::bucket::quota::shown;
use crate::cli::bucket::versioning::retention;

/// The current state of a cluster.
#[derive(Debug, Clone)]
pub(super) struct CurrentState {
    pub(super) keys: Vec<KeySummary>,
    pub(super) buckets: Vec<BucketSummary>,
    pub(super) layout: LayoutReport,
    /// For each existing bucket that is to be private, by name.
    pub(super) exposure: BTreeMap<String, Exposure>,
    /// For each existing bucket whose versioning or Object Lock the file specifies, by name.
    pub(super) versioning: BTreeMap<String, BucketVersioning>,
    /// For each existing bucket for which the file declares a document, by name.
    pub(super) documents: BTreeMap<String, BucketDocuments>,
    /// For each key with a declared secret, by ID.
    pub(super) imports: BTreeMap<String, ImportState>,
}

/// One step of a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Edit {
    CreateKey(NewKeyName),
    ImportKey(String, Secret, NewKeyName),
    ImportSecret(String, Secret),
    ChangeKey(String, NewKeyRights),
    CreateBucket(NewBucket),
    ChangeRight(String, NewRight),
    SetQuota(String, Quota),
    SetConsistency(String, Consistency),
    AddAlias(String, NewAlias),
    Versioning(String, VersioningEdit),
    SetDocuments(String, Documents),
    Stage(Change),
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
    Twice(String),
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
pub(super) fn plan(wanted: &WantedState, inputs: &Inputs, present: &CurrentState) -> Result<Vec<Edit>, PlanError> {
    let mut steps = Vec::new();
    check_unique("key", wanted.key.iter().map(|key| &key.name))?;
    check_unique("the access key ID", wanted.key.iter().filter_map(|key| key.id.as_ref()))?;
    check_unique("bucket", wanted.bucket.iter().map(|bucket| &bucket.name))?;
    check_bucket_names(&wanted.bucket, &present.buckets)?;
    for key in &wanted.key {
        steps.extend(keys::plan(key, inputs.credentials.get(&key.name), present)?);
    }
    for bucket in &wanted.bucket {
        plan_bucket(bucket, wanted, inputs, present, &mut steps)?;
    }
    let layout = &present.layout;
    let factor = wanted.layout.replication_factor;
    let factor = factor.filter(|factor| *factor != layout.replication_factor);
    let redundancy = wanted.layout.zone_redundancy;
    let redundancy = redundancy.filter(|redundancy| *redundancy != layout.zone_redundancy);
    if factor.is_some() || redundancy.is_some() {
        steps.push(Edit::Stage(Change::Config {
            replication_factor: factor,
            zone_redundancy: redundancy,
            away: None,
        }));
    }
    let nodes = wanted
        .node
        .iter()
        .flat_map(|node| find_nodes(&layout.nodes, &node.name));
    let nodes: Vec<&String> = nodes.map(|node| &node.id).collect();
    for node in &wanted.node {
        steps.extend(node_step(node, layout)?);
    }
    check_unique("node", nodes.into_iter())?;
    Ok(steps)
}

/// Each bucket name and alias must be valid, and must refer to only one bucket.
fn check_bucket_names(wanted: &[WantedBucket], existing: &[BucketSummary]) -> Result<(), PlanError> {
    let mut buckets: BTreeMap<&String, &String> = BTreeMap::new();
    for bucket in existing {
        buckets.extend(
            bucket
                .aliases
                .iter()
                .chain([&bucket.name])
                .map(|name| (name, &bucket.name)),
        );
    }
    for bucket in wanted {
        let names = || [&bucket.name].into_iter().chain(&bucket.aliases);
        check_unique("the bucket name", names())?;
        for name in names() {
            bucket_name(name).map_err(rejected)?;
            if let Some(other) = buckets
                .insert(name, &bucket.name)
                .filter(|other| **other != bucket.name)
            {
                let (name, bucket) = (name.clone(), other.clone());
                return Err(PlanError::NameTaken { name, bucket });
            }
        }
    }
    Ok(())
}

pub(super) fn rejected(error: impl ToString) -> PlanError {
    PlanError::Rejected(error.to_string())
}

fn check_unique<'n>(what: &str, names: impl Iterator<Item = &'n String>) -> Result<(), PlanError> {
    let mut names: Vec<&String> = names.collect();
    names.sort();
    let duplicate = names.windows(2).find(|pair| pair[0] == pair[1]);
    duplicate.map_or(Ok(()), |pair| Err(PlanError::Twice(format!("{what} {}", pair[0]))))
}

/// Resolves a bucket's reference to a key: to the ID of an existing key, or to the declared ID or name of a new one.
///
/// `home` is the ID of the bucket, if the key may be one that was created for it.
fn resolve_key(
    named: &str,
    bucket: &str,
    home: Option<&str>,
    wanted: &WantedState,
    keys: &[KeySummary],
) -> Result<String, PlanError> {
    let declared = wanted.find_key(named);
    let named = declared.and_then(|key| key.id.as_deref()).unwrap_or(named);
    let is_declared = declared.is_some();
    let mut found = matching(keys, named, home);
    found.retain(|key| !is_declared || key.id == named || key.has_global_name(named));
    match found.as_slice() {
        [key] => {
            if !home.is_some_and(|home| key.is_for_bucket(home)) {
                key.require_independent().map_err(rejected)?;
            }
            Ok(key.id.clone())
        }
        [] if is_declared => Ok(named.to_owned()),
        [] => Err(PlanError::NoKey {
            key: named.to_owned(),
            bucket: bucket.to_owned(),
        }),
        _ => Err(PlanError::SeveralKeys(named.to_owned())),
    }
}

/// The change to the read permission for everyone that makes a bucket public or private.
///
/// `documents` are the documents that make the bucket public after the run, if the file declares any.
fn public_step(
    bucket: &WantedBucket,
    now: Option<&BucketSummary>,
    documents: Option<&[PublicThrough]>,
    present: &CurrentState,
) -> Result<Option<RightChange>, PlanError> {
    let has_permission = now.is_some_and(|now| now.public_through.contains(&PublicThrough::Permission));
    match bucket.public {
        None => Ok(None),
        Some(true) if now.is_some_and(|now| now.blocks_public_access) => {
            Err(rejected(public_access_blocked_message(&bucket.name)))
        }
        Some(true) => Ok((!has_permission).then_some(RightChange::AllowRead)),
        Some(false) => {
            let mut exposure = present.exposure.get(&bucket.name).cloned().unwrap_or_default();
            if let Some(documents) = documents.filter(|_| !now.is_some_and(|now| now.blocks_public_access)) {
                let causes = &mut exposure.public_through;
                causes.retain(|cause| ![PublicThrough::Policy, PublicThrough::Website].contains(cause));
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
    bucket: &WantedBucket,
    wanted: &WantedState,
    inputs: &Inputs,
    present: &CurrentState,
    steps: &mut Vec<Edit>,
) -> Result<(), PlanError> {
    let name = &bucket.name;
    let now = present.buckets.iter().find(|found| found.name == *name);
    let key = |named: &String| resolve_key(named, name, now.map(|now| now.id.as_str()), wanted, &present.keys);
    let all = |named: &Option<Vec<String>>| {
        named
            .iter()
            .flatten()
            .map(key)
            .collect::<Result<Vec<String>, PlanError>>()
    };
    let owner = resolve_key(&bucket.owner, name, None, wanted, &present.keys)?;
    let (read, write) = (all(&bucket.read)?, all(&bucket.write)?);
    let mut change = |key: &str, change| {
        let key = key.to_owned();
        steps.push(Edit::ChangeRight(name.clone(), NewRight { key, change }));
    };
    let mut rights = now.map(|now| now.rights.clone()).unwrap_or_default();
    match now {
        None => {}
        Some(now) if now.owner == owner => {}
        Some(now) => {
            change(&owner, RightChange::Own);
            // Mirror the store, in which the previous owner keeps write access.
            rights.retain(|right| right.key != owner);
            rights.push(RightSummary {
                key: now.owner.clone(),
                name: now.owner_name.clone(),
                writes: true,
            });
        }
    }
    let writes = |key: &String| rights.iter().find(|right| right.key == *key).map(|right| right.writes);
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
    for right in rights
        .iter()
        .filter(|right| !read.contains(&right.key) && !write.contains(&right.key))
    {
        // A permission is revoked only if the file specifies the list that covers it.
        let is_listed = if right.writes { &bucket.write } else { &bucket.read };
        if is_listed.is_some() {
            change(&right.key, RightChange::DenyAll);
        }
    }
    if let Some(quota) = bucket.quota {
        let quota = Quota {
            objects: quota.objects,
            bytes: quota.bytes,
        };
        if quota != now.map(|now| now.quota).unwrap_or_default() {
            steps.push(Edit::SetQuota(name.clone(), quota));
        }
    }
    let in_bucket = |problem| rejected(format!("bucket {name}: {problem}"));
    let addressing = consistency::content_addressing(bucket, inputs.documents.get(name), now).map_err(in_bucket)?;
    let modes = consistency::plan(bucket, addressing, now).map_err(in_bucket)?;
    steps.extend(modes.map(|modes| Edit::SetConsistency(name.clone(), modes)));
    let has = |alias: &&String| now.is_some_and(|now| now.aliases.contains(alias));
    for alias in bucket.aliases.iter().filter(|alias| !has(alias)) {
        let alias = alias.clone();
        steps.push(Edit::AddAlias(name.clone(), NewAlias { alias }));
    }
    let state = present.versioning.get(name).copied().unwrap_or_default();
    if let Some(edit) = versioning::plan(bucket, state).map_err(PlanError::Rejected)? {
        steps.push(Edit::Versioning(name.clone(), edit));
    }
    // After versioning, without which lifecycle rules delete permanently, and before `public = false`, which fails while
    // a public document exists.
    let planned = inputs
        .documents
        .get(name)
        .map(|declared| documents::plan(bucket, declared, wanted, present));
    let planned = planned.transpose().map_err(in_bucket)?;
    let (change, public_documents) = planned.map(|planned| (planned.change, planned.public_through)).unzip();
    steps.extend(change.flatten().map(|change| Edit::SetDocuments(name.clone(), change)));
    if let Some(change) = public_step(bucket, now, public_documents.as_deref(), present)? {
        let key = EVERYONE.to_owned();
        steps.push(Edit::ChangeRight(name.clone(), NewRight { key, change }));
    }
    if now.is_none() {
        let create = Edit::CreateBucket(NewBucket {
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

fn node_step(wanted: &WantedNode, layout: &LayoutReport) -> Result<Option<Edit>, PlanError> {
    let name = &wanted.name;
    let node = match find_nodes(&layout.nodes, name).as_slice() {
        [] => return Err(PlanError::NoNode(name.clone())),
        [node] => *node,
        _ => return Err(PlanError::SeveralNodes(name.clone())),
    };
    let role = match (wanted.capacity, wanted.gateway) {
        (Some(_), true) => return Err(PlanError::Gateway(name.clone())),
        (Some(capacity_bytes), false) => Some(Role::Storage { capacity_bytes }),
        (None, true) => Some(Role::Gateway),
        (None, false) => None,
    };
    let Some(now) = layout.roles.iter().find(|role| role.id == node.id) else {
        if wanted.zone.is_none() || role.is_none() {
            return Err(PlanError::Incomplete(name.clone()));
        }
        return Ok(Some(Edit::Stage(Change::Assign {
            node: node.id.clone(),
            zone: wanted.zone.clone(),
            role,
            tags: wanted.tags.clone(),
        })));
    };
    // A node that was left out while offline regains its role automatically.
    let offered = match now.role {
        Role::Absent { capacity_bytes } => Role::Storage { capacity_bytes },
        role @ (Role::Storage { .. } | Role::Gateway) => role,
    };
    let (zone, role, tags) = (
        wanted.zone.clone().filter(|zone| *zone != now.zone),
        role.filter(|role| *role != offered),
        wanted.tags.clone().filter(|tags| *tags != now.tags),
    );
    let changes = zone.is_some() || role.is_some() || tags.is_some();
    Ok(changes.then(|| {
        Edit::Stage(Change::Assign {
            node: node.id.clone(),
            zone,
            role,
            tags,
        })
    }))
}

impl Edit {
    pub(super) fn layout_change(&self) -> Option<&Change> {
        let Edit::Stage(change) = self else { return None };
        Some(change)
    }

    fn bucket(&self) -> Option<&String> {
        match self {
            Edit::ChangeRight(bucket, _)
            | Edit::SetQuota(bucket, _)
            | Edit::SetConsistency(bucket, _)
            | Edit::AddAlias(bucket, _)
            | Edit::SetDocuments(bucket, _)
            | Edit::Versioning(bucket, _) => Some(bucket),
            Edit::CreateBucket(new) => Some(&new.name),
            Edit::CreateKey(_)
            | Edit::ImportKey(..)
            | Edit::ImportSecret(..)
            | Edit::ChangeKey(..)
            | Edit::Stage(_) => None,
        }
    }
}

/// One line of the diff: `+` adds, `~` changes and `-` removes.
impl fmt::Display for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let yes = |flag: bool| if flag { "yes" } else { "no" };
        match self {
            Edit::CreateKey(new) => write!(f, "+ key {}", new.name),
            Edit::ImportKey(id, _, new) => write!(f, "+ key {}, ID {id}", new.name),
            Edit::ImportSecret(id, _) => write!(f, "~ key {id}, new secret"),
            Edit::ChangeKey(id, rights) => {
                write!(f, "~ key {id}")?;
                if let Some(creates) = rights.creates_buckets {
                    write!(f, ", creates buckets: {}", yes(creates))?;
                }
                rights
                    .operator
                    .map_or(Ok(()), |operator| write!(f, ", operator: {}", yes(operator)))
            }
            Edit::CreateBucket(new) => {
                write!(f, "+ bucket {}, owned by {}", new.name, new.owner)?;
                let allow_delete = new.allow_delete;
                let addressing = new.content_addressed.then_some(ContentAddressing { allow_delete });
                addressing.map_or(Ok(()), |addressing| write!(f, ", {}", content_addressing(addressing)))
            }
            Edit::ChangeRight(bucket, NewRight { key, change }) => {
                let grantee = if key == EVERYONE { "everyone" } else { key };
                match change {
                    RightChange::AllowRead => write!(f, "+ bucket {bucket}: {grantee} can read"),
                    RightChange::AllowWrite => write!(f, "+ bucket {bucket}: {grantee} can read and write"),
                    RightChange::Own => write!(f, "~ bucket {bucket}: {grantee} becomes the owner"),
                    RightChange::DenyWrite => write!(f, "- bucket {bucket}: {grantee} can only read"),
                    RightChange::DenyAll => write!(f, "- bucket {bucket}: {grantee} loses access"),
                }
            }
            Edit::SetQuota(bucket, quota) => write!(f, "~ bucket {bucket}: quota {}", shown(quota)),
            Edit::SetConsistency(bucket, modes) => write!(f, "~ bucket {bucket}: read mode {}", summary(modes)),
            Edit::AddAlias(bucket, new) => write!(f, "+ bucket {bucket}: alias {}", new.alias),
            Edit::SetDocuments(bucket, documents) => {
                let changes = documents.present().into_iter().map(|(kind, text)| {
                    let verb = if text.is_empty() { "remove" } else { "set" };
                    format!("{verb} {}", kind.setting().name())
                });
                write!(f, "~ bucket {bucket}: {}", changes.collect::<Vec<_>>().join(", "))
            }
            Edit::Versioning(bucket, edit) => match *edit {
                VersioningEdit::Status(status) => write!(f, "~ bucket {bucket}: versioning {status}"),
                VersioningEdit::EnableLock(lock) => {
                    write!(
                        f,
                        "+ bucket {bucket}: Object Lock and versioning (permanent), {}",
                        retention(lock)
                    )
                }
                VersioningEdit::Retention(lock) => write!(f, "~ bucket {bucket}: {}", retention(lock)),
            },
            Edit::Stage(Change::Assign { node, zone, role, tags }) => {
                write!(f, "~ node {node:.16}")?;
                zone.iter().try_for_each(|zone| write!(f, ", zone {zone}"))?;
                match role {
                    Some(Role::Storage { capacity_bytes }) => {
                        write!(f, ", capacity {}", trellis_env::size::written(*capacity_bytes))?;
                    }
                    Some(Role::Gateway) => write!(f, ", gateway")?,
                    Some(Role::Absent { .. }) | None => {}
                }
                tags.iter().try_for_each(|tags| write!(f, ", tags {}", tags.join(" ")))
            }
            Edit::Stage(Change::Config {
                replication_factor,
                zone_redundancy,
                ..
            }) => {
                write!(f, "~ layout")?;
                let factor = replication_factor.iter();
                factor.clone().try_for_each(|factor| write!(f, ", {factor} replicas"))?;
                zone_redundancy
                    .iter()
                    .try_for_each(|zones| write!(f, ", zone redundancy {zones}"))
            }
            Edit::Stage(Change::Remove { node }) => write!(f, "- node {node:.16}"),
            Edit::Stage(Change::Replace { old, new }) => write!(f, "~ node {new:.16} in place of {old:.16}"),
        }
    }
}
