//! Finds *open roles*: those that every user of a provider can assume, although they are meant for only some.
//!
//! These are operator roles, and roles that a mapping selects for a group. A mapping restricts nothing, because a request
//! to STS can name any role. A change must not open a role, unless it is part of a restore. A stored open role keeps
//! working, so that an upgrade or a restore locks nobody out, and the status reports it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use trellis_s3api::error::StoreError;

use crate::trust::TrustPolicy;
use crate::{Identity, IdentityError, NewProvider, Provider, ProviderSettings, Role, arn, jwt};

/// The properties of a role that determine whether it is open.
#[derive(Debug, Clone, Copy)]
pub struct RoleTrust<'a> {
    /// The name of the role.
    pub name: &'a str,
    /// The trust policy as JSON text.
    pub trust_policy: &'a str,
    /// Whether sessions are operators.
    pub operator: bool,
}

/// One way in which a role is open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenRole {
    /// The name of the role.
    pub role: String,
    issuer: String,
    /// The groups claim, and the value that is mapped to the role. `None` if the role is open as an operator role.
    mapping: Option<(String, String)>,
}

impl OpenRole {
    /// Who can assume the role, and why that is a problem.
    pub fn summary(&self) -> String {
        let OpenRole { role, issuer, mapping } = self;
        let reason = match mapping {
            None => "and become an operator".to_owned(),
            Some((_, value)) => format!("although it is mapped to {}", jwt::quoted(value)),
        };
        format!("the trust policy lets every user of {issuer} assume the role {role} {reason}")
    }

    /// The next step for the operator.
    pub fn action(&self) -> String {
        let claim = match &self.mapping {
            None => "groups=GROUP".to_owned(),
            Some((claim, _)) => format!("{claim}=GROUP"),
        };
        format!(
            "give that policy a condition that selects users, for example with `--trust-provider PROVIDER --claim \
             {claim}` in `trellis role create` or `trellis role set`"
        )
    }
}

impl RoleTrust<'_> {
    /// The issuers whose users can all assume the role. There are none if the policy is invalid, because it admits nobody.
    pub fn unrestricted_issuers(&self) -> BTreeSet<String> {
        let Ok(policy) = TrustPolicy::parse(self.trust_policy) else {
            return BTreeSet::new();
        };
        let issuers = policy.issuers().into_iter().filter(|issuer| policy.admits_everyone(issuer));
        issuers.map(str::to_owned).collect()
    }

    /// The ways in which the role is open, given the mappings of these providers.
    fn openings(&self, providers: &[&ProviderSettings]) -> Vec<OpenRole> {
        let mut openings = Vec::new();
        for issuer in self.unrestricted_issuers() {
            let opening = |mapping| OpenRole { role: self.name.to_owned(), issuer: issuer.clone(), mapping };
            openings.extend(self.operator.then(|| opening(None)));
            for provider in providers {
                // The default role is meant for everyone. A mapping to it only takes precedence over later ones.
                if arn::issuer_name(&provider.issuer) != issuer || provider.default_role.as_deref() == Some(self.name) {
                    continue;
                }
                for (value, _) in provider.roles.iter().filter(|(_, role)| role == self.name) {
                    openings.push(opening(Some((provider.groups_claim().to_owned(), value.clone()))));
                }
            }
        }
        openings
    }

    /// Fails if the role is open with these `providers`, unless it was open in the same way and under the same trust
    /// policy before. A stored open role therefore does not prevent unrelated changes.
    pub fn check_change(
        &self,
        providers: &[&ProviderSettings],
        previous: Option<RoleTrust<'_>>,
        previous_providers: &[&ProviderSettings],
    ) -> Result<(), String> {
        let previous = previous.filter(|previous| previous.trust_policy == self.trust_policy);
        let stored = previous.map(|previous| previous.openings(previous_providers)).unwrap_or_default();
        match self.openings(providers).iter().find(|opening| !stored.contains(opening)) {
            Some(opening) => Err(format!("{}; {}", opening.summary(), opening.action())),
            None => Ok(()),
        }
    }
}

impl Role {
    /// The properties that determine whether the role is open.
    pub fn trust(&self) -> RoleTrust<'_> {
        RoleTrust { name: &self.name, trust_policy: &self.trust_policy, operator: self.operator }
    }
}

pub(crate) fn settings_of(providers: &[Arc<Provider>]) -> Vec<&ProviderSettings> {
    providers.iter().map(|provider| &provider.settings).collect()
}

impl Identity {
    /// The stored roles that are open to the users of an existing provider, once each.
    pub async fn open_roles(&self) -> Result<Vec<OpenRole>, StoreError> {
        let providers = self.providers_within(self.cache_period()).await?;
        // Most clusters have no provider, and need no scan of their access keys.
        if providers.is_empty() {
            return Ok(Vec::new());
        }
        let providers = settings_of(&providers);
        let has_provider = |opening: &OpenRole| {
            (providers.iter()).any(|provider| arn::issuer_name(&provider.issuer) == opening.issuer)
        };
        let roles = self.0.roles.get(Duration::ZERO, Box::pin(self.scan_roles())).await?;
        let first_opening = |role: &Arc<Role>| role.trust().openings(&providers).into_iter().find(has_provider);
        Ok(roles.iter().filter_map(first_opening).collect())
    }

    /// Fails if the mappings of a new or changed provider would open a role.
    pub(crate) async fn check_mappings(
        &self,
        request: &NewProvider,
        previous: Option<&ProviderSettings>,
    ) -> Result<(), IdentityError> {
        if request.restore || request.settings.roles.is_empty() {
            return Ok(());
        }
        for role in self.scan_roles().await? {
            let trust = role.trust();
            let result = trust.check_change(&[&request.settings], Some(trust), previous.as_slice());
            result.map_err(IdentityError::Invalid)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_change_that_opens_a_role_is_rejected() {
        let policy = |claim: &str, pattern: &str| {
            let statement = json!({
                "Effect": "Allow", "Action": "sts:*",
                "Principal": { "Federated": "arn:aws:iam:::oidc-provider/id.example.org" },
                "Condition": { "StringLike": { format!("id.example.org:{claim}"): pattern } },
            });
            json!({ "Statement": statement }).to_string()
        };
        let policies = [policy("groups", "it"), policy("groups", "*"), policy("aud", "trellis")];
        let [restricted, everyone, audience] =
            policies.each_ref().map(|trust_policy| RoleTrust { name: "staff", trust_policy, operator: false });
        let [restricted_operator, operator, other_operator] =
            [restricted, everyone, audience].map(|role| RoleTrust { operator: true, ..role });
        let provider = |issuer: &str, value: &str, default_role: &str| ProviderSettings {
            issuer: format!("https://{issuer}"),
            roles: vec![(value.to_owned(), "staff".to_owned())],
            default_role: Some(default_role.to_owned()),
            ..ProviderSettings::default()
        };
        let mapped = provider("id.example.org", "it", "people");
        let remapped = provider("id.example.org", "finance", "people");
        let default = provider("id.example.org", "it", "staff");
        let unrelated = provider("other.example.org", "it", "people");
        for (previous, previous_provider, role, provider, is_accepted) in [
            (None, &mapped, restricted_operator, &mapped, true),
            (None, &unrelated, everyone, &unrelated, true),
            (None, &default, everyone, &default, true),
            (None, &unrelated, operator, &unrelated, false),
            (None, &default, other_operator, &default, false),
            (None, &mapped, everyone, &mapped, false),
            (Some(everyone), &default, everyone, &mapped, false),
            (Some(everyone), &mapped, everyone, &remapped, false),
            (Some(everyone), &mapped, operator, &mapped, false),
            (Some(other_operator), &unrelated, operator, &unrelated, false),
            (Some(operator), &mapped, operator, &mapped, true),
            (Some(operator), &mapped, everyone, &mapped, true),
        ] {
            let result = role.check_change(&[provider], previous, &[previous_provider]);
            assert_eq!(result.is_ok(), is_accepted, "{previous:?} to {role:?} with {provider:?}");
        }
    }
}
