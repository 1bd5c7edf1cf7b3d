//! Tests of `replica::shards::sizes`.

use trellis_cluster::replica::shards::sizes::Profile;
use trellis_spec::stamp::Stamp;

/// A profile of the keys `000` to `099`, each with one row that was written at `time(number)`.
fn hundred_keys(time: fn(u64) -> u64) -> Profile {
    let mut profile = Profile::new(0);
    for number in 0..100 {
        profile.add(format!("{number:03}").into(), 10, Stamp::new(time(number), 0));
    }
    profile
}

#[test]
fn cut_has_the_requested_share_above_it() {
    let cut = hundred_keys(|number| 100 - number).cut(300).unwrap();
    assert_eq!((&cut.key[..], cut.upper_permille, cut.tail), (&b"07"[..], 300, None));
}

#[test]
fn a_shard_with_ascending_keys_offers_a_cut_at_its_last_key() {
    assert_eq!(hundred_keys(|number| number).cut(500).unwrap().tail, Some(b"099".to_vec()));
}

#[test]
fn the_rows_of_one_key_are_never_separated() {
    let mut profile = Profile::new(0);
    (0..10).for_each(|_| profile.add(b"key".to_vec(), 10, Stamp::ZERO));
    assert_eq!(profile.cut(500), None);
}
