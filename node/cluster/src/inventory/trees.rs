//! A cache of the digest trees whose roots were sent to peers, which may request the leaves next.

use std::collections::VecDeque;

use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::digest::leaves::{Digest, Tree};
use trellis_spec::layout::Partition;

/// The capacity of the cache. A tree uses at most 10 KiB, and there is usually one per partition. One replica may need
/// a minute to read a large partition while another processes hundreds of small ones. If a tree is evicted too early,
/// the comparison is retried a few seconds later.
pub const CACHED_TREES: usize = 1_024;

/// The most recently sent trees, oldest first.
#[derive(Debug, Default)]
pub struct SentTrees(Mutex<VecDeque<(Partition, Digest, Tree)>>);

impl SentTrees {
    /// Caches a tree and returns its root.
    pub fn insert(&self, partition: Partition, tree: Tree) -> Digest {
        let root = tree.root();
        let mut trees = self.trees();
        trees.retain(|(cached_partition, cached_root, _)| (*cached_partition, *cached_root) != (partition, root));
        trees.push_back((partition, root, tree));
        if trees.len() > CACHED_TREES {
            trees.pop_front();
        }
        root
    }

    /// The tree with this root, if it is still cached.
    pub fn get(&self, partition: Partition, root: Digest) -> Option<Tree> {
        let trees = self.trees();
        let mut found = trees
            .iter()
            .filter(|(cached_partition, cached_root, _)| (*cached_partition, *cached_root) == (partition, root));
        found.next().map(|(_, _, tree)| tree.clone())
    }

    fn trees(&self) -> MutexGuard<'_, VecDeque<(Partition, Digest, Tree)>> {
        self.0.lock()
    }
}
