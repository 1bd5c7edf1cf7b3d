//! Whether what is stored would fit.

use super::*;
use crate::layout::words::explain_room;

const GIB: u64 = 1 << 30;

/// Of four nodes, which hold 48 of 64 pairs of partitions each, one leaves, and the others hold everything.
fn shrinking() -> Draft {
    let mut scene = Scene::new();
    scene.assign(&prefix(4), Some("zone-4"), Some(STORAGE)).unwrap();
    scene.apply();
    scene.settle();
    scene.remove(4).unwrap();
    scene.draft().unwrap()
}

/// There are so many bytes in these.
fn stock(counted: impl Iterator<Item = (Partition, u64)>) -> Stock {
    let count = |(partition, bytes)| {
        let amount = Amount {
            bytes,
            ..Amount::default()
        };
        let count = Count {
            amount,
            ..Count::default()
        };
        (partition, count)
    };
    Stock::of(counted.map(count).collect(), 0)
}

/// Why an operator may not apply it.
fn roomy(draft: &Draft, stock: &Stock) -> Result<(), String> {
    draft.fits(stock).map_err(|no_room| explain_room(&no_room))
}

#[test]
fn one_partition_may_be_much_larger_than_others_where_nodes_have_room() {
    let draft = shrinking();
    let large = 10 * draft.next.proof.partition_bytes;
    let size = |partition: Partition| (partition, if partition == Partition(7) { large } else { 0 });
    let stock = stock(draft.next.partitions().map(size));
    let preview = draft.preview(&stock);
    assert!(preview.usable_bytes_after < preview.usable_bytes_before);
    assert_eq!((preview.room.too_small.len(), preview.room.uncounted), (0, 0));
    assert_eq!(roomy(&draft, &stock), Ok(()));
}

#[test]
fn what_nobody_has_counted_is_taken_for_as_large_as_the_rest() {
    let draft = shrinking();
    let (rows, blocks) = (draft.next.row_partitions(), draft.next.block_partitions());
    let counted = rows.take(8).chain(blocks.take(8));
    let stock = stock(counted.map(|partition| (partition, 10 * GIB)));
    let preview = draft.preview(&stock);
    // 48 pairs of 20 GiB fit into 1 TiB, and 64 do not.
    let lacking: Vec<u64> = preview.room.too_small.iter().map(|node| node.lacking_bytes).collect();
    assert_eq!((lacking, preview.room.lacking_bytes_now), (vec![256 * GIB; 3], 0));
    let refused = roomy(&draft, &stock).unwrap_err();
    for words in [
        "768 GiB",
        "0303030303030303",
        "because 56 partitions",
        "Nothing was changed",
    ] {
        assert!(refused.contains(words), "no {words:?} in: {refused}");
    }
}

#[test]
fn less_room_waits_until_some_rows_and_some_blocks_were_counted() {
    let draft = shrinking();
    let rows = stock(draft.next.row_partitions().map(|partition| (partition, 1)));
    for counted in [Stock::default(), rows] {
        let refused = roomy(&draft, &counted).unwrap_err();
        assert!(refused.contains("has not been counted yet"), "{refused}");
    }
}

#[test]
fn nodes_that_are_too_small_already_may_be_relieved() {
    let mut scene = Scene::new();
    scene.assign(&prefix(4), Some("zone-4"), Some(STORAGE)).unwrap();
    let draft = scene.draft().unwrap();
    assert_eq!(roomy(&draft, &Stock::default()), Ok(()), "there will be more room");
    let stock = stock(draft.next.partitions().map(|partition| (partition, 12 * GIB)));
    let preview = draft.preview(&stock);
    let lacking: Vec<u64> = preview.room.too_small.iter().map(|node| node.lacking_bytes).collect();
    assert_eq!(
        (lacking, preview.room.lacking_bytes_now),
        (vec![128 * GIB; 4], 3 * 512 * GIB)
    );
    assert_eq!(roomy(&draft, &stock), Ok(()));
}
