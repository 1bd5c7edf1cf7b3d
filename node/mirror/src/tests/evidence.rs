//! A run is not complete if any evidence for that is withheld.

use std::collections::BTreeSet;
use std::sync::Arc;

use hyper::Method;
use serde_json::json;
use trellis_locks::Mutex;

use super::disk::{Disk, all_buckets};
use super::restores::policy;
use super::support::{Fault, Store, complete, losses, mirror, options, rerun, with};
use super::{LEGAL_HOLD, SETTINGS, stores};
use crate::Options;

fn only_verify() -> Options {
    with(|options| {
        options.verify = true;
        options.dry_run = true;
        options.delete = true;
    })
}

#[tokio::test]
async fn no_request_to_the_source_can_be_denied_or_fail_unreported() {
    let source = Store::with_bucket("source", true).await;
    source.put("a", &[], "old").await;
    let attributes = [("x-amz-tagging", "a=b"), ("x-amz-acl", "public-read"), LEGAL_HOLD[0]];
    source.put("a", &attributes, "new").await;
    let annotation = [("annotation", ""), ("annotationName", "labels")];
    source.send("PUT", "a", &annotation, &[], "cat").await;
    let requests = Arc::new(Mutex::new(BTreeSet::new()));
    let withheld = Arc::new(Mutex::new((String::new(), 0)));
    let fault = {
        let requests = Arc::clone(&requests);
        let withheld = Arc::clone(&withheld);
        move |method: &Method, uri: &str| {
            let request = format!("{method} {uri}");
            requests.lock().insert(request.clone());
            let (victim, status) = withheld.lock().clone();
            // A store other than Trellis gives no hints, so that the mirror sends every request.
            if request == victim { Fault::Reject(status) } else { Fault::Foreign }
        }
    };
    let profile = source.behind_proxy(fault).await;
    for is_backup in [false, true] {
        let run = async |request: &str, status: u16| {
            *withheld.lock() = (request.to_owned(), status);
            let destination = Store::start("destination").await;
            mirror(&profile, &destination.profile, with(|options| options.backup = is_backup)).await
        };
        requests.lock().clear();
        assert!(run("", 0).await.complete);
        let sent = requests.lock().clone();
        assert!(sent.len() > 30, "{sent:#?}");
        for request in sent {
            for status in [403, 503] {
                let report = run(&request, status).await;
                assert!(!report.complete, "{status} for {request}: {report:#?}");
            }
        }
    }
}

#[tokio::test]
async fn tags_and_locks_that_are_denied_for_only_one_object_are_reported() {
    let source = Store::with_bucket("source", true).await;
    source.put("a", &[], "a").await;
    source.put("b", &[("x-amz-tagging", "a=b"), LEGAL_HOLD[0]], "b").await;
    let actions = ["s3:GetObjectTagging", "s3:GetObjectVersionTagging", "s3:GetObjectLegalHold"];
    let denial = json!({"Effect": "Deny", "Principal": "*", "Action": actions, "Resource": "arn:aws:s3:::photos/b"});
    source.set("", "policy", &policy(&[denial])).await;
    // A node of 0.6.0 does not report that it withholds attributes.
    let old_node =
        |_: &Method, uri: &str| Fault::Header("x-trellis-inspect", "none").only_if(uri.starts_with("/photos/"));
    for (profile, verify) in [(source.profile.clone(), false), (source.behind_proxy(old_node).await, true)] {
        let options = Options { verify, concurrency: 1, ..options() };
        let report = mirror(&profile, &Store::start("destination").await.profile, options).await;
        assert_eq!(losses(&report), ["tags", "locks"]);
    }

    let disk = Disk::new().await;
    let repository = disk.open(with(|options| options.concurrency = 1)).await;
    repository.create(&all_buckets(&source.profile, 1)).await;
    assert_eq!(losses(&repository.report()), ["tags", "locks"]);
}

#[tokio::test]
async fn unreachable_k2v_port_or_destination_is_a_failure() {
    let (source, destination) = stores(false).await;
    source.put("a", &[], "a").await;
    complete(&source, &destination, options()).await;
    for status in [403, 503] {
        let unavailable = destination.behind_proxy(move |_, _| Fault::Reject(status)).await;
        let mut without_items = source.profile.clone();
        without_items.k2v_endpoint.clone_from(&unavailable.endpoint);
        let without_content = destination.behind_proxy(move |method, uri| {
            Fault::Reject(status).only_if(method == Method::GET && uri == "/photos/a")
        });
        for [from, to] in [
            [&source.profile, &unavailable],
            [&without_items, &destination.profile],
            [&source.profile, &without_content.await],
        ] {
            let report = mirror(from, to, with(|options| options.verify = true)).await;
            assert!(report.failure_count > 0, "{report:#?}");
        }
    }
}

#[tokio::test]
async fn version_without_its_customer_key_does_not_pass_as_verified() {
    let (source, destination) = stores(false).await;
    source.put_with_customer_key("sse-c", "a").await;
    complete(&source, &destination, options()).await;
    // Equal ETags identify the copy without a key.
    let listing = "<ListVersionsResult><Version><Key>sse-c</Key><Size>1</Size><ETag>e</ETag>\
                   <LastModified>2026-01-01T00:00:00Z</LastModified></Version></ListVersionsResult>";
    let same_listing = move |_: &Method, uri: &str| Fault::Respond(listing).only_if(uri.ends_with("versions"));
    let from = source.behind_proxy(same_listing).await;
    let to = destination.behind_proxy(same_listing).await;
    for quick in [false, true] {
        let options = Options { quick, customer_keys: Vec::new(), ..only_verify() };
        let report = mirror(&from, &to, options).await;
        assert_eq!(losses(&report), ["customer-keys"]);
        assert_eq!(report.counts.verified, 0);
    }
}

#[tokio::test]
async fn verification_without_copying_fails_for_each_change_that_a_run_would_make() {
    let (source, destination) = stores(false).await;
    let assert_differs = async |difference: &str| {
        let report = rerun(&source, &destination, only_verify()).await;
        let is_named = report.failures.iter().any(|failure| failure.detail.contains(difference));
        assert!(is_named, "{difference}: {report:#?}");
        complete(&source, &destination, with(|options| options.delete = true)).await;
        complete(&source, &destination, only_verify()).await;
    };
    assert_differs("does not have the bucket").await;
    source.put("a", &[], "a").await;
    source.put("b", &[], "b").await;
    assert_differs("does not have version").await;
    source.send("DELETE", "b", &[], &[], "").await;
    assert_differs("the source has lost").await;

    let [cors, public_policy] = [SETTINGS[2].1, SETTINGS[5].1];
    let more_methods = cors.replace("<CORSRule>", "<CORSRule><AllowedMethod>PUT</AllowedMethod>");
    let other_path = public_policy.replace("/p/", "/q/");
    for (setting, document) in
        [("cors", more_methods.as_str()), ("cors", cors), ("policy", public_policy), ("policy", other_path.as_str())]
    {
        source.set("", setting, document).await;
        assert_differs("the settings").await;
    }
    for (status, difference) in
        [("Enabled", "does not have versioning"), ("Suspended", "is not suspended"), ("Enabled", "is suspended")]
    {
        let document = format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        source.set("", "versioning", &document).await;
        assert_differs(difference).await;
    }
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
    source.set("", "object-lock", lock).await;
    assert_differs("does not have Object Lock").await;
}
