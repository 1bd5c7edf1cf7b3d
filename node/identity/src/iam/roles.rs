//! The IAM actions for roles and their attached policies.

use percent_encoding::utf8_percent_encode;
use trellis_s3api::front::query_protocol::{Parameters, QueryError, Xml, iso_time};
use trellis_store::access::identity::{Attachments, Role as StoredRole};

use super::{RESERVED, list};
use crate::jwt::quoted;
use crate::{Identity, IdentityError, NewRole, Role, RoleChange, arn};

/// As on AWS.
const DESCRIPTION_MAX_CHARS: usize = 1000;

impl Identity {
    pub(super) async fn iam_role_action(&self, action: &str, parameters: &Parameters) -> Result<Xml, QueryError> {
        let role = match action {
            "CreateRole" => return self.iam_create_role(parameters).await,
            "ListRoles" => {
                let mut roles = self.store().roles().await?;
                roles.retain(|_| is_root_path(parameters, "PathPrefix"));
                return Ok(list("Roles", roles.into_iter().map(role_xml)));
            }
            _ => self.role(parameters.require("RoleName")?).await?,
        };
        match action {
            "GetRole" => self.iam_describe_role(&role, None).await,
            "ListAttachedRolePolicies" => {
                let names = role.policies.iter().filter(|_| is_root_path(parameters, "PathPrefix"));
                let member =
                    |name: &String| Xml::new().text("PolicyName", name).text("PolicyArn", arn::of_policy(name));
                Ok(list("AttachedPolicies", names.map(member)))
            }
            // Roles have neither, but Terraform and Ansible list them in order to read or delete a role.
            "ListInstanceProfilesForRole" => Ok(list("InstanceProfiles", [])),
            "ListRoleTags" => Ok(list("Tags", [])),
            "AttachRolePolicy" => self.iam_set_attached(&role, parameters, true).await,
            "DetachRolePolicy" => self.iam_set_attached(&role, parameters, false).await,
            "DeleteRole" => match self.delete_role(&role.name).await {
                Ok(()) => Ok(Xml::new()),
                Err(IdentityError::Conflict(message)) => Err(QueryError::new(409, "DeleteConflict", message)),
                Err(error) => Err(error.into()),
            },
            _ => self.iam_update_role(&role, action, parameters).await,
        }
    }

    async fn iam_create_role(&self, parameters: &Parameters) -> Result<Xml, QueryError> {
        if !is_root_path(parameters, "Path") {
            return Err(QueryError::validation("Roles have no paths; omit Path, or set it to \"/\"."));
        }
        let description = description(parameters)?;
        let request = NewRole {
            name: parameters.require("RoleName")?.to_owned(),
            trust_policy: parameters.require("AssumeRolePolicyDocument")?.to_owned(),
            max_duration_s: max_duration_s(parameters)?,
            ..NewRole::default()
        };
        let role = self.create_role(request).await?;
        self.iam_describe_role(&role, description).await
    }

    /// Runs UpdateAssumeRolePolicy, UpdateRole or UpdateRoleDescription.
    async fn iam_update_role(&self, role: &Role, action: &str, parameters: &Parameters) -> Result<Xml, QueryError> {
        let description = description(parameters)?;
        let mut change = RoleChange::default();
        match action {
            "UpdateAssumeRolePolicy" => change.trust_policy = Some(parameters.require("PolicyDocument")?.to_owned()),
            "UpdateRole" => change.max_duration_s = max_duration_s(parameters)?,
            _ => debug_assert_eq!(action, "UpdateRoleDescription"),
        }
        if change != RoleChange::default() {
            self.change_role(&role.name, change).await?;
        }
        self.iam_describe_role(role, description).await
    }

    /// Returns the current state of a role, after storing `new_description` if there is one.
    async fn iam_describe_role(&self, role: &Role, new_description: Option<&str>) -> Result<Xml, QueryError> {
        let stored = match new_description {
            Some(text) => {
                let change = |stored: &mut StoredRole| text.clone_into(&mut stored.description);
                (self.store().change_role(&role.id, &change).await).map_err(IdentityError::from)?
            }
            None => {
                let deleted = || IdentityError::NotFound(format!("the role {} has been deleted", role.name));
                self.store().role_with_id(&role.id).await?.ok_or_else(deleted)?
            }
        };
        Ok(Xml::new().element("Role", role_xml(stored)))
    }

    async fn iam_set_attached(&self, role: &Role, parameters: &Parameters, attach: bool) -> Result<Xml, QueryError> {
        let invalid = || QueryError::validation("PolicyArn must have the form arn:aws:iam:::policy/NAME.");
        let name = arn::policy_name(parameters.require("PolicyArn")?).ok_or_else(invalid)?;
        if !attach && !role.policies.contains(name) {
            return Err(IdentityError::NotFound(format!("{} has no policy {}", role.name, quoted(name))).into());
        }
        let change = |attachments: &mut Attachments| {
            if attach {
                _ = attachments.policies.insert(name.to_owned());
            } else {
                _ = attachments.policies.remove(name);
            }
        };
        (self.store().change_attachments(&role.id, &change).await).map_err(IdentityError::from)?;
        Ok(Xml::new())
    }
}

/// Whether a parameter is absent or `/`, which is the path of all roles and policies.
fn is_root_path(parameters: &Parameters, name: &str) -> bool {
    parameters.get(name).is_none_or(|path| path == "/")
}

fn max_duration_s(parameters: &Parameters) -> Result<Option<u64>, QueryError> {
    let duration = parameters.get("MaxSessionDuration").map(str::parse::<u64>).transpose();
    duration.map_err(|_| QueryError::validation("MaxSessionDuration must be a number."))
}

/// The new description, if the request has one. An empty one removes the current description.
fn description(parameters: &Parameters) -> Result<Option<&str>, QueryError> {
    let text = parameters.get("Description").unwrap_or_default();
    let is_unprintable = |character: char| character.is_control() && !"\t\n\r".contains(character);
    if text.chars().count() > DESCRIPTION_MAX_CHARS || text.contains(is_unprintable) {
        return Err(QueryError::validation(format!(
            "Description must consist of at most {DESCRIPTION_MAX_CHARS} printable characters."
        )));
    }
    Ok(parameters.names().any(|name| name == "Description").then_some(text))
}

fn role_xml(stored: StoredRole) -> Xml {
    let description = match stored.description.as_str() {
        "" => Xml::new(),
        text => Xml::new().text("Description", text),
    };
    let role = Role::from(stored);
    description
        .text("Path", "/")
        .text("RoleName", &role.name)
        .text("RoleId", &role.id)
        .text("Arn", &role.arn)
        .text("CreateDate", iso_time(role.created_ms))
        .text("AssumeRolePolicyDocument", utf8_percent_encode(&role.trust_policy, RESERVED))
        .text("MaxSessionDuration", role.max_duration_s)
}
