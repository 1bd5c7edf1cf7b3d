//! Stores that deviate from Amazon S3.

use std::sync::atomic::{AtomicBool, Ordering};

use hyper::Method;

use super::support::{Fault, losses, mirror, options, with};
use super::{KMS, MIB, stores};
use crate::Loss;

fn is_version_listing(uri: &str) -> bool {
    uri.contains("max-keys=1000") && uri.ends_with("versions")
}

#[tokio::test]
async fn keys_that_only_list_objects_shows_are_copied() {
    for (is_versioned, expected) in [(false, vec![]), (true, vec!["unlisted-keys"])] {
        let (source, destination) = stores(is_versioned).await;
        source.put("a", &[], "one").await;
        source.put("a", &[], "two").await;
        let omit = |_: &Method, uri: &str| {
            if is_version_listing(uri) { Fault::EmptyListing } else { Fault::Foreign }
        };
        let report =
            mirror(&source.behind_proxy(omit).await, &destination.profile, with(|options| options.verify = true)).await;
        assert_eq!(losses(&report), expected);
        assert_eq!(destination.contents().await, source.contents().await);
    }
}

#[tokio::test]
async fn verification_fails_if_a_listed_object_was_not_copied() {
    let (source, destination) = stores(true).await;
    source.put("a", &[], "a").await;
    let profile = source.behind_proxy(|_, uri| Fault::EmptyListing.only_if(is_version_listing(uri))).await;
    let report = mirror(&profile, &destination.profile, with(|options| options.verify = true)).await;
    assert!(report.failures[0].detail.contains("but not in the destination"), "{report:#?}");
}

#[tokio::test]
async fn only_known_errors_mean_that_a_setting_is_unsupported() {
    let (source, destination) = stores(false).await;
    for (code, failures) in [("ExpiredToken", 1), ("Unheard", 1), ("NotImplemented", 0)] {
        let profile =
            source.behind_proxy(move |_, uri| Fault::BadRequest(code, "").only_if(uri.ends_with("?policy"))).await;
        assert_eq!(mirror(&profile, &destination.profile, options()).await.failure_count, failures, "{code}");
    }
}

#[tokio::test]
async fn tags_without_a_count_and_decompressed_objects_are_preserved() {
    for fault in [Fault::Foreign, Fault::Decompress("gzip")] {
        let (source, destination) = stores(false).await;
        source.put("a", &[("x-amz-tagging", "a=b"), ("content-encoding", "gzip")], "a").await;
        let profile = source.behind_proxy(move |_, _| fault).await;
        for _ in 0..2 {
            let report = mirror(&profile, &destination.profile, destination.with_ledger(options())).await;
            assert!(report.complete, "{report:#?}");
            assert_eq!(destination.contents().await, source.contents().await);
        }
    }
}

#[tokio::test]
async fn body_that_is_longer_than_listed_is_not_stored() {
    let (source, destination) = stores(false).await;
    source.put("a", &[("content-encoding", "gzip")], "a").await;
    let profile = source.behind_proxy(|_, _| Fault::Decompress("br")).await;
    let report = mirror(&profile, &destination.profile, options()).await;
    assert!(report.failures[0].detail.contains("more bytes"), "{report:#?}");
    assert!(destination.contents().await.is_empty());
}

#[tokio::test]
async fn upload_is_repeated_without_trailers() {
    let (source, destination) = stores(false).await;
    source.put_parts("sse-a", &KMS[..1], &[9]).await;
    let profile = destination.behind_proxy(|_, _| Fault::NoTrailers).await;
    let report = mirror(&source.profile, &profile, options()).await;
    assert_eq!((report.failure_count, report.counts.versions), (0, 1), "{report:#?}");
}

#[tokio::test]
async fn rejected_part_sizes_are_changed_only_if_that_loss_is_accepted() {
    let (source, destination) = stores(false).await;
    source.put_parts("a", &[], &[5 * MIB, 1]).await;
    let mut options = options();
    for (expected, copied) in [(vec!["parts"], 0), (vec![], 1)] {
        let is_first = AtomicBool::new(true);
        let reject = move |method: &Method, uri: &str| {
            let is_completion = method == Method::POST && uri.contains("uploadId");
            Fault::BadRequest("InvalidPart", "All non-trailing parts must have the same length.")
                .only_if(is_completion && is_first.swap(false, Ordering::Relaxed))
        };
        let report = mirror(&source.profile, &destination.behind_proxy(reject).await, options.clone()).await;
        assert_eq!((losses(&report), report.counts.versions), (expected, copied));
        options.accepted.insert(Loss::Parts);
    }
    let reply = destination.send("HEAD", "a", &[], &[], "").await;
    assert!(reply.header("etag").unwrap().ends_with("-1\""));
}
