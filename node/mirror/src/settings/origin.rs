//! Keeps a backup from overwriting its origin, as when two clusters back up to each other.

use std::collections::BTreeMap;

use trellis_s3api::checksum::{Algorithm, Checksum};
use trellis_s3api::object::hex;

use super::{LIFECYCLE, lifecycle};
use crate::bucket::Bucket;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::xml::parse_time;

/// The buckets of both stores, with their creation times.
#[derive(Clone, Copy)]
pub(crate) struct Stores<'a> {
    pub(crate) source: &'a BTreeMap<String, String>,
    pub(crate) destination: &'a BTreeMap<String, String>,
    /// Whether the user has named the bucket to copy.
    pub(crate) is_single_bucket: bool,
}

impl Stores<'_> {
    /// The creation times of a source and a destination bucket.
    fn times(self, from: &str, to: &str) -> Option<(u64, u64)> {
        parse_time(self.source.get(from)?).zip(parse_time(self.destination.get(to)?))
    }
}

/// Digests of the names and creation times of buckets, oldest first. S3 has no other identity of a store that is
/// independent of the endpoint and the access key.
pub(super) fn fingerprints(buckets: &BTreeMap<String, String>) -> Vec<String> {
    let mut names: Vec<String> = buckets.iter().map(|(name, created)| format!("{created} {name}")).collect();
    names.sort();
    let digest = |name: &String| hex(&Checksum::of(Algorithm::Sha256, name.as_bytes()).to_bytes()[..8]);
    names.iter().map(digest).collect()
}

/// Whether a bucket has the only mark that earlier releases left in a backup.
async fn has_paused_rules(bucket: &Bucket) -> Result<bool> {
    Ok(bucket.read(LIFECYCLE, None).await?.document().is_some_and(lifecycle::is_backup))
}

impl Job {
    /// Whether to back up this bucket. Fails if the destination may be its origin, unless that is certain.
    pub(crate) async fn may_back_up(&self, stores: Stores<'_>) -> Result<bool> {
        let source = &self.source;
        let destination = &self.destination;
        if self.destination_marks.is_backup() {
            return Ok(true);
        }
        let [from, to] = [source, destination].map(|bucket| format!("{}/{}", bucket.client.profile.name, bucket.name));
        if let Some(record) = self.source_marks.record.as_ref().filter(|_| self.source_marks.is_backup())
            && record.bucket == destination.name
            && fingerprints(stores.destination).iter().any(|fingerprint| record.origin.contains(fingerprint))
        {
            if stores.is_single_bucket {
                return Err(Error::Other(format!("{from} is the backup of {to}; to restore it, omit --backup")));
            }
            self.note_bucket("A source bucket is skipped if it is the backup of its destination.");
            return Ok(false);
        }
        let is_confirmed = stores.is_single_bucket && self.options().overwrite;
        if !destination.exists || is_confirmed || has_paused_rules(destination).await? {
            return Ok(true);
        }
        // An empty bucket may have been created in advance, unless other buckets were copied in the opposite direction.
        let is_original =
            |name: &String| stores.times(name, name).is_some_and(|(source, destination)| source < destination);
        let may_be_live =
            self.destination_marks.has_objects || (!stores.is_single_bucket && stores.source.keys().any(is_original));
        let is_older =
            stores.times(&source.name, &destination.name).is_some_and(|(source, destination)| destination < source);
        let cause = if self.source_marks.may_be_backup() || has_paused_rules(source).await? {
            "the source is"
        } else if is_older && may_be_live {
            "it is older than the source"
        } else {
            return Ok(true);
        };
        Err(Error::Other(format!(
            "{to} may be the original bucket: it is not marked as a backup, and {cause}; only if no client writes to it, run `trellis mirror \
             {from} {to} --backup --overwrite` once"
        )))
    }
}
