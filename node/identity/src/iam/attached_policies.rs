//! The actions that attach managed policies to users, roles and groups.

use std::collections::BTreeSet;

use trellis_s3api::front::query_protocol::Xml;
use trellis_store::KeyReport;
use trellis_store::access::identity::{Attachments, Group, IdentityError as StoredError};

use super::call::{Call, Edit, Principal, Reply};
use super::users::{self, User};
use super::{groups, policies};
use crate::arn;

pub(super) async fn edit(call: Call<'_>, kind: Principal, edit: Edit) -> Reply {
    let name = policies::requested_name(call)?;
    let id = call.principal_id(kind).await?;
    check_edit(&call.store().attachments(&id).await?.policies, edit, name)?;
    call.change_attachments(&id, &|attachments: &mut Attachments| edit.apply(&mut attachments.policies, name)).await
}

pub(super) async fn edit_group(call: Call<'_>, edit: Edit) -> Reply {
    let name = policies::requested_name(call)?;
    let group_name = call.parameters.require("GroupName")?;
    let change = |current: Option<Group>| -> Result<Group, StoredError> {
        let mut group = current.ok_or_else(|| StoredError::not_found("group", group_name))?;
        check_edit(&group.policies, edit, name)?;
        edit.apply(&mut group.policies, name);
        Ok(group)
    };
    let _guard = call.identity.0.iam_edits.lock().await;
    call.store().change_group(group_name, &change).await?;
    Ok(Xml::new())
}

pub(super) async fn list(call: Call<'_>, kind: Principal) -> Reply {
    let id = call.principal_id(kind).await?;
    Ok(list_xml(call, &call.store().attachments(&id).await?.policies))
}

pub(super) async fn list_of_group(call: Call<'_>) -> Reply {
    let (_, group) = groups::requested(call).await?;
    Ok(list_xml(call, &group.policies))
}

pub(super) async fn list_entities(call: Call<'_>) -> Reply {
    let name = policies::requested(call).await?.name.to_owned();
    let keys = call.store().access_keys.list_key_reports().await?;
    let all_groups = call.store().groups().await?;
    let is_boundary = call.parameters.get("PolicyUsageFilter") == Some("PermissionsBoundary");
    let selects = |kind: &str| !is_boundary && call.parameters.get("EntityFilter").is_none_or(|filter| filter == kind);

    let all_users = users::among(&keys);
    let users = all_users.iter().filter(|user| selects("User") && user.report.policies.contains(&name));
    let roles = keys.iter().filter(|report| selects("Role") && report.role && report.policies.contains(&name));
    let selected_groups = all_groups.iter().filter(|(_, group)| selects("Group") && group.policies.contains(&name));
    let user_xml = |user: &User| Xml::new().text("UserName", &user.name).text("UserId", user.id());
    let role_xml = |role: &KeyReport| Xml::new().text("RoleName", &role.key.name).text("RoleId", &role.key.id);
    Ok(call
        .list("PolicyUsers", users.map(user_xml))
        .element("PolicyRoles", call.members(roles.map(role_xml)))
        .element("PolicyGroups", call.members(selected_groups.map(|(group, _)| groups::name_and_id(group)))))
}

/// Fails if the edit would detach a policy that is not attached.
fn check_edit(attached: &BTreeSet<String>, edit: Edit, name: &str) -> Result<(), StoredError> {
    if edit == Edit::Remove && !attached.contains(name) {
        return Err(StoredError::NotFound(format!("the policy {name} is not attached")));
    }
    Ok(())
}

fn list_xml(call: Call<'_>, names: &BTreeSet<String>) -> Xml {
    let member = |name: &String| Xml::new().text("PolicyName", name).text("PolicyArn", arn::of_policy(name));
    call.list("AttachedPolicies", names.iter().map(member))
}
