//! Tests of `first_layout`.

use bytes::Bytes;
use trellis_cluster::first_layout::{FirstLayoutState, first_layout_state};
use trellis_cluster::folder::{NodeDirectory, NodeDirectoryError};
use trellis_env::Env;
use trellis_storage::{Change, DiskRows, Rows, RowsConfig};

/// A node that has an initial layout, one row with this key, and this content in its peers file.
fn initialised_node(key: &'static [u8], peers: &str) -> (tempfile::TempDir, NodeDirectory) {
    let temp_dir = tempfile::tempdir().unwrap();
    let env = Env::real();
    let data_dir = NodeDirectory::open_or_create(temp_dir.path(), &env).unwrap();
    data_dir.record_first_layout(&[1; 32]).unwrap();
    let (rows, _) = DiskRows::open(&data_dir.directory, RowsConfig::default(), env.random.clone()).unwrap();
    rows.apply(vec![(Bytes::from_static(key), Change::Put("value".into()))]).unwrap();
    rows.close().unwrap();
    std::fs::write(data_dir.peers(), peers).unwrap();
    (temp_dir, data_dir)
}

#[tokio::test]
async fn first_layout_can_be_corrected_until_data_or_peers_depend_on_it() {
    let env = Env::real();
    let (temp_dir, data_dir) = initialised_node(b"lc\0\0\0\0\0\0\0\x01", "");
    assert_eq!(first_layout_state(temp_dir.path(), &[1; 32]).unwrap(), FirstLayoutState::Same);
    assert_eq!(first_layout_state(temp_dir.path(), &[2; 32]).unwrap(), FirstLayoutState::Corrected);
    assert!(matches!(data_dir.record_first_layout(&[2; 32]), Err(NodeDirectoryError::OtherLayout { .. })));
    data_dir.correct_first_layout(&[2; 32], &env, RowsConfig::default()).unwrap();
    assert_eq!(first_layout_state(temp_dir.path(), &[2; 32]).unwrap(), FirstLayoutState::Same);
    let (rows, opened) = DiskRows::open(&data_dir.directory, RowsConfig::default(), env.random.clone()).unwrap();
    assert_eq!(rows.scan(b"l", b"m", 9).unwrap().value, [], "the old layout is removed");
    assert!(opened.commit_counter > 1, "the commit counter is not reset");

    for (key, peers, case) in [
        (&b"h key"[..], "", "a row"),
        (b"lc\0\0\0\0\0\0\0\x02", "", "a second layout"),
        (b"le\0\0\0\0\0\0\0\x02", "", "a vote for a second layout"),
        (b"s", "somebody", "a peer"),
    ] {
        let (temp_dir, _data_dir) = initialised_node(key, peers);
        let result = first_layout_state(temp_dir.path(), &[2; 32]);
        assert!(matches!(result, Err(NodeDirectoryError::OtherLayout { .. })), "{case}");
    }
}
