//! The public access block of a new bucket, in mirrors and restores.

use super::assert_settled;
use super::disk::Disk;
use super::restores::with_settings;
use super::support::{Fault, Store, complete, losses, mirror, options, rerun, with};
use crate::Loss;

pub(super) const BLOCK: &str = "publicAccessBlock";
pub(super) const DEFAULT: &[&str] = &["BlockPublicAcls", "IgnorePublicAcls"];
pub(super) const IGNORING: &[&str] = &["IgnorePublicAcls"];
pub(super) const ALL: &[&str] = &["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"];
pub(super) const PUBLIC: [(&str, &str); 1] = [("x-amz-acl", "public-read")];

pub(super) async fn set_block(store: &Store, settings: &[&str]) {
    let elements: Vec<String> = settings.iter().map(|name| format!("<{name}>true</{name}>")).collect();
    let root = "PublicAccessBlockConfiguration";
    store.set("", BLOCK, &format!("<{root}>{}</{root}>", elements.concat())).await;
}

async fn block_of(store: &Store) -> Vec<&'static str> {
    if !store.has_setting(BLOCK).await {
        return Vec::new();
    }
    let document = store.text("", &[(BLOCK, "")]).await;
    let is_enabled = |name: &&str| document.contains(&format!("<{name}>true<"));
    ALL.iter().copied().filter(is_enabled).collect()
}

/// A store whose object `a` got a public ACL before the bucket got these settings.
async fn source_with(settings: &[&str]) -> Store {
    let source = Store::with_bucket("source", false).await;
    source.put("a", &PUBLIC, "a").await;
    if !settings.is_empty() {
        set_block(&source, settings).await;
    }
    source
}

/// A store without the bucket, and one with a bucket that was just created.
async fn unused_stores(name: &str) -> [Store; 2] {
    [Store::start(name).await, Store::with_new_bucket(name).await]
}

#[tokio::test]
async fn mirror_replaces_the_default_of_an_empty_bucket() {
    for settings in [&[][..], IGNORING, &["BlockPublicPolicy"]] {
        let source = source_with(settings).await;
        for destination in unused_stores("destination").await {
            complete(&source, &destination, options()).await;
            assert_eq!(block_of(&destination).await, settings);
            assert_eq!(destination.foreign_statuses("a").await, source.foreign_statuses("a").await);
            assert_settled(&source, &destination, options()).await;
        }
    }
}

#[tokio::test]
async fn restore_replaces_the_default_of_an_empty_bucket() {
    for settings in [&[][..], IGNORING, DEFAULT, ALL] {
        let disk = Disk::new().await;
        let source = source_with(settings).await;
        disk.create(&source, 1).await;
        for target in unused_stores("source").await {
            let report = disk.restore(1, with_settings(), &target, options()).await;
            assert!(report.complete, "{settings:?}: {report:#?}");
            assert_eq!(block_of(&target).await, settings);
            assert_eq!(target.contents().await, source.contents().await);
        }
    }
}

#[tokio::test]
async fn block_stays_if_a_client_has_set_it_or_the_bucket_has_objects() {
    let disk = Disk::new().await;
    let source = source_with(&[]).await;
    disk.create(&source, 1).await;
    for (settings, has_object) in [(DEFAULT, true), (ALL, false)] {
        for is_restore in [false, true] {
            let destination = Store::with_new_bucket("destination").await;
            set_block(&destination, settings).await;
            if has_object {
                destination.put("own", &[], "own").await;
            }
            let options = with(|options| options.overwrite = true);
            let report = if is_restore {
                disk.restore(1, with_settings(), &destination, options).await
            } else {
                rerun(&source, &destination, options).await
            };
            assert_eq!(losses(&report), ["acls"]);
            assert_eq!(block_of(&destination).await, settings);
            assert_eq!(destination.text("a", &[]).await, "a");
        }
    }
}

#[tokio::test]
async fn default_stays_for_a_source_that_may_ignore_acls() {
    let source = Store::with_bucket("source", false).await;
    source.put("a", &[], "a").await;
    let minio = source.behind_proxy(|_, _| Fault::Minio("*")).await;
    let unknown = source.behind_proxy(|_, uri| Fault::Reject(501).only_if(uri.contains(BLOCK)));
    let enforcing = Store::with_bucket("source", false).await;
    let ownership =
        "<OwnershipControls><Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership></Rule></OwnershipControls>";
    enforcing.set("", "ownershipControls", ownership).await;
    for profile in [minio, unknown.await, enforcing.profile.clone()] {
        let destination = Store::start("destination").await;
        let options = with(|options| _ = options.accepted.insert(Loss::UnlistedKeys));
        let report = mirror(&profile, &destination.profile, options).await;
        assert!(report.complete, "{report:#?}");
        assert_eq!(block_of(&destination).await, DEFAULT);
    }
}

#[tokio::test]
async fn default_of_the_source_never_replaces_another_block_that_ignores_acls() {
    let disk = Disk::new().await;
    let source = Store::with_new_bucket("source").await;
    source.put("a", &[], "a").await;
    disk.create(&source, 1).await;
    let destination = Store::with_new_bucket("destination").await;
    set_block(&destination, ALL).await;
    for overwrite in [false, true] {
        let options = || with(|options| options.overwrite = overwrite);
        complete(&source, &destination, options()).await;
        let report = disk.restore(1, with_settings(), &destination, options()).await;
        assert!(report.complete, "{report:#?}");
        assert_eq!(block_of(&destination).await, ALL);
    }
}

#[tokio::test]
async fn store_without_blocks_loses_only_the_grants_that_the_default_overrides() {
    for has_public_acl in [false, true] {
        let source = if has_public_acl { source_with(DEFAULT).await } else { Store::with_new_bucket("source").await };
        let destination = Store::with_bucket("destination", false).await;
        let proxy = destination.behind_proxy(|_, uri| Fault::Reject(501).only_if(uri.contains(BLOCK)));
        let report = mirror(&source.profile, &proxy.await, options()).await;
        assert_eq!(losses(&report), Vec::from_iter(has_public_acl.then_some("acls")));
        assert_eq!(destination.objects().await, source.objects().await);
        assert_eq!(destination.foreign_statuses("a").await, [403, 403]);
    }
}
