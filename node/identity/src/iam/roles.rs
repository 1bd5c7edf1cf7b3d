//! The actions for roles.

use trellis_s3api::front::query_protocol::{Xml, iso_time};
use trellis_store::access::identity::{Holder, Labels, Role as StoredRole, check_description};

use super::call::{Call, Failure, Principal, Reply, encoded};
use super::tags;
use crate::{NewRole, Role, RoleChange};

pub(super) async fn create(call: Call<'_>) -> Reply {
    let description = description(call)?;
    let labels = tags::requested(call)?;
    let request = NewRole {
        name: call.parameters.require("RoleName")?.to_owned(),
        trust_policy: call.parameters.require("AssumeRolePolicyDocument")?.to_owned(),
        max_duration_s: max_duration_s(call)?,
        ..NewRole::default()
    };
    let role = call.identity.create_role(request).await?;
    store_description(call, &role.id, description).await?;
    tags::store_initial(call, &Holder::Key(role.id.clone()), &labels).await?;
    describe(call, &role.id).await
}

pub(super) async fn get(call: Call<'_>) -> Reply {
    describe(call, &call.principal_id(Principal::Role).await?).await
}

/// As on AWS, the list has no tags.
pub(super) async fn list(call: Call<'_>) -> Reply {
    let roles = call.store().roles().await?;
    Ok(call.list("Roles", roles.into_iter().map(|role| role_xml(role, Labels::default()))))
}

pub(super) async fn update(call: Call<'_>) -> Reply {
    let id = call.principal_id(Principal::Role).await?;
    let description = description(call)?;
    if let Some(seconds) = max_duration_s(call)? {
        let change = RoleChange { max_duration_s: Some(seconds), ..RoleChange::default() };
        call.identity.change_role_with_id(&id, change).await?;
    }
    store_description(call, &id, description).await?;
    describe(call, &id).await
}

pub(super) async fn update_trust_policy(call: Call<'_>) -> Reply {
    let id = call.principal_id(Principal::Role).await?;
    let trust_policy = Some(call.parameters.require("PolicyDocument")?.to_owned());
    call.identity.change_role_with_id(&id, RoleChange { trust_policy, ..RoleChange::default() }).await?;
    Ok(Xml::new())
}

pub(super) async fn delete(call: Call<'_>) -> Reply {
    call.identity.delete_role(call.parameters.require("RoleName")?).await.map_err(Failure::of_deletion)?;
    Ok(Xml::new())
}

/// Roles have no instance profiles, but OpenTofu and Ansible list them in order to delete a role.
pub(super) async fn list_instance_profiles(call: Call<'_>) -> Reply {
    call.principal_id(Principal::Role).await?;
    Ok(call.list("InstanceProfiles", []))
}

async fn describe(call: Call<'_>, id: &str) -> Reply {
    let stored = call.store().role_with_id(id).await?;
    let stored = stored.ok_or_else(|| Failure::not_found(format!("the role {id} has been deleted")))?;
    let labels = call.store().labels(&Holder::Key(id.to_owned())).await?;
    Ok(Xml::new().element("Role", role_xml(stored, labels)))
}

async fn store_description(call: Call<'_>, id: &str, description: Option<&str>) -> Result<(), Failure> {
    if let Some(text) = description {
        let change = |stored: &mut StoredRole| text.clone_into(&mut stored.description);
        call.store().change_role(id, &change).await?;
    }
    Ok(())
}

fn max_duration_s(call: Call<'_>) -> Result<Option<u64>, Failure> {
    let duration = call.parameters.get("MaxSessionDuration").map(str::parse::<u64>).transpose();
    duration.map_err(|_| Failure::invalid("MaxSessionDuration must be a number."))
}

/// The new description, if the request has one. An empty one removes the current description.
fn description(call: Call<'_>) -> Result<Option<&str>, Failure> {
    let text = call.parameters.get("Description").unwrap_or_default();
    check_description(text).map_err(Failure::invalid)?;
    Ok(call.has("Description").then_some(text))
}

fn role_xml(stored: StoredRole, labels: Labels) -> Xml {
    let labels = Labels { description: stored.description.clone(), ..labels };
    let role = Role::from(stored);
    let xml = Xml::new()
        .text("Path", "/")
        .text("RoleName", &role.name)
        .text("RoleId", &role.id)
        .text("Arn", &role.arn)
        .text("CreateDate", iso_time(role.created_ms))
        .text("AssumeRolePolicyDocument", encoded(&role.trust_policy))
        .text("MaxSessionDuration", role.max_duration_s);
    tags::append(xml, &labels)
}
