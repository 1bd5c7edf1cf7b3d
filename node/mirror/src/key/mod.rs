//! The mirror of one key: executes its plan, and plans again after any error that a retry may resolve.

mod compare;
mod delete;
mod grants;
mod ownership;
mod restore;
mod visible;

use std::collections::{BTreeMap, HashSet};
use std::sync::OnceLock;
use std::sync::atomic::Ordering;

use futures_util::future::try_join;
use trellis_locks::Mutex;

use crate::bucket::Version;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::listing::{Entry, KeyVersions, NULL_VERSION};
use crate::loss::Loss;
use crate::plan::{Plan, Policy};
use crate::transfer::Outcome;
use grants::DelayedGrants;

/// The number of times that a key may change during its mirror without any progress in between.
const CHANGES_MAX: u32 = 4;

/// The state of one key's mirror.
struct KeyJob<'a> {
    job: &'a Job,
    key: &'a str,
    /// The source versions that need no more work, by ID and time, so that a retry does not compare or count them again.
    finished: Mutex<HashSet<(Box<str>, u64)>>,
    /// The number of versions that the key contributes to the total of the progress.
    listed: usize,
    /// What a lookup could not find in the source.
    unlisted: OnceLock<&'static str>,
    /// The grants that a restore writes last, by the ID of the source version.
    delayed: Mutex<BTreeMap<Box<str>, DelayedGrants>>,
}

/// The versions of a key, oldest first.
struct Lists {
    source: Vec<Entry>,
    destination: Vec<Entry>,
    /// Whether they were looked up just now. The listing of a bucket can be hours old, and can omit keys.
    is_fresh: bool,
}

impl Job {
    pub(crate) async fn mirror_key(&self, versions: KeyVersions) -> Result<()> {
        let KeyVersions { key, source, destination, is_nested } = versions;
        let key_job = KeyJob {
            job: self,
            key: &key,
            finished: Mutex::default(),
            listed: source.len(),
            unlisted: OnceLock::new(),
            delayed: Mutex::default(),
        };
        let may_be_hidden =
            (is_nested && (source.is_empty() || destination.is_empty())) || source.len() + destination.len() == 0;
        let lists = (!may_be_hidden).then_some(Lists { source, destination, is_fresh: false });
        let result = key_job.run(lists).await;
        let finished = key_job.finished.lock().len();
        self.session.progress().done += key_job.listed.saturating_sub(finished) as u64;
        if let Some(detail) = key_job.unlisted.get() {
            key_job.lose(Loss::UnlistedKeys, (*detail).to_owned());
        }
        if is_nested && finished > 0 && self.destination.is_minio() {
            let detail = "MinIO stores this key but does not list it, because a prefix of it is also a key";
            self.excuse(&key);
            self.lose(Loss::Keys, Some(&key), detail.to_owned());
        }
        result
    }
}

impl KeyJob<'_> {
    async fn run(&self, mut lists: Option<Lists>) -> Result<()> {
        let session = &self.job.session;
        let mut policy = self.job.policy();
        let mut retries = 0;
        let mut changes = 0;
        let mut finished = 0;
        loop {
            let attempt = async {
                let current = match lists.take() {
                    Some(lists) => lists,
                    None => self.look_up(&mut policy).await?,
                };
                self.apply(current, &mut policy).await
            };
            let Err(error) = attempt.await else {
                return Ok(());
            };
            let now_finished = self.finished.lock().len();
            if now_finished > finished {
                (retries, changes, finished) = (0, 0, now_finished);
            }
            // The failed request may have taken effect, so only a new listing shows what remains to be done.
            if matches!(error, Error::Changed) && changes < CHANGES_MAX {
                changes += 1;
            } else if !error.is_temporary() {
                return Err(error);
            } else if retries == session.options.retries {
                return Err(Error::Unavailable(error.to_string()));
            } else {
                session.back_off(retries).await;
                retries += 1;
            }
        }
    }

    async fn look_up(&self, policy: &mut Policy) -> Result<Lists> {
        let lookups = try_join(self.job.source.look_up(self.key), self.job.destination.look_up(self.key));
        let ((source, is_source_hidden), (destination, is_destination_hidden)) = lookups.await?;
        // A hidden version must be taken neither for one to copy again, nor for one that was deleted.
        policy.mirrors_history &= !is_source_hidden && !is_destination_hidden;
        let name = (self.job.source.name.clone(), self.key.to_owned());
        let extra_keys = self.job.options().extra_keys.as_ref();
        if is_source_hidden && self.job.source.is_versioned() {
            let _ = self.unlisted.set("MinIO hides the older versions and delete markers of this key");
        } else if source.is_empty() && extra_keys.is_some_and(|keys| keys.contains(&name)) {
            let _ = self.unlisted.set("--extra-keys names this key, but the source does not have it");
        }
        Ok(Lists { source, destination, is_fresh: true })
    }

    fn version<'e>(&'e self, entry: &'e Entry) -> Version<'e> {
        Version { key: self.key, entry }
    }

    fn is_finished(&self, entry: &Entry) -> bool {
        self.finished.lock().contains(&(entry.version.clone(), entry.modified_ms))
    }

    fn finish(&self, entry: &Entry) {
        let mut finished = self.finished.lock();
        if finished.insert((entry.version.clone(), entry.modified_ms)) && finished.len() <= self.listed {
            self.job.session.progress().done += 1;
        }
    }

    fn lose(&self, loss: Loss, detail: String) {
        self.job.lose(loss, Some(self.key), detail);
    }

    async fn apply(&self, lists: Lists, policy: &mut Policy) -> Result<()> {
        let job = self.job;
        let destination = &lists.destination[..];
        let source = match &lists.source[..] {
            all if policy.mirrors_history => all,
            [.., current] if !current.is_marker() => std::slice::from_ref(current),
            _ => &[],
        };
        let identities = job.identify(self.key, [source, destination], policy).await?;
        let (mut plan, spares_versions) = self.plan_key(&identities.slots, destination, policy);
        // Without versioning, a copy destroys the object that it replaces, so the ledger decides and not the times.
        if let (false, [original], [existing]) = (job.destination.is_versioned(), source, destination)
            && plan.pairs.is_empty()
        {
            let original = self.version(original);
            let existing = self.version(existing);
            let has_equal_content = identities.slots[0][0].content == identities.slots[1][0].content;
            if !policy.overwrites && !lists.is_fresh {
                return Err(Error::Changed);
            } else if !job.may_replace_object(original, existing, has_equal_content).await? {
                (plan.has_conflict, plan.first_copy) = (true, 1);
            } else if !identities.is_incomplete {
                (plan.has_conflict, plan.first_copy) = (false, 0);
            }
        }
        if job.keeps_existing() && restore::changes_live_object(&plan, source, destination) {
            (plan.has_conflict, plan.first_copy) = (true, source.len());
        }
        let mut deletes = plan.deletes_key || (plan.deletes_extra && !plan.extra.is_empty());
        if (deletes || spares_versions) && !lists.is_fresh {
            return Err(Error::Changed);
        }
        if let (true, false, [existing]) = (deletes, job.destination.is_versioned(), destination)
            && !job.may_delete_object(self.version(existing)).await?
        {
            (plan.has_conflict, deletes) = (true, false);
        }
        // A stale listing can miss a version that a killed run was still writing, or that the source has deleted.
        if plan.has_conflict && !lists.is_fresh && !identities.is_incomplete {
            return Err(Error::Changed);
        }

        let needs_rewrite = self.compare_pairs(&plan, source, destination).await?;
        let mut newest = destination.last().cloned();
        let is_complete = self.copy_versions(&plan, needs_rewrite, source, &mut newest).await?;
        Box::pin(self.write_delayed_grants(newest.as_ref())).await?;
        if !is_complete || plan.has_conflict {
            job.excuse(self.key);
        }
        self.report_missing(&plan, source).await?;
        if source.len() < lists.source.len() {
            let count = lists.source.len() - source.len();
            self.lose(Loss::Versions, format!("versions and delete markers that are not copied: {count}"));
        }
        if plan.has_conflict && identities.is_incomplete {
            self.lose(Loss::CustomerKeys, "not compared: no SSE-C key matches".to_owned());
        } else if spares_versions {
            job.conflict(Some(self.key), "versions");
        } else if plan.is_ambiguous {
            let detail = "not copied: the histories have gaps and equal versions, so a copy might be a duplicate";
            self.lose(Loss::Conflicts, detail.to_owned());
        } else if plan.has_conflict && !job.destination.is_versioned() {
            job.conflict(Some(self.key), "object");
        } else if plan.has_conflict && job.is_restore() {
            let detail = "not restored: the key has changed since the snapshot";
            self.lose(Loss::Conflicts, detail.to_owned());
        } else if plan.has_conflict {
            let detail =
                "not copied: the key was written in the destination, or its newest version was deleted in the source";
            self.lose(Loss::Conflicts, detail.to_owned());
        }

        if deletes && is_complete && !identities.is_incomplete {
            return self.delete(&plan, destination, policy).await;
        }
        // Without versions, a copy replaces the object, and the destination's own history is not counted.
        let extra = if policy.mirrors_history {
            plan.extra.len()
        } else {
            usize::from(source.is_empty() && destination.last().is_some_and(|entry| !entry.is_marker()))
        };
        job.session.count(|counts| counts.extra += extra as u64);
        Ok(())
    }

    /// Appends the planned versions, and returns whether all were copied. `newest` follows the destination's newest version.
    async fn copy_versions(
        &self,
        plan: &Plan,
        needs_rewrite: bool,
        source: &[Entry],
        newest: &mut Option<Entry>,
    ) -> Result<bool> {
        let job = self.job;
        let options = self.job.options();
        let entries = &source[if needs_rewrite { source.len() - 1 } else { plan.first_copy }..];
        let mut is_complete = true;
        if job.keeps_suspension && !entries.is_empty() {
            self.lose(Loss::Conflicts, "not copied: versioning was suspended in the destination".to_owned());
            job.gaps.fetch_add(1, Ordering::Relaxed);
            return Ok(false);
        }
        if newest.is_none()
            && !entries.is_empty()
            && let Some(obstacle) = job.key_obstacle(self.key).await?
        {
            self.lose(Loss::Keys, format!("not copied: {obstacle}"));
            job.gaps.fetch_add(u64::from(!options.accepts(Loss::Keys)), Ordering::Relaxed);
            return Ok(false);
        }
        for (index, entry) in entries.iter().enumerate() {
            job.resume_versioning().await?;
            let is_last = index + 1 == entries.len();
            let (description, grants) = Box::pin(self.separate_grants(entry, is_last)).await?.unzip();
            let outcome = if entry.is_marker() {
                self.add_marker(None).await?
            } else {
                let modified_ms = (!plan.is_restoration).then_some(entry.modified_ms);
                job.copy(self.version(entry), description, modified_ms, newest.as_ref()).await?
            };
            let copy = match outcome {
                Outcome::Copied(copy) => copy,
                Outcome::Skipped(loss) if options.accepts(loss) => {
                    is_complete = false;
                    continue;
                }
                // Later versions would take the place of this one permanently.
                Outcome::Skipped(_) => {
                    job.gaps.fetch_add(1, Ordering::Relaxed);
                    return Ok(false);
                }
            };
            self.record_version(&copy);
            self.delay_grants(entry, &copy, grants.unwrap_or_default());
            job.session.preview(&job.source.name, self.key, Some(entry));
            job.session.count(|counts| {
                *(if entry.is_marker() { &mut counts.delete_markers } else { &mut counts.versions }) += 1;
                counts.bytes += entry.size;
            });
            if options.dry_run && options.verify {
                job.fail(Some(self.key), format!("the destination does not have version {}", entry.version));
            } else if !options.dry_run {
                let is_null = &*copy.version == NULL_VERSION && (newest.is_some() || entry.is_marker());
                let is_same = newest.as_ref().is_some_and(|newest| newest.version == copy.version);
                if (is_null || is_same) && job.policy().mirrors_history {
                    self.lose(Loss::Versions, "the destination did not add a version".to_owned());
                }
                if !entry.is_marker() {
                    self.verify(entry, &copy).await?;
                }
            }
            *newest = Some(copy);
            self.finish(entry);
        }
        Ok(is_complete)
    }

    async fn report_missing(&self, plan: &Plan, source: &[Entry]) -> Result<()> {
        let mut count = 0;
        for &index in &plan.missing {
            let entry = &source[index];
            // An earlier run may have skipped the version, which is a different loss.
            let may_be_skipped = !entry.is_marker() && self.job.options().accepts(Loss::CustomerKeys);
            if may_be_skipped && self.job.source.head(self.version(entry)).await?.is_none() {
                self.lose(Loss::CustomerKeys, "not copied: no SSE-C key matches".to_owned());
            } else {
                count += 1;
            }
        }
        if count > 0 {
            self.lose(Loss::OlderVersions, format!("missing versions and delete markers: {count}"));
        }
        Ok(())
    }
}
