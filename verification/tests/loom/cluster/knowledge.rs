//! Knowledge of layouts, which is visible locally before it is durable, but is sent to peers only afterwards.
//!
//! A *layout* assigns partitions to nodes. A node *announces* that it is *synced* once it has copied a partition for a
//! new layout (docs/design/layouts.md).

use std::collections::BTreeMap;
use std::sync::Arc;

use loom::future::block_on;
use trellis_spec::layout::{Announcement, Knowledge, Member, Partition, initial, successor};
use trellis_spec::peer::Peer;
use trellis_spec::trace::Record;

use super::layouts::Layouts;
use crate::env::env;
use crate::storage::{Disk, Engine, Store, open, run};
use crate::trace::{Recorder, resumption_record};
use crate::{explore, spawn};

const PARTITION: Partition = Partition(0);

/// One of two nodes that replicate the only partition, in both the first and the second layout.
fn node() -> Peer {
    let members = [1, 2].map(|number| Member::storage([number; 32], [number; 16], format!("zone-{number}"), 1 << 40));
    let node_id = members[0].id;
    let first = initial(members.to_vec(), 2, 1).unwrap();
    let second = successor(&first, first.requirements(), BTreeMap::new()).unwrap();
    let mut knowledge = Knowledge::of(first);
    knowledge.learn(second).unwrap();
    Peer { me: node_id, knowledge }
}

/// The announcements that both nodes have synced the partition.
fn sync_announcements(peer: &Peer) -> Vec<Announcement> {
    let layout = peer.knowledge.newest().unwrap();
    let announcement =
        |member: &Member| Announcement { node: member.id, partition: PARTITION, version: layout.version };
    layout.members.iter().map(announcement).collect()
}

fn layouts(engine: &Arc<Engine>, peer: &Peer) -> Arc<Layouts> {
    Arc::new(Layouts::open(env(), Arc::new(Store(engine.clone())), peer.clone()).unwrap())
}

/// This test detects the following bugs: publishing an update before it is in the log; publishing an update without its
/// log position.
#[test]
fn layout_knowledge_is_durable_before_it_is_reported() {
    let peer = node();
    explore(2, move || {
        let disk = Disk::default();
        let engine = open(&disk);
        let layouts = layouts(&engine, &peer);
        let announcements = sync_announcements(&peer);
        let writer = run(&engine, Engine::run_writer);
        let receiver = {
            let layouts = layouts.clone();
            let announcements = announcements.clone();
            spawn(move || layouts.record_announcements(&announcements).unwrap())
        };
        let snapshot = layouts.now();
        block_on(layouts.durable()).unwrap();
        let recovered = self::layouts(&open(&disk.after_power_cut()), &peer);
        for announcement in announcements {
            assert!(
                recovered.synced(PARTITION, announcement.node) >= snapshot.synced(PARTITION, announcement.node),
                "reported before it was durable"
            );
        }
        receiver.join().unwrap();
        engine.abandon();
        writer.join().unwrap();
    });
}

/// This test detects the following bugs: applying an update to a snapshot from before the lock was acquired; signalling
/// before the update is visible.
#[test]
fn concurrent_announcements_are_all_applied_and_wake_waiters() {
    let peer = node();
    explore(2, move || {
        let announcements = sync_announcements(&peer);
        let layouts = layouts(&open(&Disk::default()), &peer);
        let mut changes = layouts.changes();
        let notifiers = [0, 1].map(|number| {
            let layouts = layouts.clone();
            let announcement = announcements[number];
            spawn(move || layouts.record_announcements(&[announcement]).unwrap())
        });
        let is_applied = |sent: &Announcement| layouts.synced(PARTITION, sent.node) == sent.version;
        while !announcements.iter().all(is_applied) {
            block_on(changes.changed());
        }
        notifiers.into_iter().for_each(|notifier| notifier.join().unwrap());
    });
}

/// This test detects the following bugs: reading the knowledge without waiting for a thread that is changing it, or
/// before that wait.
#[test]
fn trace_preamble_includes_all_lost_announcements() {
    let peer = node();
    explore(2, move || {
        let announcements = sync_announcements(&peer);
        let layouts = layouts(&open(&Disk::default()), &peer);
        // Only the record of the initial knowledge fits into the buffer.
        let recorder = Recorder::new(peer.me, 0, 0, 100);
        layouts.record_to(&recorder);
        let receiver = {
            let layouts = layouts.clone();
            let announcements = announcements.clone();
            spawn(move || layouts.record_announcements(&announcements).unwrap())
        };
        if let Some(record) = resumption_record(&recorder) {
            let Record::Known(snapshot) = record else { panic!("{record:?}") };
            assert!(announcements.iter().all(|sent| snapshot.heard.synced(PARTITION, sent.node) == sent.version));
        }
        receiver.join().unwrap();
    });
}
