//! Which folders a node takes into use, and which it refuses.

use std::fs;
use std::sync::atomic::Ordering;

use trellis_env::size::Capacity;

use super::disks::{Scene, block, is_here, put_all, settle_all, walk};
use crate::disks::{Losing, give_up};
use crate::folder::block_folders::BlockFolderError;
use crate::{BlockFolderConfig, OpenError};

#[test]
fn a_start_without_a_disk_is_refused_and_changes_nothing() {
    let mut scene = Scene::new(2);
    put_all(&scene.open(), 0..10);
    scene.unmount("a");
    let error = scene.refused();
    assert!(matches!(error, BlockFolderError::NotMounted { .. }), "{error}");
    assert!(error.to_string().contains("replace-folder"), "{error}");
    fs::remove_dir(scene.path("a")).unwrap();
    assert!(matches!(scene.refused(), BlockFolderError::NotMounted { .. }));
    // Elsewhere it is as good.
    scene.folders[0].path = scene.path("unmounted");
    assert!((0..10).all(|number| is_here(&scene.open(), number)));
    scene.folders[0].path = scene.path("a");
    fs::create_dir(scene.path("a")).unwrap();
    scene.mount("a");
    let forgotten = scene.folders.pop().unwrap();
    let error = scene.refused();
    assert!(matches!(error, BlockFolderError::NotConfigured { .. }), "{error}");
    scene.folders.push(forgotten);
    assert!((0..10).all(|number| is_here(&scene.open(), number)));
}

#[test]
fn what_is_no_folder_for_blocks_of_this_node_is_refused() {
    let mut scene = Scene::new(1);
    drop(scene.open());
    assert!(matches!(
        scene.open_as([8; 16]),
        Err(OpenError::BlockFolder(BlockFolderError::Foreign { .. }))
    ));
    scene.folders.push(scene.folders[0].clone());
    assert!(matches!(scene.refused(), BlockFolderError::Twice { .. }));
    scene.folders.pop();
    scene.add("b");
    fs::remove_dir(scene.path("b")).unwrap();
    assert!(matches!(scene.refused(), BlockFolderError::NotThere { .. }));
    fs::create_dir(scene.path("b")).unwrap();
    fs::write(scene.path("b/photo"), b"mine").unwrap();
    assert!(matches!(scene.refused(), BlockFolderError::NotEmpty { .. }));
    assert_eq!(walk(&scene.path("b")), ["photo"]);
    fs::rename(scene.path("b/photo"), scene.path("photo")).unwrap();
    fs::create_dir(scene.path("b/lost+found")).unwrap();
    drop(scene.open());
    fs::write(scene.path("b/block-folder.json"), b"{").unwrap();
    assert!(matches!(scene.refused(), BlockFolderError::Damaged { .. }));
}

#[test]
fn a_lost_disk_is_given_up_and_replaced_and_does_not_come_back() {
    let scene = Scene::new(2);
    put_all(&scene.open(), 0..40);
    scene.unmount("a");
    let data = scene.path("data");
    let unknown = give_up(&data, &scene.path("c"), Losing::Blocks);
    assert!(matches!(unknown, Err(BlockFolderError::NotOnRecord { .. })));
    let held = give_up(&data, &scene.path("b"), Losing::Nothing);
    assert!(matches!(held, Err(BlockFolderError::HoldsBlocks { .. })));
    // Somebody may have removed the marker alone.
    fs::write(scene.path("a/left"), "").unwrap();
    let held = give_up(&data, &scene.path("a"), Losing::Nothing);
    assert!(matches!(held, Err(BlockFolderError::HoldsBlocks { .. })));
    fs::remove_file(scene.path("a/left")).unwrap();
    give_up(&data, &scene.path("a"), Losing::Nothing).unwrap();
    let disks = scene.open();
    let here = (0..40).filter(|number| is_here(&disks, *number)).count();
    assert_eq!(here, scene.blocks_in("b"));
    put_all(&disks, 0..40);
    assert!(scene.blocks_in("a") > 8, "the new disk takes what belongs on it");
    drop(disks);
    fs::rename(scene.path("a"), scene.path("new")).unwrap();
    fs::rename(scene.path("unmounted"), scene.path("a")).unwrap();
    assert!(matches!(scene.refused(), BlockFolderError::GivenUp { .. }));
}

#[test]
fn a_folder_marked_before_the_power_went_is_taken_into_use_after_it() {
    let mut scene = Scene::new(1);
    drop(scene.open());
    scene.add("b");
    put_all(&scene.open(), 0..10);
    // As if the record of the second folder had not reached the disk; a block folder with a marker is never empty.
    let record = scene.path("data/block-folders.json");
    let text = fs::read_to_string(&record).unwrap();
    let mut parsed: serde_json::Value = serde_json::from_str(&text).unwrap();
    let folders = parsed["folders"].as_object_mut().unwrap();
    folders.retain(|_, path| !path.as_str().unwrap().ends_with("/b"));
    fs::write(&record, parsed.to_string()).unwrap();
    assert!((0..10).all(|number| is_here(&scene.open(), number)));
    assert_eq!(fs::read_to_string(&record).unwrap(), text);
}

#[test]
fn the_folder_in_the_data_folder_needs_no_configuration() {
    let mut scene = Scene::new(0);
    let own = scene.path("data/blocks");
    fs::create_dir_all(own.join("ab/c")).unwrap();
    put_all(&scene.open(), 0..10);
    assert!(own.join("block-folder.json").exists());
    scene.add("b");
    assert!(matches!(scene.refused(), BlockFolderError::NotConfigured { .. }));
    let capacity = Capacity(0);
    scene.folders.push(BlockFolderConfig { path: own, capacity });
    let disks = scene.open();
    settle_all(&disks);
    assert_eq!((scene.blocks_in("data"), scene.blocks_in("b")), (0, 10));
}

#[test]
fn the_folder_in_the_data_folder_is_made_again_when_somebody_emptied_it() {
    let scene = Scene::new(0);
    let (own, marker) = (scene.path("data/blocks"), scene.path("data/blocks/block-folder.json"));
    let disks = scene.open();
    put_all(&disks, 0..10);
    let marked = fs::read(&marker).unwrap();
    let empty = || {
        fs::remove_dir_all(&own).unwrap();
        fs::create_dir(&own).unwrap();
    };
    let delete = || fs::remove_dir_all(&own).unwrap();
    for harm in [&empty as &dyn Fn(), &delete] {
        harm();
        assert!(disks.look(), "it shows at once");
        assert!(!disks.look(), "it is made again");
        assert!(disks.look());
        assert!((0..10).all(|number| !is_here(&disks, number)));
        put_all(&disks, 0..10);
        assert!((0..10).all(|number| is_here(&disks, number)));
    }
    drop(disks);
    for harm in [&empty as &dyn Fn(), &delete] {
        harm();
        let disks = scene.open();
        assert!(!is_here(&disks, 3) && fs::read(&marker).unwrap() == marked);
        put_all(&disks, 0..10);
    }
}

#[test]
fn the_folder_in_the_data_folder_is_not_sound_again_for_being_emptied() {
    let scene = Scene::new(0);
    let disks = scene.open();
    put_all(&disks, 0..10);
    scene.faults.reads_fail.store(true, Ordering::Relaxed);
    assert!((0..10).all(|number| disks.get(block(number).name()).is_err()));
    assert!(disks.look());
    scene.faults.reads_fail.store(false, Ordering::Relaxed);
    fs::remove_dir_all(scene.path("data/blocks")).unwrap();
    assert!((0..3).all(|_| !disks.look()), "it is on the same disk");
    drop(disks);
    put_all(&scene.open(), 0..10);
}
