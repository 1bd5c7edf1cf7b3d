//! Tests of `folder::disk_size`.

use trellis_cluster::folder::disk_size::{excess, total_bytes};

#[test]
fn disk_is_counted_once_and_excessive_capacity_gives_a_warning() {
    let home = tempfile::tempdir().unwrap();
    let one = total_bytes([home.path()]).unwrap();
    assert_eq!(total_bytes([home.path(), home.path()]), Some(one));
    assert_eq!(total_bytes([home.path().join("none").as_path()]), None);
    let warning = excess("the node", 2_000_000_000_000, 630_000_000).unwrap();
    assert!(warning.contains("2TB") && warning.contains("630MB"), "{warning}");
    assert_eq!(
        excess("the node", 2_000_000_000_000, 1_967_000_000_000),
        None,
        "a nominal disk size is accepted"
    );
}
