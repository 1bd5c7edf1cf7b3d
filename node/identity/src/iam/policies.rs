//! The actions for managed policies. A policy stores no dates, and has one version, whose ID is derived from its text.

use std::collections::BTreeMap;

use trellis_s3api::front::query_protocol::Xml;
use trellis_store::access::identity::{
    Holder, IdentityError as StoredError, Labels, NAME_MAX_BYTES, Precondition, check_description, check_name,
};

use super::call::{Call, Failure, Reply, derived_id, encoded, short_digest};
use super::tags;
use crate::arn;

pub(super) struct Policy<'a> {
    pub(super) name: &'a str,
    document: String,
}

pub(super) async fn create(call: Call<'_>) -> Reply {
    let name = call.valid_name("PolicyName", NAME_MAX_BYTES)?;
    let document = call.policy_document()?;
    let description = call.parameters.get("Description").unwrap_or_default().to_owned();
    check_description(&description).map_err(Failure::invalid)?;
    let labels = Labels { description, ..tags::requested(call)? };
    call.store().put_policy_if(Precondition::Absent, name, document).await?;
    tags::store_initial(call, &Holder::Policy(name.to_owned()), &labels).await?;
    Ok(Xml::new().element("Policy", policy_xml(name, document, 0, &labels)))
}

pub(super) async fn get(call: Call<'_>) -> Reply {
    let Policy { name, document } = requested(call).await?;
    let labels = call.store().labels(&Holder::Policy(name.to_owned())).await?;
    let count = attachment_counts(call).await?.get(name).copied().unwrap_or_default();
    Ok(Xml::new().element("Policy", policy_xml(name, &document, count, &labels)))
}

/// As on AWS, the list has no tags or descriptions.
pub(super) async fn list(call: Call<'_>) -> Reply {
    let has = |parameter, value| call.parameters.get(parameter) == Some(value);
    if has("Scope", "AWS") || has("PolicyUsageFilter", "PermissionsBoundary") {
        return Ok(call.list("Policies", []));
    }
    let counts = attachment_counts(call).await?;
    let mut policies = call.store().policies().await?;
    policies.retain(|(name, _)| !has("OnlyAttached", "true") || counts.contains_key(name));
    let member = |(name, document): &(String, String)| {
        policy_xml(name, document, counts.get(name).copied().unwrap_or_default(), &Labels::default())
    };
    Ok(call.list("Policies", policies.iter().map(member)))
}

pub(super) async fn delete(call: Call<'_>) -> Reply {
    call.store().delete_policy(requested_name(call)?).await.map_err(Failure::of_deletion)?;
    Ok(Xml::new())
}

pub(super) async fn create_version(call: Call<'_>) -> Reply {
    let name = requested_name(call)?;
    if call.parameters.get("SetAsDefault") != Some("true") {
        return Err(Failure::invalid("A policy has only one version, which a new one replaces; set SetAsDefault."));
    }
    let document = call.policy_document()?;
    call.store().put_policy_if(Precondition::Present, name, document).await?;
    Ok(Xml::new().element("PolicyVersion", version_xml(document)))
}

pub(super) async fn get_version(call: Call<'_>) -> Reply {
    let Policy { name, document } = requested(call).await?;
    let id = version_id(&document);
    if call.parameters.require("VersionId")? != id {
        return Err(Failure::not_found(format!("the only version of the policy {name} is {id}")));
    }
    Ok(Xml::new().element("PolicyVersion", version_xml(&document).text("Document", encoded(&document))))
}

pub(super) async fn list_versions(call: Call<'_>) -> Reply {
    Ok(call.list("Versions", [version_xml(&requested(call).await?.document)]))
}

/// The name in the parameter `PolicyArn`. The policy need not exist.
pub(super) fn requested_name(call: Call<'_>) -> Result<&str, Failure> {
    let name = arn::policy_name(call.parameters.require("PolicyArn")?)?;
    check_name("policy", name)?;
    Ok(name)
}

/// The policy in the parameter `PolicyArn`.
pub(super) async fn requested(call: Call<'_>) -> Result<Policy<'_>, Failure> {
    let name = requested_name(call)?;
    let document = call.store().policy(name).await?.ok_or_else(|| StoredError::not_found("policy", name))?;
    Ok(Policy { name, document })
}

/// The number of keys, roles and groups that each attached policy has.
async fn attachment_counts(call: Call<'_>) -> Result<BTreeMap<String, usize>, Failure> {
    let keys = call.store().all_attachments().await?;
    let groups = call.store().groups().await?;
    let of_keys = keys.into_iter().flat_map(|(_, attachments)| attachments.policies);
    let mut counts = BTreeMap::<String, usize>::new();
    for name in of_keys.chain(groups.into_iter().flat_map(|(_, group)| group.policies)) {
        *counts.entry(name).or_default() += 1;
    }
    Ok(counts)
}

fn policy_xml(name: &str, document: &str, attachment_count: usize, labels: &Labels) -> Xml {
    let policy = Xml::new()
        .text("PolicyName", name)
        .text("PolicyId", derived_id("TP", name))
        .text("Arn", arn::of_policy(name))
        .text("Path", "/")
        .text("DefaultVersionId", version_id(document))
        .text("AttachmentCount", attachment_count)
        .text("PermissionsBoundaryUsageCount", 0)
        .text("IsAttachable", true);
    tags::append(policy, labels)
}

fn version_xml(document: &str) -> Xml {
    Xml::new().text("VersionId", version_id(document)).text("IsDefaultVersion", true)
}

fn version_id(document: &str) -> String {
    format!("v1.{}", short_digest(document, 8))
}
