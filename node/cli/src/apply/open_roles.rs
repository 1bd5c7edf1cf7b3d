//! Checks a plan for *open roles*: operator roles and mapped roles that every user of a provider can assume.
//!
//! The node rejects each request that opens a role. This finds them before the first change, and also for `--diff`.

use std::collections::BTreeMap;

use trellis_identity::{ImportedRole, ProviderSettings, RoleTrust};

use super::federation::{CurrentFederation, FederationEdit};

/// Fails if the edits open a role, unless they are a restore. Otherwise orders them so that no step in between opens one.
pub(super) fn review(
    edits: &mut [FederationEdit],
    current: &CurrentFederation,
    is_restore: bool,
) -> Result<(), String> {
    if let Err(problem) = check_result(edits, current) {
        if !is_restore {
            return Err(problem);
        }
        // The mark disables the node's own check, so only a restore that opens a role has it.
        edits.iter_mut().for_each(mark_as_restore);
    }
    // Providers precede roles, so that a mapping is removed before its role admits everyone. But a role must be
    // restricted before a new mapping selects it.
    edits.sort_by_cached_key(|edit| !restricts_role(edit, current));
    Ok(())
}

fn check_result(edits: &[FederationEdit], current: &CurrentFederation) -> Result<(), String> {
    let mut providers: BTreeMap<&str, &ProviderSettings> =
        (current.providers.iter()).map(|provider| (provider.name.as_str(), &provider.settings)).collect();
    let previous_providers: Vec<&ProviderSettings> = providers.values().copied().collect();
    let mut roles: BTreeMap<&str, RoleTrust<'_>> =
        (current.stored_roles.iter()).map(|role| (role.name.as_str(), role.trust())).collect();
    for edit in edits {
        if let FederationEdit::AddProvider(new) = edit {
            providers.insert(&new.name, &new.settings);
        } else if let FederationEdit::ChangeProvider(name, change, _) = edit {
            providers.insert(name, &change.settings);
        } else if let Some(role) = resulting_role(edit, current) {
            roles.insert(role.name, role);
        }
    }
    let providers: Vec<&ProviderSettings> = providers.into_values().collect();
    for role in roles.values() {
        role.check_change(&providers, stored_role(role.name, current), &previous_providers)?;
    }
    Ok(())
}

fn stored_role<'a>(name: &str, current: &'a CurrentFederation) -> Option<RoleTrust<'a>> {
    Some(current.stored_roles.iter().find(|role| role.name == name)?.trust())
}

/// The role that an edit creates or changes, as it is afterwards.
fn resulting_role<'a>(edit: &'a FederationEdit, current: &'a CurrentFederation) -> Option<RoleTrust<'a>> {
    match edit {
        FederationEdit::AddProvider(_) | FederationEdit::ChangeProvider(..) => None,
        FederationEdit::CreateRole(new)
        | FederationEdit::ImportRole { request: ImportedRole { role: new, .. }, .. } => {
            Some(RoleTrust { name: &new.name, trust_policy: &new.trust_policy, operator: new.operator })
        }
        FederationEdit::ChangeRole(name, change, _) => {
            let stored = stored_role(name, current)?;
            Some(RoleTrust {
                name,
                trust_policy: change.trust_policy.as_deref().unwrap_or(stored.trust_policy),
                operator: change.operator.unwrap_or(stored.operator),
            })
        }
    }
}

/// Whether an edit stops a role from admitting all users of some provider.
fn restricts_role(edit: &FederationEdit, current: &CurrentFederation) -> bool {
    let Some(role) = resulting_role(edit, current) else {
        return false;
    };
    let stored = stored_role(role.name, current);
    stored.is_some_and(|stored| !stored.unrestricted_issuers().is_subset(&role.unrestricted_issuers()))
}

fn mark_as_restore(edit: &mut FederationEdit) {
    match edit {
        FederationEdit::AddProvider(new) => new.restore = true,
        FederationEdit::ChangeProvider(_, change, _) => change.restore = true,
        FederationEdit::CreateRole(new) => new.restore = true,
        FederationEdit::ImportRole { request, .. } => request.role.restore = true,
        FederationEdit::ChangeRole(_, change, _) => change.restore = true,
    }
}
