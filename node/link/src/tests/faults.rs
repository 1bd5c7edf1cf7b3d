//! Tests of a [`Mesh`] whose peers stop, restart or become silent.

use tokio::sync::Semaphore;

use super::proxy::{Flow, Proxy};
use super::*;

#[tokio::test]
async fn restarted_peer_is_reconnected() {
    with_timeout(async {
        let (node1, listener1) = Node::new().await;
        let (node2, listener2) = Node::new().await;
        let first = node1.start(listener1, vec![node2.id_and_address()], echo());
        let arrived = Arc::new(Semaphore::new(0));
        let arrival_counter = Arc::clone(&arrived);
        let unresponsive = FnService(move |_, _| {
            arrival_counter.add_permits(1);
            std::future::pending()
        });
        let second = node2.start(listener2, vec![node1.id_and_address()], Arc::new(unresponsive));
        connected(&first).await;
        let mut call = first.call(node2.id(), Lane::Control, message("x", ""));
        tokio::select! {
            biased;
            _ = &mut call => panic!("the service never replies"),
            permit = arrived.acquire() => permit.unwrap().forget(),
        }
        drop(second);
        assert_eq!(call.await, Err(LinkError::Lost));
        assert_eq!(first.call(node2.id(), Lane::Control, message("x", "")).await, Err(LinkError::NotConnected));
        let _second = node2.start(node2.listen_again().await, vec![node1.id_and_address()], echo());
        connected(&first).await;
        assert_eq!(first.call(node2.id(), Lane::Control, message("x", "")).await, Ok(message("x", "")));
        assert_eq!(first.status()[0].control.connections, 2);
    })
    .await;
}

/// The backoff is effectively infinite, so only the peer's incoming connection can interrupt it.
#[tokio::test]
async fn incoming_connection_interrupts_the_backoff() {
    with_timeout(async {
        let (mut node1, listener1) = Node::new().await;
        let (node2, listener2) = Node::new().await;
        drop(listener2);
        let endless = u64::from(u32::MAX);
        node1.timing = Timing { reconnect_min_ms: endless, reconnect_max_ms: endless, ..node1.timing };
        let first = node1.start(listener1, vec![node2.id_and_address()], echo());
        first
            .until(|peers| {
                [&peers[0].control, &peers[0].bulk].iter().all(|lane| matches!(lane.state, LaneState::Failing(_)))
            })
            .await;
        let _second = node2.start(node2.listen_again().await, vec![node1.id_and_address()], echo());
        connected(&first).await;
    })
    .await;
}

#[tokio::test]
async fn silent_peer_is_detected_and_reconnected_when_it_recovers() {
    with_timeout(async {
        let (mut node1, listener1) = Node::new().await;
        let (node2, listener2) = Node::new().await;
        node1.timing =
            Timing { peer_timeout_ms: 200, heartbeat_interval_ms: 20, handshake_timeout_ms: 200, ..node1.timing };
        let proxy = Proxy::in_front_of(&node2.address).await;
        let first = node1.start(listener1, vec![(node2.id(), proxy.address.clone())], echo());
        // The second node has no peers, so it opens no connection that would bypass the proxy.
        let _second = node2.start(listener2, Vec::new(), echo());
        connected(&first).await;
        proxy.flow.send_replace(Flow::Nothing);
        let calls = [Lane::Control, Lane::Bulk].map(|lane| first.call(node2.id(), lane, message("x", "")));
        let [control, bulk] = calls;
        assert_eq!(tokio::join!(control, bulk), (Err(LinkError::Lost), Err(LinkError::Lost)));
        first.until(|peers| matches!(peers[0].control.state, LaneState::Failing(HandshakeError::TimedOut))).await;
        assert_eq!(first.call(node2.id(), Lane::Control, message("x", "")).await, Err(LinkError::NotConnected));
        proxy.flow.send_replace(Flow::Everything);
        connected(&first).await;
        assert!(first.call(node2.id(), Lane::Bulk, message("x", "")).await.is_ok());
    })
    .await;
}

/// The reply takes more than twice the peer timeout, during which only heartbeats are exchanged.
#[tokio::test]
async fn slow_reply_does_not_trigger_the_peer_timeout() {
    with_timeout(async {
        let (mut node1, listener1) = Node::new().await;
        let (mut node2, listener2) = Node::new().await;
        let timing = Timing { peer_timeout_ms: 400, heartbeat_interval_ms: 20, ..node1.timing };
        (node1.timing, node2.timing) = (timing, timing);
        let first = node1.start(listener1, vec![node2.id_and_address()], echo());
        let slow = FnService(|_, message| async {
            tokio::time::sleep(Duration::from_millis(2_300)).await;
            message
        });
        let _second = node2.start(listener2, vec![node1.id_and_address()], Arc::new(slow));
        connected(&first).await;
        let block = message("", vec![1; 1 << 20]);
        assert_eq!(first.call(node2.id(), Lane::Bulk, block.clone()).await, Ok(block));
        assert_eq!(first.status()[0].bulk.connections, 1);
    })
    .await;
}

#[tokio::test]
async fn round_trip_time_is_measured() {
    with_timeout(async {
        let (mut node1, listener1) = Node::new().await;
        let (node2, listener2) = Node::new().await;
        node1.timing.heartbeat_interval_ms = 1;
        let first = node1.start(listener1, vec![node2.id_and_address()], echo());
        let _second = node2.start(listener2, vec![node1.id_and_address()], echo());
        connected(&first).await;
        while first.status()[0].round_trip.is_none() {
            // Each call waits for one round trip, which gives the pong time to arrive.
            first.call(node2.id(), Lane::Control, Message::default()).await.unwrap();
        }
        assert_eq!(first.call(PeerId([0; 32]), Lane::Control, Message::default()).await, Err(LinkError::NotConnected));
    })
    .await;
}

/// Only the first node has many peers, so the two sides ping at different rates.
#[tokio::test]
async fn call_on_an_idle_connection_of_a_large_cluster_detects_a_silent_peer() {
    with_timeout(async {
        let (mut node1, listener1) = Node::new().await;
        let (node2, listener2) = Node::new().await;
        node1.timing = Timing { peer_timeout_ms: 400, heartbeat_interval_ms: 20, ..node1.timing };
        let proxy = Proxy::in_front_of(&node2.address).await;
        let first = node1.start(listener1, Vec::new(), echo());
        let without_address = (0..20).map(|number| (PeerId([number; 32]), Vec::new()));
        let second = (node2.id(), vec![proxy.address.clone()]);
        first.set_peers(without_address.chain([second]).collect());
        let _second = node2.start(listener2, vec![node1.id_and_address()], echo());
        first.until(|_| first.is_connected(node2.id())).await;
        let call = || first.call(node2.id(), Lane::Control, message("x", ""));
        assert_eq!(call().await, Ok(message("x", "")));
        proxy.flow.send_replace(Flow::Nothing);
        assert_eq!(call().await, Err(LinkError::Lost));
        proxy.flow.send_replace(Flow::Everything);
        first.until(|_| first.is_connected(node2.id())).await;
        assert_eq!(call().await, Ok(message("x", "")));
    })
    .await;
}
