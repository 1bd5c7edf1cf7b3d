//! The conformance tests for block stores.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;
use tempfile::TempDir;

use trellis_env::size::Capacity;

use super::{block_on, env};
use crate::{
    BLOCK_MAX_BYTES, Block, BlockDirectoryConfig, BlockFiles, BlockName, BlockSetup, Blocks, BlocksError, Compression,
    DataDirectory, MemoryBlockDisk, MemoryBlocks, Urgency,
};

/// A block store that can be corrupted and crashed.
trait StoreUnderTest {
    fn blocks(&self) -> &dyn Blocks;
    fn corrupt(&self, name: BlockName);
    fn crash(&mut self);
}

struct InMemory(MemoryBlockDisk, MemoryBlocks);

impl InMemory {
    fn new() -> Self {
        let disk = MemoryBlockDisk::new();
        let blocks = MemoryBlocks::open(&disk, env(), Duration::ZERO);
        Self(disk, blocks)
    }
}

impl StoreUnderTest for InMemory {
    fn blocks(&self) -> &dyn Blocks {
        &self.1
    }

    fn corrupt(&self, name: BlockName) {
        assert!(self.0.corrupt(name));
    }

    fn crash(&mut self) {
        self.1 = MemoryBlocks::open(&self.0, env(), Duration::ZERO);
    }
}

struct OnDisk {
    home: TempDir,
    setup: BlockSetup,
    open: Option<(DataDirectory, BlockFiles)>,
}

impl OnDisk {
    /// A store in the default block directory.
    fn new() -> Self {
        Self::with_dirs(tempfile::tempdir().unwrap(), Vec::new())
    }

    /// A compressed store in three separate directories.
    fn on_three_disks() -> Self {
        let home = tempfile::tempdir().unwrap();
        let dir = |(name, tebibytes): (&str, u64)| {
            let path = home.path().join(name);
            fs::create_dir(&path).unwrap();
            let capacity = Capacity(tebibytes << 40);
            BlockDirectoryConfig { path, capacity }
        };
        let dirs = [("one", 1), ("two", 2), ("three", 3)].map(dir);
        let mut store = Self::with_dirs(home, dirs.into());
        store.setup.config.compression = Compression::Zstd;
        store.crash();
        store
    }

    fn with_dirs(home: TempDir, dirs: Vec<BlockDirectoryConfig>) -> Self {
        let setup = BlockSetup { directories: dirs, ..BlockSetup::default() };
        let mut store = Self { home, setup, open: None };
        store.crash();
        store
    }

    fn path(&self, name: BlockName) -> PathBuf {
        let text = name.to_string();
        let leaf: PathBuf = [&text[..2], &text[2..3]].iter().collect();
        let default_dir = self.home.path().join("blocks");
        let dirs = self.setup.directories.iter().map(|dir| dir.path.clone()).chain([default_dir]);
        let leaves = dirs.map(|dir| dir.join(&leaf));
        let mut files = leaves.flat_map(|leaf| [leaf.join(&text), leaf.join(format!("{text}.zst"))]);
        files.find(|file| file.exists()).unwrap()
    }
}

impl StoreUnderTest for OnDisk {
    fn blocks(&self) -> &dyn Blocks {
        &self.open.as_ref().unwrap().1
    }

    fn corrupt(&self, name: BlockName) {
        let mut data = fs::read(self.path(name)).unwrap();
        match data.first_mut() {
            Some(byte) => *byte ^= 1,
            None => data.push(1),
        }
        fs::write(self.path(name), data).unwrap();
    }

    fn crash(&mut self) {
        self.open = None;
        let dir = DataDirectory::open(self.home.path()).unwrap();
        let blocks = BlockFiles::open(&dir, &self.setup, env().random.as_ref()).unwrap();
        self.open = Some((dir, blocks));
    }
}

fn for_each_store(suite: impl Fn(&mut dyn StoreUnderTest)) {
    suite(&mut InMemory::new());
    suite(&mut OnDisk::new());
    suite(&mut OnDisk::on_three_disks());
}

/// A test block. Every third one is long enough to be compressed.
pub(crate) fn block(number: u64) -> Block {
    let times = if number.is_multiple_of(3) { 1000 } else { 1 + number as usize % 90 };
    Block::from_data(Bytes::from(format!("block {number}").repeat(times)))
}

#[test]
fn block_hash_is_blake2b_256() {
    // `printf abc | b2sum -l 256`
    let name = "bddd813c634239723171ef3fee98579b94964e3bb1cb3e427262c8c068d52319";
    assert_eq!(BlockName::of(b"abc").to_string(), name);
    assert_eq!(BlockName::parse(name), Some(BlockName::of(b"abc")));
    for invalid in [&name[1..], &name.to_uppercase(), &format!("{}+1", &name[2..]), "é"] {
        assert_eq!(BlockName::parse(invalid), None);
    }
}

#[test]
fn puts_and_removals_survive_crash() {
    for_each_store(|store| {
        let first = block(1);
        let second = block(2);
        block_on(async {
            assert_eq!(store.blocks().get(first.name()).await, Ok(None));
            assert_eq!(store.blocks().remove(first.name()).await, Ok(()));
            store.blocks().put(first.clone()).await.unwrap();
            store.blocks().put(first.clone()).await.unwrap();
            store.blocks().put(Block::received(second.name(), second.data().clone())).await.unwrap();
            for urgency in [Urgency::Now, Urgency::WithOthers] {
                let hashed = store.blocks().name(second.data().clone(), urgency).await;
                assert_eq!(hashed.unwrap(), second);
            }
        });
        store.crash();
        block_on(async {
            assert_eq!(store.blocks().get(first.name()).await.unwrap().as_ref(), Some(first.data()));
            assert_eq!(store.blocks().has(second.name()).await, Ok(true));
            store.blocks().remove(second.name()).await.unwrap();
        });
        store.crash();
        block_on(async {
            assert_eq!(store.blocks().has(first.name()).await, Ok(true));
            assert_eq!(store.blocks().get(second.name()).await, Ok(None));
        });
    });
}

#[test]
fn blocks_are_accepted_only_up_to_maximum_size() {
    for_each_store(|store| {
        block_on(async {
            for size in [0, 1, 65_536, BLOCK_MAX_BYTES] {
                let block = Block::from_data(vec![3; size].into());
                store.blocks().put(block.clone()).await.unwrap();
                assert_eq!(store.blocks().get(block.name()).await.unwrap().as_ref(), Some(block.data()));
            }
            let large = Block::from_data(vec![3; BLOCK_MAX_BYTES + 1].into());
            let bytes = BLOCK_MAX_BYTES + 1;
            assert_eq!(store.blocks().put(large).await, Err(BlocksError::TooLarge { bytes }));
        });
    });
}

#[test]
fn block_with_wrong_hash_is_rejected() {
    for_each_store(|store| {
        let name = block(1).name();
        block_on(async {
            let invalid = Block::received(name, Bytes::from_static(b"something else"));
            assert_eq!(store.blocks().put(invalid).await, Err(BlocksError::Mismatch { name }));
            assert_eq!(store.blocks().has(name).await, Ok(false));
        });
    });
}

#[test]
fn corrupt_block_is_quarantined_and_can_be_stored_again() {
    for_each_store(|store| {
        for round in 0..2 {
            for block in [block(1), Block::from_data(Bytes::new())] {
                block_on(store.blocks().put(block.clone())).unwrap();
                store.corrupt(block.name());
                if round == 1 {
                    store.crash();
                }
                block_on(async {
                    let found = store.blocks().get(block.name()).await;
                    assert!(matches!(found, Err(BlocksError::Damaged { name, .. }) if name == block.name()));
                    assert_eq!(store.blocks().get(block.name()).await, Ok(None));
                    store.blocks().put(block.clone()).await.unwrap();
                    assert_eq!(store.blocks().get(block.name()).await.unwrap().as_ref(), Some(block.data()));
                });
            }
        }
    });
}

#[test]
fn storing_corrupt_block_again_repairs_it() {
    for_each_store(|store| {
        for block in [block(1), Block::from_data(Bytes::new())] {
            block_on(store.blocks().put(block.clone())).unwrap();
            store.corrupt(block.name());
            block_on(store.blocks().put(block.clone())).unwrap();
            store.crash();
            let found = block_on(store.blocks().get(block.name()));
            assert_eq!(found.unwrap().as_ref(), Some(block.data()));
        }
    });
}

#[test]
fn listing_returns_sorted_pages() {
    for_each_store(|store| {
        let mut names: Vec<BlockName> = (0..60).map(|number| block(number).name()).collect();
        names.sort();
        block_on(async {
            for number in 0..60 {
                store.blocks().put(block(number)).await.unwrap();
            }
            let mut listed = Vec::new();
            loop {
                let page = store.blocks().list(listed.last().copied(), 7).await.unwrap().found;
                if page.is_empty() {
                    break;
                }
                listed.extend(page);
            }
            assert_eq!(listed, names);
        });
    });
}

#[test]
fn concurrent_puts_are_all_stored() {
    for_each_store(|store| {
        block_on(async {
            let mut puts: Vec<_> = (0..200).map(|number| store.blocks().put(block(number % 150))).collect();
            // Poll all puts together, so that they run concurrently in the pool.
            std::future::poll_fn(|context| {
                puts.retain_mut(|put| match put.as_mut().poll(context) {
                    std::task::Poll::Ready(result) => result.map(|()| false).unwrap(),
                    std::task::Poll::Pending => true,
                });
                if puts.is_empty() { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
            })
            .await;
        });
        store.crash();
        for number in 0..150 {
            let block = block(number);
            assert_eq!(block_on(store.blocks().get(block.name())).unwrap().as_ref(), Some(block.data()));
        }
    });
}

#[test]
fn partial_files_are_removed_or_replaced() {
    let mut store = OnDisk::new();
    let partial = store.home.path().join("blocks/incoming/half");
    fs::write(&partial, b"half").unwrap();
    store.crash();
    assert!(!partial.exists());
    let truncated = block(1);
    block_on(store.blocks().put(truncated.clone())).unwrap();
    fs::write(store.path(truncated.name()), b"cut").unwrap();
    block_on(store.blocks().put(truncated.clone())).unwrap();
    assert_eq!(
        block_on(store.blocks().get(truncated.name())).unwrap().as_ref(),
        Some(truncated.data()),
        "truncated files are replaced"
    );
    let quarantined = fs::read_dir(store.home.path().join("blocks/damaged")).unwrap();
    let quarantined: Vec<_> = quarantined.map(|entry| fs::read(entry.unwrap().path()).unwrap()).collect();
    assert_eq!(quarantined, [b"cut"], "the truncated file is kept for inspection");
}

#[derive(Debug, Clone)]
enum Action {
    Put(u64),
    Get(u64),
    Remove(u64),
    List(u64, usize),
    Crash,
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        4 => (0..10u64).prop_map(Action::Put),
        3 => (0..10u64).prop_map(Action::Get),
        2 => (0..10u64).prop_map(Action::Remove),
        2 => (0..10u64, 0..12usize).prop_map(|(after, limit)| Action::List(after, limit)),
        1 => Just(Action::Crash),
    ]
}

fn check(store: &mut dyn StoreUnderTest, actions: &[Action]) {
    let mut model: BTreeMap<BlockName, Bytes> = BTreeMap::new();
    for action in actions {
        match *action {
            Action::Put(number) => {
                let block = block(number);
                model.insert(block.name(), block.data().clone());
                block_on(store.blocks().put(block)).unwrap();
            }
            Action::Get(number) => {
                let name = block(number).name();
                assert_eq!(block_on(store.blocks().get(name)).unwrap().as_ref(), model.get(&name));
                assert_eq!(block_on(store.blocks().has(name)).unwrap(), model.contains_key(&name));
            }
            Action::Remove(number) => {
                let name = block(number).name();
                model.remove(&name);
                block_on(store.blocks().remove(name)).unwrap();
            }
            Action::List(after, limit) => {
                let after = block(after).name();
                let expected: Vec<_> = model.keys().filter(|name| **name > after).take(limit).copied().collect();
                assert_eq!(block_on(store.blocks().list(Some(after), limit)).unwrap().found, expected);
            }
            Action::Crash => store.crash(),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn memory_store_matches_model(actions in prop::collection::vec(action(), 1..40)) {
        check(&mut InMemory::new(), &actions);
    }

    #[test]
    fn disk_store_matches_model(actions in prop::collection::vec(action(), 1..25)) {
        check(&mut OnDisk::new(), &actions);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 8, ..ProptestConfig::default() })]

    #[test]
    fn multi_disk_store_matches_model(actions in prop::collection::vec(action(), 1..25)) {
        check(&mut OnDisk::on_three_disks(), &actions);
    }
}
