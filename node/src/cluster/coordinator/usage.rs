//! How much buckets hold, as the replicas of their indexes say: one question to each node, whatever the number of buckets.
//!
//! A replica may have missed a write, or have one that is not acknowledged yet. So what counts is what a majority agrees on:
//! it has every object whose write was acknowledged before the question, and none whose deletion was. Replicas agree when
//! the same operations wrote what they hold, not merely when their numbers are alike. Where no majority does, for there are
//! writes under way or too few replicas can be asked, the answer is what most of them say, and says that it is not exact.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde::{Deserialize, Serialize};
use trellis_spec::layout::{Partition, View};
use trellis_spec::quorum::{NodeId, ReplicaSets, Verdict, Vote};
use trellis_spec::row::{BucketId, Placement};

use super::Coordinator;
use super::calls::Calls;
use crate::cluster::peers::standing::Standing;
use crate::cluster::replica::tallies::Tally;
use crate::cluster::replica::usage::{Answers, Question, USAGE};
use crate::cluster::wire::{decode, encode};
use crate::env::seeded::NodeRules;
use crate::link::{Message, SINCE_USAGE};

/// Answers that come later are not waited for.
const PATIENCE: Duration = Duration::from_secs(1);
/// Where no majority agrees it is asked again, so many times in all, with these pauses.
const ROUNDS: u32 = 3;
const PAUSE: Duration = Duration::from_millis(20);
/// Buckets that are asked about at a time: a message has room for them.
const BUCKETS_MAX: usize = 10_000;

/// What a bucket holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// Objects.
    pub objects: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Uploads in parts that are neither complete nor aborted.
    pub uploads: u64,
    /// Does a majority of the replicas agree on it?
    pub is_exact: bool,
}

/// A partition that is asked about.
struct Asked {
    partition: Partition,
    view: View,
    /// The replicas of the oldest layout in use: what was acknowledged is on a majority of them.
    voters: ReplicaSets,
    buckets: Vec<BucketId>,
    told: BTreeMap<NodeId, Vec<Tally>>,
}

impl Calls {
    async fn ask_usage(&self, node: NodeId, question: Question) -> Answers {
        if node != self.me {
            if !self.speaks(node, SINCE_USAGE) {
                return Answers::new();
            }
            let head = [&[USAGE], &encode(&question)[..]].concat().into();
            let message = Message {
                head,
                body: Bytes::new(),
            };
            let answer = self.send_once(node, message).await;
            return answer.and_then(|answer| decode(&answer.head).ok()).unwrap_or_default();
        }
        let is_welcome = match self.replica.standing() {
            Some(standing) => !Standing::is_refused(standing) && standing.is_welcome().await,
            None => true,
        };
        match is_welcome && self.layouts().now().fenced().is_none() {
            true => self.replica.tell_usage(&question).await,
            false => Answers::new(),
        }
    }
}

impl Asked {
    fn question(&self) -> (Partition, View, Vec<BucketId>) {
        (self.partition, self.view, self.buckets.clone())
    }

    /// What a bucket holds here, and whether a majority says so.
    fn judge(&self, bucket: usize) -> Option<(Tally, bool)> {
        let vote = |wanted: Tally| {
            move |node: NodeId| match self.told.get(&node).and_then(|told| told.get(bucket)) {
                Some(told) if *told == wanted => Vote::Yes,
                Some(_) => Vote::No,
                None => Vote::Open,
            }
        };
        let told = || self.told.values().filter_map(|told| told.get(bucket).copied());
        let agreed = told().find(|tally| self.voters.verdict(vote(*tally)) == Verdict::Reached);
        let support = |tally: &Tally| (told().filter(|told| told == tally).count(), *tally);
        agreed
            .map(|tally| (tally, true))
            .or_else(|| Some((told().max_by_key(support)?, false)))
    }

    fn is_agreed(&self) -> bool {
        (0..self.buckets.len()).all(|bucket| self.judge(bucket).is_some_and(|(_, is_exact)| is_exact))
    }
}

impl Coordinator {
    /// What buckets hold whose indexes have so many shards. One is missing where no replica can tell.
    pub async fn usage(&self, buckets: &[BucketId], shards: u16) -> BTreeMap<BucketId, Usage> {
        let mut usage = BTreeMap::new();
        for some in buckets.chunks(BUCKETS_MAX) {
            let mut asked = self.ask(some, shards).await;
            for _ in 1..ROUNDS {
                if asked.iter().all(Asked::is_agreed) {
                    break;
                }
                self.env.clock.sleep(PAUSE).await;
                asked = self.ask(some, shards).await;
            }
            usage.extend(summed(&asked));
        }
        usage
    }

    /// The same after one question, whether or not a majority agrees.
    pub async fn usage_now(&self, buckets: &[BucketId], shards: u16) -> BTreeMap<BucketId, Usage> {
        summed(&self.ask(buckets, shards).await)
    }

    async fn ask(&self, buckets: &[BucketId], shards: u16) -> Vec<Asked> {
        let mut partitions: BTreeMap<Partition, Asked> = BTreeMap::new();
        for bucket in buckets {
            for shard in 0..shards {
                let asked = self.asked(&Placement::Index(*bucket, shard));
                let asked = partitions.entry(asked.partition).or_insert(asked);
                if asked.buckets.last() != Some(bucket) {
                    asked.buckets.push(*bucket);
                }
            }
        }
        let mut asked: Vec<Asked> = partitions.into_values().collect();
        let newest = self.layouts().now().mark();
        let mut nodes: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (index, asked) in asked.iter().enumerate() {
            for node in asked.voters.members() {
                nodes.entry(node).or_default().push(index);
            }
        }
        let mut calls = FuturesUnordered::new();
        for (node, of) in nodes {
            let partitions = of.iter().map(|index| asked[*index].question()).collect();
            let (through, question) = (self.calls.clone(), Question { newest, partitions });
            calls.push(async move { (node, of, through.ask_usage(node, question).await) });
        }
        let listen = async {
            while let Some((node, of, answers)) = calls.next().await {
                for (index, tallies) in of.into_iter().zip(answers) {
                    if let Some(tallies) = tallies {
                        asked[index].told.insert(node, tallies);
                    }
                }
                if asked.iter().all(Asked::is_agreed) {
                    break;
                }
            }
        };
        // Who did not answer in time has said nothing.
        let _ = self.env.timeout(PATIENCE, listen).await;
        asked
    }

    fn asked(&self, placement: &Placement) -> Asked {
        let known = self.layouts().now();
        let knowledge = &known.peer.knowledge;
        let partition = knowledge
            .newest()
            .map_or(Partition(0), |layout| placement.partition(layout));
        let view = knowledge.view(partition);
        let oldest = View { hi: view.lo, ..view };
        Asked {
            partition,
            view,
            voters: knowledge.replica_sets::<NodeRules>(partition, oldest),
            buckets: Vec::new(),
            told: BTreeMap::new(),
        }
    }
}

/// Over all shards.
fn summed(asked: &[Asked]) -> BTreeMap<BucketId, Usage> {
    let mut sums: BTreeMap<BucketId, Option<(Tally, bool)>> = BTreeMap::new();
    for asked in asked {
        for (index, bucket) in asked.buckets.iter().enumerate() {
            let sum = sums.entry(*bucket).or_insert(Some((Tally::default(), true)));
            let judged = asked.judge(index);
            *sum = sum
                .zip(judged)
                .map(|((sum, exact), (tally, is_exact))| (sum.plus(tally), exact && is_exact));
        }
    }
    let usage = sums.into_iter().filter_map(|(bucket, sum)| {
        let (tally, is_exact) = sum?;
        Some((bucket, Usage::of(tally, is_exact)))
    });
    usage.collect()
}

impl Usage {
    fn of(tally: Tally, is_exact: bool) -> Self {
        Usage {
            objects: tally.objects,
            bytes: tally.bytes,
            uploads: tally.uploads,
            is_exact,
        }
    }
}
