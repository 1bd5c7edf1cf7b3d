//! The part of AWS's IAM API that sets up roles, inline policies and providers. A *user* is an access key.
//!
//! It has the same callers as the admin API: only operators.

use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value};
use trellis_env::audit::{Entry, Outcome, Via};
use trellis_env::hex::hex;
use trellis_s3api::access::identity::{AdminAccess, IdentityPolicy, authorize_admin};
use trellis_s3api::front::query_protocol::{Parameters, QueryError, QueryRequest, QuerySigner, Xml, iso_time};
use trellis_store::access::identity::{Attachments, Role as StoredRole};

use crate::jwt::quoted;
use crate::{
    Identity, IdentityError, NewProvider, NewRole, Provider, ProviderChange, ProviderSettings, Role, RoleChange, arn,
};

const ROLE_ACTIONS: &[&str] = &[
    "AttachRolePolicy",
    "CreateRole",
    "DeleteRole",
    "DetachRolePolicy",
    "GetRole",
    "ListAttachedRolePolicies",
    "ListInstanceProfilesForRole",
    "ListRoleTags",
    "ListRoles",
    "UpdateAssumeRolePolicy",
    "UpdateRole",
    "UpdateRoleDescription",
];
const PROVIDER_ACTIONS: &[&str] = &[
    "AddClientIDToOpenIDConnectProvider",
    "CreateOpenIDConnectProvider",
    "DeleteOpenIDConnectProvider",
    "GetOpenIDConnectProvider",
    "ListOpenIDConnectProviderTags",
    "ListOpenIDConnectProviders",
    "RemoveClientIDFromOpenIDConnectProvider",
    "UpdateOpenIDConnectProviderThumbprint",
];
const INLINE_POLICY_ACTIONS: &[&str] = &[
    "DeleteRolePolicy",
    "DeleteUserPolicy",
    "GetRolePolicy",
    "GetUserPolicy",
    "ListRolePolicies",
    "ListUserPolicies",
    "PutRolePolicy",
    "PutUserPolicy",
];
pub(crate) const ACTIONS: &[&[&str]] = &[ROLE_ACTIONS, PROVIDER_ACTIONS, INLINE_POLICY_ACTIONS];

/// The parameters that the audit trail shows. Policies are absent, because their conditions can contain secrets.
const AUDITED_PARAMETERS: [&str; 7] =
    ["RoleName", "UserName", "PolicyName", "PolicyArn", "Url", "ClientID", "OpenIDConnectProviderArn"];
const POLICY_NAME_MAX_BYTES: usize = 128;
/// The characters that RFC 3986 requires to be encoded. IAM returns policies in that encoding.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The audit entry of a change in progress. It is logged when it is dropped, so that a client cannot hide a change by
/// disconnecting.
struct PendingChange(Entry);

impl Drop for PendingChange {
    fn drop(&mut self) {
        self.0.outcome = Outcome::of_status(self.0.status);
        self.0.log();
    }
}

impl Identity {
    /// Authorises, runs and audits an action.
    pub(crate) async fn iam(&self, request: &QueryRequest) -> Result<Xml, QueryError> {
        let signer = request.signer.as_ref();
        let signer = signer.ok_or_else(|| QueryError::access_denied("Sign the request with an access key."))?;
        if request.action.starts_with("Get") || request.action.starts_with("List") {
            self.authorize_operator(signer, AdminAccess::Read).await?;
            return self.run_iam_action(request).await;
        }
        let actor = match &signer.session {
            Some(session) => session.actor(),
            None => format!("key {}", signer.key),
        };
        let mut audit = PendingChange(Entry::new(actor, Via::S3, format!("iam:{}", request.action)));
        audit.0.address = request.address;
        let change = async {
            self.authorize_operator(signer, AdminAccess::Change).await?;
            self.check_not_exposed(signer).await?;
            self.run_iam_action(request).await
        };
        // A user that was not found may be a secret that was passed by mistake, so it is added only after a success.
        audit.0.details = audited_parameters(&request.parameters, false);
        let result = change.await;
        audit.0.details = audited_parameters(&request.parameters, result.is_ok());
        audit.0.status = Some(result.as_ref().map_or_else(|error| error.status, |_| 200));
        result
    }

    async fn authorize_operator(&self, signer: &QuerySigner, access: AdminAccess) -> Result<(), QueryError> {
        let key = self.store().access_keys.key_uncached(&signer.key).await?;
        if !key.is_some_and(|key| key.operator) {
            return Err(QueryError::access_denied("Only operators can use the IAM API."));
        }
        authorize_admin(signer.identity.as_deref(), access, true).map_err(QueryError::access_denied)
    }

    /// As in the admin API, credentials that a revoked node may know can only read.
    async fn check_not_exposed(&self, signer: &QuerySigner) -> Result<(), QueryError> {
        let is_exposed = match &signer.session {
            Some(session) => self.store().is_exposed_session(session).await?,
            None => self.store().is_exposed_key(&signer.key, Some(&signer.secret)).await?,
        };
        if is_exposed {
            Err(QueryError::access_denied(
                "A revoked node may know these credentials, so they can only read; `trellis cluster-secret status` lists the \
                 keys and roles to rotate.",
            ))
        } else {
            Ok(())
        }
    }

    async fn run_iam_action(&self, request: &QueryRequest) -> Result<Xml, QueryError> {
        let parameters = &request.parameters;
        // SDKs send an empty list as its name without a value.
        let is_unsupported = |name: &&str| {
            (name.starts_with("Tags") || *name == "PermissionsBoundary") && parameters.get(name).is_some()
        };
        if let Some(name) = parameters.names().find(is_unsupported) {
            return Err(QueryError::validation(format!("The parameter {name:.64} is not supported.")));
        }
        match request.action {
            action if ROLE_ACTIONS.contains(&action) => self.iam_role_action(action, parameters).await,
            action if PROVIDER_ACTIONS.contains(&action) => self.iam_provider_action(action, parameters).await,
            action => self.iam_inline_policy(action, parameters).await,
        }
    }

    /// Puts, gets, lists or deletes the inline policies of a role or a user.
    async fn iam_inline_policy(&self, action: &str, parameters: &Parameters) -> Result<Xml, QueryError> {
        let parameter = if action.contains("Role") { "RoleName" } else { "UserName" };
        let holder = parameters.require(parameter)?;
        let id = match parameter {
            "RoleName" => self.role(holder).await?.id,
            _ => self.user_id(holder).await?,
        };
        let current = self.store().attachments(&id).await.map_err(IdentityError::from)?.inline;
        if action.starts_with("List") {
            let names = current.keys().fold(Xml::new(), |list, name| list.text("member", name));
            return Ok(Xml::new().element("PolicyNames", names).text("IsTruncated", false));
        }
        let name = policy_name(parameters)?;
        let missing = || IdentityError::NotFound(format!("{holder} has no inline policy {name}"));
        let document = if action.starts_with("Put") {
            Some(policy_document(parameters)?)
        } else {
            let document = utf8_percent_encode(current.get(name).ok_or_else(missing)?, RESERVED);
            if action.starts_with("Get") {
                let result = Xml::new().text(parameter, holder).text("PolicyName", name);
                return Ok(result.text("PolicyDocument", document));
            }
            None
        };
        let change = |attachments: &mut Attachments| match document {
            Some(document) => drop(attachments.inline.insert(name.to_owned(), document.to_owned())),
            None => drop(attachments.inline.remove(name)),
        };
        (self.store().change_attachments(&id, &change).await).map_err(IdentityError::from)?;
        Ok(Xml::new())
    }

    /// The ID of the access key with this ID or global name.
    async fn user_id(&self, user: &str) -> Result<String, IdentityError> {
        let keys = self.store().access_keys.list_keys().await?;
        if keys.iter().any(|key| key.id == user) {
            return Ok(user.to_owned());
        }
        let mut namesakes = keys.into_iter().filter(|key| key.has_global_name(user));
        match (namesakes.next(), namesakes.next()) {
            (Some(key), None) => Ok(key.id),
            (None, _) => Err(IdentityError::NotFound(format!("there is no access key {}", quoted(user)))),
            (Some(_), Some(_)) => Err(IdentityError::Invalid(format!(
                "several access keys are named {user}; use an ID from `trellis key list`"
            ))),
        }
    }
}

fn audited_parameters(parameters: &Parameters, includes_user: bool) -> Value {
    let names = AUDITED_PARAMETERS.into_iter().filter(|name| includes_user || *name != "UserName");
    let values = names.filter_map(|name| Some((name.to_owned(), Value::from(parameters.get(name)?))));
    serde_json::json!({ "request": values.collect::<Map<String, Value>>() })
}

fn policy_name(parameters: &Parameters) -> Result<&str, QueryError> {
    let name = parameters.require("PolicyName")?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_+=,.@-".contains(&byte);
    if name.len() <= POLICY_NAME_MAX_BYTES && name.bytes().all(is_allowed) {
        Ok(name)
    } else {
        Err(QueryError::validation(format!(
            "PolicyName must consist of 1 to {POLICY_NAME_MAX_BYTES} letters, digits and the characters _+=,.@-"
        )))
    }
}

fn policy_document(parameters: &Parameters) -> Result<&str, QueryError> {
    let document = parameters.require("PolicyDocument")?;
    let policy = IdentityPolicy::parse(document).map_err(|error| IdentityError::MalformedPolicy(error.to_string()))?;
    match policy.duplicate_sid() {
        Some(sid) => Err(IdentityError::MalformedPolicy(format!("The Sid {sid:?} occurs twice")).into()),
        None => Ok(document),
    }
}

/// A list with all its members. No list is long enough to need pagination.
fn list(name: &str, members: impl IntoIterator<Item = Xml>) -> Xml {
    let members = members.into_iter().fold(Xml::new(), |list, member| list.element("member", member));
    Xml::new().element(name, members).text("IsTruncated", false)
}

// The IAM actions for OpenID Connect providers.
//
// Thumbprints are ignored, because certificates are verified against certificate authorities.

impl Identity {
    async fn iam_provider_action(&self, action: &str, parameters: &Parameters) -> Result<Xml, QueryError> {
        let provider = match action {
            "CreateOpenIDConnectProvider" => return self.iam_create_provider(parameters).await,
            "ListOpenIDConnectProviders" => {
                let providers = self.providers_within(Duration::ZERO).await?;
                let members = providers.iter().map(|provider| Xml::new().text("Arn", provider.arn()));
                return Ok(list("OpenIDConnectProviderList", members));
            }
            _ => self.iam_provider(parameters).await?,
        };
        match action {
            "GetOpenIDConnectProvider" => return Ok(provider_xml(&provider)),
            "ListOpenIDConnectProviderTags" => return Ok(list("Tags", [])),
            "DeleteOpenIDConnectProvider" => self.remove_provider(&provider.name).await?,
            "AddClientIDToOpenIDConnectProvider" | "RemoveClientIDFromOpenIDConnectProvider" => {
                let id = parameters.require("ClientID")?;
                self.iam_set_audience(provider, id, action.starts_with("Add")).await?;
            }
            _ => debug_assert_eq!(action, "UpdateOpenIDConnectProviderThumbprint"),
        }
        Ok(Xml::new())
    }

    async fn iam_set_audience(&self, provider: Provider, id: &str, is_accepted: bool) -> Result<(), IdentityError> {
        let mut settings = provider.settings;
        if !is_accepted && settings.client_id.as_deref() == Some(id) {
            let text = "the console signs in with this client ID; change it with `trellis provider set`";
            return Err(IdentityError::Invalid(text.to_owned()));
        }
        settings.audiences.retain(|audience| audience != id);
        settings.audiences.extend(is_accepted.then(|| id.to_owned()));
        let change = ProviderChange { settings, ..ProviderChange::default() };
        self.change_provider(&provider.name, change).await.map(drop)
    }

    async fn iam_create_provider(&self, parameters: &Parameters) -> Result<Xml, QueryError> {
        let issuer = parameters.require("Url")?;
        let settings = ProviderSettings {
            issuer: issuer.to_owned(),
            audiences: parameters.members("ClientIDList").into_iter().map(str::to_owned).collect(),
            ..ProviderSettings::default()
        };
        let request = NewProvider { name: provider_name(issuer), settings, ..NewProvider::default() };
        let provider = self.add_provider(request).await?;
        Ok(Xml::new().text("OpenIDConnectProviderArn", provider.arn))
    }

    async fn iam_provider(&self, parameters: &Parameters) -> Result<Provider, QueryError> {
        let reference = parameters.require("OpenIDConnectProviderArn")?;
        let issuer = arn::provider_issuer(reference);
        let providers = self.providers_within(Duration::ZERO).await?;
        let provider = providers.iter().find(|provider| Some(arn::issuer_name(&provider.settings.issuer)) == issuer);
        let missing = || IdentityError::NotFound(format!("there is no provider {}", quoted(reference)));
        Ok(Provider::clone(provider.ok_or_else(missing)?))
    }
}

fn provider_xml(provider: &Provider) -> Xml {
    let audiences = provider.settings.audiences.iter().chain(&provider.settings.client_id);
    Xml::new()
        .text("Url", arn::issuer_name(&provider.settings.issuer))
        .element("ClientIDList", audiences.fold(Xml::new(), |list, id| list.text("member", id)))
        .element("ThumbprintList", Xml::new())
        .text("CreateDate", iso_time(provider.created_ms))
}

/// A name for a provider that is created through IAM, where providers have none: its host, and a digest of the rest.
fn provider_name(issuer: &str) -> String {
    const HOST_MAX_CHARS: usize = 55;
    let name = arn::issuer_name(issuer);
    let is_plain = |character: &char| character.is_ascii_alphanumeric() || "-.".contains(*character);
    let host: String = name.chars().take_while(is_plain).take(HOST_MAX_CHARS).collect();
    if host == name {
        host
    } else {
        format!("{host}-{}", hex(&aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, name.as_bytes()).as_ref()[..4]))
    }
}

// The IAM actions for roles and their attached policies.

/// As on AWS.
const DESCRIPTION_MAX_CHARS: usize = 1000;

impl Identity {
    async fn iam_role_action(&self, action: &str, parameters: &Parameters) -> Result<Xml, QueryError> {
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
