//! Tests of the data directory.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use proptest::prelude::{prop_assert_eq, proptest};
use trellis_cluster::folder::{
    DIRECTORY_MODE, IDENTITY_FILE, LOG_DIRECTORY, NodeDirectory, NodeDirectoryError, NodeName, NotANodeName,
    ROWS_DIRECTORY, check_rows, read_name,
};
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
    let temp_dir = tempfile::tempdir().unwrap();
    let env = Env::real();
    let path = temp_dir.path().join("data");
    assert!(matches!(NodeDirectory::open(&path), Err(NodeDirectoryError::NotInitialised(_))));
    assert!(!path.exists(), "a failed open creates no directory");
    let name = NodeDirectory::open_or_create(&path, &env).unwrap().name();
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, DIRECTORY_MODE);
    assert_eq!(read_name(&path).unwrap(), name);
    assert_eq!(NodeDirectory::open(&path).unwrap().name(), name);
    assert_eq!("ab-cd".parse::<NodeName>(), Err(NotANodeName));
}

#[tokio::test]
async fn rows_without_a_node_key_are_rejected() {
    let temp_dir = tempfile::tempdir().unwrap();
    let env = Env::real();
    drop(NodeDirectory::open_or_create(temp_dir.path(), &env).unwrap());
    fs::create_dir(temp_dir.path().join(ROWS_DIRECTORY)).unwrap();
    fs::remove_file(temp_dir.path().join(IDENTITY_FILE)).unwrap();
    let opened = NodeDirectory::open_or_create(temp_dir.path(), &env);
    assert!(matches!(opened, Err(NodeDirectoryError::Incomplete(_))));
    assert!(matches!(NodeDirectory::open(temp_dir.path()), Err(NodeDirectoryError::Incomplete(_))));
}

#[tokio::test]
async fn node_is_created_only_in_an_unused_directory() {
    let temp_dir = tempfile::tempdir().unwrap();
    let env = Env::real();
    let mounted = temp_dir.path().join("mounted");
    let wrong = temp_dir.path().join("wrong");
    for directory in [&mounted.join(LOST_AND_FOUND), &mounted.join(DEFAULT_BLOCK_DIR), &wrong] {
        fs::create_dir_all(directory).unwrap();
    }
    fs::create_dir(mounted.join("@eaDir")).unwrap();
    let name = NodeDirectory::open_or_create(&mounted, &env).unwrap().name();
    fs::write(mounted.join("notes"), "").unwrap();
    assert_eq!(NodeDirectory::open_or_create(&mounted, &env).unwrap().name(), name);

    fs::write(wrong.join("notes"), "").unwrap();
    for result in [NodeDirectory::open_or_create(&wrong, &env), NodeDirectory::open(&wrong)] {
        let message = result.unwrap_err().to_string();
        assert!(message.contains("such as notes") && message.contains("a directory that is empty"), "{message}");
    }
    assert_eq!(fs::read_dir(&wrong).unwrap().count(), 1, "nothing was changed");
}

#[tokio::test]
async fn interrupted_initialisation_is_completed() {
    let temp_dir = tempfile::tempdir().unwrap();
    let env = Env::real();
    drop(NodeDirectory::open_or_create(temp_dir.path(), &env).unwrap());
    fs::rename(temp_dir.path().join(IDENTITY_FILE), temp_dir.path().join("node.new")).unwrap();
    for leftover in ["format.new", "disk-id.new"] {
        fs::write(temp_dir.path().join(leftover), "").unwrap();
    }
    assert!(matches!(NodeDirectory::open(temp_dir.path()), Err(NodeDirectoryError::NotInitialised(_))));
    NodeDirectory::open_or_create(temp_dir.path(), &env).unwrap();
    NodeDirectory::open(temp_dir.path()).unwrap();
}

#[tokio::test]
async fn lost_row_store_is_distinguished_from_a_new_one() {
    let temp_dir = tempfile::tempdir().unwrap();
    let env = Env::real();
    let directory = NodeDirectory::open_or_create(temp_dir.path(), &env).unwrap();
    check_rows(temp_dir.path()).unwrap();
    directory.mark_rows_created().unwrap();
    assert!(matches!(check_rows(temp_dir.path()), Err(NodeDirectoryError::RowsGone { .. })));
    fs::create_dir_all(directory.rows().join(LOG_DIRECTORY).join("@eaDir")).unwrap();
    assert!(matches!(check_rows(temp_dir.path()), Err(NodeDirectoryError::RowsGone { .. })));
    fs::write(directory.rows().join(LOG_DIRECTORY).join("00000001.log"), "rows").unwrap();
    check_rows(temp_dir.path()).unwrap();
    directory.mark_rows_created().unwrap();
}

#[tokio::test]
async fn different_first_layout_is_rejected() {
    let temp_dir = tempfile::tempdir().unwrap();
    let env = Env::real();
    let directory = NodeDirectory::open_or_create(temp_dir.path(), &env).unwrap();
    directory.record_first_layout(&[1; 32]).unwrap();
    directory.record_first_layout(&[1; 32]).unwrap();
    let result = directory.record_first_layout(&[2; 32]);
    assert!(matches!(result, Err(NodeDirectoryError::OtherLayout { .. })));
}
