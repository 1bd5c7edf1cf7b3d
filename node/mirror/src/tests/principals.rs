//! Restores of bucket policies whose names refer to other keys than in the snapshot.

use std::sync::atomic::{AtomicBool, Ordering};

use hyper::Method;
use serde_json::{Value, json};
use trellis_s3api::bucket::BucketCreation;

use super::disk::Disk;
use super::restores::{has_note, policy, with_settings};
use super::snapshots::fill;
use super::support::{Fault, Store, options, with};
use crate::Profile;
use crate::backup::Scope;

fn statement(effect: &str, principal: &str, keys: &str) -> Value {
    let resource = format!("arn:aws:s3:::photos/{keys}");
    json!({"Effect": effect, "Principal": {"AWS": principal}, "Action": "s3:GetObject", "Resource": resource})
}

/// Adds a key with a name.
fn add_key(store: &Store, id: &str, name: &str) {
    store.memory.add_key(id, "secret", BucketCreation::Allowed);
    store.memory.name_key(id, name);
}

/// A store in which the key `id` has the name `anna`, and may read all but `secret`. Returns the text of its policy too.
async fn source_with_anna(id: &str) -> (Disk, Store, String) {
    let (disk, source) = fill(false, 1).await;
    source.put("secret", &[], "").await;
    add_key(&source, id, "anna");
    let principal = "arn:aws:iam:::user/anna";
    let text = policy(&[statement("Allow", principal, "*"), statement("Deny", principal, "secret")]);
    source.set("", "policy", &text).await;
    (disk, source, text)
}

/// The statuses with which the key `guest` reads an ordinary object and the secret one.
async fn guest_statuses(store: &Store) -> [u16; 2] {
    [store.foreign_statuses("00").await[1], store.foreign_statuses("secret").await[1]]
}

/// A proxy through which the store reports no IDs.
async fn without_ids(store: &Store) -> Profile {
    store.behind_proxy(|_, _| Fault::NoKeyIds).await
}

#[tokio::test]
async fn later_key_with_the_same_name_gains_nothing() {
    // The last ID is not valid as a principal. A policy can also name a key by its ID, which is then the later key's name.
    for (id, old_key_exists) in [("old", false), ("old", true), ("old:1", true), ("anna", false)] {
        let (disk, source, _) = source_with_anna(id).await;
        disk.create(&source, 1).await;
        let target = Store::start("target").await;
        add_key(&target, "guest", "anna");
        if old_key_exists {
            add_key(&target, id, "anna");
        }
        for scope in [Scope::default(), with_settings()] {
            let report = disk.restore(1, scope, &target, options()).await;
            assert!(report.complete, "{id}: {report:#?}");
            assert_eq!(guest_statuses(&target).await, [403, 403], "{id}");
        }
    }
}

#[tokio::test]
async fn key_keeps_its_grant_and_its_denial_under_any_name() {
    let (disk, source, text) = source_with_anna("guest").await;
    disk.create(&source, 1).await;
    for (name, has_namesake) in [("anna", false), ("anna", true), ("other", false), ("other", true)] {
        let target = Store::start("target").await;
        add_key(&target, "guest", name);
        if has_namesake {
            add_key(&target, "later", "anna");
        }
        let report = disk.restore(1, Scope::default(), &target, options()).await;
        assert!(report.complete, "{report:#?}");
        assert_eq!(guest_statuses(&target).await, [200, 403]);
        let is_verbatim = name == "anna" && !has_namesake;
        assert_eq!(target.text("", &[("policy", "")]).await == text, is_verbatim);
        assert_eq!(has_note(&report, "the ID guest instead of the name"), !is_verbatim);
        assert!(disk.restore(1, with_settings(), &target, options()).await.complete);
    }
}

#[tokio::test]
async fn store_that_cannot_confirm_names_gets_ids() {
    let (disk, source, _) = source_with_anna("old").await;
    disk.create(&source, 1).await;
    let target = Store::start("target").await;
    add_key(&target, "old", "other");
    add_key(&target, "guest", "anna");
    let is_rejected = AtomicBool::new(false);
    let proxy = target.behind_proxy(move |method, uri| {
        let is_first = method == Method::PUT && uri.contains("policy") && !is_rejected.swap(true, Ordering::Relaxed);
        Fault::BadRequest("MalformedPolicy", "The policy has an unknown element").only_if(is_first)
    });
    let report = disk.restore_through(1, Scope::default(), &proxy.await, options()).await;
    assert!(report.complete, "{report:#?}");
    assert!(target.text("", &[("policy", "")]).await.contains("user/old"));
    assert_eq!(guest_statuses(&target).await, [403, 403]);
}

#[tokio::test]
async fn snapshot_without_ids_does_not_change_what_a_current_name_refers_to() {
    for reports_ids in [false, true] {
        let (disk, source, text) = source_with_anna("old").await;
        assert!(disk.try_create(&without_ids(&source).await, 1).await.1.complete);
        // The name is now ambiguous, so the store would reject the policy's text.
        add_key(&source, "guest", "anna");
        let profile = if reports_ids { source.profile.clone() } else { without_ids(&source).await };
        let overwriting = with(|options| options.overwrite = true);
        let report = disk.restore_through(1, with_settings(), &profile, overwriting).await;
        assert!(report.complete, "{report:#?}");
        let restored = source.text("", &[("policy", "")]).await;
        assert!(restored == text || restored.matches("user/old").count() == 2, "{restored}");
        assert_eq!(guest_statuses(&source).await, [403, 403]);

        let target = Store::start("target").await;
        add_key(&target, "guest", "anna");
        let report = disk.restore(1, Scope::default(), &target, options()).await;
        assert!(has_note(&report, r#"which keys the principals {"anna"}"#), "{report:#?}");
        assert_eq!(guest_statuses(&target).await, [200, 403]);
    }
}

#[tokio::test]
async fn owner_restores_again_after_importing_the_only_key_that_the_policy_admits() {
    let (disk, source) = fill(false, 1).await;
    add_key(&source, "old", "anna");
    let resources = ["arn:aws:s3:::photos", "arn:aws:s3:::photos/*"];
    let denial =
        json!({"Effect": "Deny", "NotPrincipal": {"AWS": ["anna", "source"]}, "Action": "s3:*", "Resource": resources});
    let text = policy(&[denial]);
    source.set("", "policy", &text).await;
    disk.create(&source, 1).await;
    let (target, report) = disk.restore_all(1).await;
    assert!(has_note(&report, "has no grant or exemption for it"), "{report:#?}");
    let report = disk.restore(1, with_settings(), &target, options()).await;
    assert!(report.failures[0].detail.contains("a key that the policy admits"), "{report:#?}");

    add_key(&target, "old", "anna");
    add_key(&target, "source", "backup");
    let overwriting = with(|options| options.overwrite = true);
    let report = disk.restore(1, with_settings(), &target, overwriting).await;
    assert!(report.complete, "{report:#?}");
    assert_eq!(target.text("", &[("policy", "")]).await, text);
}

#[tokio::test]
async fn policy_with_a_byte_order_mark_is_backed_up_and_mirrored() {
    let (disk, source) = fill(false, 0).await;
    source.put("secret", &[("x-amz-acl", "public-read")], "").await;
    let text = policy(&[statement("Deny", "guest", "secret")]).replace('\n', "\r\n");
    source.set("", "policy", &format!("\u{feff}{text}")).await;
    disk.create(&source, 1).await;
    let (restored, report) = disk.restore_all(1).await;
    assert!(report.complete, "{report:#?}");
    assert_eq!(restored.text("", &[("policy", "")]).await, text);
    assert!(disk.restore(1, with_settings(), &source, options()).await.complete);

    let copy = Store::start("copy").await;
    // The public ACL waits for the policy's denial.
    let report = super::support::rerun(&source, &copy, options()).await;
    assert_eq!(super::support::losses(&report), ["acls"]);
    super::support::complete(&source, &copy, options()).await;
    assert_eq!(copy.foreign_statuses("secret").await, [200, 403]);
}
