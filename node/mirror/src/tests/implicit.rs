//! The settings that reproduce the behaviour of MinIO.

use serde_json::json;

use super::restores::policy;
use super::support::{Fault, Store, complete, mirror, options, with};
use super::{SETTINGS, stores};
use crate::{Loss, Options, Report};

const IMPLICIT: [&str; 4] = ["publicAccessBlock", "ownershipControls", "cors", "tagging"];

async fn try_migrate(source: &Store, destination: &Store, origin: &'static str, mut options: Options) -> Report {
    options.accepted.insert(Loss::UnlistedKeys);
    let profile = source.behind_proxy(move |_, _| Fault::Minio(origin)).await;
    mirror(&profile, &destination.profile, destination.with_ledger(options)).await
}

async fn migrate(source: &Store, destination: &Store, origin: &'static str, options: Options) -> Report {
    let report = try_migrate(source, destination, origin, options).await;
    assert!(report.complete, "{report:#?}");
    report
}

#[tokio::test]
async fn implicit_settings_are_applied_once_and_cors_only_if_every_origin_was_allowed() {
    for origin in ["*", "https://example.org"] {
        let (source, destination) = stores(false).await;
        source.put("a", &[], "a").await;
        migrate(&source, &destination, origin, options()).await;
        source.set("", "tagging", SETTINGS[1].1).await;
        for changes in [1, 0] {
            let report = migrate(&source, &destination, origin, with(|options| options.delete = true)).await;
            assert_eq!(report.counts.settings, changes);
        }
        for setting in IMPLICIT {
            assert_eq!(destination.has_setting(setting).await, setting != "cors" || origin == "*");
        }
        let tags = destination.text("", &[("tagging", "")]).await;
        assert!(tags.contains("b c") && tags.contains("minio"), "{tags}");
    }
}

#[tokio::test]
async fn report_has_only_the_notes_that_apply_and_one_link() {
    const LINK: &str = "docs/reference/migration.md";
    let assert_notes = |report: Report, expected: &[&str]| {
        assert_eq!(report.notes.len(), expected.len(), "{report:#?}");
        for (note, words) in report.notes.iter().zip(expected) {
            assert!(note.contains(words), "{report:#?}");
            assert_eq!(note.contains("docs/"), *words == LINK, "{note}");
        }
    };
    let (source, destination) = stores(false).await;
    source.put("a", &[], "a").await;
    let run = async || migrate(&source, &destination, "*", options()).await;
    assert_notes(run().await, &["compatibility mode", "CORS rule", LINK]);
    assert_notes(run().await, &[LINK]);

    let public =
        json!({"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::photos/*"});
    source.set("", "policy", &policy(&[public])).await;
    assert_notes(run().await, &[LINK, "signed requests"]);
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    source.set("", "versioning", versioning).await;
    assert_notes(run().await, &["version IDs", LINK, "signed requests", "s3:GetObjectVersion"]);
}

#[tokio::test]
async fn bucket_that_was_in_use_is_reported_until_it_is_protected() {
    let source = Store::with_bucket("source", false).await;
    let destination = Store::with_bucket("destination", false).await;
    source.put("a", &[], "a").await;
    destination.put("b", &[("x-amz-acl", "public-read")], "b").await;
    for overwrite in [false, false, true] {
        let report = try_migrate(&source, &destination, "*", with(|options| options.overwrite = overwrite)).await;
        assert_eq!(report.complete, overwrite);
        assert_eq!(format!("{report:?}").contains("had objects"), !overwrite);
        for setting in IMPLICIT {
            assert_eq!(destination.has_setting(setting).await, overwrite);
        }
    }
}

#[tokio::test]
async fn mirror_copies_exact_keys_in_compatibility_mode() {
    let (source, destination) = stores(false).await;
    let migrated = Store::start("migrated").await;
    migrate(&source, &migrated, "*", options()).await;
    for key in ["a", "/a"] {
        migrated.put(key, &[], key).await;
        complete(&migrated, &destination, options()).await;
    }
    assert_eq!(destination.text("a", &[]).await, "a");
    assert_eq!(destination.text("/a", &[]).await, "/a");
}

#[tokio::test]
async fn bucket_stays_private_if_the_mode_is_rejected() {
    let source = Store::with_bucket("source", false).await;
    let destination = Store::with_bucket("destination", false).await;
    destination.put("/a", &[], "a").await;
    let report = try_migrate(&source, &destination, "*", with(|options| options.overwrite = true)).await;
    assert!(!report.complete, "{report:#?}");
    for setting in IMPLICIT {
        assert_eq!(destination.has_setting(setting).await, setting != "tagging");
    }
}
