//! A change of tags or of an ACL takes effect once, and does not fail in a race.

use futures_util::future::join;
use trellis_env::simulation::Simulation;
use trellis_s3api::object::InternalMetadataChange;
use trellis_s3api::store::{ObjectAddress, ObjectStore};
use trellis_s3api::tags::HEADER as TAGS;

use super::{KEY, LAN, Response, Sites, VERSIONING_STATES, WAN, errors};
use crate::fixtures::{head, key, origin};

const ACL: &str = "x-amz-acl";

impl Sites {
    async fn set_attribute(&self, node: usize, name: &str, value: Option<&str>) -> Response {
        let change = InternalMetadataChange::from([(name.to_owned(), value.map(str::to_owned))]);
        let key = key(KEY);
        let object = ObjectAddress::current(&self.cluster.bucket, &key);
        let store = &self.cluster.nodes[node].store;
        store.change_internal_metadata(&origin(), object, change).await?;
        Ok(None)
    }

    async fn attribute(&self, node: usize, name: &str) -> Option<String> {
        let info = head(&self.cluster.nodes[node].store, &self.cluster.bucket, KEY).await;
        let mut internal = info.unwrap().metadata.internal;
        assert!(!internal.keys().any(|name| name.contains("mark")), "{internal:?}");
        internal.remove(name)
    }

    /// Sets an attribute through node 0, which loses the replies. `meanwhile` runs once the change is visible.
    async fn set_without_replies(&self, name: &str, meanwhile: impl Future<Output = ()>) -> Response {
        let network = &self.cluster.world.network;
        let coordinator = self.cluster.peer_id(0);
        let peers = [1, 2].map(|node| self.cluster.peer_id(node));
        for peer in peers {
            network.lag(peer, coordinator, WAN);
        }
        let interrupt = async {
            while self.attribute(1, name).await.is_none() {}
            for peer in peers {
                network.cut(peer, coordinator);
            }
            meanwhile.await;
            self.simulation.sleep(2 * WAN).await;
            network.heal();
        };
        join(self.set_attribute(0, name, Some("set")), interrupt).await.0
    }
}

#[test]
fn change_whose_replies_are_lost_is_not_repeated_after_another_client_has_undone_it() {
    for versioning in VERSIONING_STATES {
        for name in [TAGS, ACL] {
            Simulation::run(1, |simulation| async move {
                let sites = Sites::start(simulation, 3, LAN, versioning).await;
                sites.put(0, "content".to_owned()).await.unwrap();
                let undo = async {
                    sites.set_attribute(1, name, None).await.unwrap();
                };
                let response = sites.set_without_replies(name, undo).await;
                assert_eq!(sites.attribute(2, name).await, None, "{name}, {versioning:?}");
                assert_eq!(response, Ok(None), "{name}, {versioning:?}");
            });
        }
    }
}

#[test]
fn change_whose_replies_are_lost_survives_a_change_of_another_attribute() {
    for versioning in VERSIONING_STATES {
        Simulation::run(1, |simulation| async move {
            let sites = Sites::start(simulation, 3, LAN, versioning).await;
            sites.put(0, "content".to_owned()).await.unwrap();
            let set_acl = async {
                sites.set_attribute(1, ACL, Some("private")).await.unwrap();
            };
            assert_eq!(sites.set_without_replies(TAGS, set_acl).await, Ok(None), "{versioning:?}");
            assert_eq!(sites.attribute(2, TAGS).await.as_deref(), Some("set"));
            assert_eq!(sites.attribute(2, ACL).await.as_deref(), Some("private"));
        });
    }
}

#[test]
fn no_racing_change_fails_although_the_writers_restore_earlier_values() {
    for versioning in VERSIONING_STATES {
        for (seed, round_trip) in [(1, LAN), (2, WAN)] {
            Simulation::run(seed, |simulation| async move {
                let sites = Sites::start(simulation, 3, round_trip, versioning).await;
                sites.put(0, "content".to_owned()).await.unwrap();
                let change = async |writer: usize, round: usize| {
                    let name = if writer == 0 { ACL } else { TAGS };
                    let value = (writer + round).is_multiple_of(2).then_some("set");
                    sites.set_attribute(writer % 3, name, value).await
                };
                let responses = sites.race(4, 20, change).await;
                assert_eq!(errors(&responses).first(), None, "{versioning:?}, {round_trip:?}");
            });
        }
    }
}
