//! Tests of `body::blocks_out`.

use trellis_store::body::blocks_out::{cut, ends_turn};

#[test]
fn a_turn_ends_after_a_piece_however_small_the_blocks_are() {
    let ends = |block_bytes: usize| {
        let mut given = 0;
        [(); 6].map(|()| ends_turn(&mut given, block_bytes, 100))
    };
    assert_eq!(ends(200), [false, true, true, true, true, true]);
    assert_eq!(ends(50), [false, false, true, false, true, false]);
}

#[test]
fn only_what_lies_in_the_range_is_read() {
    let cut = |range| cut([(10, 'a'), (0, 'b'), (5, 'c'), (7, 'd')].into_iter(), range).collect::<Vec<_>>();
    assert_eq!(cut(0..22), vec![('a', 0..10), ('c', 0..5), ('d', 0..7)]);
    assert_eq!(cut(9..11), vec![('a', 9..10), ('c', 0..1)]);
    assert_eq!(cut(15..16), vec![('d', 0..1)]);
    assert_eq!(cut(22..30), vec![]);
}
