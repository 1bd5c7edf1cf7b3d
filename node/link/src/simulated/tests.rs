//! Tests of the simulated network: its determinism, and each kind of fault.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use tokio::task::JoinSet;

use super::*;

const A: PeerId = PeerId([0xa; 32]);
const B: PeerId = PeerId([0xb; 32]);
const C: PeerId = PeerId([0xc; 32]);

/// An echo service that records requests in order of arrival.
#[derive(Default)]
struct RequestLog {
    served: Mutex<Vec<u64>>,
}

impl RequestLog {
    fn served(&self) -> Vec<u64> {
        self.served.lock().clone()
    }
}

impl Service for Arc<RequestLog> {
    fn serve(&self, _from: PeerId, message: Message) -> Boxed<'static, Message> {
        self.served.lock().push(u64::from_le_bytes(message.head.as_ref().try_into().unwrap()));
        Box::pin(async { message })
    }
}

fn request(number: u64) -> Message {
    Message { head: Bytes::copy_from_slice(&number.to_le_bytes()), body: Bytes::new() }
}

/// Node A's network endpoint, and node B with its request log.
struct Pair {
    network: SimulatedNetwork,
    a: Arc<dyn Network>,
    b: SimulatedNode,
    log: Arc<RequestLog>,
}

fn pair(simulation: &Simulation, faults: Faults) -> Pair {
    let network = SimulatedNetwork::new(simulation, faults);
    let node_a = simulation.node("a");
    let b = simulation.node("b");
    let log = Arc::new(RequestLog::default());
    let a = network.attach(&node_a, A, Arc::new(Arc::new(RequestLog::default())));
    network.attach(&b, B, Arc::new(Arc::clone(&log)));
    Pair { network, a, b, log }
}

/// Runs three nodes that call each other at random while messages are lost and nodes crash. Returns the simulation's
/// digest and the numbers of successful and failed calls.
fn faulty_run(seed: u64) -> (u64, u64, u64) {
    Simulation::run(seed, |simulation| async move {
        let network = SimulatedNetwork::new(&simulation, Faults::heavy());
        let succeeded = Arc::new(AtomicU64::new(0));
        let failed = Arc::new(AtomicU64::new(0));
        let start = |node: SimulatedNode, me| {
            let link = network.attach(&node, me, Arc::new(Arc::new(RequestLog::default())));
            let env = node.env();
            let succeeded = Arc::clone(&succeeded);
            let failed = Arc::clone(&failed);
            let calls = async move {
                loop {
                    env.clock.sleep(Duration::from_millis(env.random_u64() % 20)).await;
                    let to = [A, B, C][(env.random_u64() % 3) as usize];
                    let call = link.call(to, Lane::Control, request(env.random_u64()));
                    match env.timeout(Duration::from_millis(500), call).await {
                        Ok(Ok(_)) => succeeded.fetch_add(1, Ordering::SeqCst),
                        Ok(Err(_)) | Err(_) => failed.fetch_add(1, Ordering::SeqCst),
                    };
                }
            };
            node.env().spawner.spawn("calls", Box::pin(calls));
            node
        };
        let mut nodes = [("a", A), ("b", B), ("c", C)].map(|(name, me)| (start(simulation.node(name), me), me));
        for _ in 0..20 {
            let victim = simulation.draw(2) as usize;
            let (node, me) = nodes[victim].clone();
            node.crash_after_polls(simulation.draw(200));
            network.cut(A, B);
            simulation.sleep(simulation.draw_duration(Duration::from_secs(5))).await;
            nodes[victim].0 = start(node.restart(), me);
            network.remove_cut(A, B);
            simulation.sleep(simulation.draw_duration(Duration::from_secs(5))).await;
        }
        (simulation.digest(), succeeded.load(Ordering::SeqCst), failed.load(Ordering::SeqCst))
    })
}

#[test]
fn same_seed_gives_the_same_faulty_run() {
    let mut digests = Vec::new();
    for seed in 0..10 {
        let run = faulty_run(seed);
        assert_eq!(run, faulty_run(seed), "seed {seed}");
        let (digest, succeeded, failed) = run;
        assert!(succeeded > 100 && failed > 10, "seed {seed}: {succeeded} succeeded, {failed} failed");
        digests.push(digest);
    }
    digests.dedup();
    assert_eq!(digests.len(), 10);
}

#[test]
fn without_faults_every_call_is_served_once() {
    Simulation::run(1, |simulation| async move {
        let Pair { a, log, .. } = pair(&simulation, Faults::none());
        for number in 0..100 {
            assert_eq!(a.call(B, Lane::Control, request(number)).await, Ok(request(number)));
        }
        assert_eq!(log.served(), Vec::from_iter(0..100));
        let too_large = Message { head: Bytes::new(), body: vec![0; Lane::Control.message_max_bytes() + 1].into() };
        assert!(matches!(a.call(B, Lane::Control, too_large).await, Err(LinkError::TooLarge { .. })));
        assert_eq!(a.call(C, Lane::Control, request(0)).await, Err(LinkError::NotConnected));
        assert_eq!(a.call(A, Lane::Control, request(0)).await, Ok(request(0)));
    });
}

#[test]
fn requests_can_be_reordered_and_duplicated() {
    Simulation::run(2, |simulation| async move {
        let faults =
            Faults { duplicates_per_million: 500_000, jitter_max: Duration::from_millis(50), ..Faults::none() };
        let Pair { a, log, .. } = pair(&simulation, faults);
        let mut calls = JoinSet::new();
        for number in 0..100 {
            calls.spawn(a.call(B, Lane::Control, request(number)));
        }
        let replies = calls.join_all().await;
        let lost = replies.iter().filter(|reply| **reply == Err(LinkError::Lost)).count();
        assert_eq!(replies.iter().filter(|reply| reply.is_ok()).count(), 100 - lost);
        // Duplicates may still be in transit.
        simulation.sleep(Duration::from_secs(1)).await;
        let served = log.served();
        assert!((120..180).contains(&served.len()), "{} served", served.len());
        assert_eq!(served.len(), 100 + lost, "each duplicate must fail its call");
        assert!(!served.is_sorted());
    });
}

#[test]
fn lost_message_fails_after_the_peer_timeout() {
    Simulation::run(3, |simulation| async move {
        let Pair { a, log, .. } = pair(&simulation, Faults { losses_per_million: 300_000, ..Faults::none() });
        let mut calls = JoinSet::new();
        for number in 0..1_000 {
            calls.spawn(a.call(B, Lane::Control, request(number)));
        }
        let replies = calls.join_all().await;
        let succeeded = replies.iter().filter(|reply| reply.is_ok()).count();
        assert!(replies.iter().all(|reply| matches!(reply, Ok(_) | Err(LinkError::Lost))));
        assert!((420..560).contains(&succeeded), "{succeeded} of 1000 succeeded, 490 expected");
        assert!((630..770).contains(&log.served().len()), "{} of 1000 served, 700 expected", log.served().len());
        assert!(simulation.now() >= Duration::from_secs(2));
    });
}

#[test]
fn cut_drops_only_one_direction() {
    Simulation::run(4, |simulation| async move {
        let Pair { network, a, log, .. } = pair(&simulation, Faults::none());
        network.cut(B, A);
        assert_eq!(a.call(B, Lane::Control, request(1)).await, Err(LinkError::Lost));
        assert_eq!(log.served(), [1], "the request was delivered, but its reply was lost");
        assert_eq!(a.call(B, Lane::Control, request(2)).await, Err(LinkError::NotConnected));
        network.remove_cut(B, A);
        assert_eq!(a.call(B, Lane::Control, request(3)).await, Ok(request(3)));
        network.cut(A, B);
        assert_eq!(a.call(B, Lane::Control, request(4)).await, Err(LinkError::Lost));
        assert_eq!(log.served(), [1, 3]);
        network.heal();
        assert_eq!(a.call(B, Lane::Control, request(5)).await, Ok(request(5)));
    });
}

#[test]
fn crashed_peer_is_unreachable_until_reattached() {
    Simulation::run(5, |simulation| async move {
        let Pair { network, a, b, log } = pair(&simulation, Faults::none());
        let call = a.call(B, Lane::Control, request(1));
        b.crash_after_polls(0);
        assert_eq!(call.await, Err(LinkError::Lost));
        assert!(log.served().is_empty());
        assert_eq!(a.call(B, Lane::Control, request(2)).await, Err(LinkError::NotConnected));
        let restarted = b.restart();
        assert_eq!(a.call(B, Lane::Control, request(3)).await, Err(LinkError::NotConnected));
        network.attach(&restarted, B, Arc::new(Arc::clone(&log)));
        assert_eq!(a.call(B, Lane::Control, request(4)).await, Ok(request(4)));
    });
}

#[test]
fn distance_determines_the_round_trip_time() {
    Simulation::run(6, |simulation| async move {
        let Pair { network, a, b, .. } = pair(&simulation, Faults::none());
        network.set_distance(A, B, Duration::from_millis(50));
        assert_eq!(a.round_trip(B), Some(Duration::from_millis(100)));
        let before = simulation.now();
        a.call(B, Lane::Control, request(1)).await.unwrap();
        let elapsed = simulation.now() - before;
        assert!((100..110).contains(&elapsed.as_millis()), "{elapsed:?}");
        b.crash();
        assert_eq!(a.round_trip(B), None);
    });
}

#[test]
fn lag_delays_one_direction_without_changing_the_estimate() {
    Simulation::run(7, |simulation| async move {
        let Pair { network, a, .. } = pair(&simulation, Faults::none());
        network.lag(A, B, Duration::from_millis(50));
        assert_eq!(a.round_trip(B), Some(Duration::from_millis(2)));
        let elapsed = |number| {
            let simulation = simulation.clone();
            let call = a.call(B, Lane::Control, request(number));
            async move {
                let before = simulation.now();
                call.await.unwrap();
                (simulation.now() - before).as_millis()
            }
        };
        assert!((50..60).contains(&elapsed(1).await));
        network.heal();
        assert!(elapsed(2).await < 10);
    });
}

#[test]
fn relayed_call_has_the_delay_and_uplink_of_both_hops_and_needs_a_running_relay() {
    Simulation::run(1, |simulation| async move {
        const D: PeerId = PeerId([0xd; 32]);
        let Pair { network, a, .. } = pair(&simulation, Faults::none());
        [A, B].into_iter().for_each(|node| network.set_dials_out_only(node));
        let call = |number| a.call(B, Lane::Control, request(number));
        assert_eq!(call(1).await, Err(LinkError::NotConnected));

        let relays = [("c", C), ("d", D)].map(|(name, id)| {
            let node = simulation.node(name);
            network.attach(&node, id, Arc::new(Arc::new(RequestLog::default())));
            node
        });
        network.set_distance(A, C, Duration::from_millis(10));
        network.set_distance(C, B, Duration::from_millis(20));
        assert_eq!(a.round_trip(B), Some(Duration::from_millis(60)));
        network.set_uplink(&[C], 100_000);
        let start = simulation.now();
        let body = Bytes::from(vec![0; 500_000]);
        assert!(a.call(B, Lane::Bulk, Message { body, ..request(2) }).await.is_ok());
        assert_eq!((simulation.now() - start).as_secs(), 10, "the echo crosses it again");

        let crash = async {
            simulation.sleep(Duration::from_millis(5)).await;
            relays[0].crash();
        };
        assert_eq!(tokio::join!(call(3), crash).0, Err(LinkError::Lost));
        assert_eq!(call(4).await, Ok(request(4)));
        assert_eq!(network.relay_failovers(), 1);
        relays[1].crash();
        assert_eq!(call(5).await, Err(LinkError::NotConnected));
    });
}
