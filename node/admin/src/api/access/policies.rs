//! Routes for identity policies and groups.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_s3api::access::identity::IdentityPolicy;
use trellis_s3api::access::survey::Directory;
use trellis_store::access::identity::{Attachments, Group, IdentityError};

use super::callers;
use crate::context::AdminContext;
use crate::error::AdminError;

/// A policy for access keys, roles and groups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PolicyReport {
    /// The name of the policy.
    pub name: String,
    /// The JSON document, as it was written.
    pub document: String,
    /// The parts of the document that have no effect, or an unexpected one.
    pub warnings: Vec<String>,
    /// The IDs of the access keys and roles that the policy is attached to directly.
    pub keys: Vec<String>,
    /// The names of the groups that the policy is attached to.
    pub groups: Vec<String>,
}

/// A request to create or replace a policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewPolicy {
    /// The policy in AWS's JSON format, without `Principal`.
    pub document: String,
}

/// A group of access keys that share policies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GroupReport {
    /// The name of the group.
    pub name: String,
    /// The names of its policies.
    pub policies: Vec<String>,
    /// The IDs of the access keys and roles in the group.
    pub keys: Vec<String>,
}

/// A request to create or change a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct GroupChange {
    /// The complete list of the group's policies. With this field, a missing group is created.
    pub policies: Option<BTreeSet<String>>,
    /// The policies to add.
    pub attach: Vec<String>,
    /// The policies to remove.
    pub detach: Vec<String>,
}

type KeyAttachments = [(String, Attachments)];

/// The state of the cluster that the report of a policy depends on.
struct Surroundings {
    keys: Vec<(String, Attachments)>,
    groups: Vec<(String, Group)>,
    /// Each alias of a bucket, with the bucket's own name.
    aliases: Vec<(String, String)>,
    directory: Directory,
}

impl Surroundings {
    #[boxed]
    async fn read(context: &AdminContext) -> Result<Surroundings, AdminError> {
        let store = context.store();
        let (keys, groups) = tokio::try_join!(store.all_attachments(), store.groups())?;
        let (buckets, mut names) = tokio::try_join!(store.buckets.all_buckets(), store.buckets.names_of_buckets())?;
        let mut aliases = Vec::new();
        for bucket in buckets {
            let others = names.remove(&bucket.id.0).into_iter().flatten();
            let others = others.filter(|name| name != bucket.name.as_str());
            aliases.extend(others.map(|alias| (alias, bucket.name.to_string())));
        }
        let directory = callers::directory(context).await?;
        Ok(Surroundings { keys, groups, aliases, directory })
    }

    fn report(&self, name: String, document: String) -> PolicyReport {
        let mut warnings = match IdentityPolicy::parse(&document) {
            Ok(policy) => [policy.warnings().to_vec(), self.directory.review_policy(&policy)].concat(),
            Err(error) => vec![format!("this version cannot read the policy, so it denies every request: {error}")],
        };
        for (alias, bucket) in &self.aliases {
            let is_named = |end| document.contains(&format!(":::{alias}{end}"));
            if ['/', '"'].into_iter().any(is_named) {
                warnings
                    .push(format!("{alias} is an alias, which no resource matches; name the bucket {bucket} instead"));
            }
        }
        let keys = self.keys.iter().filter(|(_, attachments)| attachments.policies.contains(&name));
        let groups = self.groups.iter().filter(|(_, group)| group.policies.contains(&name));
        PolicyReport {
            keys: keys.map(|(id, _)| id.clone()).collect(),
            groups: groups.map(|(group, _)| group.clone()).collect(),
            warnings,
            name,
            document,
        }
    }
}

#[boxed]
pub(crate) async fn list(context: &AdminContext) -> Result<Vec<PolicyReport>, AdminError> {
    let policies = context.store().policies().await?;
    let surroundings = Surroundings::read(context).await?;
    let describe = |(name, document)| surroundings.report(name, document);
    Ok(policies.into_iter().map(describe).collect())
}

#[boxed]
pub(crate) async fn show(context: &AdminContext, name: &str) -> Result<PolicyReport, AdminError> {
    let document = context.store().policy(name).await?;
    let document = document.ok_or_else(|| IdentityError::not_found("policy", name))?;
    Ok(Surroundings::read(context).await?.report(name.to_owned(), document))
}

#[boxed]
pub(crate) async fn set(context: &AdminContext, name: &str, request: NewPolicy) -> Result<PolicyReport, AdminError> {
    context.store().put_policy(name, &request.document).await?;
    show(context, name).await
}

pub(crate) async fn delete(context: &AdminContext, name: &str) -> Result<(), AdminError> {
    context.store().delete_policy(name).await?;
    Ok(())
}

#[boxed]
pub(crate) async fn list_groups(context: &AdminContext) -> Result<Vec<GroupReport>, AdminError> {
    let (groups, keys) = tokio::try_join!(context.store().groups(), context.store().all_attachments())?;
    let describe = |(name, group)| group_report(name, group, &keys);
    Ok(groups.into_iter().map(describe).collect())
}

#[boxed]
pub(crate) async fn show_group(context: &AdminContext, name: &str) -> Result<GroupReport, AdminError> {
    let (groups, keys) = tokio::try_join!(context.store().groups(), context.store().all_attachments())?;
    let found = groups.into_iter().find(|(other, _)| *other == name);
    let (name, group) = found.ok_or_else(|| IdentityError::not_found("group", name))?;
    Ok(group_report(name, group, &keys))
}

#[boxed]
pub(crate) async fn set_group(
    context: &AdminContext,
    name: &str,
    request: GroupChange,
) -> Result<GroupReport, AdminError> {
    let change = |current: Option<Group>| -> Result<Group, IdentityError> {
        let policies = request.policies.clone().or(current.map(|group| group.policies));
        let mut policies = policies.ok_or_else(|| IdentityError::not_found("group", name))?;
        edit_list(&mut policies, &request.attach, &request.detach);
        Ok(Group { policies })
    };
    let group = context.store().change_group(name, &change).await?;
    let keys = context.store().all_attachments().await?;
    Ok(group_report(name.to_owned(), group, &keys))
}

pub(crate) async fn delete_group(context: &AdminContext, name: &str) -> Result<(), AdminError> {
    context.identity().check_group_is_unmapped(name).await?;
    context.store().delete_group(name).await?;
    Ok(())
}

pub(crate) fn edit_list(names: &mut BTreeSet<String>, added: &[String], removed: &[String]) {
    names.extend(added.iter().cloned());
    for name in removed {
        names.remove(name);
    }
}

fn group_report(name: String, group: Group, keys: &KeyAttachments) -> GroupReport {
    let members = keys.iter().filter(|(_, attachments)| attachments.groups.contains(&name));
    GroupReport {
        keys: members.map(|(id, _)| id.clone()).collect(),
        policies: group.policies.into_iter().collect(),
        name,
    }
}
