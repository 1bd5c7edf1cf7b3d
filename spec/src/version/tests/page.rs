//! Tests of listings across keys.

use alloc::vec;

use super::{Cluster, new_version};
use crate::flaw::Sound;
use crate::version::page::{VersionsPage, merge_versions};
use crate::version::{Command, Request, Response, Window};

#[test]
fn merge_lists_the_keys_on_which_the_pages_agree_up_to_the_smallest_bound() {
    let mut cluster = Cluster::new();
    cluster.write(Command::Put(new_version("a")));
    let Response::Scan(snapshot) = cluster.serve(0, Request::Scan(Window::newest(8))) else {
        panic!("a scan returns a snapshot")
    };
    let page = |keys: &[u8], bound| VersionsPage {
        keys: keys.iter().map(|key| (vec![*key], snapshot.clone())).collect(),
        bound,
    };
    let pages = vec![page(&[1, 2, 3], None), page(&[1], Some(vec![3]))];
    let (keys, bound) = merge_versions::<_, Sound>(pages, (&[], None), 8);
    let counts = (keys.iter()).map(|entry| (entry.key[0], entry.listed.as_ref().map(|listed| listed.versions.len())));
    assert!(counts.eq([(1, Some(1)), (2, None)]), "{keys:?}");
    assert_eq!(bound, Some(vec![3]));
}
