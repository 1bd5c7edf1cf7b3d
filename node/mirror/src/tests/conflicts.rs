//! Runs into a destination whose own clients write to it.

use std::sync::atomic::{AtomicUsize, Ordering};

use hyper::Method;

use super::faults::fail_write;
use super::support::{Fault, Store, complete, losses, mirror, options, rerun, with};
use super::{KMS, LEGAL_HOLD, SETTINGS, assert_settled, stores};
use crate::Report;

const ANNOTATION: [(&str, &str); 2] = [("annotation", ""), ("annotationName", "labels")];
/// The number of values that [`write_all`] sets.
const VALUES: u64 = 6;

/// Writes one of each kind of value that a mirror would replace irrevocably. The first three steps have different values.
async fn write_all(store: &Store, step: usize) {
    let (text, permission) = [("AAAA", "read"), ("BBBB", "read-acp"), ("CCCC", "write-acp")][step];
    let tags = format!("<Tagging><TagSet><Tag><Key>a</Key><Value>{text}</Value></Tag></TagSet></Tagging>");
    let grant = format!("x-amz-grant-{permission}");
    let owner = format!("id={}", store.profile.access_key);
    let acl = [(grant.as_str(), "id=guest"), ("x-amz-grant-full-control", owner.as_str())];
    store.put("object", &[], text).await;
    store.insert("item", &[Some(text)], true).await;
    store.set("", "tagging", &tags).await;
    store.set("a", "tagging", &tags).await;
    store.send("PUT", "a", &ANNOTATION, &[], text).await;
    store.send("PUT", "a", &[("acl", "")], &acl, "").await;
}

async fn read_all(store: &Store) -> Vec<String> {
    let mut lines = store.contents().await;
    lines.push(store.text("", &[("tagging", "")]).await);
    lines.push(store.text("a", &ANNOTATION).await);
    lines
}

fn conflicts(report: &Report) -> u64 {
    assert_eq!(losses(report), ["conflicts"], "{report:#?}");
    report.losses.iter().filter(|loss| !loss.accepted).map(|loss| loss.count).sum()
}

#[tokio::test]
async fn earlier_copies_are_replaced_and_other_values_only_on_request() {
    let (source, destination) = stores(false).await;
    source.put("a", &[], "a").await;
    for step in [0, 1, 0] {
        write_all(&source, step).await;
        complete(&source, &destination, options()).await;
        assert_eq!(read_all(&destination).await, read_all(&source).await);
    }

    // These values equal earlier copies, and are older than those in the source.
    write_all(&destination, 1).await;
    write_all(&source, 2).await;
    let values = read_all(&destination).await;
    let without_ledger = mirror(&source.profile, &destination.profile, options()).await;
    assert_eq!(conflicts(&without_ledger), VALUES);
    for is_dry_run in [true, false] {
        let report = rerun(&source, &destination, with(|options| options.dry_run = is_dry_run)).await;
        assert_eq!(conflicts(&report), VALUES);
    }
    assert_eq!(read_all(&destination).await, values);

    complete(&source, &destination, with(|options| options.overwrite = true)).await;
    assert_eq!(read_all(&destination).await, read_all(&source).await);
    assert_settled(&source, &destination, options()).await;
}

#[tokio::test]
async fn deleted_item_is_restored_without_a_conflict() {
    let (source, destination) = stores(false).await;
    source.insert("item", &[Some("YQ==")], false).await;
    complete(&source, &destination, options()).await;
    destination.insert("item", &[None], true).await;
    complete(&source, &destination, options()).await;
    assert_eq!(destination.contents().await, source.contents().await);
}

#[tokio::test]
async fn copy_with_an_unknown_outcome_is_no_conflict() {
    let (source, destination) = stores(false).await;
    source.put("a", &[], "one").await;
    complete(&source, &destination, options()).await;
    source.put("a", &[], "two").await;
    let profile = destination.behind_proxy(fail_write(0, true)).await;
    assert!(!mirror(&source.profile, &profile, destination.with_ledger(options())).await.complete);
    source.put("a", &[], "three").await;
    complete(&source, &destination, options()).await;
    assert_eq!(destination.text("a", &[]).await, "three");
}

#[tokio::test]
async fn object_that_is_written_after_the_listing_is_kept() {
    let (source, destination) = stores(false).await;
    source.put("plain", &[], "old").await;
    source.put_parts("parts", &[], &[10]).await;
    destination.send("PUT", "", &[], &[], "").await;
    for key in ["plain", "parts"] {
        destination.put(key, &[], "new").await;
    }
    let contents = destination.contents().await;
    let profile = destination.behind_proxy(|_, uri| Fault::EmptyListing.only_if(is_full_listing(uri))).await;
    assert_eq!(conflicts(&mirror(&source.profile, &profile, options()).await), 2);
    assert_eq!(destination.contents().await, contents);
}

fn is_full_listing(uri: &str) -> bool {
    uri.contains("versions") && !uri.contains("prefix=")
}

#[tokio::test]
async fn store_without_conditional_writes_gets_unconditional_ones() {
    let (source, destination) = stores(false).await;
    source.put("plain", &[], "one").await;
    let writes = AtomicUsize::new(0);
    let reject_first = move |method: &Method, uri: &str| {
        let is_upload = method == Method::PUT && uri.ends_with("/plain");
        Fault::Reject(501).only_if(is_upload && writes.fetch_add(1, Ordering::Relaxed) == 0)
    };
    let report = mirror(&source.profile, &destination.behind_proxy(reject_first).await, options()).await;
    assert_eq!((report.complete, report.counts.versions), (true, 1), "{report:#?}");
}

#[tokio::test]
async fn versioning_that_the_destination_has_enabled_is_not_suspended() {
    let (source, destination) = stores(false).await;
    destination.send("PUT", "", &[], &[], "").await;
    for (store, status) in [(&source, "Suspended"), (&destination, "Enabled")] {
        let document = format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        store.set("", "versioning", &document).await;
    }
    assert_eq!(conflicts(&rerun(&source, &destination, options()).await), 1);
    assert!(destination.text("", &[("versioning", "")]).await.contains("Enabled"));
}

#[tokio::test]
async fn object_with_equal_content_and_other_metadata_is_kept() {
    let (source, destination) = stores(false).await;
    destination.send("PUT", "", &[], &[], "").await;
    destination.put("older", &[("x-amz-meta-by", "client")], "").await;
    for key in ["older", "newer"] {
        source.put(key, &[("x-amz-meta-by", "source")], "").await;
    }
    destination.put("newer", &[("x-amz-meta-by", "client")], "").await;
    let contents = destination.contents().await;
    for _ in 0..2 {
        assert_eq!(conflicts(&rerun(&source, &destination, options()).await), 2);
    }
    assert_eq!(destination.contents().await, contents);
}

#[tokio::test]
async fn copy_is_replaced_only_if_no_client_has_changed_its_attributes() {
    let (source, destination) = stores(false).await;
    let write = async |body: &str| {
        for key in ["tags", "acl", "annotation", "metadata", "private", "untouched"] {
            let acl = if key == "acl" { "private" } else { "public-read" };
            let tags = format!("a={body}");
            source.put(key, &[("x-amz-tagging", tags.as_str()), ("x-amz-acl", acl)], body).await;
        }
        source.send("PUT", "untouched", &ANNOTATION, &[], body.to_owned()).await;
    };
    for body in ["one", "two"] {
        write(body).await;
        complete(&source, &destination, options()).await;
    }
    destination.set("tags", "tagging", SETTINGS[1].1).await;
    for (key, acl) in [("acl", "public-read"), ("private", "private")] {
        destination.send("PUT", key, &[("acl", "")], &[("x-amz-acl", acl)], "").await;
    }
    destination.send("PUT", "annotation", &ANNOTATION, &[], "cat").await;
    let headers = [("x-amz-meta-by", "client"), ("x-amz-tagging", "a=two"), ("x-amz-acl", "public-read")];
    destination.put("metadata", &headers, "two").await;
    assert_eq!(conflicts(&rerun(&source, &destination, options()).await), 4);
    write("three").await;
    let report = rerun(&source, &destination, options()).await;
    assert_eq!((conflicts(&report), report.counts.versions), (5, 1));
    assert_eq!(destination.text("untouched", &[]).await, "three");
}

#[tokio::test]
async fn value_that_a_client_has_written_again_is_kept() {
    let (source, destination) = stores(false).await;
    destination.send("PUT", "", &[], &[], "").await;
    let write = async |store: &Store, text: &str| {
        store.put("object", &[], text).await;
        store.insert("item", &[Some(text)], true).await;
    };
    write(&source, "AAAA").await;
    write(&destination, "AAAA").await;
    complete(&source, &destination, options()).await;
    for (store, text) in [(&destination, "BBBB"), (&source, "BBBB"), (&destination, "AAAA")] {
        write(store, text).await;
    }
    assert_eq!(conflicts(&rerun(&source, &destination, options()).await), 2);
}

#[tokio::test]
async fn setting_or_attribute_that_a_client_has_removed_is_not_added_again() {
    let (source, destination) = stores(true).await;
    let headers = [LEGAL_HOLD[0], ("x-amz-acl", "public-read"), ("x-amz-tagging", "a=b")];
    source.put("a", &headers, "a").await;
    source.send("PUT", "", &[("acl", "")], &headers[1..2], "").await;
    source.set("", "policy", SETTINGS[5].1).await;
    complete(&source, &destination, options()).await;
    for (key, subresource) in [("a", "tagging"), ("", "policy")] {
        destination.send("PUT", key, &[("acl", "")], &[("x-amz-acl", "private")], "").await;
        destination.send("DELETE", key, &[(subresource, "")], &[], "").await;
    }
    destination.set("a", "legal-hold", "<LegalHold><Status>OFF</Status></LegalHold>").await;
    for _ in 0..2 {
        assert_eq!(conflicts(&rerun(&source, &destination, options()).await), 5);
    }
    complete(&source, &destination, with(|options| options.overwrite = true)).await;
    assert_eq!(destination.contents().await, source.contents().await);
}

#[tokio::test]
async fn attribute_that_the_source_has_removed_can_be_added_again() {
    let (source, destination) = stores(false).await;
    let headers = [("x-amz-acl", "public-read"), ("x-amz-tagging", "a=b")];
    for (count, body) in [(2, "one"), (0, "two"), (2, "two"), (0, "two"), (2, "two")] {
        source.put("a", &headers[..count], body).await;
        complete(&source, &destination, options()).await;
        assert_eq!(destination.contents().await, source.contents().await);
    }
}

#[tokio::test]
async fn versioning_that_a_client_has_suspended_is_not_enabled_again() {
    let (source, destination) = stores(false).await;
    let state = |status: &str| format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
    for status in ["Enabled", "Suspended", "Enabled"] {
        source.set("", "versioning", &state(status)).await;
        source.put(status, &[], "one").await;
        complete(&source, &destination, options()).await;
    }
    destination.set("", "versioning", &state("Suspended")).await;
    source.put("new", &[], "one").await;
    let report = rerun(&source, &destination, options()).await;
    assert_eq!((conflicts(&report), report.counts.versions), (2, 0));
    assert!(destination.text("", &[("versioning", "")]).await.contains("Suspended"));
}

#[tokio::test]
async fn encrypted_copy_with_an_unknown_outcome_is_no_conflict() {
    let source = Store::with_bucket("source", false).await;
    let destination = Store::with_bucket("destination", false).await;
    source.put("sse-a", &[KMS[0], ("x-amz-tagging", "a=b")], "one").await;
    let profile = destination.behind_proxy(fail_write(0, true)).await;
    let report = mirror(&source.profile, &profile, destination.with_ledger(options())).await;
    assert_eq!((report.complete, destination.text("sse-a", &[]).await.as_str()), (false, "one"));
    source.put("sse-a", &KMS[..1], "two").await;
    complete(&source, &destination, options()).await;
    assert_eq!(destination.contents().await, source.contents().await);
}

#[tokio::test]
async fn report_names_a_missing_or_stale_ledger_as_a_cause_of_conflicts() {
    let (source, destination) = stores(false).await;
    for (body, advice) in [("one", "No ledger"), ("two", "is stale")] {
        source.put("a", &[], body).await;
        mirror(&source.profile, &destination.profile, with(|options| options.backup = true)).await;
        source.put("a", &[], "newer").await;
        source.put("b", &[], "b").await;
        let report = rerun(&source, &destination, options()).await;
        assert!(report.notes.iter().any(|note| note.contains(advice)), "{report:#?}");
    }
}

#[tokio::test]
async fn ledger_of_a_deleted_bucket_is_discarded() {
    let (source, destination) = stores(false).await;
    source.set("", "policy", SETTINGS[5].1).await;
    complete(&source, &destination, options()).await;
    destination.send("DELETE", "", &[], &[], "").await;
    for is_dry_run in [true, false] {
        let report = complete(&source, &destination, with(|options| options.dry_run = is_dry_run)).await;
        assert_eq!(report.counts.settings, 1);
    }
}
