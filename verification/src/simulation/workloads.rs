//! The workloads of a run, which share the cluster and run concurrently.
//!
//! Each workload that writes objects has its own buckets. K2V items and expiring objects are added to one of those, so
//! that several features act on the same data.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join_all};
use trellis_env::simulation::Simulation;
use trellis_s3api::bucket::BucketInfo;

use super::attributes::Attributes;
use super::checks::{recovery, redundancy};
use super::clients::client::Client;
use super::clients::preload;
use super::config::profile::Pace;
use super::dates::Dates;
use super::items::Items;
use super::lifecycle::{self, ExpiringObjects};
use super::records::journal::MAIN_BUCKET;
use super::records::reporter::Reporter;
use super::shares::Shares;
use super::{Feature, World, reads, shards, versions};
use crate::history::reads::History;

pub(super) struct Workloads {
    world: World,
    simulation: Simulation,
    attributes: Option<Attributes>,
    versions: Option<versions::Workload>,
    pub(super) reads: Option<reads::Workload>,
    pub(super) shares: Option<Shares>,
    items: Option<Items>,
    expiring: Option<ExpiringObjects>,
    pub(super) dates: Option<Dates>,
    /// The bucket that the most features act on.
    pub(super) shared_bucket: BucketInfo,
}

/// Awaits a future if there is one. The future is boxed, because those of whole workloads are large.
pub(super) async fn if_any<F: Future>(future: Option<F>) -> Option<F::Output> {
    Some(Box::pin(future?).await)
}

impl Workloads {
    /// Creates the buckets and their initial data, before any fault.
    pub(super) async fn create(world: &World, simulation: &Simulation) -> Self {
        let params = &world.params;
        let selected = world.params.workloads;
        if selected.ordinary || params.has(Feature::Snapshots) || !(selected.versions || selected.reads) {
            recovery::set_up(world).await;
        }
        if params.pace == Pace::Plenty {
            preload::fill(world).await;
        }
        let attributes = if_any(params.changes_attributes.then(|| Attributes::create(world))).await;
        let versions = if_any(selected.versions.then(|| versions::Workload::create(world))).await;
        let reads = if_any(selected.reads.then(|| reads::Workload::create(world))).await;
        let shared_bucket = (versions.as_ref().map(versions::Workload::shared_bucket))
            .or_else(|| reads.as_ref().map(reads::Workload::shared_bucket))
            .or_else(|| world.journal.main_bucket())
            .expect("every run has a bucket");
        let has_archive = params.has_shares() && !params.lasting.is_some_and(|plan| plan.starts_with_copies());
        let shares = if_any(has_archive.then(|| Shares::create(world))).await;
        let items = (params.has(Feature::K2v)).then(|| Items::create(world, shared_bucket.clone()));
        let has_expiring = params.has(Feature::Lifecycle) && !selected.versions;
        let expiring = has_expiring.then(|| ExpiringObjects::create(world, shared_bucket.clone()));
        Workloads {
            world: world.clone(),
            simulation: simulation.clone(),
            attributes,
            versions,
            reads,
            shares: shares.flatten(),
            items: if_any(items).await,
            expiring: if_any(expiring).await,
            dates: if_any(params.has(Feature::WrongClocks).then(|| Dates::create(world))).await,
            shared_bucket,
        }
    }

    /// Runs all clients and operators until `until`.
    pub(super) async fn run(&self, until: Duration) {
        let world = &self.world;
        let params = &self.world.params;
        let client_host = self.simulation.node("clients");
        let ordinary = async {
            let numbers = 1..=params.clients;
            let clients = numbers.map(|number| client_host.run(Client::new(number, world).run(until)));
            let results = join_all(clients).await;
            assert!(results.iter().all(Result::is_ok), "clients do not crash");
        };
        let tasks: [Option<LocalBoxFuture<'_, ()>>; 10] = [
            params.workloads.ordinary.then(|| ordinary.boxed_local()),
            (self.versions.as_ref()).map(|versions| versions.run(&client_host, until).boxed_local()),
            (self.reads.as_ref()).map(|reads| reads.run(&client_host, until).boxed_local()),
            self.items.as_ref().map(|items| items.run(until).boxed_local()),
            self.expiring.as_ref().map(|objects| objects.run(until).boxed_local()),
            self.dates.as_ref().map(|dates| dates.run(until).boxed_local()),
            (params.has(Feature::Lifecycle)).then(|| lifecycle::apply_rules(world, until).boxed_local()),
            (params.has(Feature::Shards)).then(|| shards::operate(world, self, until).boxed_local()),
            self.shares.as_ref().map(|shares| shares.run(until).boxed_local()),
            (self.attributes.as_ref()).map(|attributes| attributes.run(until).boxed_local()),
        ];
        join_all(tasks.into_iter().flatten()).await;
    }

    /// Runs `faults` while the requests that must outlast them are waiting.
    pub(super) async fn with_waiting_requests<T>(&self, faults: LocalBoxFuture<'_, T>) -> T {
        let faults = match &self.dates {
            Some(dates) => dates.with_slow_put(faults).boxed_local(),
            None => faults,
        };
        match &self.items {
            Some(items) => Box::pin(items.with_waiting_polls(faults)).await,
            None => faults.await,
        }
    }

    /// A key that clients currently use in a bucket, unless the bucket has no clients.
    pub(super) fn active_key(&self, bucket: &BucketInfo) -> Option<String> {
        let world = &self.world;
        let is_ordinary = world.params.workloads.ordinary && bucket.name.as_str() == MAIN_BUCKET;
        (self.versions.as_ref().and_then(|versions| versions.active_key(bucket)))
            .or_else(|| self.reads.as_ref()?.active_key(bucket))
            .or_else(|| self.attributes.as_ref()?.active_key(bucket))
            .or_else(|| is_ordinary.then(|| world.key(world.sim.below(world.params.keys))))
    }

    /// Writes and reads a key in the buckets of each workload through a node, and returns whether everything succeeded.
    pub(super) async fn write_once(&self, node: usize) -> bool {
        let buckets = self.reads.iter().flat_map(reads::Workload::writable_buckets);
        for bucket in buckets.chain(self.world.journal.main_bucket()) {
            if !recovery::write_once(&self.world, node, bucket).await {
                return false;
            }
        }
        if_any(self.versions.as_ref().map(|versions| versions.write_once(node))).await != Some(false)
            && if_any(self.items.as_ref().map(|items| items.write_once(node))).await != Some(false)
    }

    /// The checks of the recovery phase.
    pub(super) async fn verify(&self) {
        let world = &self.world;
        let is_ordinary = self.world.params.workloads.ordinary;
        // Objects must be readable at once. These checks also precede any advance of the clocks.
        if_any(self.dates.as_ref().map(Dates::verify)).await;
        Box::pin(recovery::read_main_bucket(world)).await;
        if_any(self.reads.as_ref().map(reads::Workload::read_all_keys)).await;
        if_any(self.attributes.as_ref().map(Attributes::verify)).await;
        if_any(self.versions.as_ref().map(versions::Workload::read_after_collection)).await;

        // Reads of items repair their replicas, so anti-entropy must finish before the first one.
        redundancy::verify(world).await;
        if_any(self.items.as_ref().map(Items::verify)).await;
        Box::pin(shards::verify(world)).await;
        if_any(self.shares.as_ref().map(Shares::verify)).await;
        if_any(is_ordinary.then(|| recovery::verify_writes(world))).await;

        if self.items.is_some() || self.expiring.is_some() {
            world.advance_clocks();
        }
        if_any(self.items.as_ref().map(Items::verify_purge)).await;
        if_any(self.expiring.as_ref().map(ExpiringObjects::verify)).await;
        if_any(self.shares.as_ref().map(Shares::verify_deletion)).await;
        if_any(self.versions.as_ref().map(versions::Workload::verify_deletion)).await;
    }

    /// Removes and returns the history of the objects that are checked as a single value per key, rather than as
    /// versions.
    pub(super) fn take_history(&self) -> History {
        self.expiring.iter().for_each(ExpiringObjects::record_expiries);
        let mut history = self.reads.as_ref().map(reads::Workload::take_history).unwrap_or_default();
        history.operations = self.world.journal.take().0;
        history
    }

    /// Checks the histories of versions and K2V items, and describes their violations.
    pub(super) fn violations(&self, reporter: &Reporter<'_>) -> Vec<String> {
        let versions = self.versions.iter().flat_map(|versions| versions.violations(reporter));
        let items = self.items.iter().flat_map(|items| items.violations(reporter));
        versions.chain(items).collect()
    }
}
