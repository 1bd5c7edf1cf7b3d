//! Finds the names in a bucket policy that no longer refer to the keys of the snapshot.
//!
//! A store resolves the names when the policy is set, so a later key with such a name would gain the old key's permissions.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::json;

use crate::error::{Error, Result};
use crate::job::Job;
use crate::settings::POLICY;

/// An access key as the configuration in a snapshot declares it.
#[derive(Debug, Deserialize)]
pub struct ExportedKey {
    name: String,
    id: String,
    /// The bucket in whose namespace the name is.
    bucket: Option<String>,
}

/// The IDs of the snapshot's keys, by their names in the policy of one bucket.
pub(super) struct KeyNames(BTreeMap<String, Vec<String>>);

impl KeyNames {
    pub(super) fn new(keys: &[ExportedKey], bucket: &str) -> KeyNames {
        let mut ids = BTreeMap::<String, Vec<String>>::new();
        for key in keys
            .iter()
            .filter(|key| key.bucket.as_ref().is_none_or(|home| home == bucket))
        {
            ids.entry(key.name.clone()).or_default().push(key.id.clone());
        }
        KeyNames(ids)
    }

    /// Those of these names whose keys the destination does not have.
    pub(super) async fn stale(&self, job: &Job, names: &BTreeSet<String>) -> Result<BTreeSet<String>> {
        let mut stale = BTreeSet::new();
        if !job.destination.is_trellis() || job.options().dry_run {
            return Ok(stale);
        }
        for (name, ids) in names.iter().filter_map(|name| self.0.get_key_value(name)) {
            let mut is_stale = true;
            for id in ids {
                is_stale &= is_unknown(job, id).await?;
            }
            stale.extend(is_stale.then(|| name.clone()));
        }
        Ok(stale)
    }
}

/// S3 cannot look up an ID, but Trellis rejects a policy for the first unknown principal in sorted order. The probe also names
/// a random one that sorts after the ID, so it is never stored.
async fn is_unknown(job: &Job, id: &str) -> Result<bool> {
    let destination = &job.destination;
    let absent = format!("{id}-{:016x}", job.session.env.random_u64());
    let resource = format!("arn:aws:s3:::{}/*", destination.name);
    let statement =
        json!({"Effect": "Deny", "Principal": {"AWS": [id, absent]}, "Action": "s3:GetObject", "Resource": resource});
    let probe = json!({"Version": "2012-10-17", "Statement": [statement]}).to_string();
    match destination
        .client
        .send(destination.put(POLICY, None, probe.into_bytes()))
        .await
    {
        Err(error) if !error.is_final_rejection() => Err(error),
        // The write of the real policy reports any other obstacle.
        result => Ok(result.err().as_ref().and_then(unknown_principal).as_deref() == Some(id)),
    }
}

/// The principal for which Trellis has rejected a policy.
pub(super) fn unknown_principal(error: &Error) -> Option<String> {
    let (_, quoted) = error
        .rejection()?
        .message
        .split_once("no access key has the id or name \"")?;
    Some(quoted.rsplit_once('"')?.0.to_owned())
}
