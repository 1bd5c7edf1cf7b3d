//! Tests of `health::condition`.

use trellis_cluster::health::condition::Condition;
use trellis_cluster::inventory::disks::{DiskContents, DiskState};
use trellis_spec::layout::Partition;

#[test]
fn unknown_fields_and_values_of_later_versions_are_tolerated() {
    let later = r#"{"uncompared": [3], "mood": "good", "disks": [{"folder": "/data", "holds": "tapes", "size_bytes": 5,
        "free_bytes": null, "state": "on-fire", "why": null, "smell": "bad"}]}"#;
    let condition: Condition = serde_json::from_str(later).unwrap();
    let [disk] = &condition.disks[..] else { panic!("{condition:?}") };
    assert_eq!((disk.holds, disk.state), (DiskContents::Other, DiskState::Other));
    assert_eq!(condition.uncompared, [Partition(3)]);
}
