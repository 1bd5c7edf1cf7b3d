//! Maps the groups that a user has at a provider to groups and roles, at sign-in and again for each request.
//!
//! A session records its values of the groups claim among its claims, under a name that no kept claim can have. Older
//! nodes therefore accept its token, and use the groups from the time of issue.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use trellis_s3api::session::Session;

/// Precedes the name of the groups claim, in the entry with its values.
const VALUES: &str = "\0in:";
/// The entry with the name of the role, if a mapping leads to it.
const ROLE: &str = "\0role";
/// The limit for the values that have no mapping yet. A user can have more groups than fit into a token.
const UNMAPPED_MAX_BYTES: usize = 512;

/// The mappings in the settings of a provider.
#[derive(Deserialize)]
#[serde(default)]
pub struct Mappings {
    /// The claim whose values are mapped.
    pub groups_claim: String,
    /// The groups for each value.
    pub groups: BTreeMap<String, Vec<String>>,
    /// Pairs of a value and a role.
    pub roles: Vec<(String, String)>,
}

impl Default for Mappings {
    fn default() -> Self {
        Mappings { groups_claim: Self::DEFAULT_CLAIM.to_owned(), groups: BTreeMap::new(), roles: Vec::new() }
    }
}

impl Mappings {
    /// The groups claim of a provider that specifies none.
    pub const DEFAULT_CLAIM: &'static str = "groups";

    /// The groups for these values, in order.
    pub fn groups_for(&self, values: &[String]) -> Vec<String> {
        let groups: BTreeSet<&String> = values.iter().filter_map(|value| self.groups.get(value)).flatten().collect();
        groups.into_iter().cloned().collect()
    }

    /// The role of the first mapping for one of these values.
    pub fn role_for(&self, values: &[String]) -> Option<&str> {
        let mapping = self.roles.iter().find(|(value, _)| values.contains(value));
        mapping.map(|(_, role)| role.as_str())
    }

    /// Whether a value is mapped to a group or a role.
    pub fn contains(&self, value: &str) -> bool {
        self.groups.contains_key(value) || self.roles.iter().any(|(mapped, _)| mapped == value)
    }

    /// Records the values and their groups in a new session of `role`.
    pub fn record(&self, session: &mut Session, role: &str, mut values: Vec<String>) {
        session.groups = self.groups_for(&values);
        if self.leads_to(role, &values) {
            session.claims.insert(ROLE.to_owned(), vec![role.to_owned()]);
        }
        let mut unmapped_bytes = 0;
        values.retain(|value| {
            if self.contains(value) {
                return true;
            }
            unmapped_bytes += value.len() + 1;
            unmapped_bytes <= UNMAPPED_MAX_BYTES
        });
        if !values.is_empty() {
            session.claims.insert(format!("{VALUES}{}", self.groups_claim), values);
        }
    }

    /// The present groups of a session; `None` if it has lost its role or a group. It must not continue without that
    /// group, whose policies could contain a `Deny`.
    pub(super) fn resolve(&self, session: &Session) -> Option<Vec<String>> {
        let mut claims = session.claims.iter();
        let Some((claim, values)) = claims.find_map(|(name, values)| Some((name.strip_prefix(VALUES)?, values))) else {
            // The token records no values of the claim, only the groups.
            let is_mapped = |group: &String| self.groups.values().any(|groups| groups.contains(group));
            return session.groups.iter().all(is_mapped).then(|| session.groups.clone());
        };
        let values: &[String] = if claim == self.groups_claim { values } else { &[] };
        let groups = self.groups_for(values);
        let has_role = session.claims.get(ROLE).into_iter().flatten().all(|role| self.leads_to(role, values));
        (has_role && session.groups.iter().all(|group| groups.contains(group))).then_some(groups)
    }

    fn leads_to(&self, role: &str, values: &[String]) -> bool {
        self.roles.iter().any(|(value, mapped)| mapped == role && values.contains(value))
    }
}
