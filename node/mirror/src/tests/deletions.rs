//! Runs with `--delete` into a destination whose own clients write to it.

use std::sync::atomic::{AtomicBool, Ordering};

use hyper::Method;

use super::support::{Fault, Store, complete, is_write, losses, mirror, options, rerun, with};
use super::{LEGAL_HOLD, SETTINGS, stores};
use crate::Options;

const ANNOTATION: [(&str, &str); 2] = [("annotation", ""), ("annotationName", "labels")];

fn deleting() -> Options {
    with(|options| options.delete = true)
}

fn forcing() -> Options {
    with(|options| (options.delete, options.overwrite) = (true, true))
}

/// Checks that runs with `--delete` report a conflict and change nothing, whichever runs precede them.
async fn assert_spared(source: &Store, destination: &Store) {
    let contents = destination.contents().await;
    for _ in 0..2 {
        let with_ledger = rerun(source, destination, deleting()).await;
        let without_ledger = mirror(&source.profile, &destination.profile, deleting()).await;
        assert_eq!([losses(&with_ledger), losses(&without_ledger)], [["conflicts"]; 2]);
        rerun(source, destination, options()).await;
        assert_eq!(destination.contents().await, contents);
    }
}

#[tokio::test]
async fn each_later_write_is_a_conflict_until_it_may_be_overwritten() {
    for is_versioned in [false, true] {
        for write in ["added", "edited", "added item", "edited item", "setting", "annotation"] {
            let (source, destination) = stores(is_versioned).await;
            source.put("edited", &[], "old").await;
            source.insert("edited item", &[Some("YQ==")], false).await;
            complete(&source, &destination, deleting()).await;
            match write {
                "added" | "edited" => drop(destination.put(write, &[], "new").await),
                "setting" => destination.set("", "cors", SETTINGS[2].1).await,
                "annotation" => drop(destination.send("PUT", "edited", &ANNOTATION, &[], "new").await),
                _ => destination.insert(write, &[Some("Yg==")], true).await,
            }
            assert_spared(&source, &destination).await;
            assert_eq!(destination.has_setting("cors").await, write == "setting");
            if write == "annotation" {
                assert_eq!(destination.text("edited", &ANNOTATION).await, "new");
            }

            complete(&source, &destination, forcing()).await;
            assert_eq!(destination.contents().await, source.contents().await);
            complete(&source, &destination, deleting()).await;
        }
    }
}

#[tokio::test]
async fn later_delete_marker_hold_or_version_with_equal_content_is_a_conflict() {
    for write in ["marker", "hold", "equal"] {
        let (source, destination) = stores(true).await;
        source.put("a", &[], "old").await;
        complete(&source, &destination, options()).await;
        let hold = "<LegalHold><Status>ON</Status></LegalHold>";
        match write {
            "marker" => drop(destination.send("DELETE", "a", &[], &[], "").await),
            "hold" => destination.set("a", "legal-hold", hold).await,
            _ => drop(destination.put("a", &[], "old").await),
        }
        assert_spared(&source, &destination).await;
    }
}

#[tokio::test]
async fn copies_that_the_source_has_lost_are_removed() {
    let (source, destination) = stores(true).await;
    source.put("kept", &LEGAL_HOLD, "kept").await;
    source.put("notes", &[], "kept").await;
    source.send("PUT", "notes", &ANNOTATION, &[], "old").await;
    source.set("", "cors", SETTINGS[2].1).await;
    let expired = source.put("history", &[], "one").await;
    source.put("history", &[], "two").await;
    let marker = source.send("DELETE", "history", &[], &[], "").await;
    complete(&source, &destination, options()).await;

    for id in [expired.as_str(), marker.header("x-amz-version-id").unwrap()] {
        source.send("DELETE", "history", &[("versionId", id)], &[], "").await;
    }
    source.send("DELETE", "notes", &ANNOTATION, &[], "").await;
    source.send("DELETE", "", &[("cors", "")], &[], "").await;
    let no_hold = "<LegalHold><Status>OFF</Status></LegalHold>";
    source.set("kept", "legal-hold", no_hold).await;
    let without_ledger = mirror(&source.profile, &destination.profile, deleting()).await;
    assert_eq!((losses(&without_ledger), without_ledger.counts.deleted), (vec!["conflicts"], 0));

    assert_eq!(complete(&source, &destination, deleting()).await.counts.deleted, 2);
    assert_eq!(destination.contents().await, source.contents().await);
    assert!(!destination.has_setting("cors").await);
    assert!(!destination.text("notes", &[("annotation", "")]).await.contains("labels"));
}

#[tokio::test]
async fn version_that_a_run_has_found_in_both_stores_is_a_copy() {
    let (source, destination) = stores(true).await;
    let expired = source.put("a", &[], "one").await;
    source.put("a", &[], "two").await;
    assert!(mirror(&source.profile, &destination.profile, options()).await.complete);
    complete(&source, &destination, options()).await;
    source.send("DELETE", "a", &[("versionId", expired.as_str())], &[], "").await;
    assert_eq!(complete(&source, &destination, deleting()).await.counts.deleted, 1);
}

#[tokio::test]
async fn source_without_versions_hides_only_copies() {
    let source = Store::with_bucket("source", false).await;
    let destination = Store::with_bucket("destination", true).await;
    for key in ["kept", "removed", "edited"] {
        source.put(key, &[], "old").await;
    }
    complete(&source, &destination, options()).await;
    source.send("DELETE", "removed", &[], &[], "").await;
    assert_eq!(complete(&source, &destination, deleting()).await.counts.deleted, 1);
    source.put("removed", &[], "again").await;
    complete(&source, &destination, deleting()).await;
    assert_eq!(destination.text("removed", &[]).await, "again");

    destination.put("edited", &[], "new").await;
    source.send("DELETE", "edited", &[], &[], "").await;
    assert_spared(&source, &destination).await;
}

#[tokio::test]
async fn object_that_a_client_has_tagged_or_written_again_is_kept() {
    for is_tagged in [false, true] {
        let (source, destination) = stores(false).await;
        source.put("kept", &[], "old").await;
        source.put("a", &[], "old").await;
        complete(&source, &destination, options()).await;
        source.send("DELETE", "a", &[], &[], "").await;
        if is_tagged {
            destination.set("a", "tagging", SETTINGS[1].1).await;
        } else {
            assert_eq!(complete(&source, &destination, deleting()).await.counts.deleted, 1);
            destination.put("a", &[], "old").await;
        }
        assert_spared(&source, &destination).await;
    }
}

#[tokio::test]
async fn store_without_conditional_deletes_gets_unconditional_ones() {
    let (source, destination) = stores(false).await;
    source.put("kept", &[], "old").await;
    source.put("a", &[], "old").await;
    complete(&source, &destination, options()).await;
    source.send("DELETE", "a", &[], &[], "").await;
    let has_rejected = AtomicBool::new(false);
    let reject_once = move |method: &Method, uri: &str| {
        let is_first = is_write(method, uri) && !has_rejected.swap(true, Ordering::Relaxed);
        Fault::Reject(501).only_if(is_first)
    };
    let profile = destination.behind_proxy(reject_once).await;
    let report = mirror(&source.profile, &profile, destination.with_ledger(deleting())).await;
    assert!(report.complete, "{report:#?}");
    assert_eq!(destination.contents().await, source.contents().await);
}
