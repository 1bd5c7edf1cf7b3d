//! Tests of `health::format`.

use trellis_cluster::Condition;
use trellis_cluster::health::condition::Told;
use trellis_cluster::health::format::{folder_format, reads_format, unready};
use trellis_link::PeerId;

fn condition(reads: u32, folder: u32) -> Told {
    Told::Condition(Condition {
        reads_format: Some(reads),
        folder_format: Some(folder),
        ..Condition::default()
    })
}

#[test]
fn new_rows_wait_for_every_member_until_one_has_them() {
    let waits_for = |others: &[Told]| {
        let told = others.iter().cloned().chain([condition(4, 3)]);
        let told: Vec<(PeerId, Told)> = (1..).map(|node| PeerId([node; 32])).zip(told).collect();
        let unready = unready(&told, 4).into_iter();
        unready.map(|unready| unready.is_older).collect::<Vec<_>>()
    };
    assert!(waits_for(&[condition(4, 3)]).is_empty());
    assert_eq!(waits_for(&[Told::Unknown, condition(3, 3)]), [true, true]);
    assert_eq!(
        waits_for(&[Told::Condition(Condition::default())]),
        [true],
        "it does not say what it reads"
    );
    assert_eq!(waits_for(&[Told::Nothing]), [false]);
    // All could read them when the first was written.
    assert!(waits_for(&[Told::Nothing, condition(4, 4)]).is_empty());
}
