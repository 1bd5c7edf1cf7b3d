//! Readers and listings never find a second effect of a racing write, although they make unfinished writes permanent.

use std::cell::Cell;
use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use trellis_env::simulation::Simulation;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::settings::versioning::Versioning;

use super::{KEY, LAN, Response, Sites, WAN, assert_few_errors, errors};

impl Sites {
    /// Runs `writers` while `observers` clients call `observe` with a node again and again. Returns the writers'
    /// responses, and the results of each observer.
    pub(super) async fn observe_during<T>(
        &self,
        writers: impl Future<Output = Vec<Response>>,
        observers: usize,
        observe: impl AsyncFn(usize) -> T,
    ) -> (Vec<Response>, Vec<Vec<T>>) {
        let is_finished = Cell::new(false);
        let write = async {
            let responses = writers.await;
            is_finished.set(true);
            responses
        };
        let run_observer = async |observer: usize| {
            let mut results = Vec::new();
            while !is_finished.get() {
                results.push(observe(observer % 3).await);
            }
            results
        };
        join(write, join_all((0..observers).map(&run_observer))).await
    }
}

/// Asserts that the key changed while each reader read it, and that no value returned after another had replaced it.
fn assert_no_value_returns(readers: Vec<Vec<Result<Bytes, StoreError>>>) {
    for reads in readers {
        let mut values: Vec<Bytes> = reads.into_iter().flatten().collect();
        values.dedup();
        assert!(values.len() > 5, "too few changes were read: {values:?}");
        let mut replaced = BTreeSet::new();
        for value in &values {
            assert!(replaced.insert(value), "{value:?} returned after its successor: {values:?}");
        }
    }
}

#[test]
fn racing_put_takes_effect_once() {
    for (seed, creators) in [(1, 0), (2, 3)] {
        Simulation::run(seed, |simulation| async move {
            let sites = Sites::start(simulation, 3, LAN, Versioning::Unversioned).await;
            sites.put(0, "first".to_owned()).await.unwrap();
            let put = async |writer: usize, round| sites.put(writer % 3, format!("{writer} {round}")).await;
            let create = async |node| {
                let if_absent = WriteCondition { if_none_match: Some(EtagSet::Any), ..WriteCondition::none() };
                let created = sites.cluster.put_if(node, KEY, &Bytes::new(), if_absent).await;
                assert!(created.is_err(), "the object exists");
            };
            let writers = async { sites.observe_during(sites.race(6, 60, put), creators, create).await.0 };
            let read = async |node| sites.cluster.get(node, KEY).await;
            let (responses, readers) = sites.observe_during(writers, 6, read).await;
            assert_eq!(errors(&responses).first(), None);
            assert_no_value_returns(readers);
        });
    }
}

#[test]
fn racing_put_or_delete_leaves_one_version_despite_listings() {
    Simulation::run(1, |simulation| async move {
        let sites = Sites::start(simulation, 3, WAN, Versioning::Enabled).await;
        let write = async |writer: usize, round| sites.put_or_delete(writer % 3, writer, round).await;
        let list = async |node| sites.versions(node).await.is_ok();
        let (responses, listings) = sites.observe_during(sites.race(6, 15, write), 3, list).await;
        assert!(listings.concat().contains(&true), "no listing succeeded");
        assert_eq!(errors(&responses).first(), None);
        sites.assert_one_version_each(0, &responses).await;
    });
}

#[test]
fn racing_completion_takes_effect_once() {
    for (seed, put_writers) in [(1, 0), (2, 2)] {
        Simulation::run(seed, |simulation| async move {
            let sites = Sites::start(simulation, 3, LAN, Versioning::Unversioned).await;
            let write = async |writer: usize, round| {
                if writer < put_writers {
                    sites.put(writer % 3, format!("put {writer} {round}")).await
                } else {
                    sites.upload(writer % 3, format!("upload {writer} {round}")).await
                }
            };
            let read = async |node| sites.cluster.get(node, KEY).await;
            let (responses, readers) = sites.observe_during(sites.race(9 + put_writers, 20, write), 9, read).await;
            assert_few_errors(&responses);
            assert_no_value_returns(readers);
        });
    }
}
