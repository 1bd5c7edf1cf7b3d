//! Which buckets lose what when nodes are declared lost, held against what can still be read.

use std::collections::BTreeSet;

use bytes::Bytes;
use trellis_admin::plan::{BucketLoss, Fate, Losses, losses};
use trellis_s3api::bucket::BucketName;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::items::{ItemKey, ItemStore, ItemWrite};
use trellis_spec::layout::{Epoch, Forced};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::Placement;

use crate::cluster::{INLINE_MAX_BYTES, Limits, Simulation, Sites, origin};

const BUCKETS: usize = 6;
const OBJECTS: usize = 24;

impl Sites {
    /// What would be lost without this node, as another one sees it.
    async fn losses_without(&self, lost: usize, at: usize) -> Losses {
        let coordinator = &self.sites[at].coordinator;
        let known = coordinator.layouts().now();
        let knowledge = &known.peer.knowledge;
        let lost = BTreeSet::from([self.sites[lost].member.id]);
        let forced = Forced::judge(knowledge, Epoch(1), lost.clone());
        let up: BTreeSet<NodeId> = self.sites.iter().map(|site| site.member.id).collect();
        losses(coordinator, knowledge.newest().unwrap(), &forced, &up).await
    }
}

#[test]
fn what_each_bucket_loses_is_what_can_not_be_read_any_more() {
    Simulation::run(41, |simulation| async move {
        // One copy of everything: what a node has is lost with it.
        let mut sites = Sites::start_with(&simulation, 3, 3, 1, Limits::default()).await;
        let mut buckets = vec![sites.bucket.clone()];
        for number in 1..BUCKETS {
            let name = BucketName::parse(&format!("bucket-{number}")).unwrap();
            buckets.push(sites.sites[0].store.create_bucket(&origin(), &name).await.unwrap());
        }
        for (number, bucket) in buckets.iter().enumerate() {
            sites.bucket = bucket.clone();
            if number % 2 == 1 {
                sites.enable_object_lock().await;
            }
            for object in 0..OBJECTS {
                // Every other one has a block.
                let size = [1, INLINE_MAX_BYTES + 1][object % 2];
                let body = Bytes::from(vec![(number * OBJECTS + object) as u8; size]);
                sites.put(0, &format!("object-{object}"), &body).await.unwrap();
            }
        }

        let (partition, sort) = ("inbox".to_owned(), "k".to_owned());
        let item = ItemWrite {
            key: ItemKey { partition, sort },
            token: None,
            value: Some(Bytes::new()),
        };
        sites.sites[0].store.write_items(&buckets[0], vec![item]).await.unwrap();

        let layout = sites.world.layout.clone();
        let owner = layout.replicas(Placement::System.partition(&layout))[0];
        let system = sites.sites.iter().position(|site| site.member.id == owner).unwrap();
        let (lost, at) = ((system + 1) % 3, system);
        let told = sites.losses_without(lost, at).await;
        assert_eq!((told.names_and_keys, told.nameless_buckets), (Fate::Kept, 0));
        let nameless = sites.losses_without(system, lost).await;

        sites.sites[lost].node.crash();
        let mut fates = BTreeSet::new();
        let mut indexed_elsewhere = 0;
        for bucket in &buckets {
            sites.bucket = bucket.clone();
            let mut unread = 0;
            for object in 0..OBJECTS {
                unread += usize::from(sites.get(at, &format!("object-{object}")).await.is_err());
            }
            let of = |loss: &&BucketLoss| loss.name == bucket.name.as_str();
            let loss = told.buckets.iter().find(of).unwrap();
            assert_eq!(loss.lost_percent, Some((unread * 100 / OBJECTS) as u8), "{loss:?}");
            let expected = match unread {
                0 => Fate::Kept,
                OBJECTS => Fate::Lost,
                _ => Fate::SomeLost,
            };
            assert_eq!(loss.objects, expected);
            assert_eq!(loss.items, (bucket.id == buckets[0].id).then_some(Fate::SomeLost));
            fates.insert(expected);
            indexed_elsewhere += u64::from(unread < OBJECTS);
        }
        assert!(
            fates.contains(&Fate::Lost) && fates.contains(&Fate::SomeLost),
            "{fates:?}"
        );

        // Without the one that has the names, there are only buckets without any.
        assert_eq!((nameless.names_and_keys, nameless.buckets), (Fate::Lost, Vec::new()));
        assert!(nameless.nameless_buckets > 0 && nameless.nameless_buckets < BUCKETS as u64);
        assert!(indexed_elsewhere > 0);
    });
}
