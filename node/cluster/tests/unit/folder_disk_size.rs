//! Tests of `folder::disk_size`.

use trellis_cluster::folder::disk_size::{excess, total_bytes};

#[test]
fn a_disk_counts_once_and_what_is_far_above_it_is_told() {
    let home = tempfile::tempdir().unwrap();
    let one = total_bytes([home.path()]).unwrap();
    assert_eq!(total_bytes([home.path(), home.path()]), Some(one));
    assert_eq!(total_bytes([home.path().join("none").as_path()]), None);
    let told = excess("the node", 2_000_000_000_000, 630_000_000).unwrap();
    assert!(told.contains("2TB") && told.contains("630MB"), "{told}");
    assert_eq!(
        excess("the node", 2_000_000_000_000, 1_967_000_000_000),
        None,
        "as disks are sold"
    );
}
