//! Runs the workloads against a store with selectable bugs. They must detect every bug, and accept a correct store.

use std::time::Duration;

use tokio::net::TcpListener;
use tokio::task::JoinSet;
use trellis_verification::s3client::attempts::SDK_DEFAULT_ATTEMPTS;
use trellis_verification::s3client::{Credentials, Endpoint, Target};
use trellis_verification::workload::{Outcome, buckets, chain, mixed, race};

use super::faulty_store::{Bug, FaultyStore};

fn target(store: &FaultyStore) -> Target {
    let credentials = Credentials {
        access_key_id: "anyone".to_owned(),
        secret_access_key: "anything".to_owned(),
        region: "us-east-1".to_owned(),
    };
    let endpoint = Endpoint(store.address.to_string());
    Target { endpoints: vec![endpoint.clone(), endpoint], credentials, bucket: "faulty".to_owned(), attempts: 1 }
}

async fn race(bug: Bug) -> Outcome {
    let store = FaultyStore::start(bug).await;
    race::run(&target(&store), race::Race { clients: 8, keys: 10 }).await.unwrap()
}

async fn chain(bug: Bug) -> Outcome {
    let store = FaultyStore::start(bug).await;
    let duration = Duration::from_millis(400);
    chain::run(&target(&store), chain::Chain { clients: 4, duration }).await.unwrap()
}

const MIXED_DURATION: Duration = Duration::from_millis(600);

async fn mixed(bug: Bug, duration: Duration) -> Outcome {
    let store = FaultyStore::start(bug).await;
    mixed::run(&target(&store), mixed::Mixed { clients: 4, keys: 4, duration, upload_percent: 0, seed: 7 })
        .await
        .unwrap()
}

async fn buckets(bug: Bug) -> Outcome {
    let store = FaultyStore::start(bug).await;
    let buckets = buckets::Buckets { clients: 4, duration: Duration::from_millis(2_500), seed: 7 };
    buckets::run(&target(&store), buckets).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn correct_store_passes_every_workload() {
    for outcome in [
        race(Bug::None).await,
        chain(Bug::None).await,
        mixed(Bug::None, MIXED_DURATION).await,
        buckets(Bug::None).await,
    ] {
        assert!(outcome.is_good(), "{outcome}");
        assert!(outcome.history.len() >= 80, "{outcome}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retrying_clients_see_no_error_from_a_node_that_disconnects() {
    let store = FaultyStore::start(Bug::None).await;
    let closing_listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut target = target(&store);
    target.endpoints[0] = Endpoint(closing_listener.local_addr().unwrap().to_string());
    target.attempts = SDK_DEFAULT_ATTEMPTS;
    let mut disconnector = JoinSet::new();
    disconnector.spawn(async move { while closing_listener.accept().await.is_ok() {} });
    let race = race::Race { clients: 4, keys: 10 };
    let outcome = race::run(&target, race).await.unwrap();
    assert!(outcome.is_good(), "{outcome}");
    assert!(outcome.client_impact.retries >= 20, "{:?}", outcome.client_impact);
    assert_eq!(outcome.client_impact.errors, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn race_workload_detects_ignored_conditions() {
    let outcome = race(Bug::IgnoresIfNoneMatch).await;
    assert!(outcome.violations.iter().any(|violation| violation.contains("all succeeded in creating it")), "{outcome}");
    assert!(outcome.to_string().contains("TwoWinners"), "{outcome}");
}

#[tokio::test(flavor = "multi_thread")]
async fn chain_workload_detects_ignored_conditions() {
    let outcome = chain(Bug::IgnoresIfMatch).await;
    assert!(outcome.violations.iter().any(|violation| violation.contains("are missing")), "{outcome}");
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_to_deleted_buckets_are_detected() {
    let outcome = buckets(Bug::AcceptsWritesToDeletedBuckets).await;
    assert!(!outcome.summary.contains(" 0 deleted"), "{outcome}");
    assert!(!outcome.is_good(), "{outcome}");
}

/// The kind of anomaly depends on the concurrent operations, so this checks only that a violation is found.
#[tokio::test(flavor = "multi_thread")]
async fn mixed_workload_detects_every_bug() {
    let bugs = [
        Bug::LosesWrites,
        Bug::ServesOldReads,
        Bug::ResurrectsDeleted,
        Bug::HidesFromListings,
        Bug::SwapsBodies,
        Bug::IgnoresIfMatch,
        Bug::AppliesRejectedWrites,
    ];
    for bug in bugs {
        // A loaded machine completes too few operations in a short run.
        let mut outcome = mixed(bug, MIXED_DURATION).await;
        for factor in [4, 16, 64] {
            if outcome.is_good() {
                outcome = mixed(bug, MIXED_DURATION * factor).await;
            }
        }
        assert!(!outcome.is_good(), "{bug:?} was not detected: {outcome}");
    }
}
