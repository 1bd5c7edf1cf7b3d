//! Tests of `folder::disk_size`.

use trellis_cluster::folder::disk_size::{excess, total_bytes};

#[test]
fn disk_is_counted_once_and_excessive_capacity_gives_a_warning() {
    let temp_dir = tempfile::tempdir().unwrap();
    let disk_bytes = total_bytes([temp_dir.path()]).unwrap();
    assert_eq!(total_bytes([temp_dir.path(), temp_dir.path()]), Some(disk_bytes));
    assert_eq!(total_bytes([temp_dir.path().join("none").as_path()]), None);
    let warning = excess("the node", 2_000_000_000_000, 630_000_000).unwrap();
    assert!(warning.contains("2TB") && warning.contains("630MB"), "{warning}");
    assert_eq!(excess("the node", 2_000_000_000_000, 1_967_000_000_000), None, "a nominal disk size is accepted");
}
