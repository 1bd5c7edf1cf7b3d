//! Transient buckets, which are created and deleted while clients write to them.
//!
//! The history models buckets in two ways. A bucket's *name* is treated like a key (a *register*), which a creation
//! writes if it is empty and a deletion clears. An acknowledged *deletion* is also an empty listing: the bucket had no
//! key at some instant during the request, and never has one afterwards (claim C12 in docs/design/claims.md).

use std::time::Duration;

use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_s3api::error::StoreError;
use trellis_s3api::settings::SettingsChange;
use trellis_s3api::store::ObjectStore;

use super::session::{ObjectPath, Session, Size, caller, unknown};
use crate::history::{Action, Condition, Entry, Outcome};
use crate::simulation::cluster::Response;
use crate::simulation::config::sim::SimHandle;
use crate::simulation::faults::cuts::Change;
use crate::simulation::records::journal::scope;

/// The names of the transient buckets.
pub(crate) const NAMES: [&str; 2] = ["fleeting-one", "fleeting-two"];
/// The value of a name's register while its bucket exists.
const EXISTS: &str = "exists";
/// The number of keys in a transient bucket.
const KEYS: usize = 3;
/// The most keys that a client deletes in one attempt to empty a bucket.
const DELETES_MAX: usize = 10;
const RETRY_DELAY: Duration = Duration::from_millis(200);

impl Session {
    /// Performs a random operation on a transient bucket or one of its objects.
    pub(crate) async fn use_transient_bucket(&self, node: usize) {
        let sim = &self.world.sim;
        let name = *self.world.sim.pick(&NAMES);
        if sim.percent(10) {
            return self.list_buckets(node).await;
        }
        match self.find_bucket(node, name).await {
            Some(BucketLookup::Bucket(bucket)) => {
                let key = random_key(sim);
                let path = ObjectPath { bucket, key };
                match sim.below(100) {
                    0..35 => drop(self.put(node, &path, Size::Small, Condition::Always).await),
                    35..42 => drop(self.put(node, &path, Size::Large, Condition::Absent).await),
                    42..60 => drop(self.get(node, &path).await),
                    60..70 => drop(self.delete(node, &path, Condition::Always).await),
                    70..75 => drop(self.list(node, &ObjectPath { key: String::new(), ..path }, "", 100).await),
                    75..80 => self.upload(node, &path, Condition::Always).await,
                    80..85 => drop(self.remove_bucket(node, &path.bucket).await),
                    _ => drop(self.empty_and_delete(node, &path.bucket).await),
                }
            }
            Some(BucketLookup::Missing) => drop(self.create_bucket(node, name).await),
            None => {}
        }
    }

    /// Looks up a bucket at a node. The result may be stale. Returns `None` if the request fails.
    pub(crate) async fn find_bucket(&self, node: usize, name: &str) -> Option<BucketLookup> {
        let name = bucket_name(name);
        match self.send(node, |store| async move { store.bucket(&name).await }).await {
            Response::Received(Ok(bucket)) => {
                self.world.journal.add_bucket(&bucket);
                Some(BucketLookup::Bucket(bucket))
            }
            Response::Received(Err(StoreError::NoSuchBucket)) => Some(BucketLookup::Missing),
            Response::Received(Err(_)) | Response::NotSent | Response::Crashed | Response::Abandoned => None,
        }
    }

    /// Creates a bucket.
    pub(crate) async fn create_bucket(&self, node: usize, name: &str) -> Outcome {
        let _exposure = self.expose(Change::CreateBucket, node);
        let call = self.world.journal.now();
        let parsed_name = bucket_name(name);
        let origin = self.origin(None);
        let response =
            self.send(node, |store| async move { store.create_bucket(&origin, &parsed_name, None).await }).await;
        let outcome = match response {
            Response::Received(Ok(bucket)) => {
                self.world.journal.add_bucket(&bucket);
                Outcome::Done
            }
            Response::Received(Err(StoreError::BucketAlreadyOwnedByYou)) => Outcome::Refused,
            Response::Received(Err(error)) => {
                self.count_error(&error);
                unknown(&error.to_string())
            }
            Response::NotSent => Outcome::Failed { reason: "the node was down".to_owned() },
            Response::Crashed | Response::Abandoned => unknown("no response"),
        };
        self.record(call, name_write(name, Some(EXISTS)), outcome.clone());
        outcome
    }

    /// Retries a change of settings until it is acknowledged or the time is up, and returns whether it was
    /// acknowledged.
    pub(crate) async fn change_settings(&self, bucket: &BucketInfo, change: SettingsChange, until: Duration) -> bool {
        let sim = &self.world.sim;
        while sim.now() < until {
            let bucket = bucket.clone();
            let change = change.clone();
            let origin = self.origin(None);
            let node = sim.below(self.world.cluster.len());
            let exposure = self.expose(Change::Settings, node);
            let response =
                self.send(node, |store| async move { store.change_settings(&origin, &bucket, change).await });
            if let Response::Received(Ok(())) = response.await {
                return true;
            }
            drop(exposure);
            sim.sleep(RETRY_DELAY).await;
        }
        false
    }

    /// Empties a bucket, then deletes it.
    pub(crate) async fn empty_and_delete(&self, node: usize, bucket: &BucketInfo) -> Outcome {
        let start = ObjectPath { bucket: bucket.clone(), key: String::new() };
        if let Outcome::Page { entries, .. } = self.list(node, &start, "", DELETES_MAX).await {
            for Entry { key, .. } in entries {
                let key = key.trim_start_matches(&scope(bucket)).to_owned();
                self.delete(node, &ObjectPath { bucket: bucket.clone(), key }, Condition::Always).await;
            }
        }
        self.abort_uploads(node, bucket).await;
        self.remove_bucket(node, bucket).await
    }

    /// Deletes a bucket, which must be empty.
    pub(crate) async fn remove_bucket(&self, node: usize, bucket: &BucketInfo) -> Outcome {
        let _exposure = self.expose(Change::DeleteBucket, node);
        let call = self.world.journal.now();
        let target = bucket.clone();
        let origin = self.origin(None);
        let response = self.send(node, |store| async move { store.delete_bucket(&origin, &target).await }).await;
        let outcome = match response {
            Response::Received(Ok(())) => {
                self.world.counters.count("a bucket was deleted");
                self.record_empty_since(call, bucket);
                Outcome::Done
            }
            Response::Received(Err(StoreError::BucketNotEmpty)) => {
                self.world.counters.count("a bucket was not empty");
                Outcome::Failed { reason: "the bucket is not empty".to_owned() }
            }
            Response::Received(Err(StoreError::NoSuchBucket)) => {
                self.record_empty_since(call, bucket);
                Outcome::Failed { reason: "the bucket did not exist".to_owned() }
            }
            Response::Received(Err(error)) => {
                self.world.counters.count("the deletion of a bucket did not finish");
                self.count_error(&error);
                unknown(&error.to_string())
            }
            Response::NotSent => Outcome::Failed { reason: "the node was down".to_owned() },
            Response::Crashed | Response::Abandoned => unknown("no response"),
        };
        self.record(call, name_write(bucket.name.as_str(), None), outcome.clone());
        outcome
    }

    /// Records that a deleted bucket was empty at some instant since `call`, and is empty from now on.
    pub(crate) fn record_empty_since(&self, call: u64, bucket: &BucketInfo) {
        for call in [call, self.world.journal.now()] {
            let action = Action::List { prefix: scope(bucket), after: String::new() };
            self.record(call, action, Outcome::Page { entries: Vec::new(), until: None });
        }
    }

    /// Lists the buckets, and records the result as a read of each name's register.
    pub(crate) async fn list_buckets(&self, node: usize) {
        let call = self.world.journal.now();
        let Response::Received(Ok(listed)) =
            self.send(node, |store| async move { store.buckets.buckets_of(&caller()).await }).await
        else {
            return;
        };
        for name in NAMES {
            let outcome = if listed.iter().any(|bucket| bucket.name.as_str() == name) {
                Outcome::Found { value: EXISTS.to_owned() }
            } else {
                Outcome::NotFound
            };
            self.record(call, Action::Get { key: register_key(name), condition: Condition::Always }, outcome);
        }
    }
}

/// The result of looking up a bucket name.
pub(crate) enum BucketLookup {
    Bucket(BucketInfo),
    Missing,
}

/// A random key of those that clients use in transient buckets.
pub(crate) fn random_key(sim: &SimHandle) -> String {
    format!("fleeting/{}", sim.below(KEYS))
}

fn register_key(name: &str) -> String {
    format!("bucket {name}")
}

/// The history action that sets the register of a bucket name, or with `None` clears it.
fn name_write(name: &str, value: Option<&str>) -> Action {
    let key = register_key(name);
    match value {
        Some(value) => Action::Put { key, value: value.to_owned(), condition: Condition::Absent },
        None => Action::Delete { key, condition: Condition::Present },
    }
}

pub(crate) fn bucket_name(name: &str) -> BucketName {
    BucketName::parse(name).expect("the workload's bucket names are valid")
}
