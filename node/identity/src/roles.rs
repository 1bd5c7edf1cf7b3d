//! Roles. The store keeps a role as an access key, with the data that this module defines.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use trellis_s3api::bucket::AccessKey;
use trellis_s3api::error::StoreError;
use trellis_s3api::session::{DURATION_DEFAULT_S, DURATION_MAX_S, DURATION_MIN_S};
use trellis_store::access::identity::{Attachments, Role as StoredRole};
use trellis_store::{KeyRights, KeySummary};

use crate::error::DenialKind;
use crate::jwt::quoted;
use crate::open_roles::{RoleTrust, settings_of};
use crate::sts::OWN_KEY_ROLE;
use crate::trust::{self, Applicant, TrustPolicy};
use crate::{Identity, IdentityError, Provider, arn};

/// As on AWS.
const NAME_MAX_BYTES: usize = 64;
const ID_DIGITS: usize = 18;

/// A role: an access key that is used only through temporary credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "AssumableRole"))]
pub struct Role {
    /// The name of the role.
    pub name: String,
    /// The ID of the role as an access key, by which it owns buckets and has permissions.
    pub id: String,
    /// The ARN by which clients assume the role.
    pub arn: String,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The trust policy as JSON text, which determines who may assume the role.
    pub trust_policy: String,
    /// The ID of each access key that the trust policy names, from when the policy was set.
    pub trusted_keys: BTreeMap<String, String>,
    /// The maximum duration of a session, in seconds.
    pub max_duration_s: u64,
    /// Whether sessions may create buckets, which the role then owns.
    pub creates_buckets: bool,
    /// Whether sessions without a session policy have full access to the admin API.
    pub operator: bool,
    /// The attached policies.
    pub policies: BTreeSet<String>,
    /// The groups that the role is a member of.
    pub groups: BTreeSet<String>,
    /// Warnings that all users of a provider are operators, or that the public can assume the role. Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A request to create a role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewRole {
    /// The name of the role: 1 to 64 letters, digits and `_+=,.@-`.
    pub name: String,
    /// The trust policy as JSON text.
    pub trust_policy: String,
    /// The maximum duration of a session, from 900 to 43200 seconds. The default is 3600.
    #[serde(default)]
    pub max_duration_s: Option<u64>,
    /// Whether sessions may create buckets.
    #[serde(default)]
    pub creates_buckets: bool,
    /// Whether sessions without a session policy have full access to the admin API.
    #[serde(default)]
    pub operator: bool,
    /// The policies to attach.
    #[serde(default)]
    pub policies: BTreeSet<String>,
    /// The groups to join.
    #[serde(default)]
    pub groups: BTreeSet<String>,
    /// Whether the request restores a backup, whose operator roles and mapped roles may admit all users of a provider.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restore: bool,
}

/// A request to create a role with the ID that it had in another cluster, so that policies and ACLs with that ID keep their effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ImportedRole {
    /// The ID of the role: `TR` and 18 upper-case hexadecimal digits. It must never have been used in this cluster.
    pub id: String,
    /// The other properties of the role.
    pub role: NewRole,
}

impl ImportedRole {
    /// Validates the form of the ID.
    pub fn new(id: String, role: NewRole) -> Result<ImportedRole, String> {
        let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'A'..=b'F');
        match id.strip_prefix("TR") {
            Some(digits) if digits.len() == ID_DIGITS && digits.bytes().all(is_digit) => Ok(ImportedRole { id, role }),
            Some(_) | None => Err(format!("the ID of a role must be TR and {ID_DIGITS} upper-case hexadecimal digits")),
        }
    }
}

/// A request to change a role. An absent field stays unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct RoleChange {
    /// The trust policy as JSON text. Existing sessions stay valid.
    pub trust_policy: Option<String>,
    /// The maximum duration of a session, from 900 to 43200 seconds.
    pub max_duration_s: Option<u64>,
    /// Whether sessions may create buckets.
    pub creates_buckets: Option<bool>,
    /// Whether sessions without a session policy have full access to the admin API.
    pub operator: Option<bool>,
    /// The complete list of attached policies.
    pub policies: Option<BTreeSet<String>>,
    /// The complete list of groups.
    pub groups: Option<BTreeSet<String>>,
    /// Whether the request restores a backup, whose operator roles and mapped roles may admit all users of a provider.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restore: bool,
}

/// What the row of a role stores in addition to a key's fields. Fields of a later release could restrict the role, so
/// with them it counts as trusting nobody.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RoleData {
    trust_policy: String,
    trusted_keys: BTreeMap<String, String>,
    max_duration_s: u64,
}

/// Validates the name of a role.
pub fn check_role_name(name: &str) -> Result<(), String> {
    if name == OWN_KEY_ROLE {
        return Err(format!(
            "the role name {OWN_KEY_ROLE} is reserved for the caller's own access key; choose another name"
        ));
    }
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_+=,.@-".contains(&byte);
    if name.len() <= NAME_MAX_BYTES && name.bytes().all(is_allowed) && !name.trim_matches('.').is_empty() {
        Ok(())
    } else {
        Err(format!("the name of a role must have 1 to {NAME_MAX_BYTES} letters, digits and `_+=,.@-`"))
    }
}

impl NewRole {
    /// Checks everything that does not depend on the cluster.
    pub fn validate(&self) -> Result<(), String> {
        check_role_name(&self.name)?;
        self.max_duration_s.map_or(Ok(()), check_max_duration)?;
        TrustPolicy::parse(&self.trust_policy).map(drop)
    }
}

impl From<StoredRole> for Role {
    fn from(stored: StoredRole) -> Role {
        let StoredRole { key, attachments, data, .. } = stored;
        let data: RoleData = serde_json::from_value(data).unwrap_or_default();
        let warnings = TrustPolicy::parse(&data.trust_policy).map(|policy| policy.warnings(&key.name, key.operator));
        Role {
            warnings: warnings.unwrap_or_default(),
            arn: arn::of_role(&key.name),
            name: key.name,
            id: key.id,
            created_ms: key.created_ms,
            trust_policy: data.trust_policy,
            trusted_keys: data.trusted_keys,
            max_duration_s: data.max_duration_s,
            creates_buckets: key.creates_buckets,
            operator: key.operator,
            policies: attachments.policies,
            groups: attachments.groups,
        }
    }
}

impl Role {
    /// Whether the trust policy allows some tokens of this provider.
    pub fn trusts(&self, provider: &Provider) -> bool {
        self.trusts_issuer(&provider.settings.issuer)
    }

    /// Like [`Role::trusts`], for the URL of an issuer.
    pub fn trusts_issuer(&self, issuer: &str) -> bool {
        self.policy().is_ok_and(|policy| policy.issuers().contains(arn::issuer_name(issuer)))
    }

    /// Evaluates the trust policy, and returns the statement that allows the request.
    pub(crate) fn check_trust(
        &self,
        applicant: Applicant<'_>,
        request: &[(String, String)],
    ) -> Result<String, IdentityError> {
        let statement = self.policy()?.evaluate(applicant, request).map(str::to_owned);
        statement.map_err(|denial| self.denial(denial.kind, &denial.reason))
    }

    pub(crate) fn policy(&self) -> Result<TrustPolicy, IdentityError> {
        TrustPolicy::parse(&self.trust_policy).map_err(|problem| {
            let reason = format!("this version of Trellis cannot read the trust policy: {problem}");
            self.denial(DenialKind::TrustPolicy, &reason)
        })
    }

    pub(crate) fn denial(&self, kind: DenialKind, reason: &str) -> IdentityError {
        IdentityError::Denied(kind.because(format!("role {}: {reason}", self.name)))
    }

    /// Converts a role that was just changed. Its warnings are logged, because a response of the IAM API has none.
    fn changed(stored: StoredRole) -> Role {
        let role = Role::from(stored);
        for warning in &role.warnings {
            tracing::warn!(role = role.name, warning, "role admits all users of a provider");
        }
        role
    }
}

impl Identity {
    /// All roles, ordered by name.
    pub async fn roles(&self) -> Result<Vec<Role>, IdentityError> {
        Ok(self.scan_roles().await?)
    }

    /// Reads the role with this name from a quorum.
    pub async fn role(&self, name: &str) -> Result<Role, IdentityError> {
        self.find_role(name).await?.ok_or_else(|| {
            IdentityError::NotFound(format!(
                "there is no role {}; run `trellis role list` to see the existing roles",
                quoted(name)
            ))
        })
    }

    /// Creates a role.
    pub async fn create_role(&self, request: NewRole) -> Result<Role, IdentityError> {
        self.create_role_with_id(None, request).await
    }

    /// Creates a role with a given ID.
    pub async fn import_role(&self, request: ImportedRole) -> Result<Role, IdentityError> {
        let ImportedRole { id, role } = ImportedRole::new(request.id, request.role).map_err(IdentityError::Invalid)?;
        self.create_role_with_id(Some(AccessKey(id)), role).await
    }

    async fn create_role_with_id(&self, id: Option<AccessKey>, request: NewRole) -> Result<Role, IdentityError> {
        check_role_name(&request.name).map_err(IdentityError::Invalid)?;
        let max_duration_s = request.max_duration_s.unwrap_or(DURATION_DEFAULT_S);
        check_max_duration(max_duration_s).map_err(IdentityError::Invalid)?;
        let keys = self.store().access_keys.list_keys().await?;
        if let Some(key) = keys.iter().find(|key| key.id == request.name || key.has_global_name(&request.name)) {
            return Err(IdentityError::Exists(format!(
                "a role or an access key named {} already exists, with the ID {}; choose another name",
                request.name, key.id
            )));
        }
        if !request.restore {
            let trust =
                RoleTrust { name: &request.name, trust_policy: &request.trust_policy, operator: request.operator };
            let providers = self.providers_within(Duration::ZERO).await?;
            (trust.check_change(&settings_of(&providers), None, &[])).map_err(IdentityError::MalformedPolicy)?;
        }
        let data = RoleData {
            trusted_keys: resolve_trusted_keys(&request.trust_policy, &keys)?,
            trust_policy: request.trust_policy,
            max_duration_s,
        };
        let rights = KeyRights { creates_buckets: request.creates_buckets, operator: request.operator };
        let attachments = Attachments { policies: request.policies, groups: request.groups, ..Attachments::default() };
        let result = self.store().create_role(id, &request.name, rights, attachments, data.to_json()).await;
        self.0.roles.invalidate();
        Ok(Role::changed(result?))
    }

    /// Changes a role in one atomic step. Its sessions stay valid.
    pub async fn change_role(&self, name: &str, change: RoleChange) -> Result<Role, IdentityError> {
        self.change_role_with_id(&self.role(name).await?.id, change).await
    }

    /// Like [`Self::change_role`], for the ID that the role has as an access key.
    pub async fn change_role_with_id(&self, id: &str, change: RoleChange) -> Result<Role, IdentityError> {
        (change.max_duration_s.map_or(Ok(()), check_max_duration)).map_err(IdentityError::Invalid)?;
        let trusted_keys = match &change.trust_policy {
            Some(text) => Some(resolve_trusted_keys(text, &self.store().access_keys.list_keys().await?)?),
            None => None,
        };
        let providers = self.providers_within(Duration::ZERO).await?;
        let providers = settings_of(&providers);
        let rejection = OnceLock::new();
        let apply = |stored: &mut StoredRole| {
            // The check uses the row that is replaced, so that two concurrent changes cannot open the role together.
            let previous = Role::from(stored.clone());
            let trust = RoleTrust {
                name: &previous.name,
                trust_policy: change.trust_policy.as_ref().unwrap_or(&previous.trust_policy),
                operator: change.operator.unwrap_or(previous.operator),
            };
            if !change.restore
                && let Err(problem) = trust.check_change(&providers, Some(previous.trust()), &providers)
            {
                rejection.get_or_init(|| problem);
                return;
            }
            if let Some((text, keys)) = change.trust_policy.as_ref().zip(trusted_keys.as_ref()) {
                stored.data["trust_policy"] = text.as_str().into();
                stored.data["trusted_keys"] = serde_json::json!(keys);
            }
            if let Some(seconds) = change.max_duration_s {
                stored.data["max_duration_s"] = seconds.into();
            }
            let key = &mut stored.key;
            let attachments = &mut stored.attachments;
            key.creates_buckets = change.creates_buckets.unwrap_or(key.creates_buckets);
            key.operator = change.operator.unwrap_or(key.operator);
            if let Some(policies) = &change.policies {
                attachments.policies.clone_from(policies);
            }
            if let Some(groups) = &change.groups {
                attachments.groups.clone_from(groups);
            }
        };
        let result = self.store().change_role(id, &apply).await;
        match rejection.get() {
            Some(problem) => Err(IdentityError::MalformedPolicy(problem.clone())),
            None => Ok(Role::changed(result?)),
        }
    }

    /// Ends all sessions of a role. Callers that the role trusts can start new ones.
    pub async fn revoke_role(&self, name: &str) -> Result<Role, IdentityError> {
        let role = self.role(name).await?;
        self.store().access_keys.rotate_key(&role.id).await?;
        Ok(role)
    }

    /// Deletes a role that owns no bucket, which ends its sessions.
    pub async fn delete_role(&self, name: &str) -> Result<(), IdentityError> {
        let role = self.role(name).await?;
        Ok(self.store().access_keys.delete_key(&role.id).await?)
    }

    /// The role that a request for a session names, by its ARN or its name.
    pub(crate) async fn requested_role(&self, reference: &str) -> Result<Role, IdentityError> {
        let name = arn::role_name(reference).filter(|name| check_role_name(name).is_ok());
        let role = match name {
            Some(name) => self.find_role(name).await?,
            None => None,
        };
        role.ok_or_else(|| IdentityError::denied(format!("there is no role {}", quoted(reference))))
    }

    /// The cache only supplies the ID for the name. The role is read from a quorum, so that no session starts under a
    /// trust policy that has been replaced.
    async fn find_role(&self, name: &str) -> Result<Option<Role>, StoreError> {
        for max_age in [Duration::MAX, Duration::ZERO] {
            let roles = self.0.roles.get(max_age, Box::pin(self.scan_roles())).await?;
            let Some(cached) = roles.iter().find(|role| role.name == name) else {
                continue;
            };
            if let Some(role) = self.store().role_with_id(&cached.id).await? {
                return Ok(Some(role.into()));
            }
        }
        Ok(None)
    }

    pub(crate) async fn scan_roles(&self) -> Result<Vec<Role>, StoreError> {
        Ok(self.store().roles().await?.into_iter().map(Role::from).collect())
    }
}

impl RoleData {
    fn to_json(&self) -> Value {
        serde_json::to_value(self).expect("all of its keys are strings")
    }
}

fn check_max_duration(seconds: u64) -> Result<(), String> {
    if (DURATION_MIN_S..=DURATION_MAX_S).contains(&seconds) {
        Ok(())
    } else {
        Err(format!(
            "the maximum duration of a session must be from {DURATION_MIN_S} to {DURATION_MAX_S} seconds (15 minutes to 12 hours)"
        ))
    }
}

/// Validates a trust policy, and finds the keys that it names. As on AWS, the policy is bound to their IDs, so a key that
/// later gets one of the names is not trusted.
fn resolve_trusted_keys(policy: &str, keys: &[KeySummary]) -> Result<BTreeMap<String, String>, IdentityError> {
    let resolve = |reference: String| {
        let by_id = keys.iter().find(|key| key.id == reference);
        let by_name = || keys.iter().filter(|key| key.has_global_name(&reference)).collect();
        let found: Vec<&KeySummary> = by_id.map_or_else(by_name, |key| vec![key]);
        match found[..] {
            [key] => match key.require_principal() {
                Ok(()) => Ok((reference, key.id.clone())),
                Err(error) => Err(format!("Principal: {error}")),
            },
            [] => Err(format!(
                "Principal: there is no access key {reference}; run `trellis key list` to see the existing keys"
            )),
            _ => {
                Err(format!("Principal: several access keys are named {reference}; use an ID from `trellis key list`"))
            }
        }
    };
    let resolved: Result<_, String> =
        trust::trusted_keys(policy).and_then(|references| references.into_iter().map(resolve).collect());
    resolved.map_err(IdentityError::MalformedPolicy)
}
