//! The access keys that a role can admit, for reports of effective access.

use trellis_s3api::access::identity::Identity;
use trellis_s3api::access::survey::may_assume_role;

use super::{Principal, Statement, TrustPolicy};
use crate::Role;

impl Role {
    /// The IDs of those of `keys` that can assume the role with some request.
    pub fn possible_keys(&self, keys: &[&Identity]) -> Vec<String> {
        let Ok(policy) = TrustPolicy::parse(&self.trust_policy) else {
            return Vec::new();
        };
        let names = |statement: &Statement, key: &Identity| {
            statement.covers_keys
                && statement.principals.iter().any(|principal| match principal {
                    Principal::Everyone => true,
                    Principal::Key(reference) => self.trusted_keys.get(reference) == Some(&key.id),
                    Principal::Provider(_) => false,
                })
        };
        let is_denied = |key: &Identity| {
            let mut denials = policy.statements.iter().filter(|statement| !statement.allows);
            denials.any(|denial| denial.conditions.is_empty() && names(denial, key))
        };
        let admitted = keys.iter().filter(|key| {
            (policy.statements.iter()).any(|statement| statement.allows && names(statement, key))
                && !is_denied(key)
                && !key.parent.as_deref().is_some_and(is_denied)
                && may_assume_role(key, &self.arn)
        });
        admitted.map(|key| key.id.clone()).collect()
    }
}
