//! Finds each `Deny` that cannot match, because it names a caller, a group or a claim that does not exist.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::identity::IdentityPolicy;
use super::{Effect, Policy, Principal, Statement};
use crate::access::condition::Condition;
use crate::access::facts::{Anonymous, Facts, GROUPS, Key, Source};
use crate::access::pattern::Pattern;

/// The text that each of these warnings contains.
pub const UNMATCHABLE: &str = "is a Deny that cannot match";

/// The values that can describe a caller in a cluster.
#[derive(Debug, Clone, Default)]
pub struct Directory {
    /// The IDs of all access keys and roles.
    pub ids: BTreeSet<String>,
    /// The IDs and names of all access keys and roles.
    pub names: BTreeSet<String>,
    /// The ARNs of all access keys and roles, by ID and by name.
    pub arns: BTreeSet<String>,
    /// The names of all groups.
    pub groups: BTreeSet<String>,
    /// The names of all identity providers.
    pub providers: BTreeSet<String>,
    /// The claims that sessions keep, in lower case.
    pub claims: BTreeSet<String>,
}

/// Facts in which every key has this value.
struct Value<'v>(&'v str);

impl Facts for Value<'_> {
    fn values(&self, _key: &Key) -> Vec<Cow<'_, str>> {
        vec![Cow::Borrowed(self.0)]
    }
}

impl Directory {
    /// Describes each `Deny` of S3 actions in an identity policy that cannot match.
    pub fn review_policy(&self, policy: &IdentityPolicy) -> Vec<String> {
        self.review(&policy.s3)
    }

    pub(crate) fn review(&self, policy: &Policy) -> Vec<String> {
        let denials = (policy.statements.iter()).filter(|statement| statement.effect == Effect::Deny);
        let describe = |denial: &Statement| {
            let problem = (self.deleted_principal(denial))
                .or_else(|| denial.conditions.iter().find_map(|condition| self.unmet(condition)))
                .or_else(|| self.undefined_resource(denial))?;
            Some(format!("{} {UNMATCHABLE} {problem}", denial.label))
        };
        denials.filter_map(describe).collect()
    }

    fn deleted_principal(&self, denial: &Statement) -> Option<String> {
        let mut principals = denial.principals.items.iter().filter(|_| !denial.principals.negated);
        principals.find_map(|principal| match principal {
            Principal::Key(id) | Principal::Session { role: id, .. } if !self.ids.contains(id) => Some(format!(
                "its principal {id}, which was deleted; to deny a new key or role with the same name, set the policy again"
            )),
            Principal::AllUsers | Principal::Key(_) | Principal::Session { .. } => None,
        })
    }

    fn undefined_resource(&self, denial: &Statement) -> Option<String> {
        let patterns = denial.resources.items.iter().filter(|_| !denial.resources.negated);
        patterns.flat_map(Pattern::required_keys).find_map(|key| self.missing_claim(key))
    }

    fn missing_claim(&self, key: &Key) -> Option<String> {
        let Key::Claim(name) = key else { return None };
        let claim = name.strip_prefix("jwt:")?;
        (!self.claims.contains(&claim.to_ascii_lowercase())).then(|| {
            format!("{key}, which sessions do not keep; add `--keep-claim {claim}` to the provider, and revoke older sessions")
        })
    }

    /// Why a condition holds for no caller.
    fn unmet(&self, condition: &Condition) -> Option<String> {
        let key = condition.key();
        if condition.keys().count() > 1 || condition.holds(&Anonymous) {
            return None;
        }
        // The ID of a session and the name of a signed-in user are a known prefix, a colon and any text.
        let (values, prefixes) = match (key, key.source()) {
            (_, Some(Source::Caller)) => (&self.ids, Some(&self.ids)),
            (_, Some(Source::CallerName)) => (&self.names, Some(&self.providers)),
            (_, Some(Source::CallerArn)) => (&self.arns, None),
            (Key::Claim(name), _) if name == GROUPS => (&self.groups, None),
            (_, _) => return self.missing_claim(key),
        };
        let may_extend = |prefix: &String| {
            let may_match = |pattern: &Pattern| pattern.may_match_longer(&format!("{prefix}:"));
            condition.patterns().is_none_or(|patterns| patterns.iter().any(may_match))
        };
        let is_met =
            values.iter().any(|value| condition.holds(&Value(value))) || prefixes.into_iter().flatten().any(may_extend);
        (!is_met).then(|| format!("{key}, because no caller has such a value; correct the condition"))
    }
}
