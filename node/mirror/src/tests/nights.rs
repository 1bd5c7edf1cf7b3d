//! Consecutive nightly runs: the damage that their checks find, and the space that they use.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use hyper::Method;

use super::MIB;
use super::disk::{Disk, all_buckets, files};
use super::moves::rename;
use super::snapshots::fill;
use super::support::{Fault, Store, options};
use crate::backup::{CheckReport, Damage, Retention, Summary};

const NEWEST: Retention = Retention { daily: 1, monthly: 0 };
const CYCLE: u64 = 30;
const VIDEO_BYTES: u64 = 8 * MIB as u64 + 50_000;
const DUMP_BYTES: u64 = MIB as u64 + 1000;
const NOTE_BYTES: u64 = 75_000;
const FIRST_PACK_BYTES: u64 = 8 * MIB as u64;

/// Checks, backs up and prunes, as the timer does. Returns the number of kept snapshots too.
async fn run_night(disk: &Disk, source: &Store, day: u64, retention: Retention) -> (CheckReport, Summary, u64) {
    let backup = disk.open(options()).await;
    let buckets = all_buckets(&source.profile, day);
    let (check, summary) = Box::pin(backup.check_and_create(&buckets, None, Damage::Old)).await;
    assert!(backup.report().complete, "day {day}: {:#?}", backup.report());
    let prune = disk.repository().await.prune(Some(retention), false).await.unwrap();
    assert!(prune.problems.is_empty(), "day {day}: {prune:#?}");
    (check.unwrap(), summary.unwrap(), prune.kept.len() as u64)
}

pub(super) fn corrupt(path: &Path) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[20] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

fn size(path: &Path) -> u64 {
    path.metadata().unwrap().len()
}

/// A destination of the simulation.
struct Destination {
    disk: Disk,
    uploaded: u64,
    /// The corrupt packs that no check has reported, each with the night of its corruption.
    hidden: BTreeMap<PathBuf, u64>,
    found: BTreeSet<PathBuf>,
}

impl Destination {
    async fn new() -> Destination {
        Destination { disk: Disk::new().await, uploaded: 0, hidden: BTreeMap::new(), found: BTreeSet::new() }
    }

    /// Corrupts the pack that has the start of the video.
    fn decay(&mut self, night: u64) {
        let mut packs = files(&self.disk.path("backup/packs")).into_iter();
        let pack = packs.find(|pack| size(pack) > FIRST_PACK_BYTES && !self.found.contains(pack));
        let pack = pack.unwrap();
        corrupt(&pack);
        self.hidden.insert(pack, night);
    }

    async fn run_night(&mut self, source: &Store, night: u64, retention: Retention) {
        let (check, summary, kept) = Box::pin(run_night(&self.disk, source, night, retention)).await;
        for problem in &check.problems {
            let (path, _) = problem.detail.split_once(" is ").unwrap();
            assert!(self.hidden.remove(Path::new(path)).is_some() || self.found.contains(Path::new(path)));
            self.found.insert(path.into());
        }
        assert!(self.hidden.values().all(|since| night < since + CYCLE), "night {night}");

        self.uploaded += summary.added_bytes;
        let total = |area: &str| files(&self.disk.path(area)).iter().map(|file| size(file)).sum::<u64>();
        let packs = total("backup/packs");
        let metadata = total("backup") - packs;
        let lasting = VIDEO_BYTES * (1 + self.found.len() as u64) + night * 2 * NOTE_BYTES;
        let data = lasting + kept * DUMP_BYTES;
        assert!(packs * 10 <= data * 12, "night {night}: {packs} bytes in packs");
        // Each move rewrites the catalogue.
        assert!(metadata * 100 <= data * 3, "night {night}: {metadata} bytes of metadata");
        let uploaded = self.uploaded;
        assert!(uploaded * 10 <= (lasting + night * DUMP_BYTES) * 12, "night {night}: {uploaded} bytes");
    }
}

/// Each night replaces a dump, and adds two notes with random keys, which stay. Every week, the video and all notes move to
/// another directory. The second destination decays on the nights `decays`. Ends with a measured restore from each.
async fn check_growth(nights: u64, retention: Retention, decays: &[u64]) {
    let source = Store::with_bucket("source", false).await;
    let mut destinations = [Destination::new().await, Destination::new().await];
    let mut random = fastrand::Rng::with_seed(1);
    let mut names = vec!["video".to_owned()];
    source.put("0/video", &[], &"v".repeat(VIDEO_BYTES as usize)).await;
    for night in 1..=nights {
        let week = night / 7;
        for name in names.iter().filter(|_| night.is_multiple_of(7)) {
            rename(&source, &format!("{}/{name}", week - 1), &format!("{week}/{name}")).await;
        }
        let dump = format!("{night:08}").repeat(DUMP_BYTES as usize / 8);
        source.put("dump", &[], &dump).await;
        for _ in 0..2 {
            let name = format!("{:020}", random.u64(..));
            let note = name.repeat(NOTE_BYTES as usize / name.len());
            source.put(&format!("{week}/{name}"), &[], &note).await;
            names.push(name);
        }
        for destination in &mut destinations {
            Box::pin(destination.run_night(&source, night, retention)).await;
        }
        if decays.contains(&night) {
            destinations[1].decay(night);
        }
    }
    assert_eq!(destinations.each_ref().map(|each| each.found.len()), [0, decays.len()]);
    let restored = VIDEO_BYTES + DUMP_BYTES + nights * 2 * NOTE_BYTES;
    for destination in &destinations {
        for downloaded in destination.disk.measure_restores(&source).await {
            println!("a restore of {restored} bytes downloaded {downloaded}");
            assert!(downloaded * 10 <= restored * 13, "{downloaded} bytes for {restored}");
        }
    }
}

#[tokio::test]
async fn unchanged_or_moved_data_is_uploaded_once() {
    Box::pin(check_growth(8, NEWEST, &[1])).await;
}

mod extended {
    #[tokio::test]
    #[ignore = "extended"]
    async fn year_of_backups_heals_damage_and_stores_little_more_than_the_data_and_its_changes() {
        let retention = super::Retention { daily: 30, monthly: 12 };
        Box::pin(super::check_growth(365, retention, &[40, 170, 300])).await;
    }
}

#[tokio::test]
async fn corrupt_file_is_found_within_a_cycle_and_reported_until_it_is_replaced() {
    for area in ["backup/packs", "backup/catalogue"] {
        let (disk, source) = fill(false, 3).await;
        let retention = Retention { daily: 1, monthly: 12 };
        run_night(&disk, &source, 1, retention).await;
        let path = files(&disk.path(area)).remove(0);
        let intact = std::fs::read(&path).unwrap();
        corrupt(&path);
        let mut day = 2;
        while run_night(&disk, &source, day, retention).await.0.damage().is_none() {
            day += 1;
            assert!(day <= 1 + CYCLE, "{area}");
        }
        assert!(day == 2 || area == "backup/packs", "every run reads the newest catalogue");
        assert_eq!(disk.restore_all(day).await.0.contents().await, source.contents().await);

        let (check, summary, _) = run_night(&disk, &source, day + 1, retention).await;
        assert!(!check.is_newest_in_doubt(Damage::Old) && check.problems.len() == 1, "{check:#?}");
        assert_eq!(summary.added_bytes, 0);
        std::fs::write(&path, intact).unwrap();
        assert_eq!(disk.repository().await.check(0).await.unwrap().damage(), None);
        assert_eq!(run_night(&disk, &source, day + 2, retention).await.0.damage(), None);
    }
}

#[tokio::test]
async fn backup_follows_a_check_that_cannot_read_or_cannot_mark_a_pack() {
    for (method, area) in [(Method::GET, "/packs/"), (Method::PUT, "/retired/")] {
        let (_, source) = fill(false, 1).await;
        let provider = Store::with_bucket("provider", false).await;
        let can_read = method != Method::GET;
        let proxy =
            provider.behind_proxy(move |sent, uri| Fault::Reject(403).only_if(sent == method && uri.contains(area)));
        let disk = Disk::at(Some(proxy.await)).await;
        disk.create(&source, 1).await;
        let mut objects = provider.objects().await.into_iter();
        let (pack, size) = objects.find(|(key, _)| key.contains("/packs/")).unwrap();
        provider.put(&pack, &[], &"x".repeat(size as usize)).await;

        let backup = disk.open(options()).await;
        assert_eq!(backup.check_sample(Some(size - 1), Damage::None).await.unwrap().bytes_read, 0);
        assert_eq!(backup.check_sample(None, Damage::None).await.is_ok(), can_read);
        backup.create(&all_buckets(&source.profile, 2)).await.unwrap();
        let report = backup.report();
        assert!(report.complete && report.counts.versions == u64::from(can_read), "{report:#?}");
    }
}
