//! Access to diagnostics while access keys cannot be read from a quorum.
//!
//! Operators need the status most during an outage. The routes with [`Flag::DuringOutage`] therefore accept an operator
//! key that this node knows locally: from its own replica or, if it stores none, from a recent request. Such a key may
//! have been revoked while this node was cut off, so it is accepted on no other route.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use trellis_locks::{Mutex, MutexGuard};
use trellis_s3api::bucket::{AccessKey, BucketCreation, Credential, Secret, UserKey};
use trellis_store::KeySummary;

use crate::api::dispatch::{Flag, Row};
use crate::context::AdminContext;

/// How long after its last verification with a quorum a key is still accepted, on a node that stores no replica of the
/// access keys.
const VERIFIED_TTL: Duration = Duration::from_secs(3600);

/// The operator keys that were recently verified with a quorum.
#[derive(Default)]
pub(crate) struct OperatorKeyCache(Mutex<BTreeMap<AccessKey, VerifiedKey>>);

struct VerifiedKey {
    key: KeySummary,
    secret: Secret,
    /// The node's uptime at the verification.
    verified_at: Duration,
}

/// Whether a request may be authenticated without a quorum.
pub(crate) fn is_diagnostic(method: &Method, path: &str) -> bool {
    method == Method::GET && Row::with_flag(Flag::DuringOutage).any(|row| row.path == path)
}

impl OperatorKeyCache {
    /// Records the result of looking up a key with a quorum.
    pub(crate) fn record(&self, id: &AccessKey, entry: Option<(KeySummary, Secret)>, verified_at: Duration) {
        let mut verified = self.verified();
        verified.retain(|other_id, verified| {
            other_id != id && verified_at.saturating_sub(verified.verified_at) < VERIFIED_TTL
        });
        if let Some((key, secret)) = entry.filter(|(key, _)| key.operator) {
            verified.insert(id.clone(), VerifiedKey { key, secret, verified_at });
        }
    }

    /// An operator key that has not expired, as far as this node knows. For a user's access key, the summary is the user's.
    pub(crate) fn find(&self, context: &AdminContext, id: &AccessKey) -> Option<(KeySummary, Credential)> {
        let replica_key = context.access_keys().stale_key(id);
        let (key, secret) = replica_key.unwrap_or_else(|| self.recent(id, context.uptime()))?;
        let user_key = (key.id != id.0).then(|| Arc::new(UserKey { id: id.clone(), user: AccessKey(key.id.clone()) }));
        let credential = Credential { secret, bucket_creation: BucketCreation::Denied, rate: key.rate, user_key };
        let is_expired = key.ends_ms.is_some_and(|ends_ms| context.now_ms() >= ends_ms);
        (key.operator && !is_expired).then_some((key, credential))
    }

    fn recent(&self, id: &AccessKey, now: Duration) -> Option<(KeySummary, Secret)> {
        let verified = self.verified();
        let entry = verified.get(id)?;
        (now.saturating_sub(entry.verified_at) < VERIFIED_TTL).then(|| (entry.key.clone(), entry.secret.clone()))
    }

    fn verified(&self) -> MutexGuard<'_, BTreeMap<AccessKey, VerifiedKey>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verified_key_is_kept_until_it_is_old_revoked_or_demoted() {
        let operators = OperatorKeyCache::default();
        let id = AccessKey("key".to_owned());
        let lookup = |operator: bool| {
            let key = serde_json::json!({
                "id": "key", "name": "", "created_ms": 0, "creates_buckets": true, "operator": operator,
            });
            Some((serde_json::from_value(key).unwrap(), Secret("secret".to_owned())))
        };
        for later_lookup in [None, lookup(false)] {
            operators.record(&id, lookup(true), Duration::ZERO);
            assert!(operators.recent(&id, VERIFIED_TTL / 2).is_some());
            assert!(operators.recent(&id, VERIFIED_TTL).is_none());
            operators.record(&id, later_lookup, Duration::ZERO);
            assert!(operators.recent(&id, Duration::ZERO).is_none());
        }
    }
}
