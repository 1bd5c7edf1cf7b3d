//! The actions for groups and their members. A group stores no date, so responses have none.

use trellis_s3api::front::query_protocol::Xml;
use trellis_store::access::identity::{Attachments, Group, IdentityError as StoredError, NAME_MAX_BYTES};

use super::call::{Call, Edit, Failure, Principal, Reply, derived_id};
use super::users::{self, User};
use crate::arn;
use crate::jwt::quoted;

pub(super) async fn create(call: Call<'_>) -> Reply {
    let name = call.valid_name("GroupName", NAME_MAX_BYTES)?;
    let if_absent = |current: Option<Group>| match current {
        Some(_) => Err(StoredError::exists("group", name)),
        None => Ok(Group::default()),
    };
    call.store().change_group(name, &if_absent).await?;
    Ok(Xml::new().element("Group", group_xml(name)))
}

pub(super) async fn get(call: Call<'_>) -> Reply {
    let (name, _) = requested(call).await?;
    let mut members = users::among(&call.store().access_keys.list_key_reports().await?);
    members.retain(|user| user.report.groups.contains(&name));
    Ok(call.list("Users", members.iter().map(User::xml)).element("Group", group_xml(&name)))
}

pub(super) async fn list(call: Call<'_>) -> Reply {
    let groups = call.store().groups().await?;
    Ok(call.list("Groups", groups.iter().map(|(name, _)| group_xml(name))))
}

pub(super) async fn delete(call: Call<'_>) -> Reply {
    let (name, group) = requested(call).await?;
    if !group.policies.is_empty() {
        return Err(Failure::delete_conflict(format!("the group {name} has attached policies; detach them first")));
    }
    call.identity.check_group_is_unmapped(&name).await.map_err(Failure::of_deletion)?;
    call.store().delete_group(&name).await.map_err(Failure::of_deletion)?;
    Ok(Xml::new())
}

pub(super) async fn edit_members(call: Call<'_>, edit: Edit) -> Reply {
    let name = call.parameters.require("GroupName")?;
    let id = call.principal_id(Principal::User).await?;
    if edit == Edit::Remove && !call.store().attachments(&id).await?.groups.contains(name) {
        return Err(Failure::not_found(format!("the user is not a member of the group {}", quoted(name))));
    }
    call.change_attachments(&id, &|attachments: &mut Attachments| edit.apply(&mut attachments.groups, name)).await
}

pub(super) async fn list_for_user(call: Call<'_>) -> Reply {
    let user = users::find(call, call.parameters.require("UserName")?).await?;
    Ok(call.list("Groups", user.report.groups.iter().map(|name| group_xml(name))))
}

/// The group in the parameter `GroupName`, with its name.
pub(super) async fn requested(call: Call<'_>) -> Result<(String, Group), Failure> {
    let name = call.parameters.require("GroupName")?;
    let found = call.store().groups().await?.into_iter().find(|(other, _)| other == name);
    Ok(found.ok_or_else(|| StoredError::not_found("group", &quoted(name)))?)
}

/// The elements that identify a group.
pub(super) fn name_and_id(name: &str) -> Xml {
    Xml::new().text("GroupName", name).text("GroupId", derived_id("TG", name))
}

fn group_xml(name: &str) -> Xml {
    name_and_id(name).text("Path", "/").text("Arn", arn::of_group(name))
}
