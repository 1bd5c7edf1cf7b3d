//! Restores into an S3 store, with the mirror's planning and writing of versions.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use trellis_locks::Mutex;

use super::Restore;
use super::plan::{Plan, Stage};
use super::policy::Policy;
use super::settings;
use super::view::{Content, History, View};
use crate::backup::entry::{StoredBucket, StoredVersion};
use crate::bucket::{Bucket, Versioning};
use crate::client::{Call, Client};
use crate::error::{Error, Result};
use crate::job::Job;
use crate::journal::{Journal, Mark};
use crate::listing::KeyVersions;
use crate::profile::Profile;
use crate::run::list_buckets;
use crate::settings::{POLICY, PUBLIC_ACCESS_BLOCK};
use crate::xml::Element;

/// The restore of one bucket.
pub(super) struct Target {
    pub(super) job: Job,
    pub(super) view: Arc<View>,
    /// Whether this run, or an interrupted one, has created the bucket.
    pub(super) is_created: bool,
    pub(super) plan: Plan,
    /// `None` if the backup could not read the policy.
    pub(super) policy: Option<Policy>,
    /// The public access block, if a [relaxed](settings::relax_block) one applies until the end.
    pub(super) block: Option<String>,
    /// Whether the scope was empty in the store, so that keys need no lookup.
    was_empty: bool,
    /// The owner of the bucket in the snapshot.
    owner: Option<String>,
}

/// The store that receives the buckets.
struct Store<'a> {
    s3: Client,
    k2v: Option<Client>,
    keeps_times: bool,
    journal: &'a Journal,
}

impl Restore {
    /// Opens the journal of this restore into a store.
    pub fn journal(&self, profile: &Profile) -> Journal {
        let authority = profile.s3_endpoint().authority;
        let bucket = self.scope.bucket.as_deref().unwrap_or_default();
        let identity = format!("{} {authority} {bucket}/{}", self.summary.id, self.scope.prefix);
        Journal::open(Arc::clone(&self.context.session), &identity)
    }

    /// Restores into a store. Returns whether the store has all intact objects, so that rules and quotas may take effect.
    pub async fn write_store(&self, profile: &Profile, journal: &Journal) -> bool {
        let result = Box::pin(self.write_buckets(profile, journal)).await;
        result.inspect_err(|error| self.context.session.halt(error.to_string())).unwrap_or(false)
    }

    async fn write_buckets(&self, profile: &Profile, journal: &Journal) -> Result<bool> {
        let session = &self.context.session;
        let s3 = Client::s3(session, profile)?;
        let store = Store {
            k2v: Client::k2v(session, profile)?,
            keeps_times: session.unless_stopped(list_buckets(&s3, false)).await?.keeps_times,
            s3,
            journal,
        };
        let mut is_finished = true;
        for (name, stored) in self.buckets() {
            let preparation = Box::pin(self.prepare(&store, name, stored));
            let result = match session.unless_stopped(preparation).await {
                Ok(Some(target)) => Box::pin(self.write_bucket(Arc::new(target), &store)).await,
                Ok(None) => Ok(true),
                Err(error) => Err(error),
            };
            is_finished &= matches!(result, Ok(true));
            self.conclude(name, result.map(drop));
        }
        Ok(is_finished && !session.stop.is_cancelled())
    }

    /// Makes a bucket ready for its objects. Returns `None` if an interrupted run has already written them.
    async fn prepare(&self, store: &Store<'_>, name: &str, stored: &StoredBucket) -> Result<Option<Target>> {
        let journal = store.journal;
        let options = &self.context.session.options;
        let replaces_policy = self.scope.with_settings && options.overwrite && self.covers_setting(name, POLICY.query);
        let mut opened = Bucket::open(&store.s3, name).await;
        if opened.as_ref().is_err_and(|error| error.has_code(&["AccessDenied"]))
            && replaces_policy
            && !options.dry_run
            && !journal.contains(Mark::Finished(name))
            && Box::pin(Policy::exempt(&store.s3, name)).await?
        {
            opened = Bucket::open(&store.s3, name).await;
        }
        let mut destination = match opened {
            // Only the final policy denies the restoring key.
            Err(error) if error.has_code(&["AccessDenied"]) && journal.contains(Mark::Finished(name)) => {
                journal.repeat_findings(name);
                return Ok(None);
            }
            Err(error) if error.has_code(&["AccessDenied"]) => {
                // The advice omits --overwrite, which would also replace the objects that have changed since the snapshot.
                return Err(Error::Other(format!(
                    "{error}; if the bucket's policy requires TLS, name a profile with https:// endpoints as the target; for \
                     another Deny, name the profile of a key that the policy admits, or have the bucket's owner exempt a \
                     profile's key by adding \"StringNotEquals\": {{\"aws:userid\": \"KEY\"}} to the Condition of that statement"
                )));
            }
            destination => destination?,
        };
        if !destination.exists {
            journal.insert(Mark::Created(name));
        }
        let is_created = journal.contains(Mark::Created(name));
        let gets_settings = is_created || self.scope.with_settings;
        let mut bucket = stored.clone();
        let block = match bucket.settings.get_mut(PUBLIC_ACCESS_BLOCK.query) {
            Some(block) if gets_settings && !block.body.is_empty() => {
                settings::relax_block(&mut block.body, &destination).await?
            }
            Some(_) | None => None,
        };
        let view = Arc::new(View { context: self.context.clone(), bucket: Mutex::new(bucket), keys: Mutex::default() });
        let mut source = store.s3.clone();
        let snapshot = Arc::clone(&view);
        source.snapshot = Some(Arc::new(move |call: &Call| snapshot.respond(call)));
        source.profile.name = "the snapshot".to_owned();
        let source = Bucket::open(&source, name).await?;
        if destination.versioning == Versioning::Unknown {
            destination.versioning = if source.is_versioned() { Versioning::Enabled } else { Versioning::Off };
        }
        let mut job = Job::new(source, destination, store.keeps_times);
        job.reads_copies = !is_created;
        job.journal = Some(journal.clone());
        job.grantees.new_ids.clone_from(&self.new_ids);
        let policy = Box::pin(Policy::new(self, stored, &job.destination)).await?;
        let is_finished = journal.contains(Mark::Finished(name));
        let plan = Plan {
            gets_settings,
            overwrites: options.overwrite,
            exists: job.destination.exists,
            stored: stored.settings.keys().cloned().collect(),
            versioning: (job.destination.versioning, job.source.versioning),
            has_lock: job.destination.has_lock == Some(true),
            is_suspension_recorded: journal.contains(Mark::Suspension(name)),
            has_policy: policy.is_some() && (gets_settings || is_finished),
            has_denials: policy.as_ref().is_some_and(Policy::has_denials),
            may_be_public: policy.as_ref().is_some_and(Policy::may_be_public),
            keeps_website: false,
            has_gaps: false,
        };
        let mut target = Target {
            // The mirror would report the objects of other owners as a loss, even those that still have their owner.
            owner: job.source.owner.take(),
            job,
            view,
            is_created,
            plan,
            policy,
            block,
            was_empty: false,
        };
        let destination = &target.job.destination;
        if is_finished {
            journal.repeat_findings(name);
            if destination.read(POLICY, None).await?.obstacle().is_none() {
                self.apply(&mut target, Stage::Final, journal).await?;
            }
            return Ok(None);
        }
        target.was_empty = !destination.exists || destination.has_no_versions(&self.scope.prefix).await?;
        self.apply(&mut target, Stage::BeforeObjects, journal).await?;
        Ok(Some(target))
    }

    /// Returns whether the bucket has all intact objects.
    async fn write_bucket(&self, mut target: Arc<Target>, store: &Store<'_>) -> Result<bool> {
        let session = &self.context.session;
        let job = &target.job;
        let work = async {
            let keys = self.sort_keys(&job.destination.name, |_| ()).await?;
            self.run_keys(keys, |versions, ()| Box::pin(Arc::clone(&target).write_key(versions))).await?;
            if job.gaps.load(Ordering::Relaxed) == 0 && self.scope.prefix.is_empty() {
                job.abort_labelled_uploads().await?;
            }
            self.write_items(job, store.k2v.as_ref()).await
        };
        let result = session.unless_stopped(work).await;
        let uploads = std::mem::take(&mut *job.uploads.lock());
        join_all(uploads.iter().map(|upload| job.abort_upload(upload))).await;
        settings::suspend_versioning(job, store.journal).await?;
        result?;
        let target = Arc::get_mut(&mut target).expect("each key has released the target before it returned its result");
        for stage in [Stage::AfterObjects, Stage::Final] {
            session.unless_stopped(self.apply(target, stage, store.journal)).await?;
        }
        Ok(target.job.gaps.load(Ordering::Relaxed) == 0)
    }
}

impl Target {
    /// Keeps the access of a key that owns a version but not its bucket. S3 cannot set the owner of a copy, and the
    /// mirror omits the grant of whoever the ACL names as the owner.
    fn keep_owner_grant(&self, version: &mut StoredVersion) {
        if let Some(document) = version.documents.get_mut("acl")
            && let Some(mut acl) = Element::parse(document.body.as_bytes())
            && let Some(owner) = acl.children.iter_mut().find(|child| child.name == "Owner")
            && owner.get("ID").zip(self.owner.as_deref()).is_some_and(|(id, bucket_owner)| id != bucket_owner)
        {
            owner.set("ID", "another owner");
            document.body = acl.to_document();
            self.job.session.note("Restored objects do not keep their owners, but those keep their grants.");
        }
    }

    /// Mirrors a key. If some of its content turns out to be damaged, repeats that without this content.
    async fn write_key(self: Arc<Self>, mut versions: Vec<StoredVersion>) -> Result<()> {
        let job = &self.job;
        let context = &self.view.context;
        let bucket = &self.job.source.name;
        let key = versions[0].key.clone();
        let mut uncounted = versions.len();
        let mut is_absent = self.was_empty;
        versions.retain(|version| context.check_stored(bucket, version));
        for version in &mut versions {
            self.keep_owner_grant(version);
        }
        while !versions.is_empty() {
            // If both lists are empty, the mirror looks up the key, and does not count its progress.
            let source: Vec<_> = if std::mem::take(&mut is_absent) {
                versions.iter().map(StoredVersion::entry).collect()
            } else {
                Vec::new()
            };
            uncounted -= source.len();
            let history = Arc::new(History::new(std::mem::take(&mut versions)));
            self.view.keys.lock().insert(key.clone(), Arc::clone(&history));
            let result = job
                .mirror_key(KeyVersions { key: key.clone(), source, destination: Vec::new(), is_nested: false })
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
