//! What is known of layouts: it is seen before it is on disk, and told after.

use std::collections::BTreeMap;
use std::sync::Arc;

use loom::future::block_on;
use trellis_spec::layout::{Announcement, Knowledge, Member, Partition, initial, successor};
use trellis_spec::peer::Peer;
use trellis_spec::trace::Record;

use super::layouts::Layouts;
use crate::env::env;
use crate::storage::{Disk, Engine, Store, open, run};
use crate::trace::{Recorder, goes_on_with};
use crate::{explore, spawn};

const HERE: Partition = Partition(0);

/// One of two nodes that hold the only partition, in the second layout too.
fn node() -> Peer {
    let members = [1, 2].map(|number| Member::storage([number; 32], [number; 16], format!("zone-{number}"), 1 << 40));
    let me = members[0].id;
    let first = initial(members.to_vec(), 2, 1).unwrap();
    let second = successor(&first, first.wanted(), BTreeMap::new()).unwrap();
    let mut knowledge = Knowledge::of(first);
    knowledge.learn(second).unwrap();
    Peer { me, knowledge }
}

/// Each of the two says that it has everything.
fn said(peer: &Peer) -> Vec<Announcement> {
    let layout = peer.knowledge.newest().unwrap();
    let said = |member: &Member| Announcement {
        node: member.id,
        partition: HERE,
        version: layout.version,
    };
    layout.members.iter().map(said).collect()
}

fn layouts(engine: &Arc<Engine>, peer: &Peer) -> Arc<Layouts> {
    Arc::new(Layouts::open(env(), Arc::new(Store(engine.clone())), peer.clone()).unwrap())
}

/// Finds: news that are seen before the log has them; news that do not say where in the log they are.
#[test]
fn nobody_is_told_of_layouts_what_may_be_lost() {
    let peer = node();
    explore(2, move || {
        let disk = Disk::default();
        let engine = open(&disk);
        let (layouts, said) = (layouts(&engine, &peer), said(&peer));
        let writes = run(&engine, Engine::keep_writing);
        let hears = {
            let (layouts, said) = (layouts.clone(), said.clone());
            spawn(move || layouts.hear_synced(&said).unwrap())
        };
        let known = layouts.now();
        block_on(layouts.durable()).unwrap();
        let left = self::layouts(&open(&disk.after_power_cut()), &peer);
        for said in said {
            assert!(
                left.synced(HERE, said.node) >= known.synced(HERE, said.node),
                "told before its time"
            );
        }
        hears.join().unwrap();
        engine.abandon();
        writes.join().unwrap();
    });
}

/// Finds: news that are added to what was known before the lock was taken; a signal before they can be seen.
#[test]
fn whatever_is_heard_at_once_is_all_known_and_every_waiter_is_told() {
    let peer = node();
    explore(2, move || {
        let said = said(&peer);
        let layouts = layouts(&open(&Disk::default()), &peer);
        let mut changes = layouts.changes();
        let tellers = [0, 1].map(|number| {
            let (layouts, said) = (layouts.clone(), said[number]);
            spawn(move || layouts.hear_synced(&[said]).unwrap())
        });
        let is_known = |said: &Announcement| layouts.synced(HERE, said.node) == said.version;
        while !said.iter().all(is_known) {
            block_on(changes.changed());
        }
        tellers.into_iter().for_each(|teller| teller.join().unwrap());
    });
}

/// Finds: a look at what is known that does not wait for the thread that is changing it, or that comes before the wait.
#[test]
fn a_trace_goes_on_with_all_that_it_lacks() {
    let peer = node();
    explore(2, move || {
        let said = said(&peer);
        let layouts = layouts(&open(&Disk::default()), &peer);
        // There is room for what is known at first, and no more.
        let recorder = Recorder::new(peer.me, 0, 0, 100);
        layouts.record_to(&recorder);
        let hears = {
            let (layouts, said) = (layouts.clone(), said.clone());
            spawn(move || layouts.hear_synced(&said).unwrap())
        };
        if let Some(record) = goes_on_with(&recorder) {
            let Record::Known(known) = record else {
                panic!("{record:?}")
            };
            assert!(
                said.iter()
                    .all(|said| known.heard.synced(HERE, said.node) == said.version)
            );
        }
        hears.join().unwrap();
    });
}
