//! Runs with `--backup`, and restores from their destinations.

use hyper::Method;

use super::support::{Fault, Store, complete, losses, mirror, options, with};
use super::{KMS, LIFECYCLE, SETTINGS, assert_settled, stores};
use crate::{Loss, Options};

const RECORD: &str = ".trellis-mirror-settings";

fn as_backup() -> Options {
    with(|options| options.backup = true)
}

async fn assert_same_settings(source: &Store, restored: &Store) {
    for (subresource, _) in SETTINGS {
        let query = [(subresource, "")];
        assert_eq!(restored.text("", &query).await, source.text("", &query).await);
    }
}

#[tokio::test]
async fn settings_and_acls_have_no_effect_in_a_new_or_converted_backup_and_are_restored() {
    for is_converted in [false, true] {
        let (source, backup) = stores(true).await;
        let restored = Store::start("restored").await;
        let public = [("x-amz-acl", "public-read")];
        source.put("a", &[public[0], ("x-amz-tagging", "a=b")], "a").await;
        source.send("PUT", "", &[("acl", "")], &public, "").await;
        for (subresource, document) in SETTINGS {
            source.set("", subresource, document).await;
        }
        if is_converted {
            complete(&source, &backup, options()).await;
        }
        complete(&source, &backup, Options { quick: true, ..as_backup() }).await;
        for subresource in ["policy", "website", "cors"] {
            assert!(!backup.has_setting(subresource).await, "{subresource}");
        }
        for key in ["", "a"] {
            assert!(!backup.text(key, &[("acl", "")]).await.contains("AllUsers"));
        }
        complete(&source, &backup, as_backup()).await;
        assert_settled(&source, &backup, Options { delete: true, verify: true, ..as_backup() }).await;

        let second = Store::start("second").await;
        complete(&backup, &second, as_backup()).await;
        complete(&second, &restored, with(|options| options.verify = true)).await;
        assert_eq!(restored.contents().await, source.contents().await);
        assert!(restored.text("", &[("acl", "")]).await.contains("AllUsers"));
        assert_same_settings(&source, &restored).await;
    }
}

#[tokio::test]
async fn restore_installs_neither_a_removed_policy_nor_the_rules_of_the_backup() {
    let (source, backup) = stores(true).await;
    let id = source.put("a", &[], "a").await;
    source.set("", "policy", SETTINGS[5].1).await;
    complete(&source, &backup, as_backup()).await;
    source.send("DELETE", "", &[("policy", "")], &[], "").await;
    source.send("DELETE", "a", &[("versionId", id.as_str())], &[], "").await;
    complete(&source, &backup, as_backup()).await;
    backup.set("", "lifecycle", LIFECYCLE).await;
    backup.set("", "object-lock", SETTINGS[4].1).await;

    assert_eq!(complete(&backup, &source, options()).await.counts.versions, 1);
    backup.send("DELETE", RECORD, &[], &[], "").await;
    assert_eq!(losses(&mirror(&backup.profile, &source.profile, options()).await), ["bucket-settings"]);
    assert!(!source.has_setting("lifecycle").await && !source.has_setting("policy").await);
    assert!(!source.text("", &[("object-lock", "")]).await.contains("Rule"));
}

#[tokio::test]
async fn backup_does_not_overwrite_its_origin() {
    let (source, backup) = stores(false).await;
    source.put("a", &[], "old").await;
    complete(&source, &backup, as_backup()).await;
    source.put("a", &[], "new").await;
    assert_settled(&backup, &source, as_backup()).await;

    // A rebuilt origin has other creation times.
    let mut record: serde_json::Value = serde_json::from_str(&backup.text(RECORD, &[]).await).unwrap();
    record["origin"] = serde_json::json!([]);
    backup.put(RECORD, &[], &record.to_string()).await;
    let report = mirror(&backup.profile, &source.profile, Options { overwrite: true, ..as_backup() }).await;
    assert!(report.failures[0].detail.contains("may be the original"), "{report:#?}");
    assert_eq!(source.text("a", &[]).await, "new");
}

#[tokio::test]
async fn settings_survive_a_store_without_them_and_an_unconfirmed_record_is_not_applied() {
    let (source, backup) = stores(true).await;
    let restored = Store::start("restored").await;
    for (subresource, document) in SETTINGS {
        source.set("", subresource, document).await;
    }
    let lacks =
        |_: &Method, uri: &str| Fault::Reject(501).only_if(SETTINGS.iter().any(|(name, _)| uri.ends_with(name)));
    let profile = backup.behind_proxy(lacks).await;
    assert_eq!(losses(&mirror(&source.profile, &profile, as_backup()).await), ["locks"]);

    let overwrite = with(|options| options.overwrite = true);
    for (profile, options) in [(&profile, options()), (&backup.profile, overwrite.clone())] {
        assert_eq!(losses(&mirror(profile, &restored.profile, options).await), ["bucket-settings"]);
        assert!(!restored.has_setting("policy").await);
    }
    assert!(mirror(&profile, &restored.profile, overwrite).await.complete);
    assert_same_settings(&source, &restored).await;
}

#[tokio::test]
async fn copies_at_a_provider_are_not_archived_and_not_downloaded_by_an_unchanged_run() {
    let (source, backup) = stores(true).await;
    let restored = Store::start("restored").await;
    let mut backup_options = as_backup();
    backup_options.accepted.insert(Loss::Checksums);
    let write_only = |method: &Method, uri: &str| {
        if method == Method::GET && uri.contains("/sse-a?versionId") { Fault::Reject(418) } else { Fault::Foreign }
    };
    let profile = backup.behind_proxy(write_only).await;
    for body in ["one", "two", "one"] {
        source.put("sse-a", &[KMS[0], ("x-amz-storage-class", "GLACIER")], body).await;
        for copied in [1, 0] {
            let report = mirror(&source.profile, &profile, backup_options.clone()).await;
            assert!(report.complete && report.counts.versions == copied, "{report:#?}");
        }
    }
    assert_eq!(backup.send("HEAD", "sse-a", &[], &[], "").await.header("x-amz-storage-class"), None);
    complete(&backup, &restored, options()).await;
    assert_eq!(restored.contents().await, source.contents().await);
}
