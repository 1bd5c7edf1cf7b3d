//! Tests of the [`Ledger`], in which a replica records the rows that it may serve without a quorum. A *comparison* is
//! one run of anti-entropy.

use super::*;
use crate::digest::comparison::DigestScope;
use crate::digest::leaves::{Leaf, LeafSet};
use crate::flaw::Sound;
use crate::register::{Accepted, Content};
use crate::row::BucketId;
use crate::shard::{Fence, KeySpan};

const SHARD: BucketId = BucketId([7; 16]);

fn row(name: &str) -> RowKey {
    [&b"o"[..], &SHARD.0, name.as_bytes()].concat()
}

fn ballot(time: u64) -> Stamp {
    Stamp::new(time, 1)
}

fn value(time: u64) -> Accepted<()> {
    Accepted::anonymous(ballot(time), Content::Value(()))
}

fn compare(ledger: &mut Ledger, now_ms: u64) {
    ledger.start_comparison(now_ms, Fences::new());
    ledger.finish_comparison::<Sound>(now_ms, now_ms + 5, LeafSet::default(), &Fences::new());
}

#[test]
fn a_comparison_confirms_the_rows_that_were_equal_and_have_not_changed() {
    let mut ledger = Ledger::default();
    let mut differing = LeafSet::default();
    assert!(!ledger.is_confirmed::<_, Sound>(&row("a"), &value(1)));

    ledger.start_comparison(100, Fences::new());
    ledger.record_change(&row("b"), ballot(5));
    differing.insert(Leaf::of(&row("c")));
    ledger.finish_comparison::<Sound>(100, 150, differing, &Fences::new());
    ledger.record_change(&row("d"), ballot(6));

    let is_confirmed = |name, time| ledger.is_confirmed::<_, Sound>(&row(name), &value(time));
    assert!(is_confirmed("a", 1));
    assert!(!is_confirmed("b", 5) && !is_confirmed("c", 1) && !is_confirmed("d", 6));
    assert_eq!(ledger.staleness_ms::<Sound>(&row("a"), None, 170), Some(70));
}

#[test]
fn a_comparison_confirms_a_tombstone() {
    let mut ledger = Ledger::default();
    let content = Content::Tombstone;
    compare(&mut ledger, 10);
    assert!(ledger.is_confirmed::<_, Sound>(&row("a"), &Accepted { content, ..value(5) }));
}

#[test]
fn only_digests_with_all_tombstones_renew_a_ledger() {
    let recent = DigestScope::Values { tombstones_since_us: 1 };
    let renews = [DigestScope::ALL_ROWS, DigestScope::Everything, recent].map(Ledger::is_renewed_by::<Sound>);
    assert_eq!(renews, [true, true, false]);
}

#[test]
fn a_purged_row_is_not_confirmed_as_absent_until_the_next_comparison() {
    let mut ledger = Ledger::default();
    compare(&mut ledger, 10);
    assert!(ledger.is_absence_confirmed(&row("a")));
    ledger.record_purge(&row("a"));
    assert!(!ledger.is_absence_confirmed(&row("a")));
    compare(&mut ledger, 20);
    assert!(ledger.is_absence_confirmed(&row("a")));
}

#[test]
fn a_confirmation_applies_to_one_ballot_of_one_row() {
    let mut ledger = Ledger::default();
    ledger.confirm(row("a"), ballot(5));
    assert!(ledger.is_confirmed::<_, Sound>(&row("a"), &value(5)));
    assert!(!ledger.is_confirmed::<_, Sound>(&row("a"), &value(6)));
    assert!(!ledger.is_confirmed::<_, Sound>(&row("b"), &value(5)));
    assert_eq!(ledger.staleness_ms::<Sound>(&row("a"), None, 0), None);
}

#[test]
fn the_oldest_confirmations_are_discarded() {
    let mut ledger = Ledger::default();
    (0..20_000).for_each(|time| ledger.confirm(row("a"), ballot(time)));
    assert!(!ledger.is_confirmed::<_, Sound>(&row("a"), &value(0)));
    assert!(ledger.is_confirmed::<_, Sound>(&row("a"), &value(12_000)));
}

#[test]
fn a_superseded_comparison_has_no_effect() {
    let mut ledger = Ledger::default();
    compare(&mut ledger, 10);
    ledger.start_comparison(20, Fences::new());
    ledger.start_comparison(30, Fences::new());
    ledger.finish_comparison::<Sound>(20, 40, LeafSet::default(), &Fences::new());
    assert_eq!(ledger.staleness_ms::<Sound>(&row("a"), None, 50), Some(40));
}

#[test]
fn a_comparison_covers_only_the_stable_keys_of_an_unchanged_fence() {
    let fence = |version| Fence {
        bucket: SHARD,
        shard: SHARD,
        version,
        stable: KeySpan { from: RowKey::new(), to: Some(b"m".to_vec()) },
        end: None,
    };
    let staleness = |newest, name, version| {
        let mut ledger = Ledger::default();
        ledger.start_comparison(0, Fences::from([(SHARD, 2)]));
        ledger.finish_comparison::<Sound>(0, 1, LeafSet::default(), &Fences::from([(SHARD, newest)]));
        ledger.staleness_ms::<Sound>(&row(name), Some(&fence(version)), 9)
    };
    assert_eq!(staleness(2, "a", 2), Some(9));
    assert_eq!(staleness(2, "z", 2), None);
    assert_eq!(staleness(2, "a", 3), None);
    assert_eq!(staleness(3, "a", 2), None);
}

#[test]
fn excerpt_keeps_the_confirmations_of_its_rows_from_both_generations() {
    let mut ledger = Ledger::default();
    ledger.confirm(row("old"), ballot(1));
    compare(&mut ledger, 10);
    for name in ["old", "new", "other"] {
        ledger.record_change(&row(name), ballot(1));
    }
    ledger.confirm(row("new"), ballot(1));
    let names = ["old", "new", "other"];
    let excerpt = ledger.excerpt(&names.map(|name| (row(name), ballot(1))));
    let is_confirmed = |name| excerpt.is_confirmed::<_, Sound>(&row(name), &value(1));
    assert_eq!(names.map(is_confirmed), [true, true, false]);
}
