//! A webhook on this machine, and what it is told.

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
use trellis_cluster::events::{Asked, Change, Heard, Nodes, Progress, Queue, Sender, WebhookConfig};
use trellis_env::{Boxed, Env};
use trellis_s3api::settings::events::{Cause, Event, Happened, Told};
use trellis_spec::quorum::NodeId;
use trellis_spec::stamp::Stamp;
use trellis_storage::{Flush, MemoryDisk, MemoryRows};

const NAME: &str = "audit";

/// What came, with its header `Authorization`.
type Came = (String, Value);

fn start(task: impl Future<Output = ()> + Send + 'static) {
    Env::real().spawner.spawn("test", Box::pin(task));
}

/// Nodes in one process, each with its number and its events. One without events does not answer.
struct Together {
    me: usize,
    queues: Vec<Option<Arc<Queue>>>,
}

impl Nodes for Together {
    fn me(&self) -> NodeId {
        NodeId(self.me as u64)
    }

    fn all(&self) -> Vec<NodeId> {
        (0..self.queues.len() as u64).map(NodeId).collect()
    }

    fn ask<'a>(&'a self, node: NodeId, asked: &'a [Asked]) -> Boxed<'a, Heard> {
        let heard = match &self.queues[node.0 as usize] {
            Some(queue) => Heard::Answers(queue.answer_peer(asked)),
            None => Heard::Nothing,
        };
        Box::pin(std::future::ready(heard))
    }
}

struct IgnoreProgress;

impl Progress for IgnoreProgress {
    fn started(&self) {}
    fn delivered(&self) {}
    fn failed(&self, _: &str, _: &str, _: &str) {}
    fn finished(&self) {}
}

/// The worker of each of these nodes.
fn send(queues: &[Option<Arc<Queue>>]) {
    for (me, queue) in queues.iter().enumerate() {
        if let Some(queue) = queue {
            let queues = queues.to_vec();
            let nodes = Arc::new(Together { me, queues });
            start(Sender::new(queue.clone(), "us-east-1".to_owned(), nodes, Arc::new(IgnoreProgress)).run());
        }
    }
}

/// Refuses the first requests, and passes on the others.
async fn serve(listener: TcpListener, refusals: usize, came: UnboundedSender<Came>) {
    let refusals = Arc::new(AtomicUsize::new(refusals));
    while let Ok((stream, _)) = listener.accept().await {
        let (refusals, came) = (refusals.clone(), came.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            let (refusals, came) = (refusals.clone(), came.clone());
            async move {
                let authorization = request.headers()[AUTHORIZATION].to_str().unwrap().to_owned();
                let body = request.into_body().collect().await.unwrap().to_bytes();
                let is_refused = refusals
                    .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1))
                    .is_ok();
                if !is_refused {
                    came.send((authorization, serde_json::from_slice(&body).unwrap()))
                        .unwrap();
                }
                let mut response = Response::new(Empty::<Bytes>::new());
                if is_refused {
                    *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
                }
                Ok::<_, Infallible>(response)
            }
        });
        let serving = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
        start(async move { drop(serving.await) });
    }
}

fn webhook(url: String, home: &std::path::Path, queue_max: u64) -> WebhookConfig {
    let file = home.join("token");
    trellis_env::secret_file::write(&file, b"secret\n").unwrap();
    WebhookConfig {
        name: NAME.to_owned(),
        url,
        authorization_file: Some(file),
        ca_file: None,
        queue_max,
    }
}

fn open(disk: &MemoryDisk, webhook: &WebhookConfig) -> Arc<Queue> {
    let flush = Flush::After {
        least: Duration::ZERO,
        most: Duration::from_millis(1),
    };
    let env = Env::real();
    let (rows, _) = MemoryRows::open(disk, env.clone(), flush).unwrap();
    trellis_cluster::events::open(&env, Arc::new(rows), std::slice::from_ref(webhook)).unwrap()
}

fn change(key: &str) -> Change {
    Change {
        bucket: [1; 16],
        op: [2; 16],
        version: None,
        event: Event {
            happened: Happened::Put,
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

async fn happen(queue: &Arc<Queue>, key: &str, time: u64) {
    let told = Told {
        target: NAME.to_owned(),
        rule: "rule".to_owned(),
    };
    let noted = queue.expect(change(key), vec![told]).await.unwrap();
    noted.made(Stamp::new(time, 1));
}

async fn next(came: &mut UnboundedReceiver<Came>) -> (String, String) {
    let (authorization, message) = came.recv().await.unwrap();
    assert_eq!(authorization, "Bearer secret");
    let object = &message["Records"][0]["s3"]["object"];
    let text = |name: &str| object[name].as_str().unwrap().to_owned();
    (text("key"), text("sequencer"))
}

#[tokio::test]
async fn a_webhook_that_was_away_is_told_of_everything_in_order() {
    const EVENTS: u64 = 60;
    let (home, disk) = (tempfile::tempdir().unwrap(), MemoryDisk::new());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/events", listener.local_addr().unwrap());
    let webhook = webhook(url, home.path(), 1_000);
    // Nobody sends in this life of the node.
    let queue = open(&disk, &webhook);
    for time in 0..EVENTS {
        happen(&queue, &format!("key {}", time % 7), time).await;
    }
    assert_eq!(
        (queue.status()[0].waiting, queue.status()[0].waiting_since_ms),
        (EVENTS, Some(1_000))
    );
    drop(queue);

    let queue = open(&disk, &webhook);
    // Of the last one only the beginning may be on the disk.
    for (number, expected) in queue.take_unsettled() {
        queue.settle(number, expected, Some(Stamp::new(EVENTS - 1, 1)));
    }
    assert_eq!(queue.status()[0].waiting, EVENTS, "they are there after a start");
    let (sender, mut came) = unbounded_channel();
    start(serve(listener, 3, sender));
    send(&[Some(queue.clone())]);
    let (mut last, mut count) = (BTreeMap::new(), 0);
    while count < EVENTS {
        let (key, sequencer) = next(&mut came).await;
        let before = last.insert(key, sequencer.clone());
        assert!(before.is_none_or(|before| before < sequencer));
        count += 1;
    }
    happen(&queue, "one more", EVENTS).await;
    assert_eq!(next(&mut came).await.0, "one+more");
}

#[tokio::test]
async fn changes_of_a_key_are_told_in_their_order_whatever_nodes_they_went_through() {
    const EVENTS: u64 = 90;
    let home = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/events", listener.local_addr().unwrap());
    let webhook = webhook(url, home.path(), 1_000);
    let queues = [(); 3].map(|()| Some(open(&MemoryDisk::new(), &webhook)));
    let queue = |at: u64| queues[at as usize].as_ref().unwrap();
    let told = || Told {
        target: NAME.to_owned(),
        rule: "rule".to_owned(),
    };
    // Nobody knows yet what became of the first change, while all others were made.
    let first = queue(0).expect(change("key 0"), vec![told()]).await.unwrap();
    for time in 1..EVENTS {
        happen(queue(time * 7 % 3), &format!("key {}", time % 5), time).await;
    }
    let (sender, mut came) = unbounded_channel();
    start(serve(listener, 3, sender));
    send(&queues);
    let mut last = BTreeMap::new();
    let mut tell = |(key, sequencer): (String, String)| {
        let before = last.insert(key.clone(), sequencer.clone());
        assert!(
            before.as_ref() < Some(&sequencer),
            "{key}: {before:?}, then {sequencer}"
        );
        key
    };
    let others = EVENTS - EVENTS / 5;
    for _ in 0..others {
        assert_ne!(tell(next(&mut came).await), "key+0", "an older change may still come");
    }
    first.made(Stamp::new(0, 1));
    for _ in others..EVENTS {
        assert_eq!(tell(next(&mut came).await), "key+0");
    }
}

#[tokio::test]
async fn a_full_queue_says_so_and_takes_nothing_more() {
    let (home, disk) = (tempfile::tempdir().unwrap(), MemoryDisk::new());
    let queue = open(&disk, &webhook("http://127.0.0.1:1/".to_owned(), home.path(), 2));
    for time in 0..5 {
        happen(&queue, "key", time).await;
    }
    let status = &queue.status()[0];
    assert_eq!((status.waiting, status.lost), (2, 3));
}

#[tokio::test]
async fn a_change_without_an_end_is_looked_up_later_and_after_a_start() {
    let (home, disk) = (tempfile::tempdir().unwrap(), MemoryDisk::new());
    let webhook = webhook("http://127.0.0.1:1/".to_owned(), home.path(), 10);
    let told = || {
        vec![Told {
            target: NAME.to_owned(),
            rule: "rule".to_owned(),
        }]
    };
    let queue = open(&disk, &webhook);
    drop(queue.expect(change("given up"), told()).await.unwrap());
    queue.expect(change("refused"), told()).await.unwrap().not_made();
    let under_way = queue.expect(change("under way"), told()).await.unwrap();
    let keys = |queue: &Queue| -> Vec<String> {
        let unsettled = queue.take_unsettled().into_iter();
        unsettled.map(|(_, expected)| expected.change.event.key).collect()
    };
    assert_eq!(keys(&queue), ["given up"]);
    let next = open(&disk, &webhook);
    assert_eq!(keys(&next), ["given up", "under way"]);
    drop(under_way);
}
