//! Restores into an S3 store, with the mirror's planning and writing of versions.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use hyper::Method;
use trellis_locks::Mutex;

use super::Restore;
use super::view::{Content, History, View};
use crate::backup::entry::{StoredBucket, StoredVersion};
use crate::backup::unless_stopped;
use crate::bucket::{Bucket, Versioning};
use crate::client::Client;
use crate::error::Result;
use crate::job::Job;
use crate::listing::{KeyVersions, VERSION_ROOTS};
use crate::loss::Loss;
use crate::profile::Profile;
use crate::run::list_buckets;
use crate::settings::{COPIED, PUBLIC_ACCESS_BLOCK};
use crate::xml::Element;

/// The settings that can publish or expire objects, and are removed if the snapshot does not have them.
const REMOVED_SETTINGS: [&str; 4] = ["cors", "website", "lifecycle", "policy"];

/// The restore of one bucket.
struct Target {
    job: Job,
    view: Arc<View>,
    /// Whether the scope was empty in the store, so that keys need no lookup.
    was_empty: bool,
    gets_settings: bool,
    /// The owner of the bucket in the snapshot.
    owner: Option<String>,
    /// The public access block, if a [relaxed](relax_block) one applies until the end.
    postponed_block: Option<String>,
}

impl Restore {
    /// Restores into a store. Returns whether the store has all intact objects, so that rules and quotas may take effect.
    pub async fn write_store(&self, profile: &Profile) -> bool {
        let result = Box::pin(self.write_buckets(profile)).await;
        result
            .inspect_err(|error| self.context.session.halt(error.to_string()))
            .unwrap_or(false)
    }

    async fn write_buckets(&self, profile: &Profile) -> Result<bool> {
        let session = &self.context.session;
        let (s3, k2v) = (Client::s3(session, profile)?, Client::k2v(session, profile)?);
        let keeps_times = unless_stopped(session, list_buckets(&s3, false)).await?.keeps_times;
        let mut is_finished = true;
        for (name, stored) in self.buckets() {
            let result = match unless_stopped(session, Box::pin(self.prepare(&s3, name, stored, keeps_times))).await {
                Ok(target) => Box::pin(self.write_bucket(&Arc::new(target), k2v.as_ref())).await,
                Err(error) => Err(error),
            };
            is_finished &= matches!(result, Ok(true));
            self.conclude(name, result.map(drop));
        }
        Ok(is_finished && !session.stop.is_cancelled())
    }

    async fn prepare(&self, client: &Client, name: &str, stored: &StoredBucket, keeps_times: bool) -> Result<Target> {
        let (mut destination, mut bucket) = (Bucket::open(client, name).await?, stored.clone());
        let gets_settings = !destination.exists || self.scope.with_settings;
        let postponed_block = match bucket.settings.get_mut(PUBLIC_ACCESS_BLOCK.query) {
            Some(block) if gets_settings => relax_block(&mut block.body, &destination).await?,
            Some(_) | None => None,
        };
        let view = Arc::new(View {
            context: self.context.clone(),
            bucket,
            keys: Mutex::default(),
        });
        let mut source = client.clone();
        (source.snapshot, source.profile.name) = (Some(Arc::clone(&view)), "the snapshot".to_owned());
        let source = Bucket::open(&source, name).await?;
        if destination.versioning == Versioning::Unknown {
            destination.versioning = if source.is_versioned() {
                Versioning::Enabled
            } else {
                Versioning::Off
            };
        }
        let was_empty = !destination.exists || has_no_versions(&destination, &self.scope.prefix).await?;
        let mut job = Job::new(source, destination, keeps_times);
        if gets_settings {
            remove_later_settings(&job, stored).await?;
            job.prepare_destination().await?;
        } else if self.scope.prefix.is_empty() {
            job.session.note(
                "Buckets that already existed keep their settings, even if an interrupted restore created them. --settings \
                 restores those of the snapshot.",
            );
        }
        // The mirror would report the objects of other owners as a loss, even those that still have their owner.
        let owner = job.source.owner.take();
        Ok(Target {
            owner,
            job,
            view,
            was_empty,
            gets_settings,
            postponed_block,
        })
    }

    /// Returns whether the bucket has all intact objects.
    async fn write_bucket(&self, target: &Arc<Target>, k2v: Option<&Client>) -> Result<bool> {
        let (job, destination) = (&target.job, &target.job.destination);
        let has_all = || job.gaps.load(Ordering::Relaxed) == 0;
        let work = async {
            self.for_each_key(&destination.name, |versions| {
                Box::pin(Arc::clone(target).write_key(versions))
            })
            .await?;
            if has_all() && self.scope.prefix.is_empty() {
                job.abort_labelled_uploads().await?;
            }
            self.write_items(job, k2v).await?;
            if target.gets_settings {
                Box::pin(job.mirror_settings()).await?;
            }
            if let Some(block) = target.postponed_block.clone().filter(|_| !job.options().dry_run)
                && let Some(error) = destination
                    .try_write(destination.put(PUBLIC_ACCESS_BLOCK, None, block.into_bytes()))
                    .await?
            {
                job.lose(Loss::BucketSettings, None, error);
            }
            Ok(())
        };
        let result = unless_stopped(&job.session, work).await;
        let uploads = std::mem::take(&mut *job.uploads.lock());
        join_all(uploads.iter().map(|upload| job.abort_upload(upload))).await;
        if !target.gets_settings && job.resumption.initialized() {
            destination.client.send(destination.put_versioning("Suspended")).await?;
        }
        result.map(|()| has_all())
    }
}

impl Target {
    /// Keeps the access of a key that owns a version but not its bucket. S3 cannot set the owner of a copy, and the
    /// mirror omits the grant of whoever the ACL names as the owner.
    fn keep_owner_grant(&self, version: &mut StoredVersion) {
        if let Some(document) = version.documents.get_mut("acl")
            && let Some(mut acl) = Element::parse(document.body.as_bytes())
            && let Some(owner) = acl.children.iter_mut().find(|child| child.name == "Owner")
            && owner
                .get("ID")
                .zip(self.owner.as_deref())
                .is_some_and(|(id, bucket_owner)| id != bucket_owner)
        {
            owner.set("ID", "another owner");
            document.body = acl.to_document();
            self.job
                .session
                .note("Restored objects do not keep their owners, but those keep their grants.");
        }
    }

    /// Mirrors a key. If some of its content turns out to be damaged, repeats that without this content.
    async fn write_key(self: Arc<Self>, mut versions: Vec<StoredVersion>) -> Result<()> {
        let (job, context, bucket) = (&self.job, &self.view.context, &self.job.source.name);
        let (key, mut uncounted, mut is_absent) = (versions[0].key.clone(), versions.len(), self.was_empty);
        versions.retain(|version| context.check_stored(bucket, version));
        for version in &mut versions {
            self.keep_owner_grant(version);
        }
        while !versions.is_empty() {
            // If both lists are empty, the mirror looks up the key, and does not count its progress.
            let source: Vec<_> = match std::mem::take(&mut is_absent) {
                true => versions.iter().map(StoredVersion::entry).collect(),
                false => Vec::new(),
            };
            uncounted -= source.len();
            let history = Arc::new(History::new(std::mem::take(&mut versions)));
            self.view.keys.lock().insert(key.clone(), Arc::clone(&history));
            let result = job
                .mirror_key(KeyVersions {
                    key: key.clone(),
                    source,
                    destination: Vec::new(),
                    is_nested: false,
                })
                .await;
            self.view.keys.lock().remove(&key);
            if let Some((Content { index, annotation }, cause)) = history.damage.get() {
                versions.clone_from(&history.versions);
                match annotation {
                    Some(name) => {
                        versions[*index].annotations.remove(name);
                        context.report_version(bucket, &versions[*index], &format!("the annotation {name:?}: {cause}"));
                    }
                    None => context.report_version(bucket, &versions.remove(*index), cause),
                }
            } else if let Err(error) = result
                && !job.session.stop.is_cancelled()
            {
                job.gaps.fetch_add(1, Ordering::Relaxed);
                context.report_missing(bucket, Some(&key), error.to_string());
                // This ends the restore of the bucket if the failure concerns more than this key.
                job.destination.look_up(&key).await?;
            }
        }
        job.session.progress().done += uncounted as u64;
        Ok(())
    }
}

/// Removes the settings that were added after the snapshot, before they can affect restored objects.
async fn remove_later_settings(job: &Job, stored: &StoredBucket) -> Result<()> {
    let destination = &job.destination;
    // The policy is first, because it can deny the other requests.
    for setting in COPIED.into_iter().rev() {
        let (bucket, name) = (&destination.name, setting.query);
        if !REMOVED_SETTINGS.contains(&name)
            || stored.settings.contains_key(name)
            || destination.read(setting, None).await?.document().is_none()
        {
            continue;
        }
        if !job.options().overwrite {
            job.lose(
                Loss::Conflicts,
                None,
                format!("{name}: the snapshot does not have this setting"),
            );
        } else if !job.options().dry_run
            && let Some(error) = destination.try_write(destination.remove(setting)).await?
        {
            job.lose(Loss::BucketSettings, None, format!("{name}: {error}"));
        } else {
            job.session.note(&format!(
                "The {name} setting of {bucket} is removed, because the snapshot has none."
            ));
        }
    }
    Ok(())
}

/// Lets a public access block accept the public ACLs and the policy that preceded it, and returns the original. The two
/// settings that deny public access stay. Does nothing if the destination already has another block.
async fn relax_block(document: &mut String, destination: &Bucket) -> Result<Option<String>> {
    let mut relaxed = Element::parse(document.as_bytes()).unwrap_or_default();
    for name in ["BlockPublicAcls", "BlockPublicPolicy"] {
        if relaxed.get(name).is_some() {
            relaxed.set(name, "false");
        }
    }
    let reading = destination.read(PUBLIC_ACCESS_BLOCK, None).await?;
    let is_applicable = reading.obstacle().is_none() && reading.document().is_none_or(|existing| *existing == relaxed);
    Ok(is_applicable.then(|| std::mem::replace(document, relaxed.to_document())))
}

/// Whether a bucket is known to have no version with this prefix.
async fn has_no_versions(bucket: &Bucket, prefix: &str) -> Result<bool> {
    // The listings of other stores can omit keys.
    if !bucket.is_trellis() || !bucket.lists_versions {
        return Ok(false);
    }
    let call = bucket
        .call("ListObjectVersions", Method::GET)
        .query("versions", "")
        .query("max-keys", "1");
    let call = call.optional("prefix", Some(prefix).filter(|prefix| !prefix.is_empty()));
    let page = bucket.client.send(call).await?.xml(VERSION_ROOTS)?;
    Ok(page.child("Version").or(page.child("DeleteMarker")).is_none() && page.get("IsTruncated") != Some("true"))
}
