//! Tests of `inventory::trees`.

use trellis_cluster::inventory::trees::{CACHED_TREES, SentTrees};
use trellis_spec::digest::leaves::Tree;
use trellis_spec::layout::Partition;

#[test]
fn most_recent_trees_are_cached_with_their_partition() {
    let tree = |value: usize| {
        let mut tree = Tree::default();
        tree.add(b"key", &[&value.to_le_bytes()]);
        tree
    };
    let trees = SentTrees::default();
    let partition = Partition(1);
    let first = trees.insert(partition, tree(0));
    assert_eq!(trees.get(partition, first), Some(tree(0)));
    assert_eq!(trees.get(Partition(2), first), None);
    for number in 1..CACHED_TREES {
        trees.insert(partition, tree(number));
    }
    // Adding a tree again does not create a second entry, but makes it the newest.
    trees.insert(partition, tree(0));
    let second = trees.get(partition, tree(1).root());
    assert_eq!(second, Some(tree(1)));
    trees.insert(partition, tree(CACHED_TREES));
    assert_eq!(trees.get(partition, tree(1).root()), None);
    assert_eq!(trees.get(partition, first), Some(tree(0)));
}
