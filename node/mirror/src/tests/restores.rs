//! Restores onto stores that are in use, with interruptions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use hyper::Method;
use serde_json::{Value, json};

use super::disk::{Disk, files};
use super::snapshots::fill;
use super::support::{Fault, Store, is_write, losses, options, with};
use crate::backup::{Retention, Scope};
use crate::{Profile, Report};

const KEYS: [&str; 6] = ["a", "b", "c", "secret/a", "secret/b", "secret/c"];

pub(super) fn with_settings() -> Scope {
    Scope { with_settings: true, ..Scope::default() }
}

pub(super) fn policy(statements: &[Value]) -> String {
    // A restore must keep the spacing too.
    format!("{:#}", json!({"Version": "2012-10-17", "Statement": statements}))
}

/// Denies `secret/` to all but the key `source`.
fn secrecy() -> Value {
    json!({"Effect": "Deny", "NotPrincipal": {"AWS": "source"}, "Action": "s3:*", "Resource": "arn:aws:s3:::photos/secret/*"})
}

pub(super) fn has_note(report: &Report, text: &str) -> bool {
    report.notes.iter().any(|note| note.contains(text))
}

/// A proxy that becomes unavailable after a number of writes.
struct Outage {
    profile: Profile,
    remaining_writes: Arc<AtomicI32>,
}

impl Outage {
    async fn before(store: &Store) -> Outage {
        let remaining_writes = Arc::new(AtomicI32::new(0));
        let remaining = Arc::clone(&remaining_writes);
        let proxy = store.behind_proxy(move |method, uri| {
            let cost = i32::from(is_write(method, uri));
            Fault::Reject(503).only_if(remaining.fetch_sub(cost, Ordering::Relaxed) - cost < 0)
        });
        Outage { profile: proxy.await, remaining_writes }
    }

    /// Runs a restore, and returns its report unless the outage has ended it.
    async fn restore(&self, disk: &Disk, day: u64, writes: i32, scope: Scope, overwrite: bool) -> Option<Report> {
        self.remaining_writes.store(writes, Ordering::Relaxed);
        let options = with(|options| (options.overwrite, options.concurrency) = (overwrite, 1));
        let report = Box::pin(disk.restore_through(day, scope, &self.profile, options)).await;
        (self.remaining_writes.load(Ordering::Relaxed) >= 0).then_some(report)
    }
}

/// The keys that someone other than the owner can read, each with the index of that reader.
async fn exposure(store: &Store) -> BTreeSet<(&'static str, usize)> {
    let mut readable = BTreeSet::new();
    for key in KEYS {
        let statuses = store.foreign_statuses(key).await.into_iter().enumerate();
        readable.extend(statuses.filter(|(_, status)| *status == 200).map(|(reader, _)| (key, reader)));
    }
    readable
}

/// The description of the newest version of each key that has a current object.
async fn live_objects(store: &Store) -> BTreeMap<String, String> {
    let lines = store.contents().await;
    let describe = |(key, _): (String, u64)| {
        let line = lines.iter().rfind(|line| line.starts_with(&format!("{key:?} ")));
        (key, line.unwrap().clone())
    };
    store.objects().await.into_iter().map(describe).collect()
}

async fn change_access(store: &Store, random: &mut fastrand::Rng) {
    let key = random.choice(KEYS).unwrap();
    let exists = store.objects().await.iter().any(|(found, _)| found == key);
    let acls = ["private", "public-read", "authenticated-read"].map(|name| ("x-amz-acl", name));
    let acl = acls[random.usize(..acls.len())];
    match random.u8(..9) {
        0 | 1 => drop(store.send("DELETE", key, &[], &[], "").await),
        2 if exists => drop(store.send("PUT", key, &[("acl", "")], &[acls[0]], "").await),
        3 if exists => drop(store.send("DELETE", key, &[("tagging", "")], &[], "").await),
        4 => drop(store.send("DELETE", "", &[("policy", "")], &[], "").await),
        5 => store.set("", "policy", &policy(&[secrecy()])).await,
        _ => {
            let body = random.u8(..3).to_string();
            store.put(key, &[acl, ("x-amz-tagging", "expire=yes")], &body).await;
        }
    }
}

/// One seeded history of nights in which the provider can be full or lose a file, and of restores onto the changed source.
async fn check_recovery(seed: u64) {
    let mut random = fastrand::Rng::with_seed(seed);
    let is_versioned = seed.is_multiple_of(3);
    let scope = Scope { with_settings: seed % 4 != 3, ..Scope::default() };
    let source = Store::with_bucket("source", is_versioned).await;
    let provider = Store::with_bucket("provider", false).await;
    let free_files = Arc::new(AtomicI32::new(i32::MAX));
    let free = Arc::clone(&free_files);
    let proxy = provider.behind_proxy(move |method, uri| {
        let is_data = method == Method::PUT && (uri.contains("/packs/") || uri.contains("/catalogue/"));
        Fault::Reject(507).only_if(is_data && free.fetch_sub(1, Ordering::Relaxed) <= 0)
    });
    let disk = Disk::at(Some(proxy.await)).await;
    let repository = disk.repository().await;
    let prune = async || repository.prune(Some(Retention { daily: 3, monthly: 0 }), false).await.unwrap();
    let outage = Outage::before(&source).await;
    for day in 1..5 {
        for _ in 0..10 {
            Box::pin(change_access(&source, &mut random)).await;
        }
        source.put("daily", &[], &format!("day {day}")).await;
        if random.bool() {
            let data_files = async || {
                provider
                    .objects()
                    .await
                    .iter()
                    .filter(|(key, _)| key.contains("/packs/") || key.contains("/catalogue/"))
                    .count()
            };
            let before = data_files().await;
            free_files.store(1, Ordering::Relaxed);
            let (summary, report) = disk.try_create(&source.profile, day).await;
            assert!(
                summary.is_none() && report.failures[0].detail.contains("backup prune"),
                "seed {seed}: {report:#?}"
            );
            assert_eq!(data_files().await, before + 1, "seed {seed}");
            assert!(prune().await.problems.is_empty());
            assert!(data_files().await <= before, "seed {seed}: the failed run keeps its files");
            free_files.store(i32::MAX, Ordering::Relaxed);
        }
        disk.create(&source, day).await;
        assert_eq!(prune().await.problems, Vec::<String>::new(), "seed {seed}");
        if random.bool() {
            let (pack, _) = provider.objects().await.into_iter().rfind(|(key, _)| key.contains("/packs/")).unwrap();
            provider.send("DELETE", &pack, &[], &[], "").await;
            assert!(prune().await.problems.iter().any(|problem| problem.contains(&pack)), "seed {seed}");
            disk.create(&source, day).await;
            assert_eq!(prune().await.problems, Vec::<String>::new(), "seed {seed}");
        }

        let saved_objects = live_objects(&source).await;
        let mut allowed = exposure(&source).await;
        for _ in 0..6 {
            Box::pin(change_access(&source, &mut random)).await;
        }
        let live = live_objects(&source).await;
        let overwrite = random.bool();
        allowed.extend(exposure(&source).await);
        for writes in 1.. {
            let report = outage.restore(&disk, day, writes, scope.clone(), overwrite).await;
            let current = live_objects(&source).await;
            let mut exposed = exposure(&source).await;
            // The snapshot does not deny a later object, which an overwritten policy no longer protects.
            exposed.retain(|(key, _)| saved_objects.contains_key(*key));
            assert!(exposed.is_subset(&allowed), "seed {seed}, day {day}: {exposed:?}");
            for (key, object) in live.iter().filter(|_| !overwrite) {
                assert_eq!(current.get(key), Some(object), "seed {seed}, day {day}");
            }
            let Some(report) = report else { continue };
            let losses = losses(&report);
            let is_expected = |loss| (loss == "conflicts" && !overwrite) || (loss == "acls" && !scope.with_settings);
            assert!(losses.iter().copied().all(is_expected), "seed {seed}: {report:#?}");
            for (key, object) in saved_objects.iter().filter(|_| losses.is_empty()) {
                assert_eq!(current.get(key), Some(object), "seed {seed}, day {day}");
            }
            break;
        }
    }
}

#[tokio::test]
async fn restores_onto_a_changed_store_do_no_harm() {
    // With seed 4, a restore with a conflict is interrupted at its last write.
    for seed in [0, 1, 2, 4] {
        Box::pin(check_recovery(seed)).await;
    }
}

mod extended {
    #[tokio::test]
    #[ignore = "extended"]
    async fn restores_onto_a_changed_store_do_no_harm() {
        for seed in 3..40 {
            Box::pin(super::check_recovery(seed)).await;
        }
    }
}

#[tokio::test]
async fn restore_that_is_interrupted_at_any_write_finishes_and_never_publishes_a_secret() {
    let (disk, source) = fill(false, 1).await;
    let versioning = |status| format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
    source.set("", "versioning", &versioning("Enabled")).await;
    for key in ["a", "secret/a", "secret/a"] {
        source.put(key, &[("x-amz-acl", "public-read")], key).await;
    }
    // Only noncurrent versions of these keys are public.
    for key in ["b", "c"] {
        source.put(key, &[("x-amz-acl", "public-read")], key).await;
    }
    source.put("b", &[], "private").await;
    source.send("DELETE", "c", &[], &[], "").await;
    source.send("PUT", "a", &annotation("labels"), &[], "cat").await;
    source.set("", "versioning", &versioning("Suspended")).await;
    let website = "<WebsiteConfiguration><IndexDocument><Suffix>a</Suffix></IndexDocument></WebsiteConfiguration>";
    source.set("", "website", website).await;
    let read_only =
        json!({"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::photos/*"});
    source.set("", "policy", &policy(&[secrecy(), read_only])).await;
    disk.create(&source, 1).await;
    let allowed = exposure(&source).await;
    for writes in 0.. {
        let target = Store::start("source").await;
        let outage = Outage::before(&target).await;
        let first = outage.restore(&disk, 1, writes, Scope::default(), false).await;
        assert!(exposure(&target).await.is_subset(&allowed), "{writes} writes");
        let second = outage.restore(&disk, 1, 1000, Scope::default(), false).await.unwrap();
        assert!(second.complete, "{writes} writes: {second:#?}");
        assert_eq!(target.contents().await, source.contents().await, "{writes} writes");
        assert_eq!(target.text("a", &annotation("labels")).await, "cat", "{writes} writes");
        for setting in ["versioning", "website", "policy"] {
            let query = [(setting, "")];
            assert_eq!(target.text("", &query).await, source.text("", &query).await, "{writes} writes");
        }
        if first.is_some() {
            break;
        }
    }
}

#[tokio::test]
async fn grants_are_restored_only_with_the_settings_that_restricted_them() {
    let block =
        "<PublicAccessBlockConfiguration><IgnorePublicAcls>true</IgnorePublicAcls></PublicAccessBlockConfiguration>";
    for (setting, document) in [("policy", &*policy(&[secrecy()])), ("publicAccessBlock", block)] {
        let (disk, source) = fill(false, 0).await;
        source.put("secret/a", &[("x-amz-acl", "public-read")], "secret").await;
        source.set("", setting, document).await;
        disk.create(&source, 1).await;
        let saved = source.contents().await;
        source.send("DELETE", "secret/a", &[], &[], "").await;
        source.send("DELETE", "", &[(setting, "")], &[], "").await;
        for options in [options(), options(), with(|options| options.overwrite = true)] {
            let report = disk.restore(1, Scope::default(), &source, options).await;
            assert_eq!(losses(&report), ["acls"], "{setting}");
            assert!(has_note(&report, "lacks a Deny statement"), "{report:#?}");
            assert_eq!(source.text("secret/a", &[]).await, "secret");
            assert_eq!(exposure(&source).await, BTreeSet::new(), "{setting}");
        }
        let report = disk.restore(1, with_settings(), &source, options()).await;
        assert!(report.complete, "{report:#?}");
        assert_eq!(source.contents().await, saved, "{setting}");
        assert_eq!(exposure(&source).await, BTreeSet::new(), "{setting}");
    }
}

#[tokio::test]
async fn withheld_grants_are_not_given_to_a_later_upload() {
    let (disk, source) = fill(true, 0).await;
    source.put("a", &[("x-amz-acl", "public-read")], "same").await;
    source.set("", "policy", &policy(&[secrecy()])).await;
    disk.create(&source, 1).await;
    let target = Store::with_bucket("source", true).await;
    let report = disk.restore(1, Scope::default(), &target, options()).await;
    assert_eq!(losses(&report), ["acls"]);
    let copy = target.send("HEAD", "a", &[], &[], "").await;
    let version = [("versionId", copy.header("x-amz-version-id").unwrap())];
    target.send("DELETE", "a", &version, &[], "").await;
    target.put("a", &[], "same").await;
    let report = disk.restore(1, with_settings(), &target, options()).await;
    assert_eq!(losses(&report), ["conflicts"]);
    assert_eq!(exposure(&target).await, BTreeSet::new());
}

#[tokio::test]
async fn rerun_without_a_journal_passes_the_policy_that_denies_its_key() {
    let (disk, source) = fill(false, 0).await;
    source.put("secret/a", &[], "secret").await;
    let others = json!({"StringNotEquals": {"aws:username": "source"}});
    let resource = "arn:aws:s3:::photos/secret/*";
    let denial = json!({"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": resource, "Condition": others});
    let document = policy(&[denial]);
    source.set("", "policy", &document).await;
    disk.create(&source, 1).await;
    let (target, _) = disk.restore_all(1).await;
    let report = disk.restore(1, with_settings(), &target, options()).await;
    assert!(has_note(&report, "With --settings --overwrite"), "{report:#?}");
    let overwriting = with(|options| options.overwrite = true);
    let report = disk.restore(1, with_settings(), &target, overwriting).await;
    assert!(report.complete, "{report:#?}");
    assert_eq!(target.text("", &[("policy", "")]).await, document);
}

fn annotation(name: &str) -> [(&str, &str); 2] {
    [("annotation", ""), ("annotationName", name)]
}

async fn annotation_names(store: &Store) -> Vec<&'static str> {
    let listing = store.text("00", &[("annotation", "")]).await;
    let is_listed = |name: &&str| listing.contains(&format!("<AnnotationName>{name}<"));
    ["first", "second"].into_iter().filter(is_listed).collect()
}

#[tokio::test]
async fn rerun_adds_unwritten_annotations_but_not_removed_ones() {
    let (disk, source) = fill(false, 1).await;
    for name in ["first", "second"] {
        source.send("PUT", "00", &annotation(name), &[], name).await;
    }
    disk.create(&source, 1).await;
    let outage = Outage::before(&source).await;
    let restore = async |writes, overwrite| outage.restore(&disk, 1, writes, Scope::default(), overwrite).await;

    source.send("DELETE", "00", &[], &[], "").await;
    assert!(restore(2, false).await.is_none());
    assert_eq!(annotation_names(&source).await, ["first"]);
    source.send("DELETE", "00", &annotation("first"), &[], "").await;
    // The first run continues the interrupted one, and the second has a new journal.
    for _ in 0..2 {
        assert_eq!(losses(&restore(1000, false).await.unwrap()), ["conflicts"]);
        assert_eq!(annotation_names(&source).await, ["second"]);
    }
    assert!(restore(1000, true).await.unwrap().complete);
    assert_eq!(annotation_names(&source).await, ["first", "second"]);
}

#[tokio::test]
async fn key_that_no_longer_exists_costs_only_its_own_grants() {
    let (disk, source) = fill(false, 0).await;
    let everyone = "uri=http://acs.amazonaws.com/groups/global/AllUsers";
    for key in ["a", "secret/a"] {
        source.put(key, &[("x-amz-grant-read", everyone)], "").await;
    }
    source.set("", "policy", &policy(&[secrecy()])).await;
    disk.create(&source, 1).await;
    let (target, report) = disk.restore_all(1).await;
    assert!(report.complete && has_note(&report, r#""source" does not exist"#), "{report:#?}");
    assert_eq!(exposure(&target).await, exposure(&source).await);
}

#[tokio::test]
async fn version_that_a_client_has_made_current_again_stays_current() {
    let (disk, source) = fill(true, 1).await;
    let marker = source.send("DELETE", "00", &[], &[], "").await;
    disk.create(&source, 1).await;
    let id = marker.header("x-amz-version-id").unwrap();
    source.send("DELETE", "00", &[("versionId", id)], &[], "").await;
    assert_eq!(losses(&disk.restore(1, Scope::default(), &source, options()).await), ["conflicts"]);
    assert_eq!(source.text("00", &[]).await, "content 0");
}

#[tokio::test]
async fn due_rule_comes_back_disabled_and_the_others_as_they_were() {
    let (disk, source) = fill(false, 1).await;
    let rule = |id: &str, status: &str, prefix: &str| {
        format!(
            "<Rule><ID>{id}</ID><Status>{status}</Status><Filter><Prefix>{prefix}</Prefix></Filter><Expiration>\
             <Date>2020-01-01T00:00:00Z</Date></Expiration></Rule>"
        )
    };
    let rules = [rule("due", "Enabled", "0"), rule("other", "Enabled", "x"), rule("mirror-paused:a", "Disabled", "0")];
    let document = format!("<LifecycleConfiguration>{}</LifecycleConfiguration>", rules.concat());
    source.set("", "lifecycle", &document).await;
    disk.create(&source, 1).await;
    let (target, report) = disk.restore_all(1).await;
    assert!(report.complete && has_note(&report, r#""due" of photos is disabled"#), "{report:#?}");
    let query = [("lifecycle", "")];
    let expected = source.text("", &query).await.replacen("Enabled", "Disabled", 1);
    assert_eq!(target.text("", &query).await, expected);
    assert!(disk.restore(1, with_settings(), &target, options()).await.complete);

    let report = disk.restore(1, with_settings(), &source, options()).await;
    assert!(report.complete && has_note(&report, r#""due" of photos will expire"#), "{report:#?}");
}

#[tokio::test]
async fn restore_stops_when_its_snapshot_is_pruned() {
    let (disk, source) = fill(true, 1).await;
    disk.create(&source, 1).await;
    let pruned = [files(&disk.path("backup/snapshots")), files(&disk.path("backup/packs"))].concat();
    let target = Store::start("target").await;
    let proxy = target.behind_proxy(move |_, _| {
        pruned.iter().for_each(|file| drop(std::fs::remove_file(file)));
        Fault::None
    });
    let report = disk.restore_through(1, Scope::default(), &proxy.await, options()).await;
    assert!(report.failures[0].detail.contains("a prune has deleted snapshot"), "{report:#?}");
}
