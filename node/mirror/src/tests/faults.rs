//! Runs with interruptions, lost responses and corrupt data.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use hyper::Method;
use trellis_env::{Boxed, Clock, Env};
use trellis_locks::Mutex;

use super::support::{Fault, Store, complete, is_write, losses, mirror, options, with};
use super::{KMS, MIB, assert_settled, stores};
use crate::Loss;
use crate::session::Session;

/// The writes that mirror [`history`]: the bucket, the removal of its block, two objects, an ACL, two markers, and
/// three for an upload.
const WRITES: usize = 10;

/// A source whose one key has every kind of version.
async fn history() -> Store {
    let source = Store::with_bucket("source", true).await;
    source.put("sse-a", &[("x-amz-acl", "public-read")], "one").await;
    source.send("DELETE", "sse-a", &[], &[], "").await;
    source.send("DELETE", "sse-a", &[], &[], "").await;
    source.put("sse-a", &KMS[..1], "one").await;
    source.put_parts("sse-a", &[], &[10]).await;
    source
}

/// Loses the response to the write with this index. If `is_fatal`, no later request gets through, as after a kill.
pub(super) fn fail_write(index: usize, is_fatal: bool) -> impl Fn(&Method, &str) -> Fault + Send + Sync {
    let writes = AtomicUsize::new(0);
    move |method, uri| match writes.fetch_add(usize::from(is_write(method, uri)), Ordering::Relaxed) {
        earlier if earlier == index => Fault::LoseResponse.only_if(is_write(method, uri)),
        earlier => Fault::Reject(503).only_if(earlier > index && is_fatal),
    }
}

#[tokio::test]
async fn kill_or_lost_response_at_any_write_leaves_no_duplicate_version_and_no_upload() {
    let source = &history().await;
    let contents = &source.contents().await;
    let check = |index: usize, is_fatal: bool| async move {
        let destination = Store::start("destination").await;
        let profile = destination.behind_proxy(fail_write(index, is_fatal)).await;
        let report = mirror(&source.profile, &profile, with(|options| options.retries = u32::from(!is_fatal))).await;
        assert_eq!(report.complete, !is_fatal || index == WRITES, "write {index}: {report:#?}");
        complete(source, &destination, options()).await;
        assert_eq!(destination.contents().await, *contents, "write {index}");
        assert!(!destination.text("", &[("uploads", "")]).await.contains("<Upload>"), "write {index}");
    };
    join_all((0..=WRITES).flat_map(|index| [check(index, true), check(index, false)])).await;
}

#[tokio::test]
async fn interrupted_upload_is_continued_only_for_the_same_source_and_is_never_left_behind() {
    for (change, expected_parts) in [("none", 0), ("metadata", 1), ("deletion", 0)] {
        let (source, destination) = stores(false).await;
        let checksum = ("x-amz-checksum-algorithm", "CRC32");
        source.put("other", &[], "one").await;
        source.put_parts("large", &[checksum], &[5 * MIB, 3]).await;
        let outage = |method: &Method, uri: &str| {
            Fault::Reject(503).only_if(method == Method::PUT && uri.contains("partNumber=2&"))
        };
        let profile = destination.behind_proxy(outage).await;
        let report = mirror(&source.profile, &profile, with(|options| options.concurrency = 1)).await;
        assert_eq!(report.failure_count, 1, "{report:#?}");

        match change {
            "metadata" => {
                let headers = [checksum, ("x-amz-meta-colour", "red")];
                source.put_parts("large", &headers, &[5 * MIB, 3]).await;
            }
            "deletion" => drop(source.send("DELETE", "large", &[], &[], "").await),
            _ => {}
        }
        let first_parts = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&first_parts);
        let count = move |method: &Method, uri: &str| {
            let is_first_part = method == Method::PUT && uri.contains("partNumber=1&");
            counter.fetch_add(usize::from(is_first_part), Ordering::Relaxed);
            Fault::None
        };
        let report = mirror(&source.profile, &destination.behind_proxy(count).await, options()).await;
        assert!(report.complete, "{change}: {report:#?}");
        assert_eq!(first_parts.load(Ordering::Relaxed), expected_parts, "{change}");
        assert_eq!(destination.contents().await, source.contents().await, "{change}");
        let uploads = destination.text("", &[("uploads", "")]).await;
        assert!(!uploads.contains("<Upload>"), "{change}");
    }
}

#[tokio::test]
async fn extra_key_that_the_source_does_not_have_is_reported() {
    let (source, destination) = stores(false).await;
    source.put("a", &[], "one").await;
    let keys = [("photos", "a"), ("photos", "typo"), ("data", "photos/a")];
    let keys = keys.map(|(bucket, key)| (bucket.to_owned(), key.to_owned()));
    let options = with(|options| options.extra_keys = Some(keys.into()));
    let report = mirror(&source.profile, &destination.profile, options).await;
    assert_eq!(losses(&report), ["unlisted-keys"]);
    assert_eq!(report.losses.last().map(|loss| loss.count), Some(2));
}

fn corrupt_content(method: &Method, uri: &str) -> Fault {
    Fault::Corrupt.only_if(method == Method::GET && uri.contains("/data-") && !uri.contains('?'))
}

#[tokio::test]
async fn corrupt_content_is_never_stored_unless_that_loss_is_accepted() {
    let (source, destination) = stores(false).await;
    source.put("data-plain", &[], "one").await;
    source.put("data-kms", &KMS[..1], "one").await;
    source.put_parts("data-parts", &[], &[10]).await;
    let profile = source.behind_proxy(corrupt_content).await;
    let report = mirror(&profile, &destination.profile, options()).await;
    assert_eq!((losses(&report), destination.contents().await.len()), (vec!["integrity"], 0));

    let accepting = with(|options| options.accepted.extend([Loss::Integrity, Loss::Checksums]));
    let report = mirror(&profile, &Store::start("salvaged").await.profile, accepting).await;
    assert_eq!((report.complete, report.counts.versions), (true, 3), "{report:#?}");

    complete(&source, &destination, options()).await;
    let verify = with(|options| (options.verify, options.dry_run) = (true, true));
    assert_settled(&source, &destination, verify.clone()).await;
    let report = mirror(&source.profile, &destination.behind_proxy(corrupt_content).await, verify).await;
    assert_eq!((report.failure_count, report.counts.verified), (3, 0), "{report:#?}");
}

#[tokio::test]
async fn key_that_changes_after_the_listing_is_listed_again() {
    let (source, destination) = stores(false).await;
    source.put("a", &[], "one").await;
    let reads = AtomicUsize::new(0);
    let vanish_once = move |_: &Method, uri: &str| {
        Fault::Reject(404).only_if(uri.ends_with("/a") && reads.fetch_add(1, Ordering::Relaxed) == 0)
    };
    let report = mirror(&source.behind_proxy(vanish_once).await, &destination.profile, options()).await;
    assert_eq!((report.complete, report.counts.versions), (true, 1), "{report:#?}");
}

#[tokio::test]
async fn tags_and_locks_that_the_key_may_not_read_are_reported() {
    let (source, destination) = stores(true).await;
    source.put("a", &[], "one").await;
    let deny =
        |_: &Method, uri: &str| Fault::Reject(403).only_if(uri.contains("/a?tagging") || uri.contains("/a?retention"));
    let report = mirror(&source.behind_proxy(deny).await, &destination.profile, options()).await;
    assert_eq!(losses(&report), ["tags", "locks"]);
}

#[tokio::test]
async fn small_object_takes_one_read_and_one_write() {
    let (source, destination) = stores(false).await;
    for number in 0..20 {
        source.put(&format!("small-{number}"), &[], "one").await;
    }
    let requests = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&requests);
    let count = move |_: &Method, uri: &str| {
        counter.fetch_add(usize::from(uri.contains("small-")), Ordering::Relaxed);
        Fault::None
    };
    let profiles = (source.behind_proxy(count.clone()).await, destination.behind_proxy(count).await);
    assert!(mirror(&profiles.0, &profiles.1, with(|options| options.concurrency = 1)).await.complete);
    // The first object also checks the permission to read tags, and is read back.
    assert_eq!(requests.load(Ordering::Relaxed), 2 * 20 + 2);
}

/// A clock that only sleeping advances.
#[derive(Default)]
struct SleepClock(Mutex<Duration>);

impl Clock for SleepClock {
    fn wall_us(&self) -> u64 {
        0
    }

    fn monotonic(&self) -> Duration {
        *self.0.lock()
    }

    fn sleep(&self, duration: Duration) -> Boxed<'static, ()> {
        *self.0.lock() += duration;
        Box::pin(std::future::ready(()))
    }
}

#[tokio::test]
async fn rate_limit_spreads_bytes_over_time_and_allows_no_burst_after_a_pause() {
    let clock: Arc<dyn Clock> = Arc::new(SleepClock::default());
    let env = Env { clock: Arc::clone(&clock), ..Env::real() };
    let session = Session::new(env, with(|options| options.bytes_per_s = Some(1000)));
    clock.sleep(Duration::from_secs(100)).await;
    for _ in 0..20 {
        session.throttle(500).await;
    }
    assert_eq!(clock.monotonic(), Duration::from_millis(109_950));
}
