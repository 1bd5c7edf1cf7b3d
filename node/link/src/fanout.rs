//! How many peers a node contacts in each round of its periodic work.
//!
//! In a small cluster a node contacts every peer in every round. In a large cluster it contacts a bounded number, so
//! that its idle cost hardly depends on the size of the cluster. While nothing changes, most rounds are skipped
//! ([`Rounds`]).

use std::time::Duration;

use trellis_env::Env;

/// The maximum number of peers in a small cluster.
const SMALL_PEERS_MAX: usize = 10;
/// The number of random peers that a node of a large cluster contacts in one round of gossip.
const GOSSIP_PEERS: usize = 3;

/// The number of consecutive rounds of gossip after a change.
const ACTIVE_ROUNDS: u64 = 5;
/// While nothing changes, one in this many rounds of gossip takes place.
const IDLE_ROUNDS: u64 = 40;

/// The kind of a round of gossip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Round {
    /// Something has changed recently.
    Active,
    /// Nothing has changed, but the round takes place in case a change was missed.
    Idle,
    /// Nothing has changed, and no messages are needed.
    Skipped,
}

/// Slows down gossip while nothing changes. The start of a node counts as a change.
#[derive(Debug, Default)]
pub struct Rounds {
    since_change: u64,
}

impl Rounds {
    /// Records a change.
    pub fn changed(&mut self) {
        self.since_change = 0;
    }

    /// Starts the next round.
    pub fn advance(&mut self) -> Round {
        self.since_change += 1;
        match self.since_change {
            ..=ACTIVE_ROUNDS => Round::Active,
            rounds if rounds.is_multiple_of(IDLE_ROUNDS) => Round::Idle,
            _ => Round::Skipped,
        }
    }
}

/// Whether a node with this many peers is in a large cluster.
pub fn is_large(peers: usize) -> bool {
    peers > SMALL_PEERS_MAX
}

/// The number of rounds in which a node reaches all its peers without doing more work per round than in a small
/// cluster.
pub fn rotation_rounds(peers: usize) -> u32 {
    u32::try_from(peers.div_ceil(SMALL_PEERS_MAX).max(1)).unwrap_or(u32::MAX)
}

/// Draws the distinct peers for one round of gossip.
pub fn sample<T>(env: &Env, mut peers: Vec<T>) -> Vec<T> {
    let count = peers.len().min(GOSSIP_PEERS);
    let draw = |_| {
        let index = env.random_u64() % peers.len() as u64;
        peers.swap_remove(index as usize)
    };
    (0..count).map(draw).collect()
}

/// The time from `now` to the next multiple of `interval`. Timers that expire together wake the process only once.
pub fn until_tick(now: Duration, interval: Duration) -> Duration {
    let elapsed_ns = now.as_nanos() % interval.as_nanos().max(1);
    interval.saturating_sub(Duration::from_nanos(u64::try_from(elapsed_ns).unwrap_or(u64::MAX)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use trellis_env::simulation::Simulation;

    use super::*;

    #[test]
    fn rotation_starts_above_ten_peers() {
        assert!(!is_large(10) && is_large(11));
        assert_eq!([0, 10, 11, 99, 1_023].map(rotation_rounds), [1, 1, 2, 10, 103]);
    }

    #[test]
    fn samples_are_distinct_and_reach_every_peer() {
        Simulation::run(1, |simulation| async move {
            let env = simulation.node("node").env();
            let mut reached = BTreeSet::new();
            for _ in 0..200 {
                let drawn: BTreeSet<u8> = sample(&env, (0..20).collect()).into_iter().collect();
                assert_eq!(drawn.len(), GOSSIP_PEERS);
                reached.extend(drawn);
            }
            assert_eq!(reached.len(), 20);
            assert_eq!(sample(&env, vec![7]), [7]);
        });
    }

    #[test]
    fn most_rounds_are_skipped_until_something_changes() {
        let mut rounds = Rounds::default();
        let performed: Vec<u64> = (1..=100).filter(|_| rounds.advance() != Round::Skipped).collect();
        assert_eq!(performed, [1, 2, 3, 4, 5, 40, 80]);
        rounds.changed();
        assert_eq!(rounds.advance(), Round::Active);
    }

    #[test]
    fn next_tick_is_always_in_the_future() {
        let wait = |now_ms| until_tick(Duration::from_millis(now_ms), Duration::from_millis(400)).as_millis();
        assert_eq!([0, 1, 399, 400, 1_000].map(wait), [400, 399, 1, 400, 200]);
    }
}
