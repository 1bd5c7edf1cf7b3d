//! Knowledge of layouts, which is visible locally before it is durable, but is sent to peers only afterwards.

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

const HERE: Partition = Partition(0);

/// One of two nodes that replicate the only partition, in both the first and the second layout.
fn node() -> Peer {
    let members = [1, 2].map(|number| Member::storage([number; 32], [number; 16], format!("zone-{number}"), 1 << 40));
    let me = members[0].id;
    let first = initial(members.to_vec(), 2, 1).unwrap();
    let second = successor(&first, first.wanted(), BTreeMap::new()).unwrap();
    let mut knowledge = Knowledge::of(first);
    knowledge.learn(second).unwrap();
    Peer { me, knowledge }
}

/// The announcements that both nodes have synced the partition.
fn announced(peer: &Peer) -> Vec<Announcement> {
    let layout = peer.knowledge.newest().unwrap();
    let announced = |member: &Member| Announcement {
        node: member.id,
        partition: HERE,
        version: layout.version,
    };
    layout.members.iter().map(announced).collect()
}

fn layouts(engine: &Arc<Engine>, peer: &Peer) -> Arc<Layouts> {
    Arc::new(Layouts::open(env(), Arc::new(Store(engine.clone())), peer.clone()).unwrap())
}

/// Detects: publishing an update before it is in the log; publishing an update without its log position.
#[test]
fn layout_knowledge_is_durable_before_it_is_reported() {
    let peer = node();
    explore(2, move || {
        let disk = Disk::default();
        let engine = open(&disk);
        let (layouts, announced) = (layouts(&engine, &peer), announced(&peer));
        let writes = run(&engine, Engine::run_writer);
        let receiver = {
            let (layouts, announced) = (layouts.clone(), announced.clone());
            spawn(move || layouts.hear_synced(&announced).unwrap())
        };
        let known = layouts.now();
        block_on(layouts.durable()).unwrap();
        let recovered = self::layouts(&open(&disk.after_power_cut()), &peer);
        for announced in announced {
            assert!(
                recovered.synced(HERE, announced.node) >= known.synced(HERE, announced.node),
                "reported before it was durable"
            );
        }
        receiver.join().unwrap();
        engine.abandon();
        writes.join().unwrap();
    });
}

/// Detects: applying an update to a snapshot from before the lock was acquired; signalling before the update is
/// visible.
#[test]
fn concurrent_announcements_are_all_applied_and_wake_waiters() {
    let peer = node();
    explore(2, move || {
        let announced = announced(&peer);
        let layouts = layouts(&open(&Disk::default()), &peer);
        let mut changes = layouts.changes();
        let notifiers = [0, 1].map(|number| {
            let (layouts, announced) = (layouts.clone(), announced[number]);
            spawn(move || layouts.hear_synced(&[announced]).unwrap())
        });
        let is_known = |announced: &Announcement| layouts.synced(HERE, announced.node) == announced.version;
        while !announced.iter().all(is_known) {
            block_on(changes.changed());
        }
        notifiers.into_iter().for_each(|notifier| notifier.join().unwrap());
    });
}

/// Detects: reading the knowledge without waiting for a thread that is changing it, or before that wait.
#[test]
fn trace_preamble_includes_all_lost_announcements() {
    let peer = node();
    explore(2, move || {
        let announced = announced(&peer);
        let layouts = layouts(&open(&Disk::default()), &peer);
        // Only the record of the initial knowledge fits into the buffer.
        let recorder = Recorder::new(peer.me, 0, 0, 100);
        layouts.record_to(&recorder);
        let receiver = {
            let (layouts, announced) = (layouts.clone(), announced.clone());
            spawn(move || layouts.hear_synced(&announced).unwrap())
        };
        if let Some(record) = resumption_record(&recorder) {
            let Record::Known(known) = record else {
                panic!("{record:?}")
            };
            assert!(
                announced
                    .iter()
                    .all(|announced| known.heard.synced(HERE, announced.node) == announced.version)
            );
        }
        receiver.join().unwrap();
    });
}
