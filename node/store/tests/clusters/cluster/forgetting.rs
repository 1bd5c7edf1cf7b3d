//! What becomes of tombstones.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::common::keyspace::PartitionEpoch;
use trellis_cluster::coordinator::routing::place::Spread;
use trellis_cluster::inventory::due::Occasion;
use trellis_cluster::replica::Payload;
use trellis_cluster::{Amount, Worker, WorkerState};
use trellis_link::{Lane, PeerId};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_spec::digest::leaves::Extent;
use trellis_spec::layout::{LayoutVersion, Partition, Refusal};
use trellis_spec::local;
use trellis_spec::peer::{Answer, Call};
use trellis_spec::register::{Accepted, Cell, Content, Fetch, OpId, Reply, Request};
use trellis_spec::row::{Row, RowKey, gate_of, is_forgettable};
use trellis_spec::stamp::Stamp;

use super::{Simulation, Sites};

/// How old tombstones become here.
const AGE: Duration = Duration::from_secs(60);
/// Until every replica has had its turn.
const FORGOTTEN: Duration = Duration::from_secs(90);
/// With this tombstone age, a tombstone that is [`OLD`] is omitted from digests during a purge, but is not purged yet.
const LONG_AGE: Duration = Duration::from_secs(240);
const OLD: Duration = Duration::from_secs(190);

/// A row of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) epoch: PartitionEpoch,
    pub(crate) key: RowKey,
    pub(crate) cell: Cell<Row>,
}

impl Sites {
    /// Objects and what is left of them, with their bodies.
    pub(crate) fn objects(&self, at: usize) -> Vec<Held> {
        let cells = self.sites[at].coordinator.replica.cells();
        let (mut all, mut from) = (Vec::new(), Some((0, 0)));
        while let Some((partition, entered)) = from {
            let begin = PartitionEpoch {
                partition: Partition(partition),
                entered: LayoutVersion(entered),
            };
            let Some(epoch) = cells.next_epoch(begin).unwrap() else {
                break;
            };
            let range = cells.scan(epoch, b"", None, usize::MAX - 1, usize::MAX).unwrap().value;
            for (key, _) in range.cells {
                if is_forgettable(&key) {
                    let cell = cells.load(epoch, &key, Fetch::Full).unwrap().value;
                    all.push(Held { epoch, key, cell });
                }
            }
            from = Some((epoch.partition.0, epoch.entered.0 + 1));
        }
        all
    }

    fn floor(&self, at: usize, partition: Partition) -> Stamp {
        let replica = &self.sites[at].coordinator.replica;
        let epoch = replica.epoch(partition).unwrap();
        replica.cells().floor(epoch).unwrap().value.unwrap_or_default()
    }

    /// Sends a request about a row to one node, under the view of now.
    pub(super) async fn ask(&self, from: usize, to: usize, held: &Held, request: Request<Row>) -> Answer {
        let coordinator = &self.sites[from].coordinator;
        let place = coordinator.place_of(held.epoch.partition, Spread::Majorities);
        let envelope = place.envelope(Call::Row {
            key: held.key.clone(),
            gate: gate_of(&held.key),
            request,
        });
        let to = self.sites[to].member.id;
        coordinator.call(to, Lane::Control, envelope, Payload::Nothing).await.0
    }

    /// What a node says to a message that was sent before the row was deleted.
    async fn late(&self, to: usize, held: &Held) -> Reply<Row> {
        let from = (to + 1) % 2;
        let write = Request::Write(held.cell.accepted.clone().unwrap());
        let answer = self.ask(from, to, held, write).await;
        let Answer::Row { reply, .. } = answer else {
            panic!("{answer:?}")
        };
        reply
    }

    /// What a replica would serve to a local read of the row.
    async fn local_report(&self, at: usize, held: &Held) -> local::Report<Row> {
        let coordinator = &self.sites[at].coordinator;
        let place = coordinator.place_of(held.epoch.partition, Spread::Majorities);
        let envelope = place.envelope(Call::Local(local::Request::Read {
            key: held.key.clone(),
            gate: gate_of(&held.key),
            fetch: Fetch::Head,
            max_stale_ms: u64::MAX,
        }));
        let answer = coordinator.replica.answer(envelope, Payload::Nothing).await.0;
        let Answer::Local(local::Response::Report { report, .. }) = answer else {
            panic!("{answer:?}")
        };
        report
    }

    /// Starts a replica again, and waits for its first comparison.
    async fn resume(&mut self, simulation: &Simulation, at: usize) {
        let rows = self.sites[at].left.rows.clone();
        self.restart(at, rows);
        simulation.sleep(Duration::from_secs(20)).await;
    }

    async fn is_absent(&self, at: usize, name: &str) -> bool {
        self.get(at, name).await == Err(StoreError::NoSuchKey)
    }
}

#[test]
fn what_was_deleted_is_forgotten_everywhere_and_stays_deleted() {
    Simulation::run(31, |simulation| async move {
        let mut three = Sites::forgetful(&simulation, 3, 3, AGE).await;
        let body = Bytes::from_static(b"body");
        let names: Vec<String> = (0..20).map(|number| format!("object {number}")).collect();
        for name in &names {
            three.put(0, name, &body).await.unwrap();
        }
        let written = three.objects(0);
        assert_eq!(written.len(), names.len());
        for name in &names {
            three.delete(1, name).await.unwrap();
        }
        simulation.sleep(AGE / 2).await;
        assert!(
            (0..3).all(|at| three.objects(at).len() == names.len()),
            "it is too early"
        );
        simulation.sleep(FORGOTTEN).await;
        assert!((0..3).all(|at| three.objects(at).is_empty()));
        // Nobody has met a difference: the floor is no lack.
        let told = three.sites[0].coordinator.redundancy().await;
        assert!(told.full_until_us.is_some(), "{:?}", told.lacks);
        assert!(
            told.nodes
                .values()
                .all(|evidence| evidence.repaired == Amount::default())
        );
        for round in 0..2 {
            for (at, held) in written.iter().enumerate().map(|(number, held)| (number % 3, held)) {
                let floor = three.floor(at, held.epoch.partition);
                assert_eq!(three.late(at, held).await, Reply::Nack { seen: floor }, "round {round}");
                assert!(floor > held.cell.ballot());
            }
            for (at, name) in names.iter().enumerate() {
                assert!(three.is_absent(at % 3, name).await);
            }
            // The floors outlive the processes.
            for at in 0..3 {
                let rows = three.sites[at].left.rows.clone();
                three.restart(at, rows);
            }
            simulation.sleep(Duration::from_secs(5)).await;
        }
        three.put(2, &names[0], &body).await.unwrap();
        assert_eq!(three.get(1, &names[0]).await.unwrap(), body);
    });
}

#[test]
fn nothing_is_forgotten_while_a_replica_is_down_and_it_is_told_when_it_is_back() {
    Simulation::run(32, |simulation| async move {
        let mut three = Sites::forgetful(&simulation, 3, 3, AGE).await;
        let body = Bytes::from_static(b"body");
        three.put(0, "kept", &body).await.unwrap();
        three.put(0, "deleted", &body).await.unwrap();
        simulation.sleep(Duration::from_secs(5)).await;
        three.sites[2].node.crash();
        three.delete(0, "deleted").await.unwrap();
        simulation.sleep(10 * AGE).await;
        assert!((0..2).all(|at| three.objects(at).len() == 2));
        let tombstone_gc = |three: &Sites| {
            let workers = three.sites[0].coordinator.workers();
            workers
                .into_iter()
                .find(|report| report.worker == Worker::TombstoneGc)
                .unwrap()
        };
        assert_eq!(tombstone_gc(&three).state, WorkerState::Paused);
        let rows = three.sites[2].left.rows.clone();
        three.restart(2, rows);
        simulation.sleep(FORGOTTEN).await;
        assert!((0..3).all(|at| three.objects(at).len() == 1));
        assert_eq!(tombstone_gc(&three).paused, None);
        for at in 0..3 {
            assert!(three.is_absent(at, "deleted").await);
            assert_eq!(three.get(at, "kept").await.unwrap(), body);
        }
    });
}

#[test]
fn a_replica_that_missed_all_of_it_does_not_keep_a_tombstone_for_ever() {
    Simulation::run(33, |simulation| async move {
        let mut three = Sites::forgetful(&simulation, 3, 3, AGE).await;
        three.sites[2].node.crash();
        three.put(0, "short", &Bytes::from_static(b"body")).await.unwrap();
        three.delete(1, "short").await.unwrap();
        // Too old to be compared.
        simulation.sleep(10 * AGE).await;
        let rows = three.sites[2].left.rows.clone();
        three.restart(2, rows);
        simulation.sleep(2 * FORGOTTEN).await;
        assert!((0..3).all(|at| three.objects(at).is_empty()));
    });
}

#[test]
fn tombstone_is_not_purged_while_one_replica_holds_a_newer_value() {
    Simulation::run(37, |simulation| async move {
        let three = Sites::forgetful(&simulation, 3, 3, AGE).await;
        let body = Bytes::from_static(b"body");
        three.put(0, "object", &body).await.unwrap();
        let object = three.objects(0).remove(0);
        three.delete(0, "object").await.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        let tombstone = three.objects(0).remove(0).cell.ballot();
        // Both stamps are then too old for anti-entropy, and the periodic rounds have not purged the tombstone yet.
        simulation.sleep(AGE * 3 / 4).await;
        let newer = Stamp::new(tombstone.time + 1, 1);
        let unacknowledged = Request::Write(object.cell.accepted.clone().unwrap().under(newer));
        three.ask(0, 2, &object, unacknowledged).await;
        let ballots = || [0, 1, 2].map(|at| three.objects(at).first().map(|held| held.cell.ballot()));
        assert_eq!(ballots(), [Some(tombstone), Some(tombstone), Some(newer)]);

        simulation.sleep(FORGOTTEN).await;
        assert_eq!(ballots(), [Some(newer); 3], "the row is repaired");
        assert!((0..3).all(|at| three.floor(at, object.epoch.partition) == Stamp::ZERO));
    });
}

#[test]
fn promises_that_nobody_keeps_are_forgotten_too() {
    Simulation::run(34, |simulation| async move {
        let three = Sites::forgetful(&simulation, 3, 3, AGE).await;
        let only_there = WriteCondition {
            if_match: Some(EtagSet::Any),
            ..WriteCondition::none()
        };
        let refused = three.put_if(0, "never", &Bytes::new(), only_there).await;
        assert!(refused.is_err());
        assert!(three.objects(0).iter().all(|held| held.cell.accepted.is_none()));
        assert_eq!(three.objects(0).len(), 1);
        simulation.sleep(FORGOTTEN).await;
        assert!(
            three.objects(0).iter().all(|held| held.cell.accepted.is_some()),
            "settled"
        );
        simulation.sleep(2 * FORGOTTEN).await;
        assert!((0..3).all(|at| three.objects(at).is_empty()));
    });
}

#[test]
fn a_new_owner_takes_the_floors_and_refuses_what_is_late() {
    Simulation::run(35, |simulation| async move {
        let sites = Sites::forgetful(&simulation, 4, 3, AGE).await;
        let body = Bytes::from_static(b"body");
        sites.put(0, "kept", &body).await.unwrap();
        sites.put(0, "deleted", &body).await.unwrap();
        let written = sites.objects(0);
        sites.delete(0, "deleted").await.unwrap();
        simulation.sleep(FORGOTTEN).await;
        let kept = sites.objects(0);
        assert_eq!(kept.len(), 1);
        let late = written.iter().find(|held| held.key != kept[0].key).unwrap();
        sites.change(0, &[2, 3, 4]).await;
        simulation.sleep(FORGOTTEN).await;
        let floor = sites.floor(3, late.epoch.partition);
        assert!(floor > late.cell.ballot());
        assert_eq!(sites.late(3, late).await, Reply::Nack { seen: floor });
        for at in 0..4 {
            assert!(sites.is_absent(at, "deleted").await);
            assert_eq!(sites.get(at, "kept").await.unwrap(), body);
        }
    });
}

#[test]
fn who_enters_serves_nobody_before_it_has_the_floors() {
    Simulation::run(36, |simulation| async move {
        let sites = Sites::forgetful(&simulation, 4, 3, AGE).await;
        sites.put(0, "object", &Bytes::from_static(b"body")).await.unwrap();
        let held = sites.objects(0).remove(0);
        // It hears what is asked, and cannot ask.
        let key = |at: usize| PeerId(sites.sites[at].member.key);
        for other in 0..3 {
            sites.world.network.cut(key(3), key(other));
        }
        let next = sites.next(0, &[2, 3, 4]);
        let learned = sites.sites[3].coordinator.layouts().learn(&[next], |_| None);
        learned.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        let replica = &sites.sites[3].coordinator.replica;
        let place = sites.sites[3]
            .coordinator
            .place_of(held.epoch.partition, Spread::Majorities);
        let envelope = |call| place.envelope(call);
        let read = Call::Row {
            key: held.key.clone(),
            gate: None,
            request: Request::Read(Fetch::Head),
        };
        let (answer, _) = replica.answer(envelope(read.clone()), Payload::Nothing).await;
        assert_eq!(answer, Answer::Refused(Refusal::Entering));
        let pull = Call::Pull {
            extent: Extent::Everything,
            from: None,
            limit: 1,
        };
        let (answer, _) = replica.answer(envelope(pull), Payload::Nothing).await;
        assert!(matches!(answer, Answer::Pulled(_)), "who pulls is told: {answer:?}");
        sites.world.network.heal();
        simulation.sleep(Duration::from_secs(2)).await;
        let (answer, _) = replica.answer(envelope(read), Payload::Nothing).await;
        assert!(
            matches!(answer, Answer::Row { .. } | Answer::Refused(Refusal::Stale(_))),
            "{answer:?}"
        );
    });
}

#[test]
fn a_replica_that_missed_an_old_delete_rejects_the_late_put_before_it_serves_local_reads() {
    Simulation::run(41, |simulation| async move {
        let mut three = Sites::forgetful(&simulation, 3, 3, LONG_AGE).await;
        three.sites[2].node.crash();
        three.put(0, "deleted", &Bytes::from_static(b"body")).await.unwrap();
        let put = three.objects(0).remove(0);
        three.delete(0, "deleted").await.unwrap();
        simulation.sleep(OLD).await;
        three.resume(&simulation, 2).await;

        assert!(three.local_report(2, &put).await.staleness_ms.is_some());
        assert!(matches!(three.late(2, &put).await, Reply::Nack { .. }));
    });
}

#[test]
fn a_local_read_does_not_take_an_old_failed_delete_for_a_missing_row() {
    Simulation::run(42, |simulation| async move {
        let mut three = Sites::forgetful(&simulation, 3, 3, LONG_AGE).await;
        three.sites[2].node.crash();
        three.put(0, "object", &Bytes::from_static(b"body")).await.unwrap();
        let put = three.objects(0).remove(0);
        // Replica 0 keeps the object, and only replica 1 receives the DELETE.
        three.sites[0].node.crash();
        let delete = Request::Write(Accepted {
            ballot: three.sites[1].coordinator.stamp(put.cell.ballot()),
            op: OpId([1; 16]),
            base: None,
            content: Content::Tombstone,
        });
        three.ask(1, 1, &put, delete).await;
        simulation.sleep(OLD).await;
        three.resume(&simulation, 2).await;

        let report = three.local_report(2, &put).await;
        assert!(report.staleness_ms.is_some());
        assert!(report.accepted.is_none_or(|row| row.content == Content::Tombstone));
        three.sites[1].node.crash();
        three.resume(&simulation, 0).await;
        assert!(three.is_absent(0, "object").await);
    });
}

#[test]
fn a_comparison_during_a_purge_restores_no_tombstones_and_renews_no_ledger() {
    const TOMBSTONES: u64 = 200;
    const INTERVAL_MS: u64 = 20;
    Simulation::run(43, |simulation| async move {
        let three = Sites::forgetful(&simulation, 3, 3, AGE).await;
        for number in 0..TOMBSTONES {
            three.delete(0, &number.to_string()).await.unwrap();
        }
        // The replicas now accept a purge, but do not start one yet.
        simulation.sleep(AGE * 2 / 3).await;
        let (tombstones, coordinator) = (three.objects(2), &three.sites[2].coordinator);
        // Replica 2 purges ahead of the others, and compares the partition as often as it can.
        for Held { epoch, key, cell } in &tombstones {
            let place = coordinator.place_of(epoch.partition, Spread::Majorities);
            let purge = place.envelope(Call::Forget(vec![(key.clone(), cell.ballot())]));
            let answer = coordinator.replica.answer(purge, Payload::Nothing).await.0;
            assert_eq!(answer, Answer::Forgotten(1));
            coordinator.repairs().due.add([epoch.partition], Occasion::Turn);
            simulation.sleep(Duration::from_millis(INTERVAL_MS)).await;
        }
        assert_eq!(three.objects(2), []);
        let staleness_ms = three.local_report(2, &tombstones[0]).await.staleness_ms;
        assert!(staleness_ms >= Some(TOMBSTONES * INTERVAL_MS), "{staleness_ms:?}");

        // The others never receive this purge, so the tombstones are restored, and then purged everywhere.
        simulation.sleep(2 * FORGOTTEN).await;
        assert!((0..3).all(|at| three.objects(at).is_empty()));
    });
}
