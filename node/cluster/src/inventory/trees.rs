//! Trees of digests whose roots were told to peers, which may ask for the leaves next.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use trellis_spec::digest::leaves::{Digest, Tree};
use trellis_spec::layout::Partition;

/// Trees that are remembered, of 10 KiB each at most: one for each partition, as a rule. A large one may take a minute to read
/// at one replica, while another goes on through hundreds that are small. What is forgotten too soon is compared again some
/// seconds later.
pub const REMEMBERED_TREES: usize = 1_024;

/// Trees whose roots were told lately, the last one at the end.
#[derive(Debug, Default)]
pub struct ToldTrees(Mutex<VecDeque<(Partition, Digest, Tree)>>);

impl ToldTrees {
    /// Remembers a tree; what is told of it is the root.
    pub fn tell(&self, partition: Partition, tree: Tree) -> Digest {
        let (root, mut trees) = (tree.root(), self.trees());
        trees.retain(|(of, told, _)| (*of, *told) != (partition, root));
        trees.push_back((partition, root, tree));
        if trees.len() > REMEMBERED_TREES {
            trees.pop_front();
        }
        root
    }

    /// The tree of this root, if it is remembered.
    pub fn recall(&self, partition: Partition, root: Digest) -> Option<Tree> {
        let trees = self.trees();
        let mut found = trees.iter().filter(|(of, told, _)| (*of, *told) == (partition, root));
        found.next().map(|(_, _, tree)| tree.clone())
    }

    fn trees(&self) -> MutexGuard<'_, VecDeque<(Partition, Digest, Tree)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
