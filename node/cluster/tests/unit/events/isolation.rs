//! Isolation between buckets, dropping of events, and queues that earlier versions wrote.

use std::sync::atomic::AtomicBool;

use tokio::sync::Semaphore;
use trellis_cluster::events::QueueError;
use trellis_cluster::events::queue::BATCH_EVENTS;
use trellis_storage::{Change as RowChange, Rows};

use super::*;

/// A webhook that rejects keys that start with `bad` until it is fixed, and never responds to keys that start with
/// `hang`.
struct Receiver {
    config: WebhookConfig,
    /// The bucket and key of each accepted event, as `bucket/key`.
    accepted: UnboundedReceiver<String>,
    /// Gains a permit for each request that is not accepted.
    failed: Arc<Semaphore>,
    is_fixed: Arc<AtomicBool>,
}

impl Receiver {
    async fn start(queue_max: u64) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let config = WebhookConfig::parse(&format!("{NAME}=http://{}/", listener.local_addr().unwrap())).unwrap();
        let (sender, accepted) = unbounded_channel();
        let failed = Arc::new(Semaphore::new(0));
        let is_fixed = Arc::new(AtomicBool::new(false));
        let shared = (sender, failed.clone(), is_fixed.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            let (sender, failed, is_fixed) = shared.clone();
            async move {
                let body = request.into_body().collect().await.unwrap().to_bytes();
                let message: Value = serde_json::from_slice(&body).unwrap();
                let path = message["Key"].as_str().unwrap().to_owned();
                let mut response = Response::new(Empty::<Bytes>::new());
                if path.contains("/hang") {
                    failed.add_permits(1);
                    std::future::pending::<()>().await;
                } else if path.contains("/bad") && !is_fixed.load(Ordering::Relaxed) {
                    failed.add_permits(1);
                    *response.status_mut() = StatusCode::BAD_REQUEST;
                } else {
                    sender.send(path).unwrap();
                }
                Ok::<_, Infallible>(response)
            }
        });
        spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let serving = http1::Builder::new().serve_connection(TokioIo::new(stream), service.clone());
                spawn(async move { drop(serving.await) });
            }
        });
        Receiver { config: WebhookConfig { queue_max, ..config }, accepted, failed, is_fixed }
    }

    async fn next(&mut self) -> String {
        let next = tokio::time::timeout(Duration::from_secs(120), self.accepted.recv());
        next.await.expect("an event is delivered").unwrap()
    }

    async fn wait_for_failures(&self, count: u32) {
        self.failed.acquire_many(count).await.unwrap().forget();
    }
}

/// Records a change of `bucket/key`.
async fn change_in(queue: &Arc<Queue>, bucket: &str, key: &str, time: u64) {
    let mut change = change(key);
    change.event.bucket = bucket.to_owned();
    let recipient = Recipient { target: NAME.to_owned(), rule: "rule".to_owned() };
    queue.record_intent(change, vec![recipient]).await.unwrap().report_committed(Stamp::new(time, 1));
}

fn queued(queue: &Queue) -> Vec<(String, u64)> {
    let buckets = queue.queues().remove(0).buckets.into_iter();
    buckets.map(|bucket| (bucket.bucket, bucket.waiting)).collect()
}

#[tokio::test]
async fn rejected_events_do_not_block_other_buckets_and_are_not_lost() {
    const STUCK: u64 = BATCH_EVENTS as u64 + 20;
    let mut receiver = Receiver::start(1_000).await;
    let queue = open(&MemoryDisk::new(), &receiver.config);
    for time in 0..STUCK {
        change_in(&queue, "stuck", &format!("bad {time}"), time).await;
    }
    change_in(&queue, "healthy", "first", STUCK).await;
    start_senders(&[Some(queue.clone())]);
    assert_eq!(receiver.next().await, "healthy/first");
    // One attempt sends at most eight requests at once, so after nine failures the first attempt has been recorded.
    receiver.wait_for_failures(9).await;
    change_in(&queue, "healthy", "second", STUCK + 1).await;
    assert_eq!(receiver.next().await, "healthy/second");
    let status = queue.status().remove(0);
    assert_eq!((status.failing_bucket.as_deref(), status.failing_buckets), (Some("stuck"), 1));
    assert!(status.problem.unwrap().contains("400"));

    receiver.is_fixed.store(true, Ordering::Relaxed);
    let mut delivered = std::collections::BTreeSet::new();
    for _ in 0..STUCK {
        assert!(delivered.insert(receiver.next().await));
    }
}

#[tokio::test]
async fn requests_without_a_response_do_not_block_other_buckets() {
    let mut receiver = Receiver::start(1_000).await;
    let queue = open(&MemoryDisk::new(), &receiver.config);
    for time in 0..100 {
        change_in(&queue, "stuck", &format!("hang {time}"), time).await;
    }
    start_senders(&[Some(queue.clone())]);
    receiver.wait_for_failures(8).await;
    change_in(&queue, "healthy", "key", 100).await;
    assert_eq!(receiver.next().await, "healthy/key");
    assert_eq!(queue.status()[0].problem, None, "no request has timed out yet");
}

#[tokio::test]
async fn bucket_that_waits_for_another_node_does_not_block_other_buckets() {
    let mut receiver = Receiver::start(1_000).await;
    let [first, second] = [(); 2].map(|()| open(&MemoryDisk::new(), &receiver.config));
    change_in(&first, "stuck", "bad", 0).await;
    for time in 1..=BATCH_EVENTS as u64 {
        change_in(&second, "stuck", "bad", time).await;
    }
    change_in(&second, "healthy", "key", 1_000).await;
    start_senders(&[Some(first.clone()), Some(second.clone())]);
    assert_eq!(receiver.next().await, "healthy/key");
    receiver.wait_for_failures(1).await;

    // Dropping the older event also lets the other node deliver the events that were waiting for it.
    assert_eq!(first.drop_events(NAME, "stuck", None).await.unwrap().dropped, 1);
    receiver.is_fixed.store(true, Ordering::Relaxed);
    for _ in 0..BATCH_EVENTS {
        assert_eq!(receiver.next().await, "stuck/bad");
    }
}

#[tokio::test]
async fn full_bucket_leaves_capacity_for_others_within_twice_the_limit() {
    let queue = open(&MemoryDisk::new(), &Receiver::start(8).await.config);
    for bucket in ["a", "b", "c", "d", "e", "f"] {
        for time in 0..10 {
            change_in(&queue, bucket, "key", time).await;
        }
    }
    let expected = [("a", 8), ("b", 4), ("c", 2), ("d", 1), ("e", 1)];
    assert_eq!(queued(&queue), expected.map(|(name, count)| (name.to_owned(), count)));
    let status = queue.status().remove(0);
    assert_eq!((status.waiting, status.lost, status.full_buckets), (16, 44, 5));
}

#[tokio::test]
async fn dropped_events_stay_dropped_after_a_restart() {
    let mut receiver = Receiver::start(1_000).await;
    let disk = MemoryDisk::new();
    let queue = open(&disk, &receiver.config);
    for (time, (bucket, key)) in (0..).zip([("a", "bad"), ("a", "good"), ("b", "bad"), ("b", "bad")]) {
        change_in(&queue, bucket, key, time).await;
    }
    let events = queue.events(NAME, "a").unwrap();
    assert_eq!((events.len(), events[0].key.as_str()), (2, "bad"));
    let id = Some(events[0].id.as_str());
    let wrong_bucket = queue.drop_events(NAME, "b", id).await;
    assert!(matches!(wrong_bucket, Err(QueueError::NoSuchEvent(_))));
    let wrong_webhook = queue.drop_events("typo", "a", id).await;
    assert!(matches!(wrong_webhook, Err(QueueError::NoSuchWebhook(_))));
    assert_eq!(queue.drop_events(NAME, "a", id).await.unwrap().dropped, 1);
    assert_eq!(queue.drop_events(NAME, "b", None).await.unwrap().dropped, 2);
    assert_eq!(queue.status()[0].dropped, 3);
    drop(queue);

    let queue = open(&disk, &receiver.config);
    assert_eq!(queued(&queue), [("a".to_owned(), 1)]);
    start_senders(&[Some(queue)]);
    assert_eq!(receiver.next().await, "a/good");
}

#[tokio::test]
async fn events_queued_by_earlier_versions_are_delivered() {
    let mut receiver = Receiver::start(1_000).await;
    let disk = MemoryDisk::new();
    let row = |position: &[u64], key: &str| {
        let position = position.iter().flat_map(|part| part.to_be_bytes());
        let value = format!(
            r#"{{"event":{{"happened":"ObjectCreated:Put","time_ms":1,"bucket":"old","owner":"o","key":"{key}","size":1,
            "etag":"e","sequencer":"{:032X}","cause":{{}}}},"rule":"rule"}}"#,
            5_u128 << 64
        );
        let key: Vec<u8> = b"ewaudit\0".iter().copied().chain(position).collect();
        (Bytes::from(key), RowChange::Put(value.into()))
    };
    let queue = open(&disk, &receiver.config);
    let rows: &dyn Rows = &*queue.rows;
    let written = rows.apply(vec![row(&[1], "without stamp"), row(&[5, 0, 2], "with stamp")]);
    rows.durable(written.unwrap()).await.unwrap();
    drop(queue);

    start_senders(&[Some(open(&disk, &receiver.config))]);
    let mut delivered = [receiver.next().await, receiver.next().await];
    delivered.sort();
    assert_eq!(delivered, ["old/with stamp", "old/without stamp"]);
}
