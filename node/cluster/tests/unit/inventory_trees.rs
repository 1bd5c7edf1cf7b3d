//! Tests of `inventory::trees`.

use trellis_cluster::inventory::trees::{REMEMBERED_TREES, ToldTrees};
use trellis_spec::digest::leaves::Tree;
use trellis_spec::layout::Partition;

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
