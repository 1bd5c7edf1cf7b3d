//! The purging of [tombstones](trellis_spec::tombstone), the rows that record deletes.
//!
//! A purge raises the replica's *purge watermark*, below which it rejects late writes. A *comparison* is a round of
//! anti-entropy repair, and the *owners* of a partition are the nodes to which a layout assigns it.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::common::keyspace::PartitionEpoch;
use trellis_cluster::coordinator::routing::place::Spread;
use trellis_cluster::inventory::due::Priority;
use trellis_cluster::replica::Payload;
use trellis_cluster::{Amount, Job, WorkerState, assess_redundancy, worker_reports};
use trellis_link::{Lane, PeerId};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_spec::digest::leaves::Extent;
use trellis_spec::layout::{LayoutVersion, Partition, Refusal};
use trellis_spec::local;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::register::{Accepted, Cell, Content, Fetch, OpId, Reply, Request};
use trellis_spec::row::{Row, RowKey, gate_of, is_purgeable};
use trellis_spec::stamp::Stamp;

use super::{Cluster, Limits, RARE_REPAIRS_MS, Simulation};

/// The age at which tombstones are purged in these tests.
const AGE: Duration = Duration::from_secs(60);
/// Long enough for every replica to try to purge a tombstone.
const PURGE_TIME: Duration = Duration::from_secs(90);
/// With this tombstone age, a tombstone that is [`OLD`] is omitted from digests during a purge, but is not purged yet.
const LONG_AGE: Duration = Duration::from_secs(240);
const OLD: Duration = Duration::from_secs(190);

/// A row as one node stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredRow {
    pub(crate) epoch: PartitionEpoch,
    pub(crate) key: RowKey,
    pub(crate) cell: Cell<Row>,
}

impl Cluster {
    /// The node's object rows and tombstones, with their inline bodies.
    pub(crate) fn object_rows(&self, node: usize) -> Vec<StoredRow> {
        let cells = self.nodes[node].coordinator.replica.cells();
        let mut rows_found = Vec::new();
        let mut from = Some((0, 0));
        while let Some((partition, entered)) = from {
            let first_epoch = PartitionEpoch { partition: Partition(partition), entered: LayoutVersion(entered) };
            let Some(epoch) = cells.next_epoch(first_epoch).unwrap() else {
                break;
            };
            let range = cells.scan(epoch, b"", None, usize::MAX - 1, usize::MAX).unwrap().value;
            for (key, _) in range.cells {
                if is_purgeable(&key) {
                    let cell = cells.load(epoch, &key, Fetch::Full).unwrap().value;
                    rows_found.push(StoredRow { epoch, key, cell });
                }
            }
            from = Some((epoch.partition.0, epoch.entered.0 + 1));
        }
        rows_found
    }

    fn purge_watermark(&self, node: usize, partition: Partition) -> Stamp {
        let replica = &self.nodes[node].coordinator.replica;
        let epoch = replica.epoch(partition).unwrap();
        replica.cells().watermark(epoch).unwrap().value.unwrap_or_default()
    }

    /// Sends a request for a row to one node, under the current layouts.
    pub(crate) async fn send_row_request(
        &self,
        from: usize,
        to: usize,
        row: &StoredRow,
        request: Request<Row>,
    ) -> CallReply {
        let coordinator = &self.nodes[from].coordinator;
        let place = coordinator.place_of(row.epoch.partition, Spread::Majorities);
        let envelope = place.envelope(Call::Row { key: row.key.clone(), gate: gate_of(&row.key), request });
        let to = self.nodes[to].member.id;
        coordinator.call(to, Lane::Control, envelope, Payload::Nothing).await.0
    }

    /// Delivers a delayed write from before the row's deletion, and returns the reply.
    async fn deliver_late_write(&self, to: usize, row: &StoredRow) -> Reply<Row> {
        let from = (to + 1) % 2;
        let write = Request::Write(row.cell.accepted.clone().unwrap());
        let response = self.send_row_request(from, to, row, write).await;
        let CallReply::Row { reply, .. } = response else { panic!("{response:?}") };
        reply
    }

    /// The report that a replica returns for a local read of the row.
    async fn local_report(&self, node: usize, row: &StoredRow) -> local::Report<Row> {
        let coordinator = &self.nodes[node].coordinator;
        let place = coordinator.place_of(row.epoch.partition, Spread::Majorities);
        let envelope = place.envelope(Call::Local(local::Request::Read {
            key: row.key.clone(),
            gate: gate_of(&row.key),
            fetch: Fetch::Metadata,
            max_stale_ms: u64::MAX,
        }));
        let response = coordinator.replica.serve_call(envelope, Payload::Nothing).await.0;
        let CallReply::Local(local::Response::Report { report, .. }) = response else { panic!("{response:?}") };
        report
    }

    /// Starts a replica again, and waits for its first comparison.
    async fn resume(&mut self, simulation: &Simulation, node: usize) {
        let rows = self.nodes[node].durable.rows.clone();
        self.restart(node, rows);
        simulation.sleep(Duration::from_secs(20)).await;
    }

    async fn is_absent(&self, node: usize, name: &str) -> bool {
        self.get(node, name).await == Err(StoreError::NoSuchKey)
    }
}

#[test]
fn old_tombstones_are_purged_everywhere_and_keys_stay_deleted() {
    Simulation::run(31, |simulation| async move {
        let mut cluster = Cluster::start_purging(&simulation, 3, 3, AGE).await;
        let body = Bytes::from_static(b"body");
        let names: Vec<String> = (0..20).map(|number| format!("object {number}")).collect();
        for name in &names {
            cluster.put(0, name, &body).await.unwrap();
        }
        let stored_rows = cluster.object_rows(0);
        assert_eq!(stored_rows.len(), names.len());
        for name in &names {
            cluster.delete(1, name).await.unwrap();
        }
        simulation.sleep(AGE / 2).await;
        assert!((0..3).all(|node| cluster.object_rows(node).len() == names.len()), "it is too early");
        simulation.sleep(PURGE_TIME).await;
        assert!((0..3).all(|node| cluster.object_rows(node).is_empty()));
        // The purge has caused no difference between digests, and so no repair.
        let report = assess_redundancy(&cluster.nodes[0].coordinator).await;
        assert!(report.full_until_us.is_some(), "{:?}", report.lacks);
        assert!(report.nodes.values().all(|evidence| evidence.repaired == Amount::default()));
        for round in 0..2 {
            for (node, row) in stored_rows.iter().enumerate().map(|(number, row)| (number % 3, row)) {
                let watermark = cluster.purge_watermark(node, row.epoch.partition);
                assert_eq!(
                    cluster.deliver_late_write(node, row).await,
                    Reply::Nack { seen: watermark },
                    "round {round}"
                );
                assert!(watermark > row.cell.ballot());
            }
            for (number, name) in names.iter().enumerate() {
                assert!(cluster.is_absent(number % 3, name).await);
            }
            // The purge watermarks survive restarts.
            for node in 0..3 {
                let rows = cluster.nodes[node].durable.rows.clone();
                cluster.restart(node, rows);
            }
            simulation.sleep(Duration::from_secs(5)).await;
        }
        cluster.put(2, &names[0], &body).await.unwrap();
        assert_eq!(cluster.get(1, &names[0]).await.unwrap(), body);
    });
}

#[test]
fn purge_waits_for_an_offline_replica_and_resumes_when_it_returns() {
    Simulation::run(32, |simulation| async move {
        let mut cluster = Cluster::start_purging(&simulation, 3, 3, AGE).await;
        let body = Bytes::from_static(b"body");
        cluster.put(0, "kept", &body).await.unwrap();
        cluster.put(0, "deleted", &body).await.unwrap();
        simulation.sleep(Duration::from_secs(5)).await;
        cluster.nodes[2].process.crash();
        cluster.delete(0, "deleted").await.unwrap();
        simulation.sleep(10 * AGE).await;
        assert!((0..2).all(|node| cluster.object_rows(node).len() == 2));
        let tombstone_gc = |cluster: &Cluster| {
            let workers = worker_reports(&cluster.nodes[0].coordinator);
            workers.into_iter().find(|report| report.worker == Job::TombstoneGc).unwrap()
        };
        assert_eq!(tombstone_gc(&cluster).state, WorkerState::Paused);
        let rows = cluster.nodes[2].durable.rows.clone();
        cluster.restart(2, rows);
        simulation.sleep(PURGE_TIME).await;
        assert!((0..3).all(|node| cluster.object_rows(node).len() == 1));
        assert_eq!(tombstone_gc(&cluster).paused, None);
        for node in 0..3 {
            assert!(cluster.is_absent(node, "deleted").await);
            assert_eq!(cluster.get(node, "kept").await.unwrap(), body);
        }
    });
}

#[test]
fn tombstone_is_purged_although_a_replica_missed_the_put_and_the_delete() {
    Simulation::run(33, |simulation| async move {
        let mut cluster = Cluster::start_purging(&simulation, 3, 3, AGE).await;
        cluster.nodes[2].process.crash();
        cluster.put(0, "short", &Bytes::from_static(b"body")).await.unwrap();
        cluster.delete(1, "short").await.unwrap();
        // The tombstone becomes too old for anti-entropy repair.
        simulation.sleep(10 * AGE).await;
        let rows = cluster.nodes[2].durable.rows.clone();
        cluster.restart(2, rows);
        simulation.sleep(2 * PURGE_TIME).await;
        assert!((0..3).all(|node| cluster.object_rows(node).is_empty()));
    });
}

#[test]
fn tombstone_is_not_purged_while_one_replica_holds_a_newer_value() {
    Simulation::run(37, |simulation| async move {
        // A routine repair would settle the newer value before the purge finds it.
        let limits =
            Limits { tombstone_age_s: AGE.as_secs(), repair_interval_ms: RARE_REPAIRS_MS, ..Limits::default() };
        let cluster = Cluster::start_with_limits(&simulation, 3, 3, limits).await;
        let body = Bytes::from_static(b"body");
        cluster.put(0, "object", &body).await.unwrap();
        let object = cluster.object_rows(0).remove(0);
        cluster.delete(0, "object").await.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        let tombstone = cluster.object_rows(0).remove(0).cell.ballot();
        // The tombstone has not been purged yet.
        simulation.sleep(AGE * 3 / 4).await;
        let newer = Stamp::new(tombstone.time + 1, 1);
        let unacknowledged = Request::Write(object.cell.accepted.clone().unwrap().with_ballot(newer));
        cluster.send_row_request(0, 2, &object, unacknowledged).await;
        let ballots = || [0, 1, 2].map(|node| cluster.object_rows(node).first().map(|row| row.cell.ballot()));
        assert_eq!(ballots(), [Some(tombstone), Some(tombstone), Some(newer)]);

        simulation.sleep(PURGE_TIME).await;
        assert_eq!(ballots(), [Some(newer); 3], "the row is repaired");
        assert!((0..3).all(|node| cluster.purge_watermark(node, object.epoch.partition) == Stamp::ZERO));
    });
}

/// Detects `Flaw::FloorTakenForReport` in the node.
#[test]
fn report_of_a_missing_row_is_zero_although_the_purge_watermark_covers_its_tombstone() {
    Simulation::run(38, |simulation| async move {
        let cluster = Cluster::start_purging(&simulation, 3, 3, AGE).await;
        cluster.delete(0, "object").await.unwrap();
        // The replicas now accept a purge, but do not start one yet.
        simulation.sleep(AGE * 2 / 3).await;
        let StoredRow { epoch, key, cell } = cluster.object_rows(2).remove(0);
        let coordinator = &cluster.nodes[2].coordinator;
        let place = coordinator.place_of(epoch.partition, Spread::Majorities);
        let send = |call| coordinator.replica.serve_call(place.envelope(call), Payload::Nothing);
        let report = Call::Report(vec![key.clone()]);
        assert_eq!(send(report.clone()).await.0, CallReply::Reported(vec![cell.ballot()]));

        let purge = Call::Forget(vec![(key, cell.ballot())]);
        assert_eq!(send(purge).await.0, CallReply::Forgotten(1));
        assert!(cluster.purge_watermark(2, epoch.partition) >= cell.ballot());
        assert_eq!(send(report).await.0, CallReply::Reported(vec![Stamp::ZERO]));
    });
}

#[test]
fn unused_promises_are_settled_and_purged() {
    Simulation::run(34, |simulation| async move {
        let cluster = Cluster::start_purging(&simulation, 3, 3, AGE).await;
        let if_exists = WriteCondition { if_match: Some(EtagSet::Any), ..WriteCondition::none() };
        let result = cluster.put_if(0, "never", &Bytes::new(), if_exists).await;
        assert!(result.is_err());
        assert!(cluster.object_rows(0).iter().all(|row| row.cell.accepted.is_none()));
        assert_eq!(cluster.object_rows(0).len(), 1);
        simulation.sleep(PURGE_TIME).await;
        assert!(cluster.object_rows(0).iter().all(|row| row.cell.accepted.is_some()), "settled");
        simulation.sleep(2 * PURGE_TIME).await;
        assert!((0..3).all(|node| cluster.object_rows(node).is_empty()));
    });
}

#[test]
fn new_owner_adopts_purge_watermarks_and_rejects_late_writes() {
    Simulation::run(35, |simulation| async move {
        let cluster = Cluster::start_purging(&simulation, 4, 3, AGE).await;
        let body = Bytes::from_static(b"body");
        cluster.put(0, "kept", &body).await.unwrap();
        cluster.put(0, "deleted", &body).await.unwrap();
        let stored_rows = cluster.object_rows(0);
        cluster.delete(0, "deleted").await.unwrap();
        simulation.sleep(PURGE_TIME).await;
        let remaining_rows = cluster.object_rows(0);
        assert_eq!(remaining_rows.len(), 1);
        let late = stored_rows.iter().find(|row| row.key != remaining_rows[0].key).unwrap();
        cluster.elect_owners(0, &[2, 3, 4]).await;
        simulation.sleep(PURGE_TIME).await;
        let watermark = cluster.purge_watermark(3, late.epoch.partition);
        assert!(watermark > late.cell.ballot());
        assert_eq!(cluster.deliver_late_write(3, late).await, Reply::Nack { seen: watermark });
        for node in 0..4 {
            assert!(cluster.is_absent(node, "deleted").await);
            assert_eq!(cluster.get(node, "kept").await.unwrap(), body);
        }
    });
}

#[test]
fn new_owner_serves_no_reads_before_it_has_the_purge_watermarks() {
    Simulation::run(36, |simulation| async move {
        let cluster = Cluster::start_purging(&simulation, 4, 3, AGE).await;
        cluster.put(0, "object", &Bytes::from_static(b"body")).await.unwrap();
        let row = cluster.object_rows(0).remove(0);
        // The new owner receives requests, but cannot send any.
        let key = |node: usize| PeerId(cluster.nodes[node].member.key);
        for other in 0..3 {
            cluster.world.network.cut(key(3), key(other));
        }
        let next = cluster.next_layout(0, &[2, 3, 4]);
        let learned = cluster.nodes[3].coordinator.layouts().learn(&[next], |_| None);
        learned.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        let replica = &cluster.nodes[3].coordinator.replica;
        let place = cluster.nodes[3].coordinator.place_of(row.epoch.partition, Spread::Majorities);
        let envelope = |call| place.envelope(call);
        let read = Call::Row { key: row.key.clone(), gate: None, request: Request::Read(Fetch::Metadata) };
        let (response, _) = replica.serve_call(envelope(read.clone()), Payload::Nothing).await;
        assert_eq!(response, CallReply::Refused(Refusal::Entering));
        let pull = Call::Pull { extent: Extent::Everything, from: None, limit: 1 };
        let (response, _) = replica.serve_call(envelope(pull), Payload::Nothing).await;
        assert!(matches!(response, CallReply::Pulled(_)), "pulls are served: {response:?}");
        cluster.world.network.heal();
        simulation.sleep(Duration::from_secs(2)).await;
        let (response, _) = replica.serve_call(envelope(read), Payload::Nothing).await;
        assert!(matches!(response, CallReply::Row { .. } | CallReply::Refused(Refusal::Stale(_))), "{response:?}");
    });
}

#[test]
fn a_replica_that_missed_an_old_delete_rejects_the_late_put_before_it_serves_local_reads() {
    Simulation::run(41, |simulation| async move {
        let mut cluster = Cluster::start_purging(&simulation, 3, 3, LONG_AGE).await;
        cluster.nodes[2].process.crash();
        cluster.put(0, "deleted", &Bytes::from_static(b"body")).await.unwrap();
        let put = cluster.object_rows(0).remove(0);
        cluster.delete(0, "deleted").await.unwrap();
        simulation.sleep(OLD).await;
        cluster.resume(&simulation, 2).await;

        assert!(cluster.local_report(2, &put).await.staleness_ms.is_some());
        assert!(matches!(cluster.deliver_late_write(2, &put).await, Reply::Nack { .. }));
    });
}

#[test]
fn a_local_read_does_not_mistake_an_old_failed_delete_for_a_missing_row() {
    Simulation::run(42, |simulation| async move {
        let mut cluster = Cluster::start_purging(&simulation, 3, 3, LONG_AGE).await;
        cluster.nodes[2].process.crash();
        cluster.put(0, "object", &Bytes::from_static(b"body")).await.unwrap();
        let put = cluster.object_rows(0).remove(0);
        // Replica 0 keeps the object, and only replica 1 receives the DELETE.
        cluster.nodes[0].process.crash();
        let delete = Request::Write(Accepted {
            ballot: cluster.nodes[1].coordinator.stamp(put.cell.ballot()),
            op: OpId([1; 16]),
            base: None,
            content: Content::Tombstone,
        });
        cluster.send_row_request(1, 1, &put, delete).await;
        simulation.sleep(OLD).await;
        cluster.resume(&simulation, 2).await;

        let report = cluster.local_report(2, &put).await;
        assert!(report.staleness_ms.is_some());
        assert!(report.accepted.is_none_or(|row| row.content == Content::Tombstone));
        cluster.nodes[1].process.crash();
        cluster.resume(&simulation, 0).await;
        assert!(cluster.is_absent(0, "object").await);
    });
}

#[test]
fn a_comparison_during_a_purge_restores_no_tombstones_and_does_not_reset_staleness() {
    const TOMBSTONES: u64 = 200;
    const INTERVAL_MS: u64 = 20;
    Simulation::run(43, |simulation| async move {
        let cluster = Cluster::start_purging(&simulation, 3, 3, AGE).await;
        for number in 0..TOMBSTONES {
            cluster.delete(0, &number.to_string()).await.unwrap();
        }
        // The replicas now accept a purge, but do not start one yet.
        simulation.sleep(AGE * 2 / 3).await;
        let tombstones = cluster.object_rows(2);
        let coordinator = &cluster.nodes[2].coordinator;
        // Replica 2 purges ahead of the others, and compares the partition as often as it can.
        for StoredRow { epoch, key, cell } in &tombstones {
            let place = coordinator.place_of(epoch.partition, Spread::Majorities);
            let purge = place.envelope(Call::Forget(vec![(key.clone(), cell.ballot())]));
            let response = coordinator.replica.serve_call(purge, Payload::Nothing).await.0;
            assert_eq!(response, CallReply::Forgotten(1));
            coordinator.replica.repairs().due.add([epoch.partition], Priority::Routine);
            simulation.sleep(Duration::from_millis(INTERVAL_MS)).await;
        }
        assert_eq!(cluster.object_rows(2), []);
        let staleness_ms = cluster.local_report(2, &tombstones[0]).await.staleness_ms;
        assert!(staleness_ms >= Some(TOMBSTONES * INTERVAL_MS), "{staleness_ms:?}");

        // The others never receive this purge, so the tombstones are restored, and then purged everywhere.
        simulation.sleep(2 * PURGE_TIME).await;
        assert!((0..3).all(|node| cluster.object_rows(node).is_empty()));
    });
}
