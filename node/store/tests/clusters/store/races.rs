//! Changes of tags and access control lists that race with other writes of the same object.

use std::cell::Cell;

use futures_util::future::join;
use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_s3api::object::InternalMetadataChange;
use trellis_s3api::store::{ObjectAddress, ObjectStore};
use trellis_s3api::tags::HEADER as TAGS;

use super::collection::Cluster;
use crate::fixtures::{head, key};

const ACL: &str = "x-amz-acl";
const ROUNDS: usize = 40;

impl Cluster {
    async fn set_header(&self, node: usize, name: &str, value: &str) {
        let key = key("object");
        let change = InternalMetadataChange::from([(name.to_owned(), Some(value.to_owned()))]);
        let request = self.stores[node].change_internal_metadata(
            &self.origin,
            ObjectAddress::current(&self.bucket, &key),
            change,
        );
        assert_eq!(request.await.unwrap().info.metadata.internal[name], value);
    }

    async fn header(&self, name: &str) -> Option<String> {
        let info = head(&self.stores[2], &self.bucket, "object").await;
        info.unwrap().metadata.internal.remove(name)
    }
}

#[test]
fn tagging_succeeds_while_the_object_is_overwritten_continuously() {
    for seed in 0..3 {
        Simulation::run(seed, |simulation| async move {
            let cluster = Cluster::start_with(simulation, Limits::default()).await;
            cluster.put("object", b"first").await.unwrap();
            let is_done = Cell::new(false);
            let tagging = async {
                for round in 0..ROUNDS {
                    cluster.set_header(round % 2, TAGS, &format!("round={round}")).await;
                }
                is_done.set(true);
            };
            let overwriting = async {
                let mut round = 0_u32;
                while !is_done.get() {
                    round += 1;
                    cluster.put("object", &round.to_be_bytes()).await.unwrap();
                }
                round.to_be_bytes()
            };
            let ((), last) = join(tagging, overwriting).await;
            assert_eq!(cluster.get("object").await.unwrap(), last);
        });
    }
}

#[test]
fn concurrent_changes_of_different_headers_all_take_effect() {
    for seed in 0..3 {
        Simulation::run(seed, |simulation| async move {
            let cluster = &Cluster::start_with(simulation, Limits::default()).await;
            cluster.put("object", b"content").await.unwrap();
            let change = async |node, name| {
                for round in 0..ROUNDS {
                    let value = format!("round={round}");
                    cluster.set_header(node, name, &value).await;
                    assert_eq!(cluster.header(name).await, Some(value));
                }
            };
            join(change(0, TAGS), change(1, ACL)).await;
        });
    }
}
