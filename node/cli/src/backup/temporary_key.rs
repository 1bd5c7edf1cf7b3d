//! The access key with which a restore writes to the node on this machine.
//!
//! Only the running command has the secret, and it keeps extending the key's expiry. After an interruption, bucket policies
//! exempt the key's ID from their `Deny` statements, and a deleted ID cannot be used again. The expired key therefore stays,
//! and the next run gives it a new secret. That run finds it by the start of its ID, which only an operator can choose.

use std::convert::Infallible;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use hyper::StatusCode;
use trellis_admin::{Client, ClientError, KeySecret, NewImportedKey, NewKeyEnd, NewKeyName, NewKeyRights, routes};
use trellis_env::Env;
use trellis_s3api::object::hex;
use trellis_store::KeyReport;

use super::{keys, local};
use crate::CliResult;
use crate::mirror::Failure;
use crate::terminal::output::note;

const NAME: &str = "temporary-restore";
const ID_PREFIX: &str = "TKRESTORE";
/// An ID continues with a digest of the restore's scope, and with random bytes.
const SCOPE_BYTES: usize = 4;
const RANDOM_BYTES: usize = 8;
const LIFETIME_S: u64 = 15 * 60;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);

/// Whether an access key is that of a restore. Exports and snapshots omit such keys.
pub(crate) fn is_temporary_key(id: &str) -> bool {
    let is_suffix = |text: &str| {
        text.len() == 2 * (SCOPE_BYTES + RANDOM_BYTES) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    id.strip_prefix(ID_PREFIX).is_some_and(is_suffix)
}

fn random_hex<const BYTES: usize>() -> String {
    let mut bytes = [0; BYTES];
    Env::real().random.fill(&mut bytes);
    hex(&bytes)
}

/// An operator key that may write to all buckets.
pub(super) struct TemporaryKey {
    pub(super) id: String,
    pub(super) secret: String,
    /// Whether an earlier run has left the key.
    pub(super) is_resumed: bool,
}

impl TemporaryKey {
    /// Creates the key, or takes over that of an earlier run with the same `scope` or in one of `buckets`.
    pub(super) async fn acquire(node: &mut Client, scope: &str, buckets: &[String]) -> Result<TemporaryKey, Failure> {
        let scope_digest = hex(&digest(&SHA256, scope.as_bytes()).as_ref()[..SCOPE_BYTES]);
        let prefix = format!("{ID_PREFIX}{}", scope_digest.to_uppercase());
        let key = match find_earlier(node, &prefix, buckets).await? {
            Some(KeyReport { key, disabled: true, .. }) => {
                return Err(format!(
                    "the key of an earlier run of this restore is disabled; to continue, run `trellis key enable {}`",
                    key.id
                )
                .into());
            }
            Some(KeyReport { key, .. }) => {
                let KeySecret { id, secret, .. } = node.send(routes::RotateKey { key: &key.id }).await?;
                TemporaryKey { id, secret, is_resumed: true }
            }
            None => TemporaryKey::create(node, &prefix).await?,
        };
        // The key gets its permissions only after its expiry, so no interruption leaves them in place permanently.
        key.expire_after(node, LIFETIME_S).await?;
        keys::allow(node, &key.id, "restore", &["s3:*"]).await?;
        // Only an operator can keep the modification times.
        let rights = NewKeyRights { creates_buckets: None, operator: Some(true) };
        node.call(routes::SetKeyRights { key: &key.id }, &rights).await?;
        Ok(key)
    }

    async fn create(node: &mut Client, prefix: &str) -> Result<TemporaryKey, ClientError> {
        let request = NewImportedKey {
            id: format!("{prefix}{}", random_hex::<RANDOM_BYTES>().to_uppercase()),
            secret: random_hex::<20>(),
            key: NewKeyName { name: NAME.to_owned(), creates_buckets: false, ..NewKeyName::default() },
        };
        Ok(TemporaryKey {
            id: node.call(routes::ImportKey, &request).await?,
            secret: request.secret,
            is_resumed: false,
        })
    }

    async fn expire_after(&self, node: &mut Client, after_s: u64) -> Result<(), ClientError> {
        let end = NewKeyEnd { after_s: Some(after_s) };
        node.call(routes::SetKeyEnd { key: &self.id }, &end).await?;
        Ok(())
    }

    /// Keeps the key valid until the future is dropped.
    pub(super) async fn renew(&self) -> Infallible {
        loop {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
            // The lifetime allows for many failures, such as during a restart of the node.
            if let Ok(mut node) = local::connect().await {
                let _ = self.expire_after(&mut node, LIFETIME_S).await;
            }
        }
    }

    /// Deletes the key. It only expires if the restore `may_resume`, or if a policy still exempts it. `buckets`
    /// are those of this run.
    pub(super) async fn release(self, buckets: &[String], may_resume: bool) {
        if let Err(error) = self.try_release(buckets, may_resume).await {
            note(format!(
                "warning: the temporary key {} is not removed, but expires within {} minutes: {error}",
                self.id,
                LIFETIME_S / 60
            ));
        }
    }

    async fn try_release(&self, buckets: &[String], may_resume: bool) -> CliResult {
        let mut node = local::connect().await?;
        if !keys::has_secret(&mut node, &self.id, &self.secret).await? {
            note("warning: another run of this restore has taken over its temporary key, or the key was deleted");
            return Ok(());
        }
        let mut buckets = buckets.to_vec();
        if self.is_resumed {
            // The earlier run can have had other buckets.
            let all = keys::list_buckets(&mut node).await?;
            buckets = all.into_iter().map(|bucket| bucket.name).collect();
        }
        if !may_resume && !is_exempted(&mut node, &self.id, &buckets).await? {
            return Ok(node.send(routes::DeleteKey { key: &self.id }).await?);
        }
        self.expire_after(&mut node, 0).await?;
        note(format!(
            "The temporary key {} has expired. It is deleted when the restore is run again and completes. Add --yes to skip the \
             confirmation, because the restored objects count as existing ones.",
            self.id
        ));
        Ok(())
    }
}

/// The key whose ID has this prefix, or else an expired one that the policy of one of the buckets exempts. Without the latter,
/// that policy could deny the restore.
async fn find_earlier(node: &mut Client, prefix: &str, buckets: &[String]) -> Result<Option<KeyReport>, ClientError> {
    let mut keys = node.send(routes::ListKeys).await?;
    keys.retain(|report| is_temporary_key(&report.key.id));
    if let Some(report) = keys.iter().find(|report| report.key.id.starts_with(prefix)) {
        return Ok(Some(report.clone()));
    }
    let now_ms = Env::real().clock.wall_us() / 1000;
    for report in keys {
        let has_expired = report.key.ends_ms.is_some_and(|ends_ms| ends_ms <= now_ms);
        if has_expired && is_exempted(node, &report.key.id, buckets).await? {
            return Ok(Some(report));
        }
    }
    Ok(None)
}

/// Whether the policy of one of the buckets has this ID.
async fn is_exempted(node: &mut Client, id: &str, buckets: &[String]) -> Result<bool, ClientError> {
    for bucket in buckets {
        let stored = match node.send(routes::GetDocuments { bucket }).await {
            Err(ClientError::Refused(error)) if error.status == StatusCode::NOT_FOUND => continue,
            stored => stored?,
        };
        if stored.documents.policy.is_some_and(|policy| policy.contains(id)) {
            return Ok(true);
        }
    }
    Ok(false)
}
