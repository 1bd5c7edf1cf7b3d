//! Creates a snapshot, one bucket after another.

mod advice;
mod bodies;
mod catalogue;
mod digest;
mod items;
mod objects;
mod repositories;
mod reuse;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::entry::{Configuration, Details, Document, Recording, StoredBucket};
use super::repository::{Bases, Run, Summary};
use super::{Backup, gaps};
use crate::bucket::{BUCKET_ACL, Bucket, Reading, VERSIONING, Versioning};
use crate::client::Client;
use crate::error::{Error, Result};
use crate::loss::Loss;
use crate::profile::Profile;
use crate::report::Phase;
use crate::run::list_buckets;
use crate::settings::{COPIED, POLICY, PUBLIC_ACCESS_BLOCK};
use bodies::Bodies;
use catalogue::Catalogue;
use items::Items;
use objects::Objects;

/// The data to back up.
pub struct Source {
    pub profile: Profile,
    /// The only bucket; `None` for all buckets.
    pub bucket: Option<String>,
    /// The buckets to omit.
    pub excluded: Vec<String>,
    /// The buckets that are known to exist, even if ListBuckets hides them from the profile's key.
    pub known_buckets: Vec<String>,
    /// The buckets whose lifecycle rules are paused. Those are omitted, because a restore would resume them.
    pub paused_buckets: Vec<String>,
    pub configuration: Configuration,
    /// The names of the roles in the configuration, by their IDs.
    pub roles: BTreeMap<String, String>,
    /// Where this run is recorded. Without a value, the snapshot keeps that of the previous one.
    pub recording: Option<Recording>,
    /// The time of the snapshot, which precedes the export of the configuration.
    pub started_ms: u64,
}

impl Backup {
    /// Creates a snapshot, which can be incomplete. Returns `None` if the run stopped early; the report has the cause.
    pub async fn create(&self, source: &Source) -> Option<Summary> {
        let result = Box::pin(self.write_snapshot(source)).await;
        result.inspect_err(|error| self.session.halt(error.to_string())).ok()
    }

    async fn write_snapshot(&self, source: &Source) -> Result<Summary> {
        let session = &self.session;
        let profile = &source.profile;
        let s3 = Client::s3(session, profile)?;
        let k2v = Client::k2v(session, profile)?;
        let names = session.unless_stopped(self.select_buckets(source, &s3)).await?;
        if let Some((client, bucket)) = k2v.as_ref().zip(names.first()) {
            session.unless_stopped(items::check_endpoint(client, bucket)).await?;
        }
        let started = session.unless_stopped(self.repository.start()).await;
        if matches!(started, Err(Error::Full(_))) {
            Box::pin(self.note_capacity()).await;
        }
        let (run, bases) = started?;
        let clients = (&s3, k2v.as_ref());
        let result = Box::pin(self.store_buckets(source, names, clients, run.clone(), bases)).await;
        if result.is_err() {
            run.end().await;
            if run.is_full() {
                Box::pin(self.note_capacity()).await;
            }
        }
        result
    }

    async fn store_buckets(
        &self,
        source: &Source,
        mut names: Vec<String>,
        (s3, k2v): (&Client, Option<&Client>),
        run: Run,
        bases: Bases,
    ) -> Result<Summary> {
        let session = &self.session;
        let profile = &source.profile;
        let summary = Summary {
            time_ms: source.started_ms,
            source: match &source.bucket {
                Some(bucket) => format!("{}/{bucket}", profile.name),
                None => profile.name.clone(),
            },
            ..Summary::default()
        };
        let mut recording = source.recording.clone();
        if let Some(previous) = &bases.snapshot {
            check_source(&previous.summary, &summary.source, &names)?;
            recording = recording.or_else(|| Recording::from_details(&previous.details));
            // ListBuckets also omits a bucket to which the key has lost access. Only a request for it shows its deletion.
            let earlier = Details::parse(previous).unwrap_or_default().buckets.into_keys();
            names.extend(earlier.filter(|name| !source.excluded.contains(name)));
            names.sort();
            names.dedup();
        }
        session.report().buckets.clone_from(&names);
        let bodies = Arc::new(Bodies::new(&bases));
        let mut catalogue = Catalogue::new(self, run, summary, bases.checkpoint.or(bases.snapshot));
        let mut details = Details {
            buckets: BTreeMap::new(),
            configuration: source.configuration.clone(),
            excluded: source.excluded.clone(),
            roles: source.roles.clone(),
            recording,
        };
        for name in names {
            let earlier_losses = self.unaccepted_losses();
            let result =
                Box::pin(self.store_bucket(&mut catalogue, &bodies, s3, k2v, &name, source.bucket.is_none())).await;
            if let Some(error) = catalogue.run.failure() {
                return Err(error);
            }
            let mut stored = match result {
                Ok(Some(stored)) => stored,
                Ok(None) if source.bucket.is_none() => {
                    session.report().buckets.retain(|other| *other != name);
                    continue;
                }
                Ok(None) => return Err(Error::Other(format!("{} has no bucket {name}", profile.name))),
                Err(error) if session.stop.is_cancelled() || matches!(error, Error::Unavailable(_)) => {
                    session.halt(error.to_string());
                    if let Err(cause) = catalogue.checkpoint(Vec::new()).await {
                        self.fail(format!("cannot save the progress: {cause}"));
                    }
                    return Err(error);
                }
                Err(error) => {
                    session.fail(&name, None, error.to_string());
                    advice::note_denial(s3, &name, &error);
                    catalogue.keep_base(&name);
                    StoredBucket { error: Some(error.to_string()), ..StoredBucket::default() }
                }
            };
            if source.paused_buckets.contains(&name) {
                stored.settings.remove("lifecycle");
            }
            let losses = self.unaccepted_losses().into_iter().filter(|loss| !earlier_losses.contains(loss));
            stored.omissions = losses.map(|(loss, _)| loss.name().to_owned()).collect();
            session.count(|counts| counts.buckets += u64::from(stored.error.is_none()));
            details.buckets.insert(name, stored);
        }
        let failures = gaps(&session.report());
        catalogue.finish(&details, failures).await
    }

    /// The losses of the run so far, each with its count.
    fn unaccepted_losses(&self) -> Vec<(Loss, u64)> {
        let report = self.session.report();
        report.losses.iter().filter(|loss| !loss.accepted).map(|loss| (loss.name, loss.count)).collect()
    }

    async fn select_buckets(&self, source: &Source, client: &Client) -> Result<Vec<String>> {
        let listed = list_buckets(client, source.bucket.is_none()).await?.buckets;
        let mut names: Vec<String> = match &source.bucket {
            Some(bucket) => vec![bucket.clone()],
            None => listed.into_keys().chain(source.known_buckets.iter().cloned()).collect(),
        };
        names.sort();
        names.dedup();
        for name in source.excluded.iter().filter(|name| !names.contains(name)) {
            self.note(&format!("--exclude names {name}, but the source has no such bucket."));
        }
        names.retain(|name| !source.excluded.contains(name));
        match &self.location {
            Some((endpoint, bucket)) if *endpoint == client.endpoint && names.contains(bucket) => {
                Err(Error::Other(format!(
                    "the repository is in the bucket {bucket} of the source, so each snapshot would contain all earlier ones; \
                 use another store, or pass --exclude {bucket}"
                )))
            }
            Some(_) | None => Ok(names),
        }
    }

    /// Adds a bucket's objects and items to the catalogue, and returns its settings; `None` if it does not exist.
    async fn store_bucket(
        &self,
        catalogue: &mut Catalogue<'_>,
        bodies: &Arc<Bodies>,
        s3: &Client,
        k2v: Option<&Client>,
        name: &str,
        omits_repositories: bool,
    ) -> Result<Option<StoredBucket>> {
        let session = &self.session;
        session.start_phase(name, Phase::Listing, 0);
        let mut bucket = session.unless_stopped(Bucket::open(s3, name)).await?;
        if !bucket.exists {
            return Ok(None);
        }
        bucket.lists_tokens = true;
        let listing = session.unless_stopped(bucket.list()).await?;
        let mut stored = session.unless_stopped(self.read_settings(&bucket)).await?;
        // The key may not read the versioning state, or versioning was enabled just now.
        if listing.has_version_ids && !bucket.is_versioned() {
            bucket.versioning = Versioning::Enabled;
            let body = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>".to_owned();
            stored.settings.insert(VERSIONING.query.to_owned(), Document { body, ..Document::default() });
        }
        if bucket.is_minio() && listing.count > 0 {
            session.lose(Loss::UnlistedKeys, name, None, "a snapshot contains only the listed keys".to_owned());
        }
        let has_items = bucket.has_items;
        let may_have_k2v = bucket.may_have_k2v();

        session.start_phase(name, Phase::Objects, listing.count);
        let run = catalogue.run.clone();
        let objects = Objects::new(bucket, &stored, listing, run, Arc::clone(bodies), omits_repositories)?;
        catalogue.merge(name, objects).await?;

        session.start_phase(name, Phase::Items, 0);
        if let Some(client) = k2v {
            catalogue.merge(name, Items::new(client, name)).await?;
        } else if has_items.unwrap_or(may_have_k2v) {
            let detail =
                format!("the bucket may have items, but the profile {} has no k2v_endpoint_url", s3.profile.name);
            session.lose(Loss::K2v, name, None, detail);
        }
        Ok(Some(stored))
    }

    async fn read_settings(&self, bucket: &Bucket) -> Result<StoredBucket> {
        let mut stored =
            StoredBucket { content_addressing: bucket.content_addressing.clone(), ..StoredBucket::default() };
        for setting in COPIED.into_iter().chain([VERSIONING, PUBLIC_ACCESS_BLOCK, BUCKET_ACL]) {
            let reading = if setting.query == POLICY.query {
                let (reading, key_ids) = bucket.read_policy().await?;
                stored.key_ids = key_ids;
                reading
            } else {
                bucket.read(setting, None).await?
            };
            match reading {
                Reading::Present(reply, _) => {
                    drop(stored.settings.insert(setting.query.to_owned(), Document::of(&reply)))
                }
                Reading::Denied(error) => {
                    self.session.lose(Loss::BucketSettings, &bucket.name, None, error);
                    stored.settings.insert(setting.query.to_owned(), Document::default());
                }
                Reading::Absent | Reading::Unsupported => {}
            }
        }
        Ok(stored)
    }
}

/// Rejects a run whose snapshots would displace those of the real source when the repository is pruned.
fn check_source(previous: &Summary, source: &str, buckets: &[String]) -> Result<()> {
    if previous.source != source {
        return Err(Error::Other(format!(
            "the repository holds snapshots of {}, not of {source}; use that name for the source, or another repository",
            previous.source
        )));
    }
    if buckets.is_empty() && previous.buckets > 0 {
        return Err(Error::Other(format!(
            "{source} has no buckets that its key can see, but the previous snapshot has some; check the profile, or restore \
             the cluster first"
        )));
    }
    Ok(())
}
