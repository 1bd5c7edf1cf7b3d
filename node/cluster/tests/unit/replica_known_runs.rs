//! Tests of `replica::rows::known_runs`.

use proptest::collection::btree_map;
use proptest::prelude::{prop_assert, prop_assert_eq, proptest};
use trellis_cluster::replica::rows::known_runs::{digests, omit, restore};
use trellis_spec::register::Cell;
use trellis_spec::row::{Row, RowKey};
use trellis_spec::stamp::Stamp;

/// A page with a promise of this time for each key, or no row if it is zero.
fn page(time_of: impl Fn(u8) -> u64) -> Vec<(RowKey, Cell<Row>)> {
    let row = |key: u8| {
        let promised = Stamp::new(time_of(key), 1);
        let accepted = None;
        (vec![key], Cell { promised, accepted })
    };
    (0..160).filter(|key| time_of(*key) > 0).map(row).collect()
}

proptest! {
    #[test]
    fn page_is_restored_exactly_from_the_runs_that_differ(changes in btree_map(0..160_u8, 0..3_u64, 0..6)) {
        let own = page(|key| u64::from(key % 2));
        let source = page(|key| changes.get(&key).copied().unwrap_or(u64::from(key % 2)));
        let mut sent = source.clone();
        let omitted = omit(&mut sent, &digests(&own));
        prop_assert!(sent.len() <= 9 * changes.len());
        prop_assert_eq!(restore(&mut sent, &omitted, &own), Some(()));
        prop_assert_eq!(sent, source);
    }
}

#[test]
fn unknown_run_is_rejected() {
    assert_eq!(restore(&mut Vec::new(), &[usize::MAX], &page(|_| 1)), None);
}
