//! Objects that are private in the source although an ACL or the policy grants them to everyone.

use hyper::Method;
use serde_json::{Value, json};

use super::blocks::{ALL, BLOCK, DEFAULT, IGNORING, PUBLIC, set_block};
use super::disk::{Disk, all_buckets};
use super::restores::{policy, with_settings};
use super::support::{Fault, Store, complete, losses, mirror, options, rerun, with};
use crate::backup::Scope;
use crate::{Loss, Options, Profile, Report};

const PRIVATE: [u16; 2] = [403, 403];
const RESTRICTING: &[&str] = &["RestrictPublicBuckets"];

fn statement(effect: &str, path: &str) -> Value {
    let resource = format!("arn:aws:s3:::photos/{path}");
    json!({"Effect": effect, "Principal": "*", "Action": "s3:GetObject", "Resource": resource})
}

/// A store whose object `a` would be public without these settings: by its ACL if they ignore that, and by the policy if they
/// restrict that.
async fn blocked_source(settings: &[&str]) -> Store {
    let source = Store::with_bucket("source", false).await;
    source.put("a", &[], "a").await;
    if settings.contains(&IGNORING[0]) {
        source.put("a", &PUBLIC, "a").await;
        source.send("PUT", "", &[("acl", "")], &PUBLIC, "").await;
    }
    if settings.contains(&RESTRICTING[0]) {
        source.set("", "policy", &policy(&[statement("Allow", "*")])).await;
    }
    assert_eq!(source.foreign_statuses("a").await, [200, 200]);
    set_block(&source, settings).await;
    assert_eq!(source.foreign_statuses("a").await, PRIVATE);
    source
}

/// The reasons for which a destination does not get the source's block.
#[derive(Debug, Clone, Copy)]
enum Obstacle {
    Unsupported,
    Denied,
    OwnBlock,
}

impl Obstacle {
    const ALL: [Obstacle; 3] = [Obstacle::Unsupported, Obstacle::Denied, Obstacle::OwnBlock];

    async fn destination(self) -> (Store, Profile) {
        let store = Store::with_bucket("destination", false).await;
        if matches!(self, Obstacle::OwnBlock) {
            set_block(&store, &[]).await;
        }
        let fault = move |method: &Method, uri: &str| match self {
            Obstacle::Unsupported => Fault::Reject(501).only_if(uri.contains(BLOCK)),
            Obstacle::Denied => Fault::Reject(403).only_if(uri.contains(BLOCK) && method == Method::PUT),
            Obstacle::OwnBlock => Fault::None,
        };
        let profile = store.behind_proxy(fault).await;
        (store, profile)
    }
}

/// Accepts that the block is not copied, which must not publish anything.
fn without_block() -> Options {
    with(|options| options.accepted.extend([Loss::BucketSettings, Loss::Conflicts]))
}

async fn assert_private(destination: &Store, report: &Report, case: &str) {
    assert_eq!(destination.text("a", &[]).await, "a", "{case}: {report:#?}");
    for path in ["a", ""] {
        assert_eq!(destination.foreign_statuses(path).await, PRIVATE, "{case}: {report:#?}");
    }
    let mut findings = report.losses.iter().flat_map(|loss| &loss.examples);
    assert!(findings.any(|finding| finding.detail.contains("are omitted")), "{case}: {report:#?}");
}

#[tokio::test]
async fn copy_stays_private_without_the_block_in_a_mirror_and_in_both_kinds_of_restore() {
    for settings in [IGNORING, DEFAULT, RESTRICTING, ALL] {
        let source = blocked_source(settings).await;
        let backup = Store::start("backup").await;
        complete(&source, &backup, with(|options| options.backup = true)).await;
        let disk = Disk::new().await;
        disk.create(&source, 1).await;
        for obstacle in Obstacle::ALL {
            for from in ["source", "backup", "snapshot"] {
                let (destination, profile) = obstacle.destination().await;
                let options = without_block();
                let report = match from {
                    "source" => mirror(&source.profile, &profile, options).await,
                    "backup" => mirror(&backup.profile, &profile, options).await,
                    _ => disk.restore_through(1, with_settings(), &profile, options).await,
                };
                assert_private(&destination, &report, &format!("{settings:?}, {obstacle:?}, {from}")).await;
            }
        }
    }
}

#[tokio::test]
async fn restore_without_settings_keeps_objects_private_even_if_that_loss_is_accepted() {
    let disk = Disk::new().await;
    disk.create(&blocked_source(IGNORING).await, 1).await;
    let target = Store::with_bucket("source", false).await;
    let report = disk.restore(1, Scope::default(), &target, without_block()).await;
    assert_private(&target, &report, "snapshot").await;
}

#[tokio::test]
async fn block_that_cannot_be_read_is_assumed_to_override_everything() {
    let source = blocked_source(ALL).await;
    let denied = source.behind_proxy(|_, uri| Fault::Reject(403).only_if(uri.contains(BLOCK)));
    let denied = denied.await;
    let backup = Store::start("backup").await;
    let as_backup = Options { backup: true, ..without_block() };
    assert!(mirror(&denied, &backup.profile, as_backup).await.complete);
    let disk = Disk::new().await;
    let repository = disk.open(without_block()).await;
    assert!(repository.create(&all_buckets(&denied, 1)).await.is_some());
    drop(repository);

    for from in ["source", "backup", "snapshot", "backup without its record"] {
        let destination = Store::with_bucket("destination", false).await;
        let report = match from {
            "source" => mirror(&denied, &destination.profile, options()).await,
            "backup" => rerun(&backup, &destination, options()).await,
            "snapshot" => disk.restore(1, with_settings(), &destination, options()).await,
            _ => {
                backup.send("DELETE", ".trellis-mirror-settings", &[], &[], "").await;
                rerun(&backup, &destination, options()).await
            }
        };
        assert_eq!(losses(&report), ["acls", "bucket-settings"], "{from}");
        assert_private(&destination, &report, from).await;
    }
}

#[tokio::test]
async fn rerun_closes_an_earlier_copy_and_keeps_the_denials_of_the_policy() {
    let source = Store::with_bucket("source", false).await;
    source.put("a", &PUBLIC, "a").await;
    let (destination, profile) = Obstacle::Unsupported.destination().await;
    let run = async || mirror(&source.profile, &profile, destination.with_ledger(options())).await;
    let allow = statement("Allow", "*");
    for statements in [vec![allow.clone()], vec![allow, statement("Deny", "secret")]] {
        source.send("DELETE", "", &[(BLOCK, "")], &[], "").await;
        source.set("", "policy", &policy(&statements)).await;
        run().await;
        assert_eq!(destination.foreign_statuses("a").await, [200, 200]);
        set_block(&source, ALL).await;
        assert_private(&destination, &run().await, "rerun").await;
        assert_eq!(destination.has_setting("policy").await, statements.len() > 1);
    }
}

#[tokio::test]
async fn policy_is_copied_if_it_is_not_public_or_the_destination_restricts_it() {
    let source = blocked_source(RESTRICTING).await;
    let original = source.text("", &[("policy", "")]).await;
    let destination = Store::start("destination").await;
    complete(&source, &destination, with(|options| options.dry_run = true)).await;
    complete(&source, &destination, options()).await;
    assert_eq!(destination.text("", &[("policy", "")]).await, original);
    assert_eq!(destination.foreign_statuses("a").await, PRIVATE);

    let mut narrow = statement("Allow", "*");
    narrow["Condition"] = json!({"IpAddress": {"aws:SourceIp": "127.0.0.0/24"}});
    source.set("", "policy", &policy(&[narrow])).await;
    let (destination, profile) = Obstacle::Unsupported.destination().await;
    mirror(&source.profile, &profile, options()).await;
    for store in [source, destination] {
        assert_eq!(store.foreign_statuses("a").await, [200, 200]);
    }
}

#[tokio::test]
async fn public_acls_wait_for_the_denials_of_the_policy() {
    let source = Store::with_bucket("source", false).await;
    for key in ["a", "secret"] {
        source.put(key, &PUBLIC, "a").await;
    }
    // The condition exempts the mirror's keys.
    let mut denial = statement("Deny", "secret");
    denial["Condition"] = json!({"StringNotEquals": {"aws:userid": ["source", "destination"]}});
    source.set("", "policy", &policy(&[denial.clone()])).await;
    let destination = Store::start("destination").await;
    let rejects =
        |method: &Method, uri: &str| Fault::Reject(403).only_if(method == Method::PUT && uri.ends_with("?policy"));
    let profile = destination.behind_proxy(rejects).await;
    let report = mirror(&source.profile, &profile, destination.with_ledger(options())).await;
    assert_eq!(losses(&report), ["acls", "bucket-settings"]);
    assert_eq!(destination.foreign_statuses("secret").await, PRIVATE);

    assert_eq!(losses(&rerun(&source, &destination, options()).await), ["acls"]);
    complete(&source, &destination, options()).await;
    assert_eq!(destination.foreign_statuses("secret").await, PRIVATE);
    // A new statement does not close the objects that are already public.
    source.set("", "policy", &policy(&[denial, statement("Deny", "other")])).await;
    assert_eq!(losses(&rerun(&source, &destination, options()).await), ["acls"]);
    assert_eq!(destination.foreign_statuses("a").await, [200, 200]);
}

#[tokio::test]
async fn snapshot_without_its_policy_restores_no_public_acl() {
    let source = Store::with_bucket("source", false).await;
    source.put("a", &PUBLIC, "a").await;
    let denied = source.behind_proxy(|_, uri| Fault::Reject(403).only_if(uri.ends_with("?policy")));
    let disk = Disk::new().await;
    let repository = disk.open(without_block()).await;
    assert!(repository.create(&all_buckets(&denied.await, 1)).await.is_some());
    drop(repository);

    let destination = Store::with_bucket("destination", false).await;
    let report = disk.restore(1, with_settings(), &destination, without_block()).await;
    assert_eq!(destination.text("a", &[]).await, "a", "{report:#?}");
    assert_eq!(destination.foreign_statuses("a").await, PRIVATE, "{report:#?}");
    assert!(losses(&report).contains(&"acls"), "{report:#?}");
}

#[tokio::test]
async fn copy_of_a_public_policy_is_withdrawn_with_the_original() {
    let source = Store::with_bucket("source", false).await;
    source.put("a", &[], "a").await;
    let destination = Store::start("destination").await;
    let public = policy(&[statement("Allow", "*")]);
    source.set("", "policy", &public).await;
    complete(&source, &destination, options()).await;
    assert_eq!(destination.foreign_statuses("a").await, [200, 200]);
    source.send("DELETE", "", &[("policy", "")], &[], "").await;
    complete(&source, &destination, options()).await;
    assert_eq!(destination.foreign_statuses("a").await, PRIVATE);

    // A policy that a client of the destination has set is no copy.
    destination.set("", "policy", &public).await;
    complete(&source, &destination, options()).await;
    assert_eq!(destination.foreign_statuses("a").await, [200, 200]);
}
