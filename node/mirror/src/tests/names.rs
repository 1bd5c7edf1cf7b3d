//! Runs over all buckets, with aliases and with buckets that the source hides.

use hyper::Method;
use trellis_s3api::object::import::{BUCKET_NAME, INSPECT, KEEPS_TIMES};

use super::restores::has_note;
use super::stores;
use super::support::{Fault, Store, losses, mirror, options, with};

/// A response to ListBuckets, from the names and the milliseconds of their creation times.
macro_rules! listing {
    ($($name:literal $ms:literal),*) => {
        concat!(
            "<ListAllMyBucketsResult><Buckets>",
            $("<Bucket><Name>", $name, "</Name><CreationDate>2026-01-01T00:00:00.", $ms, "Z</CreationDate></Bucket>",)*
            "</Buckets></ListAllMyBucketsResult>"
        )
    };
}

/// Imitates Garage, or else another store, which lists these buckets.
fn source_fault(is_garage: bool, listing: &'static str) -> impl Fn(&Method, &str) -> Fault + Send + Sync {
    move |_, uri| {
        if uri == "/" {
            Fault::Respond(listing)
        } else if is_garage && (uri.ends_with("versions") || uri.ends_with("?acl")) {
            Fault::Reject(501)
        } else {
            Fault::Foreign
        }
    }
}

#[tokio::test]
async fn bucket_that_only_the_destination_lists_is_named_and_is_a_loss_if_garage_may_hide_it() {
    for (is_garage, is_empty, is_backup, is_loss) in
        [(true, true, false, true), (true, false, false, false), (true, true, true, false), (false, true, false, false)]
    {
        let (source, destination) = stores(false).await;
        source.add_bucket("thesis", false).await;
        destination.add_bucket("thesis", is_empty).await;
        let hiding = source.behind_proxy(source_fault(is_garage, listing!("photos" "001"))).await;
        let options = || with(|options| options.backup = is_backup);
        let report = mirror(&hiding, &destination.profile, options()).await;
        assert_eq!(losses(&report), is_loss.then_some("buckets").as_slice());
        assert_eq!(has_note(&report, "does not list. This concerns bucket thesis."), !is_loss, "{report:#?}");
        if is_loss {
            let detail = &report.losses[0].examples[0].detail;
            assert!(detail.contains("allow --read --owner thesis --key source"), "{detail}");
            let granted = source_fault(true, listing!("photos" "001", "thesis" "002"));
            let report = mirror(&source.behind_proxy(granted).await, &destination.profile, options()).await;
            assert!(report.complete && report.counts.versions == 1, "{report:#?}");
        }
    }
}

#[tokio::test]
async fn bucket_of_the_destination_that_cannot_be_read_counts_as_empty() {
    let (source, destination) = stores(false).await;
    destination.add_bucket("thesis", false).await;
    let garage = source.behind_proxy(source_fault(true, listing!("photos" "001"))).await;
    let denying = destination.behind_proxy(|_, uri| Fault::Reject(403).only_if(uri.starts_with("/thesis")));
    assert_eq!(losses(&mirror(&garage, &denying.await, options()).await), ["buckets"]);
}

#[tokio::test]
async fn alias_is_skipped_only_if_it_is_one_in_both_stores() {
    for (is_garage, listing, is_skipped) in [
        (true, listing!("photos" "001", "www" "001"), true),
        (true, listing!("photos" "001", "www" "002"), false),
        (true, listing!("www" "001"), false),
        (false, listing!("photos" "001", "www" "001"), false),
    ] {
        let source = Store::with_bucket("source", false).await;
        let destination = Store::with_new_bucket("destination").await;
        source.add_bucket("www", false).await;
        destination.add_bucket("www", true).await;
        let with_alias = |_: &Method, uri: &str| Fault::Header(BUCKET_NAME, "photos").only_if(uri == "/www");
        let from = source.behind_proxy(source_fault(is_garage, listing)).await;
        let report = mirror(&from, &destination.behind_proxy(with_alias).await, options()).await;
        assert_eq!(report.counts.versions, 0, "{report:#?}");
        assert_eq!(report.complete, is_skipped, "{report:#?}");
        if is_skipped {
            assert!(has_note(&report, "only once. This concerns bucket photos.") && report.counts.buckets == 1);
        } else {
            assert!(report.failures[0].detail.contains("might be merged"), "{report:#?}");
        }
    }
}

#[tokio::test]
async fn alias_that_the_destination_lacks_is_copied_with_a_note() {
    let (source, destination) = stores(false).await;
    source.add_bucket("www", false).await;
    let garage = source.behind_proxy(source_fault(true, listing!("photos" "001", "www" "001")));
    let report = mirror(&garage.await, &destination.profile, options()).await;
    assert_eq!(report.counts.buckets, 2, "{report:#?}");
    assert!(has_note(&report, "no such alias. This concerns 2 buckets: photos, www."), "{report:#?}");
}

#[tokio::test]
async fn new_alias_of_a_migrated_bucket_becomes_a_separate_bucket_only_in_a_backup() {
    let source = Store::with_bucket("source", false).await;
    let destination = Store::with_new_bucket("destination").await;
    source.add_bucket("album", true).await;
    let trellis = destination.behind_proxy(|_, uri| Fault::Header(INSPECT, KEEPS_TIMES).only_if(uri == "/")).await;
    let garage = source.behind_proxy(source_fault(true, listing!("album" "001", "photos" "001"))).await;
    let report = mirror(&garage, &trellis, options()).await;
    assert_eq!((report.failure_count, report.counts.buckets), (1, 1), "{report:#?}");
    assert!(report.failures[0].detail.contains("seems to be an alias of photos"), "{report:#?}");
    let report = mirror(&garage, &trellis, with(|options| options.backup = true)).await;
    assert_eq!((report.failure_count, report.counts.buckets), (0, 2), "{report:#?}");
}

#[tokio::test]
async fn note_on_many_buckets_appears_once_with_their_number() {
    let (source, destination) = stores(false).await;
    for number in 10..22 {
        destination.add_bucket(&format!("site-{number}"), true).await;
    }
    let report = mirror(&source.profile, &destination.profile, options()).await;
    let notes: Vec<&String> = report.notes.iter().filter(|note| note.contains("site-")).collect();
    assert_eq!(notes.len(), 1, "{report:#?}");
    assert!(notes[0].contains("concerns 12 buckets") && notes[0].ends_with("site-18, site-19."), "{report:#?}");
    assert_eq!(report.note_buckets.values().flatten().count(), 12);
}
