//! Tests of the trust in a node's clock, and of the dates that follow from it.

use alloc::vec;

use super::{Calendar, Dates, GRACE_US, JUMP_MAX_US, Now, Reading, Record, Trust};
use crate::flaw::Sound;

const SECOND: u64 = 1_000_000;
const YEAR: u64 = 365 * JUMP_MAX_US;
const TODAY: u64 = 50 * YEAR;

/// The clocks of a node that has run for `monotonic_us`, and whose wall clock showed `started_us` at its start.
fn now(started_us: u64, monotonic_us: u64) -> Now {
    Now { wall_us: started_us + monotonic_us, monotonic_us }
}

/// A node whose clock shows `own_us`, after its peers have replied with these clocks.
fn cluster_node(own_us: u64, peers: &[Option<u64>]) -> Calendar<usize> {
    let mut calendar = Calendar::new(10 * SECOND, vec![(0..peers.len()).collect()], now(own_us, 0));
    for (peer, wall_us) in peers.iter().enumerate() {
        let reading = wall_us.map(|wall_us| Reading { wall_us, sent_us: 0 });
        calendar.on_reading::<Sound>(peer, reading, now(own_us, 0));
    }
    calendar
}

fn single_node(record: Record) -> Calendar<usize> {
    let mut calendar = Calendar::new(10 * SECOND, vec![vec![]], now(TODAY, 0));
    calendar.restore(record, now(TODAY, 0));
    calendar
}

#[test]
fn trust_depends_on_the_peers_that_replied() {
    let correct = Some(TODAY);
    let ahead = Some(TODAY + YEAR);
    let behind = Some(TODAY - YEAR);
    let trust = |peers: &[Option<u64>]| cluster_node(TODAY, peers).dates::<Sound>(now(TODAY, 0)).trust;
    assert_eq!(trust(&[None, None]), Trust::Unknown);
    assert_eq!(trust(&[correct, ahead]), Trust::Confirmed);
    assert_eq!(trust(&[ahead, None]), Trust::Disputed);
    assert_eq!(trust(&[ahead, behind]), Trust::Disputed);
    assert_eq!(trust(&[ahead]), Trust::Outvoted(YEAR.cast_signed()));
    assert_eq!(trust(&[behind, behind]), Trust::Outvoted(-YEAR.cast_signed()));
    assert_eq!(trust(&[correct, None, None, None]), Trust::Unknown);
    assert_eq!(trust(&[correct, correct, None, None, None, None]), Trust::Retained);
}

#[test]
fn slow_reply_is_not_mistaken_for_skew() {
    let mut calendar = cluster_node(TODAY, &[None]);
    let wall_us = TODAY;
    let sent_us = 0;
    let later = now(TODAY, 60 * SECOND);
    calendar.on_reading::<Sound>(0, Some(Reading { wall_us, sent_us }), later);
    let dates = calendar.dates::<Sound>(later);
    assert_eq!((dates.trust, dates.due_us), (Trust::Confirmed, TODAY));
}

#[test]
fn due_date_stops_without_a_majority_while_writes_continue() {
    let mut calendar = cluster_node(TODAY, &[Some(TODAY), None]);
    assert_eq!(calendar.dates::<Sound>(now(TODAY, SECOND)), Dates::exact(TODAY + SECOND));
    calendar.on_reading::<Sound>(0, None, now(TODAY, SECOND));
    let dates = calendar.dates::<Sound>(now(TODAY, YEAR));
    assert_eq!((dates.trust, dates.due_us), (Trust::Retained, TODAY + SECOND));
    assert_eq!(dates.stamp_us, TODAY + YEAR);
}

#[test]
fn due_date_needs_a_majority_of_every_active_layout() {
    let ahead = now(TODAY + YEAR, 0);
    let mut calendar = cluster_node(ahead.wall_us, &[Some(ahead.wall_us), Some(TODAY), Some(TODAY)]);
    calendar.set_voters::<Sound>(vec![vec![0], vec![0, 1, 2]], ahead);
    assert_eq!(calendar.dates::<Sound>(ahead).due_us, TODAY);
}

#[test]
fn single_node_accepts_a_forward_jump_after_the_grace_period_across_restarts() {
    let mut calendar = single_node(Record::at(TODAY - YEAR));
    assert_eq!(calendar.dates::<Sound>(now(TODAY, 0)).due_us, TODAY - YEAR);
    assert!(!calendar.dates::<Sound>(now(TODAY, GRACE_US / 2)).trust.allows_expiry());

    let mut calendar = single_node(calendar.record().unwrap());
    let restart = TODAY + GRACE_US;
    let before = calendar.dates::<Sound>(now(restart, GRACE_US / 2 - 1));
    assert!(before.trust.allows_writes() && !before.trust.allows_expiry());
    let end = now(restart, GRACE_US / 2);
    assert_eq!(calendar.dates::<Sound>(end), Dates::exact(end.wall_us));
}

#[test]
fn much_larger_jump_restarts_the_grace_period() {
    let mut calendar = single_node(Record::at(TODAY - 2 * JUMP_MAX_US));
    calendar.dates::<Sound>(now(TODAY, 0));
    calendar.dates::<Sound>(now(TODAY + YEAR, GRACE_US - 1));
    assert!(!calendar.dates::<Sound>(now(TODAY + YEAR, GRACE_US)).trust.allows_expiry());
}

#[test]
fn single_node_accepts_a_backward_jump_only_when_confirmed() {
    let mut calendar = single_node(Record::at(TODAY + YEAR));
    let later = now(TODAY, 2 * GRACE_US);
    let dates = calendar.dates::<Sound>(later);
    assert_eq!((dates.due_us, dates.creation_us), (later.wall_us, later.wall_us + YEAR));
    calendar.confirm(later);
    assert_eq!(calendar.dates::<Sound>(later), Dates::exact(later.wall_us));
}

#[test]
fn single_node_writes_with_a_clock_that_is_behind_only_if_it_accepted_the_clock_since_its_start() {
    let mut calendar = single_node(Record::at(TODAY));
    let mut trust_at = |wall_us| calendar.dates::<Sound>(now(wall_us, 0)).trust;
    let started_behind = Trust::StartedBehind { expected_us: TODAY };
    assert!(!started_behind.allows_writes() && !started_behind.allows_expiry());
    assert_eq!(trust_at(TODAY - YEAR), started_behind);
    assert!(trust_at(TODAY + YEAR).allows_writes());
    assert_eq!(trust_at(TODAY - YEAR), started_behind);
    assert_eq!(trust_at(TODAY), Trust::Confirmed);
    assert!(trust_at(TODAY - YEAR).allows_writes());
}

#[test]
fn single_node_accepts_a_night_without_power() {
    let mut calendar = single_node(Record::at(TODAY - JUMP_MAX_US));
    assert_eq!(calendar.dates::<Sound>(now(TODAY, 0)), Dates::exact(TODAY));
}

#[test]
fn reading_counts_only_if_it_was_requested_no_earlier_than_the_last_jump() {
    let after_jump = now(TODAY + YEAR, SECOND);
    for (sent_us, is_confirmed) in [(SECOND - 1, false), (SECOND, true)] {
        let mut calendar = cluster_node(TODAY, &[None]);
        let wall_us = after_jump.wall_us;
        calendar.on_reading::<Sound>(0, Some(Reading { wall_us, sent_us }), after_jump);
        assert_eq!(calendar.jumped_us(), Some(SECOND));
        let trust = calendar.dates::<Sound>(after_jump).trust;
        assert_eq!(trust == Trust::Confirmed, is_confirmed, "{trust:?}");
    }
}
