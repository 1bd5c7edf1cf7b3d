//! Tests of calls between two [meshes](Mesh) over a healthy network.

use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinSet;

use super::proxy::{Flow, Proxy};
use super::*;

#[tokio::test]
async fn messages_are_echoed_intact_on_both_lanes_and_in_both_directions() {
    with_timeout(async {
        let (first, second) = pair(echo()).await;
        let block: Vec<u8> = (0..4_u32 << 20).map(|index| (index % 251) as u8).collect();
        for (from, to) in [(&first, second.me()), (&second, first.me()), (&first, first.me())] {
            for message in [message("row", ""), message("", "body"), message("", ""), message("h".repeat(9_000), "b")] {
                for lane in [Lane::Control, Lane::Bulk] {
                    assert_eq!(from.call(to, lane, message.clone()).await, Ok(message.clone()));
                }
            }
            let message = message("a block", block.clone());
            assert!(from.call(to, Lane::Bulk, message.clone()).await == Ok(message));
        }
    })
    .await;
}

#[tokio::test]
async fn service_receives_the_id_of_the_caller() {
    with_timeout(async {
        let service = FnService(|from: PeerId, _| async move { message(from.0.to_vec(), "") });
        let (first, second) = pair(Arc::new(service)).await;
        for caller in [&first, &second] {
            let reply = caller.call(second.me(), Lane::Control, Message::default()).await.unwrap();
            assert_eq!(reply.head, caller.me().0.as_slice());
        }
    })
    .await;
}

/// The first request completes only after the last has arrived, so other replies must overtake its reply.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_calls_share_a_connection_and_complete_in_any_order() {
    const CALLS: usize = 5_000;
    with_timeout(async {
        let last_arrived = Arc::new(Semaphore::new(0));
        let service = move |_, message: Message| {
            let last_arrived = Arc::clone(&last_arrived);
            async move {
                match message.head.as_ref() {
                    b"0" => drop(last_arrived.acquire().await),
                    b"4999" => last_arrived.add_permits(1),
                    _ => {}
                }
                message
            }
        };
        let (first, second) = pair(Arc::new(FnService(service))).await;
        let mut calls = JoinSet::new();
        for number in 0..CALLS {
            let request = message(number.to_string(), vec![7; number % 3_000]);
            let reply = first.call(second.me(), Lane::Control, request.clone());
            calls.spawn(async move { reply.await == Ok(request) });
        }
        let replies = calls.join_all().await;
        assert_eq!(replies.len(), CALLS);
        assert!(replies.into_iter().all(|is_correct| is_correct));
    })
    .await;
}

/// A proxy stalls the block partway through, and the row must still arrive.
#[tokio::test]
async fn block_in_transit_does_not_delay_a_row() {
    with_timeout(async {
        let (node1, listener1) = Node::new().await;
        let (node2, listener2) = Node::new().await;
        let proxy = Proxy::in_front_of(&node2.address).await;
        let first = node1.start(listener1, vec![(node2.id(), proxy.address.clone())], echo());
        let _second = node2.start(listener2, vec![node1.id_and_address()], echo());
        connected(&first).await;
        proxy.flow.send_replace(Flow::First(100_000));
        let mut block = first.call(node2.id(), Lane::Bulk, message("", vec![0; 4 << 20]));
        tokio::select! {
            biased;
            reply = &mut block => panic!("the block passed a proxy that stalled: {:?}", reply.map(|reply| reply.body.len())),
            reply = first.call(node2.id(), Lane::Control, message("row", "")) => assert!(reply.is_ok()),
        }
        proxy.flow.send_replace(Flow::Everything);
        assert_eq!(block.await.unwrap().body.len(), 4 << 20);
    })
    .await;
}

#[tokio::test]
async fn peer_serves_a_bounded_number_of_requests_concurrently() {
    const CALLS: usize = 200;
    with_timeout(async {
        let started = Arc::new(Semaphore::new(0));
        let gate = Arc::new(Semaphore::new(0));
        let semaphores = (Arc::clone(&started), Arc::clone(&gate));
        let service = move |_, message: Message| {
            let (started, gate) = semaphores.clone();
            async move {
                if message.head.is_empty() {
                    started.add_permits(1);
                    gate.acquire().await.unwrap().forget();
                }
                message
            }
        };
        let (first, second) = pair(Arc::new(FnService(service))).await;
        let mut calls = JoinSet::new();
        for _ in 0..CALLS {
            calls.spawn(first.call(second.me(), Lane::Bulk, message("", vec![0; 1 << 16])));
        }
        let allowed = Lane::Bulk.concurrency_max();
        started.acquire_many(allowed as u32).await.unwrap().forget();
        for _ in 0..100 {
            // Gives any further request time to start.
            first.call(second.me(), Lane::Control, message("passes", "")).await.unwrap();
        }
        assert_eq!(started.available_permits(), 0);
        gate.add_permits(CALLS);
        assert!(calls.join_all().await.iter().all(Result::is_ok));
        assert_eq!(started.available_permits(), CALLS - allowed);
    })
    .await;
}

#[tokio::test]
async fn only_oversized_requests_and_replies_are_rejected() {
    with_timeout(async {
        let limit = Lane::Control.message_max_bytes();
        let service = FnService(|_, request: Message| async move { message("", vec![0; request.body.len() + 1]) });
        let (first, second) = pair(Arc::new(service)).await;
        let too_large = |bytes| Err(LinkError::TooLarge { bytes, limit });
        let call = |mesh: &Arc<Mesh>, bytes| mesh.call(second.me(), Lane::Control, message("", vec![0; bytes]));
        for caller in [&first, &second] {
            assert_eq!(call(caller, limit + 1).await, too_large(limit + 1));
            assert_eq!(call(caller, limit).await, too_large(limit + 1));
            assert_eq!(call(caller, limit - 1).await.unwrap().body.len(), limit);
        }
        assert_eq!(first.status()[0].control.connections, 1);
    })
    .await;
}

#[tokio::test]
async fn abandoned_call_is_served_to_completion() {
    with_timeout(async {
        let started = Arc::new(Semaphore::new(0));
        let finished = Arc::new(Semaphore::new(0));
        let gate = Arc::new(Semaphore::new(0));
        let semaphores = (Arc::clone(&started), Arc::clone(&gate), Arc::clone(&finished));
        let service = move |_, message| {
            let (started, gate, finished) = semaphores.clone();
            async move {
                started.add_permits(1);
                gate.acquire().await.unwrap().forget();
                finished.add_permits(1);
                message
            }
        };
        let (first, second) = pair(Arc::new(FnService(service))).await;
        for caller in [&first, &second] {
            let call = caller.call(second.me(), Lane::Control, Message::default());
            tokio::select! {
                biased;
                _ = call => panic!("the gate is closed"),
                permit = started.acquire() => permit.unwrap().forget(),
            }
            gate.add_permits(1);
            finished.acquire().await.unwrap().forget();
        }
    })
    .await;
}

/// A proxy stalls the request partway through. The rest of it is never sent, and later calls are unaffected.
#[tokio::test]
async fn abandoned_request_is_withdrawn_between_fragments() {
    with_timeout(async {
        let (node1, listener1) = Node::new().await;
        let (node2, listener2) = Node::new().await;
        let proxy = Proxy::in_front_of(&node2.address).await;
        let first = node1.start(listener1, vec![(node2.id(), proxy.address.clone())], echo());
        let _second = node2.start(listener2, vec![node1.id_and_address()], echo());
        connected(&first).await;
        proxy.flow.send_replace(Flow::First(100_000));
        let sent = || first.progress(node2.id(), Lane::Bulk).sent_bytes;
        let calls = [(); 4].map(|()| first.call(node2.id(), Lane::Bulk, message("", vec![0; 7 << 20])));
        let started = async {
            while sent() < 100_000 {
                tokio::task::yield_now().await;
            }
        };
        let [a, b, c, d] = calls;
        tokio::select! {
            biased;
            _ = async { tokio::join!(a, b, c, d) } => panic!("the blocks passed a proxy that stalled"),
            () = started => {}
        }
        proxy.flow.send_replace(Flow::Everything);
        let block = message("next", vec![1; 1 << 20]);
        assert!(first.call(node2.id(), Lane::Bulk, block.clone()).await == Ok(block));
        assert!(sent() < 7 << 20, "{}", sent());
        assert!(first.progress(node2.id(), Lane::Bulk).received_bytes >= 1 << 20);
        assert_eq!(first.status()[0].bulk.connections, 1);
    })
    .await;
}

#[tokio::test]
async fn reply_to_an_abandoned_call_is_not_sent() {
    with_timeout(async {
        let started = Arc::new(Semaphore::new(0));
        let gate = Arc::new(Semaphore::new(0));
        let semaphores = (Arc::clone(&started), Arc::clone(&gate));
        let service = move |_, request: Message| {
            let (started, gate) = semaphores.clone();
            async move {
                if request.head != "fetch" {
                    return request;
                }
                started.add_permits(1);
                gate.acquire().await.unwrap().forget();
                message("", vec![0; 1 << 20])
            }
        };
        let (first, second) = pair(Arc::new(FnService(service))).await;
        let call = |head: &'static str| first.call(second.me(), Lane::Bulk, message(head, ""));
        tokio::select! {
            biased;
            _ = call("fetch") => panic!("the gate is closed"),
            permit = started.acquire() => permit.unwrap().forget(),
        }
        // This call follows the cancellation on the same connection.
        call("echo").await.unwrap();
        gate.add_permits(2);
        assert_eq!(call("fetch").await.unwrap().body.len(), 1 << 20);
        let received = first.progress(second.me(), Lane::Bulk).received_bytes;
        assert!((1 << 20..2 << 20).contains(&received), "{received}");
    })
    .await;
}

#[tokio::test]
async fn service_panic_fails_only_its_own_call() {
    with_timeout(async {
        let service = FnService(|_, message: Message| async move {
            assert_ne!(message.head, "bad", "this panic is part of the test");
            message
        });
        let (first, second) = pair(Arc::new(service)).await;
        for caller in [&first, &second] {
            let good = caller.call(second.me(), Lane::Control, message("good", ""));
            let bad = caller.call(second.me(), Lane::Control, message("bad", "")).await;
            assert_eq!(bad, Err(LinkError::Lost));
            assert_eq!(good.await, Ok(message("good", "")));
        }
        assert_eq!(first.status()[0].control.connections, 1);
    })
    .await;
}

#[tokio::test]
async fn close_waits_for_pending_replies() {
    with_timeout(async {
        let (started, start_signal) = oneshot::channel();
        let started = trellis_locks::Mutex::new(Some(started));
        let gate = Arc::new(Semaphore::new(0));
        let service_gate = Arc::clone(&gate);
        let service = move |_, message| {
            let gate = Arc::clone(&service_gate);
            if let Some(started) = started.lock().take() {
                started.send(()).unwrap();
            }
            async move {
                gate.acquire().await.unwrap().forget();
                message
            }
        };
        let (node1, listener1) = Node::new().await;
        let (mut node2, listener2) = Node::new().await;
        node2.timing.close_grace_ms = TEST_TIMEOUT.as_millis() as u64;
        let first = node1.start(listener1, vec![node2.id_and_address()], echo());
        let second = node2.start(listener2, vec![node1.id_and_address()], Arc::new(FnService(service)));
        connected(&first).await;
        let mut call = first.call(node2.id(), Lane::Bulk, message("", vec![5; 1 << 20]));
        tokio::select! {
            biased;
            _ = &mut call => panic!("the gate is closed"),
            started = start_signal => started.unwrap(),
        }
        let opening = async {
            assert_eq!(call.await.unwrap().body.len(), 1 << 20);
        };
        let closing = async {
            let mut closing = std::pin::pin!(second.close());
            tokio::select! {
                biased;
                () = &mut closing => panic!("closed with a request in progress"),
                () = tokio::task::yield_now() => gate.add_permits(1),
            }
            closing.await;
        };
        tokio::join!(opening, closing);
        first.until(|peers| !peers[0].is_connected()).await;
    })
    .await;
}
