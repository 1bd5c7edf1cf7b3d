//! Complete runs between S3 servers in this process.

mod backups;
mod blocks;
mod conflicts;
mod contents;
mod damage;
mod deletions;
mod disk;
mod downloads;
mod evidence;
mod faults;
mod implicit;
mod moves;
mod names;
mod nights;
mod principals;
mod privacy;
mod providers;
mod repositories;
mod restores;
mod snapshots;
mod support;

use crate::{Counts, Loss, Options, Profile};
use support::{Fault, Store, complete, is_write, losses, mirror, options, with};

const MIB: usize = 1 << 20;
const LIFECYCLE: &str = "<LifecycleConfiguration><Rule><ID>old</ID><Status>Enabled</Status><Filter/>\
                         <Expiration><Days>900</Days></Expiration></Rule></LifecycleConfiguration>";
const SETTINGS: [(&str, &str); 6] = [
    ("lifecycle", LIFECYCLE),
    ("tagging", "<Tagging><TagSet><Tag><Key>a</Key><Value>b c</Value></Tag></TagSet></Tagging>"),
    (
        "cors",
        "<CORSConfiguration><CORSRule><AllowedMethod>GET</AllowedMethod><AllowedOrigin>*</AllowedOrigin></CORSRule>\
         </CORSConfiguration>",
    ),
    ("website", "<WebsiteConfiguration><IndexDocument><Suffix>i.html</Suffix></IndexDocument></WebsiteConfiguration>"),
    (
        "object-lock",
        "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
         <Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>",
    ),
    (
        "policy",
        r#"{"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/p/*"}]}"#,
    ),
];
const KMS: [(&str, &str); 2] =
    [("x-amz-server-side-encryption", "aws:kms"), ("x-amz-server-side-encryption-aws-kms-key-id", "office")];
const LEGAL_HOLD: [(&str, &str); 1] = [("x-amz-object-lock-legal-hold", "ON")];

/// A source with a bucket, and an empty destination.
async fn stores(is_versioned: bool) -> (Store, Store) {
    (Store::with_bucket("source", is_versioned).await, Store::start("destination").await)
}

/// Checks that a further run is complete and sends no write.
async fn assert_settled(source: &Store, destination: &Store, options: Options) {
    let read_only = destination.behind_proxy(|method, uri| Fault::Reject(418).only_if(is_write(method, uri)));
    let report = mirror(&source.profile, &read_only.await, options).await;
    assert!(report.complete && report.counts.items == 0, "{report:#?}");
}

#[tokio::test]
async fn everything_is_preserved_and_a_second_run_writes_nothing() {
    let (source, destination) = stores(true).await;
    source.memory.rotate("office");
    destination.memory.rotate("office");
    for key in ["x/./y", "x/../y", "//a", "dir/", "a b+c%20?#&", "\u{1}\r\n", "\u{e9}", "e\u{301}", "p/x", "p/x/y", " "]
    {
        source.put(key, &[], if key == "dir/" { "" } else { key }).await;
    }
    let headers = [
        ("content-type", "text/plain; charset=utf-8"),
        ("content-encoding", "gzip"),
        ("cache-control", "no-cache"),
        ("expires", "0"),
        ("x-amz-meta-colour", "gr\u{fc}n  und blau"),
        ("x-amz-storage-class", "STANDARD_IA"),
        ("x-amz-tagging", "a%20b=c%2Bd&e="),
        ("x-amz-grant-read", "id=guest"),
        ("x-amz-grant-full-control", "id=source"),
        ("x-amz-object-lock-mode", "COMPLIANCE"),
        ("x-amz-object-lock-retain-until-date", "2999-01-01T00:00:00.123Z"),
        LEGAL_HOLD[0],
    ];
    for body in ["one", "two", "one"] {
        source.put("history", &headers, body).await;
        source.send("DELETE", "history", &[], &[], "").await;
    }
    let annotation = [("annotation", ""), ("annotationName", "labels")];
    source.send("PUT", "p/x", &annotation, &[], "cat").await;
    source.put("managed", &[("x-amz-server-side-encryption", "AES256")], "secret").await;
    for body in ["one", "two"] {
        source.put("sse-kms", &KMS, body).await;
        source.put_with_customer_key("sse-c", body).await;
    }
    source.put_parts("parts", &[], &[5 * MIB + 1, 3]).await;
    source.put_parts("composite", &[("x-amz-checksum-algorithm", "CRC32")], &[2 * MIB]).await;
    source.put_parts("sse-kms-parts", &KMS, &[9]).await;
    source.insert("conflict", &[Some("YQ=="), Some("Yg=="), None], false).await;
    source.insert("empty", &[Some("")], false).await;
    for (subresource, document) in SETTINGS {
        source.set("", subresource, document).await;
    }

    let preview = complete(&source, &destination, with(|options| options.dry_run = true)).await.counts;
    let counts = complete(&source, &destination, with(|options| options.verify = true)).await.counts;
    assert_eq!(preview, Counts { verified: 0, ..counts });
    assert_eq!((counts.versions, counts.delete_markers, counts.verified), (22, 3, 22));
    assert_eq!(destination.contents().await, source.contents().await);
    assert_eq!(destination.text("p/x", &annotation).await, "cat");
    for (subresource, _) in SETTINGS {
        let query = [(subresource, "")];
        assert_eq!(destination.text("", &query).await, source.text("", &query).await);
    }
    assert_settled(&source, &destination, options()).await;
}

#[tokio::test]
async fn changes_without_a_new_version_are_copied_and_locks_are_never_weakened() {
    let (source, destination) = stores(true).await;
    source.put("a", &[("x-amz-tagging", "a=b"), ("x-amz-acl", "public-read")], "a").await;
    source.put("b", &LEGAL_HOLD, "b").await;
    source.insert("item", &[Some("YQ=="), Some("Yg==")], false).await;
    complete(&source, &destination, options()).await;

    source.send("DELETE", "a", &[("tagging", "")], &[], "").await;
    source.send("PUT", "a", &[("acl", "")], &[("x-amz-acl", "private")], "").await;
    let retention =
        "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>2999-01-01T00:00:00Z</RetainUntilDate></Retention>";
    source.set("a", "retention", retention).await;
    source.insert("item", &[Some("Yw==")], true).await;
    let quick = complete(&source, &destination, with(|options| options.quick = true)).await.counts;
    assert_eq!((quick.updated, quick.items), (0, 1));
    let counts = complete(&source, &destination, options()).await.counts;
    assert_eq!((counts.updated, counts.unchanged, counts.versions), (1, 1, 0));
    let contents = source.contents().await;
    assert_eq!(destination.contents().await, contents);

    source.set("b", "legal-hold", "<LegalHold><Status>OFF</Status></LegalHold>").await;
    let bypass = [("x-amz-bypass-governance-retention", "true")];
    source.send("PUT", "a", &[("retention", "")], &bypass, "<Retention/>").await;
    assert_settled(&source, &destination, options()).await;
    assert_eq!(destination.contents().await, contents);
}

#[tokio::test]
async fn content_of_equal_size_is_copied_even_if_etags_are_not_comparable() {
    let (source, destination) = stores(false).await;
    for body in ["one", "two"] {
        source.put("plain", &[], body).await;
        source.put("sse-kms", &KMS[..1], body).await;
        let report = complete(&source, &destination, with(|options| options.overwrite = true)).await;
        assert_eq!(report.counts.versions, 2);
        assert_eq!(destination.contents().await, source.contents().await);
    }
    assert_settled(&source, &destination, options()).await;
}

#[tokio::test]
async fn nothing_is_deleted_or_overwritten_unless_requested() {
    for is_versioned in [false, true] {
        let (source, destination) = stores(is_versioned).await;
        source.put("shared", &[], "old").await;
        let id = source.put("removed", &[], "old").await;
        source.insert("kept", &[Some("YQ==")], false).await;
        source.insert("removed", &[Some("YQ==")], false).await;
        complete(&source, &destination, options()).await;
        source.send("DELETE", "removed", &[("versionId", id.as_str())], &[], "").await;
        source.insert("removed", &[None], true).await;
        destination.put("shared", &[], "new").await;
        let contents = destination.contents().await;

        let report = mirror(&source.profile, &destination.profile, options()).await;
        assert_eq!(losses(&report), ["conflicts"]);
        let forcing = with(|options| (options.delete, options.overwrite) = (true, true));
        let dry_run = Options { dry_run: true, ..forcing.clone() };
        let preview = complete(&source, &destination, dry_run).await;
        assert_eq!(destination.contents().await, contents);

        let report = complete(&source, &destination, forcing).await;
        assert_eq!(report.counts, preview.counts);
        assert_eq!(destination.contents().await, source.contents().await);
    }
}

#[tokio::test]
async fn locked_version_that_cannot_be_deleted_is_superseded() {
    let (source, destination) = stores(true).await;
    source.put("a", &[], "old").await;
    complete(&source, &destination, options()).await;
    destination.put("a", &LEGAL_HOLD, "new").await;
    for copied in [1, 0] {
        let forcing = with(|options| (options.delete, options.overwrite) = (true, true));
        let report = complete(&source, &destination, forcing).await;
        assert_eq!((report.counts.versions, destination.text("a", &[]).await.as_str()), (copied, "old"));
    }
}

#[tokio::test]
async fn empty_unreadable_or_identical_source_is_refused() {
    let source = Store::start("source").await;
    let destination = Store::with_bucket("destination", false).await;
    destination.put("a", &[], "a").await;
    let contents = destination.contents().await;
    let assert_refused = async |source: &Profile, cause: &str| {
        let report = mirror(source, &destination.profile, with(|options| options.delete = true)).await;
        assert!(report.failures.iter().any(|failure| failure.detail.contains(cause)), "{report:#?}");
        assert_eq!(destination.contents().await, contents);
    };
    assert_refused(&source.profile, "has no buckets").await;
    source.send("PUT", "", &[], &[], "").await;
    assert_refused(&source.profile, "bucket is empty").await;
    let unreadable = source.behind_proxy(|_, uri| Fault::Reject(403).only_if(uri.contains("max-keys"))).await;
    assert_refused(&unreadable, "403").await;
    assert_refused(&destination.profile, "are the same").await;
    assert_refused(&destination.behind_proxy(|_, _| Fault::None).await, "are the same").await;

    let allow = with(|options| (options.allow_empty_source, options.delete, options.overwrite) = (true, true, true));
    assert_eq!(complete(&source, &destination, allow).await.counts.deleted, 1);
}

#[tokio::test]
async fn object_is_not_copied_without_its_encryption_until_that_loss_is_accepted() {
    let (source, mut destination) = stores(true).await;
    source.memory.rotate("office");
    source.put("sse-kms", &KMS, "one").await;
    source.put("sse-kms", &[], "two").await;
    source.put_with_customer_key("sse-c", "one").await;
    source.insert("item", &[Some("YQ==")], false).await;
    source.set("", "lifecycle", LIFECYCLE).await;
    destination.profile.k2v_endpoint = None;

    let mut options = with(|options| options.customer_keys.clear());
    let report = mirror(&source.profile, &destination.profile, options.clone()).await;
    assert_eq!(losses(&report), ["encryption", "customer-keys", "k2v"]);
    assert_eq!((report.counts.settings, destination.contents().await.len()), (0, 0));

    options.accepted.extend([Loss::Encryption, Loss::CustomerKeys, Loss::K2v]);
    for copied in [2, 0] {
        let report = complete(&source, &destination, options.clone()).await;
        assert_eq!((report.counts.versions, report.losses.len()), (copied, 4), "{report:#?}");
    }
    assert!(destination.contents().await[0].contains("AES256"));
}

#[tokio::test]
async fn destination_without_versions_gets_the_current_objects_and_every_run_reports_the_loss() {
    let source = Store::with_bucket("source", true).await;
    let destination = Store::with_bucket("destination", false).await;
    source.put("a", &[], "one").await;
    source.put("a", &LEGAL_HOLD, "two").await;
    source.put("b", &[], "one").await;
    source.send("DELETE", "b", &[], &[], "").await;
    let profile = destination.behind_proxy(|_, uri| Fault::Reject(501).only_if(uri.contains("versions"))).await;
    for copied in [1, 0] {
        let report = mirror(&source.profile, &profile, options()).await;
        assert_eq!((losses(&report), report.counts.versions), (vec!["versions", "locks"], copied));
    }
    assert_eq!((destination.contents().await.len(), destination.text("a", &[]).await.as_str()), (1, "two"));
}

#[tokio::test]
async fn lifecycle_rules_are_disabled_in_a_backup_and_enabled_by_a_restore() {
    let (source, backup) = stores(true).await;
    let restored = Store::start("restored").await;
    source.put("a", &[], "a").await;
    source.set("", "lifecycle", LIFECYCLE).await;
    let query = [("lifecycle", "")];
    let backup_options = with(|options| options.backup = true);
    complete(&source, &backup, backup_options.clone()).await;
    assert!(!backup.text("", &query).await.contains("Enabled"));
    assert_settled(&source, &backup, backup_options).await;
    complete(&backup, &restored, options()).await;
    assert_eq!(restored.text("", &query).await, source.text("", &query).await);
}

#[tokio::test]
async fn null_versions_of_a_suspended_bucket_do_not_replace_each_other() {
    let (source, destination) = stores(false).await;
    let state = |status: &str| format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
    source.put("a", &[], "before").await;
    source.set("", "versioning", &state("Enabled")).await;
    source.put("a", &[], "enabled").await;
    source.set("", "versioning", &state("Suspended")).await;
    complete(&source, &destination, options()).await;
    source.put("a", &[], "suspended").await;
    complete(&source, &destination, options()).await;
    assert_eq!(destination.contents().await[1..], source.contents().await[..]);
    assert!(destination.text("", &[("versioning", "")]).await.contains("Suspended"));
    assert_settled(&source, &destination, options()).await;
}
