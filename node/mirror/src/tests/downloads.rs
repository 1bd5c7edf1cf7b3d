//! The data that a restore reads from the repository.

use std::sync::Arc;

use hyper::Method;
use trellis_locks::Mutex;

use super::disk::{Disk, all_buckets};
use super::snapshots::fill;
use super::support::{Fault, Store, with};
use crate::backup::{Scope, Selector};

#[tokio::test]
async fn packs_are_read_in_order_across_the_ranges_of_the_catalogue() {
    let (_, source) = fill(false, 0).await;
    let provider = Store::with_bucket("provider", false).await;
    let reads = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&reads);
    let proxy = provider.behind_proxy(move |method, uri| {
        recorded.lock().extend((method == Method::GET).then(|| uri.to_owned()));
        Fault::None
    });
    let disk = Disk::at(Some(proxy.await)).await;
    let mut random = fastrand::Rng::with_seed(1);
    let padding = "p".repeat(800);
    for day in 1..=6 {
        for _ in 0..8 {
            let key = format!("{:016x}", random.u64(..));
            source.put(&key, &[("x-amz-meta-padding", &padding)], &key).await;
        }
        disk.create(&source, day).await;
    }
    for is_store in [true, false] {
        reads.lock().clear();
        let backup = disk.open(with(|options| options.concurrency = 1)).await;
        let restore = backup.select(&Selector::Newest, Scope::default(), |_| ()).await.unwrap();
        if is_store {
            let target = Store::start("target").await;
            restore.write_store(&target.profile, &restore.journal(&target.profile)).await;
        } else {
            std::fs::create_dir(disk.path("files")).unwrap();
            restore.write_directory(&disk.path("files")).await;
        }
        assert_eq!(backup.report().counts.versions, 48);
        let reads = reads.lock();
        let [segments, packs] =
            ["/catalogue/", "/packs/"].map(|area| Vec::from_iter(reads.iter().filter(|uri| uri.contains(area))));
        assert!(segments.len() >= 10, "{segments:#?}");
        assert!(packs.len() == 6 && packs.is_sorted(), "{packs:#?}");
    }
}

#[tokio::test]
async fn small_objects_do_not_cause_a_second_download_of_their_large_neighbours() {
    let (disk, source) = fill(false, 0).await;
    let mut restored = 0;
    for number in 0..5 {
        for (name, size) in [("photo", 600_000), ("preview", 20_000)] {
            source.put(&format!("{number}-{name}"), &[], &number.to_string().repeat(size)).await;
            restored += size as u64;
        }
    }
    // Without concurrency, the objects alternate in the pack.
    let backup = disk.open(with(|options| options.concurrency = 1)).await;
    backup.create(&all_buckets(&source.profile, 1)).await.unwrap();
    for downloaded in disk.measure_restores(&source).await {
        assert!(downloaded * 10 <= restored * 13, "{downloaded} bytes for {restored}");
    }
}
