//! Restores a bucket policy before the objects that it restricts.
//!
//! The policy could deny the restore itself. Until the end, the bucket therefore has an *interim* policy, whose `Deny`
//! statements exempt the restoring key. If it replaces a later policy, it also keeps that one's `Deny` statements, because
//! the objects may still have later ACLs.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use trellis_s3api::object::import::{INSPECT, ResolvedPolicy};

use super::Restore;
use super::key_names::{KeyNames, rejected_principal};
use super::plan::Stage;
use super::statements::{absent_names, denials, interim, is_denial, statements, without};
use crate::backup::entry::StoredBucket;
use crate::bucket::{Bucket, Reading};
use crate::client::{Call, Client};
use crate::error::Result;
use crate::job::Job;
use crate::principals;
use crate::settings::policy::only_denials;
use crate::settings::{POLICY, WEBSITE};

const BYTE_ORDER_MARK: char = '\u{feff}';

/// The policy of a bucket in a snapshot. Its principals are [IDs](KeyNames), as far as those are known.
pub(super) struct Policy {
    /// The policy to restore; `None` if the bucket had none.
    wanted: Option<Value>,
    /// The policy as the source returned it, which can name keys that had already been deleted.
    original: Option<Value>,
    /// The text of `original`, with its spacing and order.
    original_text: Option<String>,
    key_names: KeyNames,
    /// Whether the destination has reported the IDs of its policy, and so can also confirm those of a new one.
    has_current_ids: bool,
}

/// Why a bucket does not have the snapshot's policy.
pub(super) enum Obstacle {
    /// It has another one, which stays.
    Conflict,
    Rejection(String),
}

impl Policy {
    /// Returns `None` if the backup could not read the policy.
    pub(super) async fn new(restore: &Restore, stored: &StoredBucket, destination: &Bucket) -> Result<Option<Policy>> {
        let with_new_ids = |text: &str| {
            let replace = |text: String, (old_id, new_id): (&String, &String)| text.replace(old_id, new_id);
            restore.new_ids.iter().fold(text.to_owned(), replace)
        };
        let parse = |text: &str| {
            serde_json::from_str::<Value>(text.trim_start_matches(BYTE_ORDER_MARK)).ok().filter(Value::is_object)
        };
        let entry = restore.exported_policies.get(&destination.name);
        let exported_text = entry.and_then(Option::as_deref);
        let exported = exported_text.and_then(parse);
        let document = stored.settings.get(POLICY.query);
        let original = match document {
            Some(document) => match parse(&document.body).or_else(|| exported.clone()) {
                None => return Ok(None),
                original => original,
            },
            // Backups of 0.3.0 and earlier overlooked a policy that begins with the mark.
            None => exported_text.filter(|text| text.starts_with(BYTE_ORDER_MARK)).and_then(parse),
        };

        let mut wanted = original.clone();
        let mut key_names = KeyNames(stored.key_ids.clone());
        if let Some(original) = original.as_ref().filter(|_| stored.key_ids.is_empty() && entry.is_some()) {
            // The export omits deleted keys. It precedes the snapshot, so the policy can also have changed in between.
            let deleted = absent_names(original, exported.as_ref());
            if !deleted.is_empty() && principals::remove(original.clone(), &deleted) == exported {
                wanted.clone_from(&exported);
            }
            if let Some(exported) = &exported {
                key_names = KeyNames::exported(exported, &destination.name, &restore.exported_keys, restore.roles());
            }
        }
        // If the snapshot has no ID for a name, the name at least keeps the meaning that it has in the bucket's current policy.
        let (_, mut current_ids) = destination.read_policy().await?;
        let has_current_ids = !current_ids.is_empty();
        let names = original.as_ref().map(principals::names).unwrap_or_default();
        current_ids.retain(|name, _| names.contains(name));
        let ids = key_names.or(KeyNames(current_ids)).0.into_iter();
        let key_names = KeyNames(ids.map(|(name, id)| (with_new_ids(&name), with_new_ids(&id))).collect());
        let resolve = |policy: Value| Some(key_names.resolve(parse(&with_new_ids(&policy.to_string()))?));
        Ok(Some(Policy {
            wanted: wanted.and_then(resolve),
            original: original.and_then(resolve),
            original_text: document.map(|document| with_new_ids(&document.body)),
            key_names,
            has_current_ids,
        }))
    }

    /// Exempts the restoring key from a current policy that denies it the whole bucket. A bucket's owner can always do so.
    /// Returns whether the policy has the exemption now.
    pub(super) async fn exempt(client: &Client, name: &str) -> Result<bool> {
        let mut bucket = Bucket::new(client, name);
        bucket.exists = true;
        let (Reading::Present(reply, _), key_ids) = bucket.read_policy().await? else {
            return Ok(false);
        };
        let has_current_ids = !key_ids.is_empty();
        let key_names = KeyNames(key_ids);
        let existing = serde_json::from_slice(&reply.body).ok().map(|policy| key_names.resolve(policy));
        let current =
            Policy { wanted: existing.clone(), original: None, original_text: None, key_names, has_current_ids };
        if !current.has_denials() || !current.unresolved_names().is_empty() {
            return Ok(false);
        }
        let exempting = interim(existing.as_ref(), None, client.user_id().await?);
        Ok(exempting != existing && current.write(&bucket, exempting, existing).await?.is_none())
    }

    /// Reads the destination's policy. If the store does not report its IDs, they are assumed to be those of the snapshot.
    async fn read_existing(&self, job: &Job) -> Result<(Reading, Option<Value>)> {
        let (reading, key_ids) = job.destination.read_policy().await?;
        let existing = match &reading {
            Reading::Present(reply, _) => serde_json::from_slice(&reply.body).ok(),
            Reading::Absent | Reading::Unsupported | Reading::Denied(_) => None,
        };
        let mut key_names = KeyNames(key_ids);
        // The wanted policy has these principals as names, so the existing one must have them too, to be comparable.
        let unresolved = self.unresolved_names();
        key_names.0.retain(|name, _| !unresolved.contains(name));
        let key_names = key_names.or(KeyNames(self.key_names.0.clone()));
        Ok((reading, existing.map(|policy| key_names.resolve(policy))))
    }

    /// The principals for which neither the snapshot nor the bucket has an ID.
    fn unresolved_names(&self) -> BTreeSet<String> {
        let unresolved = |policy| self.key_names.unresolved(policy);
        self.wanted.iter().flat_map(unresolved).collect()
    }

    /// The request that sets a policy. With `names`, it has those instead of their IDs, and the store must confirm all IDs.
    fn put(&self, destination: &Bucket, policy: Value, names: Option<&BTreeMap<String, String>>) -> Call {
        let all_names = self.key_names.by_id();
        let has_all_names = names.map_or(all_names.is_empty(), |names| *names == all_names);
        let is_same =
            |text: &String| serde_json::from_str(text).is_ok_and(|parsed| self.key_names.resolve(parsed) == policy);
        // An unchanged policy keeps its original form, which programs may compare with their own.
        let original_text = self.original_text.clone().filter(|text| has_all_names && is_same(text));
        let Some(names) = names else {
            let text = original_text.unwrap_or_else(|| policy.to_string());
            return destination.put(POLICY, None, text.into_bytes());
        };
        let text = original_text.unwrap_or_else(|| principals::replace(policy, names).to_string());
        let document = ResolvedPolicy::new(text, self.key_names.expected_ids());
        destination.put(POLICY, None, document.to_bytes()).header(INSPECT, "true")
    }

    pub(super) fn has_denials(&self) -> bool {
        !denials(self.wanted.as_ref()).is_empty()
    }

    /// Whether a bucket that blocks public policies might reject this one.
    pub(super) fn may_be_public(&self) -> bool {
        let is_public = |statement: Value| !is_denial(&statement) && statement["Principal"].to_string().contains('*');
        self.wanted.iter().flat_map(statements).any(is_public)
    }

    /// Whether a bucket's policy is this one, apart from keys that do not exist.
    fn is_final(&self, existing: Option<&Value>) -> bool {
        self.is_form_of(self.wanted.as_ref(), existing) || self.is_form_of(self.original.as_ref(), existing)
    }

    /// Whether a bucket's policy is another one without some of its principals.
    fn is_form_of(&self, policy: Option<&Value>, existing: Option<&Value>) -> bool {
        let absent = policy.map(|policy| absent_names(policy, existing));
        existing.is_some()
            && without(policy.cloned(), &absent.unwrap_or_default(), &self.key_names).as_ref() == existing
    }

    /// Whether the destination has this policy without an exemption for the restoring key.
    pub(super) async fn is_in_place(&self, job: &Job) -> Result<bool> {
        let (_, existing) = self.read_existing(job).await?;
        Ok(self.is_final(existing.as_ref()))
    }

    /// Whether the destination has an interim policy, which an unfinished restore has left.
    pub(super) async fn has_exemption_in_place(&self, job: &Job) -> Result<bool> {
        let (_, existing) = self.read_existing(job).await?;
        let exempting = interim(existing.as_ref(), None, job.destination.client.user_id().await?);
        Ok(!denials(existing.as_ref()).is_empty() && exempting == existing && !self.is_final(existing.as_ref()))
    }

    /// Whether the destination is known to have all `Deny` statements of this policy, even with the exemption.
    pub(super) async fn has_denials_in_place(&self, job: &Job) -> Result<bool> {
        let (_, existing) = self.read_existing(job).await?;
        let present = denials(existing.as_ref());
        let is_present = |policy: &Option<Value>| {
            let absent = policy.as_ref().map(|policy| absent_names(policy, existing.as_ref()));
            let forms = [policy.clone(), without(policy.clone(), &absent.unwrap_or_default(), &self.key_names)];
            (forms.iter()).any(|form| denials(form.as_ref()).iter().all(|denial| present.contains(denial)))
        };
        let exempting = interim(self.wanted.as_ref(), None, job.destination.client.user_id().await?);
        Ok([&self.wanted, &self.original, &exempting].into_iter().any(is_present))
    }

    /// Gives the destination the policy of this stage, without the grants that only the snapshot's block overrides.
    pub(super) async fn apply(&self, job: &Job, stage: Stage) -> Result<Option<Obstacle>> {
        let wanted = self.wanted.clone().unwrap_or_default();
        if !job.would_publish(&wanted).await? {
            return self.apply_unrestricted(job, stage).await;
        }
        // An earlier stage can precede the block.
        if stage == Stage::Final {
            job.lose_public_policy();
        }
        let denials = only_denials(wanted);
        let restricted = Policy {
            wanted: denials.clone(),
            original: denials,
            original_text: None,
            key_names: KeyNames(self.key_names.0.clone()),
            has_current_ids: self.has_current_ids,
        };
        Box::pin(restricted.apply_unrestricted(job, stage)).await
    }

    /// An interim policy replaces the final one only if the run overwrites.
    async fn apply_unrestricted(&self, job: &Job, stage: Stage) -> Result<Option<Obstacle>> {
        let (reading, existing) = self.read_existing(job).await?;
        if let Some(obstacle) = reading.obstacle() {
            return Ok(self.wanted.as_ref().map(|_| Obstacle::Rejection(obstacle)));
        }
        let overwrites = job.options().overwrite;
        let key = job.destination.client.user_id().await?;
        let is_equal = existing == self.wanted || existing == self.original;
        // Writing an unresolved name again could give its permissions to another key.
        let may_rewrite = overwrites && !job.options().dry_run && self.unresolved_names().is_empty();
        if is_equal && may_rewrite && stage == Stage::BeforeObjects && self.has_denials() {
            // A rerun without its journal must read the objects again. If the policy also denies its own replacement, it
            // stays, and the restore proceeds as far as it allows.
            let exempting = interim(self.wanted.as_ref(), None, key);
            return self.write(&job.destination, exempting, existing).await.map(|_| None);
        }
        if is_equal || (self.is_final(existing.as_ref()) && !overwrites) {
            return Ok(None);
        }
        let complete = interim(self.wanted.as_ref(), None, key);
        let restrictions = complete.clone().and_then(only_denials);
        let is_own = existing.is_none()
            || self.is_form_of(complete.as_ref(), existing.as_ref())
            || self.is_form_of(restrictions.as_ref(), existing.as_ref());
        if !is_own && !overwrites {
            return Ok(Some(Obstacle::Conflict));
        }
        let policy = match stage {
            Stage::Final => self.wanted.clone(),
            _ if !is_own => interim(self.wanted.as_ref(), existing.as_ref(), key),
            Stage::BeforeObjects if job.destination.read(WEBSITE, None).await?.document().is_none() => restrictions,
            Stage::BeforeObjects | Stage::AfterObjects => complete,
        };
        if job.options().dry_run && stage != Stage::Final {
            return Ok(None);
        }
        self.write(&job.destination, policy, existing).await
    }

    /// Writes a policy. A key whose name the destination rejects is named by its ID, and one whose ID it rejects is omitted.
    async fn write(
        &self,
        destination: &Bucket,
        policy: Option<Value>,
        existing: Option<Value>,
    ) -> Result<Option<Obstacle>> {
        let session = &destination.client.session;
        let ids = policy.as_ref().map(principals::names).unwrap_or_default();
        let all_names = self.key_names.by_id();
        // Only Trellis can confirm a name.
        let can_confirm = destination.is_trellis() || self.has_current_ids;
        let mut names = (can_confirm && !self.key_names.0.is_empty()).then(|| all_names.clone());
        let mut unknown = BTreeSet::new();
        loop {
            let has_name = |id: &String| names.as_ref().is_some_and(|names| names.contains_key(id));
            let invalid_ids = all_names.keys().filter(|id| ids.contains(*id) && !principals::is_valid(id));
            unknown.extend(invalid_ids.filter(|id| !has_name(id)).cloned());
            let remaining = without(policy.clone(), &unknown, &self.key_names);
            if remaining == existing || session.options.dry_run {
                break;
            }
            let call = match remaining {
                Some(policy) => self.put(destination, policy, names.as_ref()),
                None => destination.remove(POLICY),
            };
            let error = match destination.client.send(call).await {
                Ok(_) => {
                    self.note_names(destination, &(&ids - &unknown), names.as_ref());
                    break;
                }
                Err(error) if !error.is_final_rejection() => return Err(error),
                Err(error) => error,
            };
            // Each retry has fewer names or fewer principals, so the loop ends.
            let may_retry = match rejected_principal(&error) {
                Some(principal) => {
                    let id = self.key_names.0.get(principal).filter(|id| *id != principal);
                    id.and_then(|id| names.as_mut()?.remove(id)).is_some()
                        || (ids.contains(principal) && unknown.insert(principal.to_owned()))
                }
                // A store that cannot confirm names rejects the whole document.
                None => error.has_code(&["MalformedPolicy"]) && names.take().is_some(),
            };
            if !may_retry {
                return Ok(Some(Obstacle::Rejection(error.to_string())));
            }
        }
        let bucket = &destination.name;
        // The other ones are in the denials of a later policy, which the final one does not have.
        let wanted_ids = self.wanted.as_ref().map(principals::names).unwrap_or_default();
        for id in &unknown & &wanted_ids {
            let key = all_names.get(&id).map_or(format!("{id:?}"), |name| format!("{name:?} with the ID {id}"));
            let note = format!(
                "The snapshot's key or role {key} does not exist, so the policy of {bucket} has no grant or exemption for it. \
                 A Deny applies to any key with that name or ID."
            );
            session.note(&note);
        }
        if policy == self.wanted && policy.is_some() {
            session.count(|counts| counts.settings += 1);
        } else if self.wanted.is_none() && policy.is_none() {
            let note = format!("The policy setting of {bucket} is removed, because the snapshot has none.");
            session.note(&note);
        }
        Ok(None)
    }

    /// Reports the principals of a written policy whose names the destination has not confirmed.
    fn note_names(
        &self,
        destination: &Bucket,
        written: &BTreeSet<String>,
        confirmed: Option<&BTreeMap<String, String>>,
    ) {
        let bucket = &destination.name;
        let session = &destination.client.session;
        for (id, name) in self.key_names.by_id() {
            if written.contains(&id) && confirmed.is_none_or(|names| !names.contains_key(&id)) {
                session.note(&format!(
                    "The policy of {bucket} has the ID {id} instead of the name {name:?}, which may refer to another key."
                ));
            }
        }
        let unresolved = self.unresolved_names();
        if destination.is_trellis() && !unresolved.is_disjoint(written) {
            session.note(&format!(
                "The snapshot does not record which keys the principals {unresolved:?} in the policy of {bucket} referred to. \
                 Check that no later key has one of them as its name, because it would get those permissions."
            ));
        }
    }
}
