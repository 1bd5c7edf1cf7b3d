//! Trees of digests whose roots were told to peers, which may ask for the leaves next.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use trellis_spec::digest::leaves::{Digest, Tree};
use trellis_spec::layout::Partition;

/// Trees that are remembered, of 10 KiB each at most: one for each partition, as a rule. A large one may take a minute to read
/// at one replica, while another goes on through hundreds that are small. What is forgotten too soon is compared again some
/// seconds later.
const REMEMBERED_TREES: usize = 1_024;

/// Trees whose roots were told lately, the last one at the end.
#[derive(Debug, Default)]
pub(crate) struct ToldTrees(Mutex<VecDeque<(Partition, Digest, Tree)>>);

impl ToldTrees {
    /// Remembers a tree; what is told of it is the root.
    pub(crate) fn tell(&self, partition: Partition, tree: Tree) -> Digest {
        let (root, mut trees) = (tree.root(), self.trees());
        trees.retain(|(of, told, _)| (*of, *told) != (partition, root));
        trees.push_back((partition, root, tree));
        if trees.len() > REMEMBERED_TREES {
            trees.pop_front();
        }
        root
    }

    /// The tree of this root, if it is remembered.
    pub(crate) fn recall(&self, partition: Partition, root: Digest) -> Option<Tree> {
        let trees = self.trees();
        let mut found = trees.iter().filter(|(of, told, _)| (*of, *told) == (partition, root));
        found.next().map(|(_, _, tree)| tree.clone())
    }

    fn trees(&self) -> MutexGuard<'_, VecDeque<(Partition, Digest, Tree)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_trees_are_remembered_each_for_its_partition() {
        let tree = |held: usize| {
            let mut tree = Tree::default();
            tree.add(b"key", &[&held.to_le_bytes()]);
            tree
        };
        let (told, here) = (ToldTrees::default(), Partition(1));
        let first = told.tell(here, tree(0));
        assert_eq!(told.recall(here, first), Some(tree(0)));
        assert_eq!(told.recall(Partition(2), first), None);
        for number in 1..REMEMBERED_TREES {
            told.tell(here, tree(number));
        }
        // The same again is no other one, and the last now.
        told.tell(here, tree(0));
        let second = told.recall(here, tree(1).root());
        assert_eq!(second, Some(tree(1)));
        told.tell(here, tree(REMEMBERED_TREES));
        assert_eq!(told.recall(here, tree(1).root()), None);
        assert_eq!(told.recall(here, first), Some(tree(0)));
    }
}
