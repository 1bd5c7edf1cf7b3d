//! A backup repository for tests.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use tempfile::TempDir;
use tokio::sync::Notify;
use trellis_env::Env;

use super::support::{Fault, Store, options, with};
use crate::backup::{Address, Backup, Destination, Key, Repository, Scope, Selector, Source, Summary};
use crate::{Options, Profile, Report};

pub(super) const DAY_S: u64 = 24 * 3600;

/// A directory with a key, and with the repository unless that is in the bucket of this provider.
pub(super) struct Disk(TempDir, Option<Profile>);

pub(super) fn all_buckets(profile: &Profile, day: u64) -> Source {
    Source {
        profile: profile.clone(),
        bucket: None,
        excluded: Vec::new(),
        known_buckets: Vec::new(),
        paused_buckets: Vec::new(),
        configuration: BTreeMap::new(),
        roles: BTreeMap::new(),
        recording: None,
        started_ms: day * DAY_S * 1000,
    }
}

pub(super) fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = directory.read_dir().unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

impl Disk {
    pub(super) async fn new() -> Disk {
        Disk::at(None).await
    }

    pub(super) async fn at(provider: Option<Profile>) -> Disk {
        let disk = Disk(tempfile::tempdir().unwrap(), provider);
        Repository::init(disk.destination(), &disk.path("key")).await.unwrap();
        disk
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn address(&self) -> Address {
        match self.1 {
            Some(_) => Address::parse("provider/photos/backup").unwrap(),
            None => Address::Directory(self.path("backup")),
        }
    }

    fn destination(&self) -> Destination {
        Destination::new(&Env::real(), &self.address(), self.1.as_ref(), options()).unwrap()
    }

    pub(super) async fn repository(&self) -> Repository {
        let key = Key::read(&self.path("key")).unwrap();
        Repository::open(self.destination(), key).await.unwrap()
    }

    /// Opens the repository. Restores keep their journals in this directory.
    pub(super) async fn open(&self, mut options: Options) -> Backup {
        options.ledger_directory = Some(self.path("state"));
        let key = Key::read(&self.path("key")).unwrap();
        Box::pin(Backup::open(Env::real(), &self.address(), self.1.as_ref(), key, options)).await.unwrap()
    }

    pub(super) async fn try_create(&self, source: &Profile, day: u64) -> (Option<Summary>, Report) {
        let backup = self.open(options()).await;
        (backup.create(&all_buckets(source, day)).await, backup.report())
    }

    pub(super) async fn create(&self, source: &Store, day: u64) -> (Summary, Report) {
        let (summary, report) = self.try_create(&source.profile, day).await;
        assert!(report.complete, "{report:#?}");
        (summary.unwrap(), report)
    }

    /// Starts a backup, and kills or interrupts it at this request for an object.
    pub(super) async fn abandon(&self, source: &Store, day: u64, request: u32, is_kill: bool) -> Option<Summary> {
        let backup = Arc::new(self.open(with(|options| options.concurrency = 2)).await);
        let kill = Arc::new(Notify::new());
        let count = AtomicU32::new(0);
        let victim = Arc::clone(&backup);
        let trigger = Arc::clone(&kill);
        let proxy = source.behind_proxy(move |_, uri| {
            if uri.starts_with("/photos/") && count.fetch_add(1, Ordering::Relaxed) == request {
                if is_kill { trigger.notify_one() } else { victim.interrupt() }
            }
            Fault::None
        });
        let source = all_buckets(&proxy.await, day);
        tokio::select! {
            biased;
            () = kill.notified() => None,
            summary = backup.create(&source) => summary,
        }
    }

    pub(super) async fn restore(&self, day: u64, scope: Scope, target: &Store, options: Options) -> Report {
        self.restore_through(day, scope, &target.profile, options).await
    }

    pub(super) async fn restore_through(&self, day: u64, scope: Scope, target: &Profile, options: Options) -> Report {
        let backup = self.open(options).await;
        let restore = backup.select(&Selector::Time(day * DAY_S), scope, |_| ()).await.unwrap();
        let journal = restore.journal(target);
        if restore.write_store(target, &journal).await {
            journal.close();
        }
        backup.report()
    }

    /// Restores the newest snapshot into a store and into a directory, and compares both with an unversioned source. Returns the
    /// bytes that each restore has received, which include the small responses of the store.
    pub(super) async fn measure_restores(&self, source: &Store) -> [u64; 2] {
        let target = Store::start("target").await;
        let mut downloaded = [0; 2];
        for (index, bytes) in downloaded.iter_mut().enumerate() {
            let backup = self.open(options()).await;
            let restore = backup.select(&Selector::Newest, Scope::default(), |_| ()).await.unwrap();
            if index == 0 {
                restore.write_store(&target.profile, &restore.journal(&target.profile)).await;
            } else {
                std::fs::create_dir(self.path("files")).unwrap();
                restore.write_directory(&self.path("files")).await;
            }
            assert!(backup.report().complete, "{:#?}", backup.report());
            *bytes = backup.progress().bytes;
        }
        assert_eq!(target.contents().await, source.contents().await);
        for (key, _) in source.objects().await {
            let file = std::fs::read_to_string(self.path("files/photos").join(&key)).unwrap();
            assert!(file == source.text(&key, &[]).await, "{key}");
        }
        downloaded
    }

    pub(super) async fn restore_all(&self, day: u64) -> (Store, Report) {
        let target = Store::start("target").await;
        let report = self.restore(day, Scope::default(), &target, options()).await;
        (target, report)
    }
}
