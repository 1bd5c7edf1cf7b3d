//! Delivery of events to a local webhook.

mod faults;
mod isolation;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::header::AUTHORIZATION;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use trellis_cluster::events::{Change, EventQuery, Nodes, Progress, QueryOutcome, Queue, Sender, WebhookConfig};
use trellis_env::{Boxed, Env};
use trellis_s3api::settings::events::{Cause, Event, EventType, Recipient};
use trellis_spec::quorum::NodeId;
use trellis_spec::stamp::Stamp;
use trellis_storage::{Flush, MemoryDisk, MemoryRows};

const NAME: &str = "audit";

/// A request's `Authorization` header and its body.
type Received = (String, Value);

fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    Env::real().spawner.spawn("test", Box::pin(task));
}

/// In-process nodes, indexed by their IDs. A node without a queue does not reply.
struct LocalNodes {
    me: usize,
    queues: Vec<Option<Arc<Queue>>>,
}

impl Nodes for LocalNodes {
    fn me(&self) -> NodeId {
        NodeId(self.me as u64)
    }

    fn all(&self) -> Vec<NodeId> {
        (0..self.queues.len() as u64).map(NodeId).collect()
    }

    fn query<'a>(&'a self, node: NodeId, queries: &'a [EventQuery]) -> Boxed<'a, QueryOutcome> {
        let outcome = match &self.queues[node.0 as usize] {
            Some(queue) => QueryOutcome::Replies(queue.serve_peer(queries)),
            None => QueryOutcome::NoReply,
        };
        Box::pin(std::future::ready(outcome))
    }
}

struct IgnoreProgress;

impl Progress for IgnoreProgress {
    fn started(&self) {}
    fn delivered(&self) {}
    fn failed(&self, _: &str, _: &str, _: &str) {}
    fn finished(&self) {}
}

/// Starts a sender for each node that has a queue.
fn start_senders(queues: &[Option<Arc<Queue>>]) {
    for (me, queue) in queues.iter().enumerate() {
        if let Some(queue) = queue {
            let queues = queues.to_vec();
            let nodes = Arc::new(LocalNodes { me, queues });
            spawn(Sender::new(queue.clone(), "us-east-1".to_owned(), nodes, Arc::new(IgnoreProgress)).run());
        }
    }
}

/// Rejects the first `rejections` requests, and forwards the others to the channel.
async fn serve(listener: TcpListener, rejections: usize, received: UnboundedSender<Received>) {
    let rejections = Arc::new(AtomicUsize::new(rejections));
    while let Ok((stream, _)) = listener.accept().await {
        let rejections = rejections.clone();
        let received = received.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let rejections = rejections.clone();
            let received = received.clone();
            async move {
                let authorization = request.headers()[AUTHORIZATION].to_str().unwrap().to_owned();
                let body = request.into_body().collect().await.unwrap().to_bytes();
                let is_rejected = rejections
                    .try_update(Ordering::Relaxed, Ordering::Relaxed, |remaining| remaining.checked_sub(1))
                    .is_ok();
                if !is_rejected {
                    received.send((authorization, serde_json::from_slice(&body).unwrap())).unwrap();
                }
                let mut response = Response::new(Empty::<Bytes>::new());
                if is_rejected {
                    *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
                }
                Ok::<_, Infallible>(response)
            }
        });
        let serving = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
        spawn(async move { drop(serving.await) });
    }
}

fn webhook(url: String, temp_dir: &std::path::Path, queue_max: u64) -> WebhookConfig {
    let file = temp_dir.join("token");
    trellis_env::secret_file::write(&file, b"secret\n").unwrap();
    WebhookConfig { name: NAME.to_owned(), url, authorization_file: Some(file), ca_file: None, queue_max }
}

fn open(disk: &MemoryDisk, webhook: &WebhookConfig) -> Arc<Queue> {
    open_in(&Env::real(), disk, webhook)
}

fn open_in(env: &Env, disk: &MemoryDisk, webhook: &WebhookConfig) -> Arc<Queue> {
    let flush = Flush::After { least: Duration::ZERO, most: Duration::from_millis(1) };
    let (rows, _) = MemoryRows::open(disk, Env::real(), flush).unwrap();
    trellis_cluster::events::open(env, Arc::new(rows), std::slice::from_ref(webhook)).unwrap()
}

fn change(key: &str) -> Change {
    Change {
        bucket: [1; 16],
        op: [2; 16],
        version: None,
        event: Event {
            event_type: EventType::Put,
            time_ms: 1_000,
            bucket: "photos".to_owned(),
            owner: "OWNER".to_owned(),
            key: key.to_owned(),
            size: Some(5),
            etag: Some("etag".to_owned()),
            sequencer: String::new(),
            cause: Cause::default(),
        },
        metadata: None,
    }
}

async fn record_change(queue: &Arc<Queue>, key: &str, time: u64) {
    let recipient = Recipient { target: NAME.to_owned(), rule: "rule".to_owned() };
    let guard = queue.record_intent(change(key), vec![recipient]).await.unwrap();
    guard.report_committed(Stamp::new(time, 1));
}

async fn next(received: &mut UnboundedReceiver<Received>) -> (String, String) {
    let (authorization, message) = received.recv().await.unwrap();
    assert_eq!(authorization, "Bearer secret");
    let object = &message["Records"][0]["s3"]["object"];
    let text = |name: &str| object[name].as_str().unwrap().to_owned();
    (text("key"), text("sequencer"))
}

#[tokio::test]
async fn unavailable_webhook_later_receives_all_events_in_order() {
    const EVENTS: u64 = 60;
    let temp_dir = tempfile::tempdir().unwrap();
    let disk = MemoryDisk::new();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/events", listener.local_addr().unwrap());
    let webhook = webhook(url, temp_dir.path(), 1_000);
    // No sender runs before the restart.
    let queue = open(&disk, &webhook);
    for time in 0..EVENTS {
        record_change(&queue, &format!("key {}", time % 7), time).await;
    }
    assert_eq!((queue.status()[0].waiting, queue.status()[0].waiting_since_ms), (EVENTS, Some(1_000)));
    drop(queue);

    let queue = open(&disk, &webhook);
    // For the last change, only the intent may have reached the disk.
    for (number, intent) in queue.take_unresolved() {
        queue.resolve(number, intent, Some(Stamp::new(EVENTS - 1, 1)));
    }
    assert_eq!(queue.status()[0].waiting, EVENTS, "the events survive a restart");
    let (sender, mut received) = unbounded_channel();
    spawn(serve(listener, 3, sender));
    start_senders(&[Some(queue.clone())]);
    let mut last = BTreeMap::new();
    let mut count = 0;
    while count < EVENTS {
        let (key, sequencer) = next(&mut received).await;
        let previous = last.insert(key, sequencer.clone());
        assert!(previous.is_none_or(|previous| previous < sequencer));
        count += 1;
    }
    record_change(&queue, "one more", EVENTS).await;
    assert_eq!(next(&mut received).await.0, "one+more");
}

#[tokio::test]
async fn changes_of_a_key_are_delivered_in_order_across_nodes() {
    const EVENTS: u64 = 90;
    let temp_dir = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/events", listener.local_addr().unwrap());
    let webhook = webhook(url, temp_dir.path(), 1_000);
    let queues = [(); 3].map(|()| Some(open(&MemoryDisk::new(), &webhook)));
    let queue = |index: u64| queues[index as usize].as_ref().unwrap();
    let recipient = || Recipient { target: NAME.to_owned(), rule: "rule".to_owned() };
    // The outcome of the first change is still unknown, while all later changes have been made.
    let first = queue(0).record_intent(change("key 0"), vec![recipient()]).await.unwrap();
    for time in 1..EVENTS {
        record_change(queue(time * 7 % 3), &format!("key {}", time % 5), time).await;
    }
    let (sender, mut received) = unbounded_channel();
    spawn(serve(listener, 3, sender));
    start_senders(&queues);
    let mut last = BTreeMap::new();
    let mut check_order = |(key, sequencer): (String, String)| {
        let previous = last.insert(key.clone(), sequencer.clone());
        assert!(previous.as_ref() < Some(&sequencer), "{key}: {previous:?}, then {sequencer}");
        key
    };
    let others = EVENTS - EVENTS / 5;
    for _ in 0..others {
        assert_ne!(check_order(next(&mut received).await), "key+0", "an older change may still come");
    }
    first.report_committed(Stamp::new(0, 1));
    for _ in others..EVENTS {
        assert_eq!(check_order(next(&mut received).await), "key+0");
    }
}

#[tokio::test]
async fn full_queue_discards_and_counts_new_events() {
    let temp_dir = tempfile::tempdir().unwrap();
    let disk = MemoryDisk::new();
    let queue = open(&disk, &webhook("http://127.0.0.1:1/".to_owned(), temp_dir.path(), 2));
    for time in 0..5 {
        record_change(&queue, "key", time).await;
    }
    let status = &queue.status()[0];
    assert_eq!((status.waiting, status.lost), (2, 3));
}

#[tokio::test]
async fn change_without_an_outcome_stays_unresolved_across_a_restart() {
    let temp_dir = tempfile::tempdir().unwrap();
    let disk = MemoryDisk::new();
    let webhook = webhook("http://127.0.0.1:1/".to_owned(), temp_dir.path(), 10);
    let recipient = || vec![Recipient { target: NAME.to_owned(), rule: "rule".to_owned() }];
    let queue = open(&disk, &webhook);
    drop(queue.record_intent(change("abandoned"), recipient()).await.unwrap());
    queue.record_intent(change("refused"), recipient()).await.unwrap().report_aborted();
    let in_progress = queue.record_intent(change("in progress"), recipient()).await.unwrap();
    let keys = |queue: &Queue| -> Vec<String> {
        let unresolved = queue.take_unresolved().into_iter();
        unresolved.map(|(_, intent)| intent.change.event.key).collect()
    };
    assert_eq!(keys(&queue), ["abandoned"]);
    let reopened = open(&disk, &webhook);
    assert_eq!(keys(&reopened), ["abandoned", "in progress"]);
    assert_eq!(reopened.undelivered(), 2, "each of them may become an event");
    drop(in_progress);
}
