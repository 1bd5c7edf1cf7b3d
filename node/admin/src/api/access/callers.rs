//! All access keys, roles and providers of the cluster: the input of the [report of access](super::permissions).

use std::collections::BTreeSet;

use trellis_env::{CollectTree, boxed};
use trellis_identity::Provider;
use trellis_s3api::access::identity::{AdminAccess, Identity, Session, authorize_admin};
use trellis_s3api::access::survey::Directory;
use trellis_s3api::store::ObjectStore;
use trellis_store::KeyReport;

use crate::context::AdminContext;
use crate::error::AdminError;

/// An access key or a role.
pub(super) struct Principal {
    pub(super) report: KeyReport,
    /// Its identity and, for a role, that of a session in each group that a trusted provider maps.
    pub(super) identities: Vec<Identity>,
    /// The IDs of the keys that can assume this role.
    pub(super) assumed_by: Vec<String>,
    /// The claims that are kept by each provider which this role trusts.
    kept_claims: Vec<BTreeSet<String>>,
}

impl Principal {
    pub(super) fn id(&self) -> &String {
        &self.report.key.id
    }

    /// The name by which commands refer to it, or its ID.
    pub(super) fn label(&self) -> String {
        let name = self.report.key.qualified_name.as_ref().unwrap_or(&self.report.key.name);
        if name.is_empty() { self.id().clone() } else { name.clone() }
    }

    pub(super) fn is_usable(&self, now_ms: u64) -> bool {
        let KeyReport { key, disabled, .. } = &self.report;
        !disabled && !key.suspended && key.ends_ms.is_none_or(|ends_ms| now_ms < ends_ms)
    }

    /// A `Deny` can restrict only some sessions of a role, so every operator role counts.
    pub(super) fn is_operator(&self) -> bool {
        let is_unrestricted = || authorize_admin(self.identities.first(), AdminAccess::Change, true).is_ok();
        self.report.key.operator && (self.report.role || is_unrestricted())
    }

    /// Describes each `Deny` in its policies that cannot match, or not for the users of one of its providers, and a name
    /// that a signed-in user can have too.
    pub(super) fn warnings(&self, mut directory: Directory) -> Vec<String> {
        (directory.claims).retain(|claim| self.kept_claims.iter().all(|kept| kept.contains(claim)));
        let warnings = (self.identities.iter()).flat_map(|identity| identity.unmatchable_denials(&directory));
        let mut warnings = BTreeSet::from_iter(warnings);
        for name in [self.id(), &self.report.key.name] {
            if let Some((provider, subject)) = name.split_once(':')
                && directory.providers.contains(provider)
            {
                warnings.insert(format!(
                    "the key {name} has the aws:username of the user {subject} of the provider {provider}, and shares that \
                     user's folders; unless it belongs to that user, replace it with a key of another name"
                ));
            }
        }
        Vec::from_iter(warnings)
    }

    /// The name by which its policies identify it. A key that inherits policies shares its parent's name on purpose.
    fn policy_name(&self) -> Option<&str> {
        let identity = self.identities.first()?;
        (identity.is_identified_by_name() && !identity.inherits).then_some(identity.name.as_str())
    }

    /// Describes each of the `others` that policies identify by the same name.
    pub(super) fn namesake_warnings(&self, others: &[Principal]) -> Vec<String> {
        let Some(name) = self.policy_name() else {
            return Vec::new();
        };
        let is_namesake = |other: &&Principal| other.id() != self.id() && other.policy_name() == Some(name);
        let describe = |other: &Principal| {
            format!(
                "the keys {} and {} are both named {name}, so they have the same aws:username and share the folders that \
                 it selects; replace one of them with a key of another name",
                self.id(),
                other.id()
            )
        };
        others.iter().filter(is_namesake).map(describe).collect()
    }
}

/// Reads all keys, users and roles. The access keys of users are omitted, because they are never the caller.
#[boxed]
pub(super) async fn principals(context: &AdminContext) -> Result<Vec<Principal>, AdminError> {
    let store = context.store();
    let federation = context.identity();
    let (mut reports, identities) = tokio::try_join!(store.access_keys.list_effective_keys(), store.all_identities())?;
    reports.retain(|report| report.key.user.is_none());
    let (roles, providers) = tokio::try_join!(federation.roles(), federation.providers())?;
    let applicants: Vec<&Identity> = (reports.iter())
        .filter(|report| !report.role && report.key.parent.is_none())
        .filter_map(|report| identities.get(&report.key.id))
        .collect();
    let mut principals = Vec::new();
    for report in reports {
        let Some(identity) = identities.get(&report.key.id) else {
            continue;
        };
        let role = roles.iter().find(|role| role.id == identity.id);
        let mut principal = Principal {
            report,
            identities: vec![identity.clone()],
            assumed_by: role.map(|role| role.possible_keys(&applicants)).unwrap_or_default(),
            kept_claims: Vec::new(),
        };
        let mut mapped_groups = BTreeSet::new();
        for provider in &providers {
            if role.is_some_and(|role| role.trusts(provider)) {
                principal.kept_claims.push(kept_claims(provider));
                mapped_groups.extend(provider.settings.groups.values().flatten().cloned());
            }
        }
        for group in mapped_groups {
            let group_names = vec![group];
            let groups = store.group_policies(&group_names).await?;
            principal.identities.push(identity.with_session(Session { groups, group_names, ..Session::default() }));
        }
        principals.push(principal);
    }
    Ok(principals)
}

/// Reads the names that a `Deny` can refer to.
#[boxed]
pub(crate) async fn directory(context: &AdminContext) -> Result<Directory, AdminError> {
    let (keys, groups) = tokio::try_join!(context.access_keys().list_key_reports(), context.store().groups())?;
    let mut directory = Directory::default();
    for provider in context.identity().providers().await? {
        directory.providers.insert(provider.name.clone());
        directory.claims.extend(kept_claims(&provider));
    }
    directory.groups.extend(groups.into_iter().map(|(name, _)| name));
    for KeyReport { key, role, .. } in keys.into_iter().filter(|report| report.key.user.is_none()) {
        let kind = if role { "role" } else { "user" };
        directory.ids.insert(key.id.clone());
        for name in [key.id, key.name] {
            directory.arns.insert(format!("arn:aws:iam:::{kind}/{name}"));
            directory.names.insert(name);
        }
    }
    Ok(directory)
}

fn kept_claims(provider: &Provider) -> BTreeSet<String> {
    let configured = provider.settings.claims.iter().map(String::as_str);
    configured.chain(["iss", "sub", "aud"]).map(str::to_ascii_lowercase).collect_tree()
}
