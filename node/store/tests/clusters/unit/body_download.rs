//! Tests of `body::download`.

use trellis_store::data::body::download::{overlapping, should_yield};

#[test]
fn download_yields_after_each_chunk_even_with_small_blocks() {
    let yields = |block_bytes: usize| {
        let mut emitted = 0;
        [(); 6].map(|()| should_yield(&mut emitted, block_bytes, 100))
    };
    assert_eq!(yields(200), [false, true, true, true, true, true]);
    assert_eq!(yields(50), [false, false, true, false, true, false]);
}

#[test]
fn only_items_that_overlap_the_range_are_returned() {
    let overlapping =
        |range| overlapping([(10, 'a'), (0, 'b'), (5, 'c'), (7, 'd')].into_iter(), range).collect::<Vec<_>>();
    assert_eq!(overlapping(0..22), vec![('a', 0..10), ('c', 0..5), ('d', 0..7)]);
    assert_eq!(overlapping(9..11), vec![('a', 9..10), ('c', 0..1)]);
    assert_eq!(overlapping(15..16), vec![('d', 0..1)]);
    assert_eq!(overlapping(22..30), vec![]);
}
