//! Tests of the data directory.

use trellis_cluster::folder::*;

use std::fs;
use std::os::unix::fs::PermissionsExt;

use proptest::prelude::{prop_assert_eq, proptest};
use trellis_env::Env;
use trellis_storage::disks::claim::{DEFAULT_BLOCK_DIR, LOST_AND_FOUND};

use trellis_strategies::from_choices;

proptest! {
    #[test]
    fn node_name_round_trips(name in from_choices(NodeName::arbitrary), cut in 0..97_usize) {
        let text = name.to_string();
        prop_assert_eq!(text.parse(), Ok(name));
        prop_assert_eq!(name.key.to_string().parse(), Ok(name.key));
        prop_assert_eq!(text[..cut].parse::<NodeName>(), Err(NotANodeName));
    }
}

#[tokio::test]
async fn data_directory_keeps_its_identity() {
    let (home, env) = (tempfile::tempdir().unwrap(), Env::real());
    let path = home.path().join("data");
    assert!(matches!(NodeFolder::open(&path), Err(FolderError::NotInitialised(_))));
    assert!(!path.exists(), "a failed open creates no directory");
    let made = NodeFolder::open_or_create(&path, &env).unwrap().name();
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, FOLDER_MODE);
    assert_eq!(read_name(&path).unwrap(), made);
    assert_eq!(NodeFolder::open(&path).unwrap().name(), made);
    assert_eq!("ab-cd".parse::<NodeName>(), Err(NotANodeName));
}

#[tokio::test]
async fn rows_without_a_node_key_are_rejected() {
    let (home, env) = (tempfile::tempdir().unwrap(), Env::real());
    drop(NodeFolder::open_or_create(home.path(), &env).unwrap());
    fs::create_dir(home.path().join(ROWS_FOLDER)).unwrap();
    fs::remove_file(home.path().join(IDENTITY_FILE)).unwrap();
    let opened = NodeFolder::open_or_create(home.path(), &env);
    assert!(matches!(opened, Err(FolderError::Incomplete(_))));
    assert!(matches!(NodeFolder::open(home.path()), Err(FolderError::Incomplete(_))));
}

#[tokio::test]
async fn node_is_created_only_in_an_unused_directory() {
    let (home, env) = (tempfile::tempdir().unwrap(), Env::real());
    let (mounted, wrong) = (home.path().join("mounted"), home.path().join("wrong"));
    for folder in [&mounted.join(LOST_AND_FOUND), &mounted.join(DEFAULT_BLOCK_DIR), &wrong] {
        fs::create_dir_all(folder).unwrap();
    }
    let made = NodeFolder::open_or_create(&mounted, &env).unwrap().name();
    fs::write(mounted.join("notes"), "").unwrap();
    assert_eq!(NodeFolder::open_or_create(&mounted, &env).unwrap().name(), made);

    fs::write(wrong.join("notes"), "").unwrap();
    for result in [NodeFolder::open_or_create(&wrong, &env), NodeFolder::open(&wrong)] {
        let why = result.unwrap_err().to_string();
        assert!(
            why.contains("such as notes") && why.contains("a directory that is empty"),
            "{why}"
        );
    }
    assert_eq!(fs::read_dir(&wrong).unwrap().count(), 1, "nothing was changed");
}

#[tokio::test]
async fn interrupted_initialisation_is_completed() {
    let (home, env) = (tempfile::tempdir().unwrap(), Env::real());
    drop(NodeFolder::open_or_create(home.path(), &env).unwrap());
    fs::rename(home.path().join(IDENTITY_FILE), home.path().join("node.new")).unwrap();
    for leftover in ["format.new", "disk-id.new"] {
        fs::write(home.path().join(leftover), "").unwrap();
    }
    assert!(matches!(
        NodeFolder::open(home.path()),
        Err(FolderError::NotInitialised(_))
    ));
    NodeFolder::open_or_create(home.path(), &env).unwrap();
    NodeFolder::open(home.path()).unwrap();
}

#[tokio::test]
async fn lost_row_store_is_distinguished_from_a_new_one() {
    let (home, env) = (tempfile::tempdir().unwrap(), Env::real());
    let folder = NodeFolder::open_or_create(home.path(), &env).unwrap();
    check_rows(home.path()).unwrap();
    folder.rows_began().unwrap();
    assert!(matches!(check_rows(home.path()), Err(FolderError::RowsGone { .. })));
    fs::create_dir_all(folder.rows().join(LOG_FOLDER)).unwrap();
    assert!(matches!(check_rows(home.path()), Err(FolderError::RowsGone { .. })));
    fs::write(folder.rows().join(LOG_FOLDER).join("segment"), "rows").unwrap();
    check_rows(home.path()).unwrap();
    folder.rows_began().unwrap();
}

#[tokio::test]
async fn different_first_layout_is_rejected() {
    let (home, env) = (tempfile::tempdir().unwrap(), Env::real());
    let folder = NodeFolder::open_or_create(home.path(), &env).unwrap();
    folder.record_first_layout(&[1; 32]).unwrap();
    folder.record_first_layout(&[1; 32]).unwrap();
    let result = folder.record_first_layout(&[2; 32]);
    assert!(matches!(result, Err(FolderError::OtherLayout { .. })));
}
