//! Tests of `first_layout`.

use bytes::Bytes;
use trellis_cluster::first_layout::{Beginning, beginning};
use trellis_cluster::folder::{FolderError, NodeFolder};
use trellis_env::Env;
use trellis_storage::{Change, Rows};
use trellis_storage::{DiskRows, RowsConfig};

/// A node that began with a layout and wrote this row, and perhaps knows others.
fn begun(key: &'static [u8], peers: &str) -> (tempfile::TempDir, NodeFolder) {
    let (home, env) = (tempfile::tempdir().unwrap(), Env::real());
    let folder = NodeFolder::open_or_create(home.path(), &env).unwrap();
    folder.begin_with(&[1; 32]).unwrap();
    let (rows, _) = DiskRows::open(&folder.folder, RowsConfig::default(), env.random.clone()).unwrap();
    rows.apply(vec![(Bytes::from_static(key), Change::Put("value".into()))])
        .unwrap();
    rows.close().unwrap();
    std::fs::write(folder.peers(), peers).unwrap();
    (home, folder)
}

#[tokio::test]
async fn the_first_layout_may_be_corrected_until_anybody_counts_on_it() {
    let env = Env::real();
    let (home, folder) = begun(b"lc\0\0\0\0\0\0\0\x01", "");
    assert_eq!(beginning(home.path(), &[1; 32]).unwrap(), Beginning::Same);
    assert_eq!(beginning(home.path(), &[2; 32]).unwrap(), Beginning::Corrected);
    assert!(matches!(
        folder.begin_with(&[2; 32]),
        Err(FolderError::OtherLayout { .. })
    ));
    folder
        .correct_first_layout(&[2; 32], &env, RowsConfig::default())
        .unwrap();
    assert_eq!(beginning(home.path(), &[2; 32]).unwrap(), Beginning::Same);
    let (rows, opened) = DiskRows::open(&folder.folder, RowsConfig::default(), env.random.clone()).unwrap();
    assert_eq!(
        rows.scan(b"l", b"m", 9).unwrap().value,
        [],
        "the old layout is forgotten"
    );
    assert!(opened.commit_counter > 1, "the log goes on");

    for (key, peers, what) in [
        (&b"h key"[..], "", "a row"),
        (b"lc\0\0\0\0\0\0\0\x02", "", "a second layout"),
        (b"le\0\0\0\0\0\0\0\x02", "", "a vote for one"),
        (b"s", "somebody", "a peer"),
    ] {
        let (home, _folder) = begun(key, peers);
        let refused = beginning(home.path(), &[2; 32]);
        assert!(matches!(refused, Err(FolderError::OtherLayout { .. })), "{what}");
    }
}
