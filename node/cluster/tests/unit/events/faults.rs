//! Slow webhooks, and the faults that a queue reports. These tests advance the node's clock themselves.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use trellis_env::Clock;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const ACCEPTED: &str = "HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n";
const REJECTED: &str = "HTTP/1.1 500 Error\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";

struct ManualClock(watch::Sender<Duration>);

impl Clock for ManualClock {
    fn wall_us(&self) -> u64 {
        1_800_000_000_000_000 + self.monotonic().as_micros() as u64
    }

    fn monotonic(&self) -> Duration {
        *self.0.borrow()
    }

    fn sleep(&self, duration: Duration) -> Boxed<'static, ()> {
        let deadline = self.monotonic() + duration;
        let mut time = self.0.subscribe();
        Box::pin(async move { drop(time.wait_for(|now| *now >= deadline).await) })
    }
}

/// A node with a manual clock, and its webhook, whose responses a test writes itself.
struct Fixture {
    clock: Arc<ManualClock>,
    disk: MemoryDisk,
    listener: TcpListener,
}

impl Fixture {
    async fn new() -> Self {
        Fixture {
            clock: Arc::new(ManualClock(watch::Sender::new(Duration::ZERO))),
            disk: MemoryDisk::new(),
            listener: TcpListener::bind("127.0.0.1:0").await.unwrap(),
        }
    }

    /// Opens a queue for two events.
    fn open(&self) -> Arc<Queue> {
        let config = WebhookConfig::parse(&format!("{NAME}=http://{}/", self.listener.local_addr().unwrap())).unwrap();
        let env = Env { clock: self.clock.clone(), ..Env::real() };
        open_in(&env, &self.disk, &WebhookConfig { queue_max: 2, ..config })
    }

    /// Starts to deliver two events of one key, with the stamps 1 and 2.
    async fn start(&self) -> Arc<Queue> {
        let queue = self.open();
        for time in [1, 2] {
            record_change(&queue, "key", time).await;
        }
        start_senders(&[Some(queue.clone())]);
        queue
    }

    /// Advances the clock, and lets the node react.
    async fn advance(&self, duration: Duration) {
        self.clock.0.send_modify(|now| *now += duration);
        tokio::task::yield_now().await;
    }

    /// Receives a request on a new connection, which must contain the event with this stamp.
    async fn receive(&self, time: u64) -> TcpStream {
        let (mut stream, _) = self.listener.accept().await.unwrap();
        let mut request = Vec::new();
        let message = loop {
            assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
            let text = String::from_utf8_lossy(&request);
            let body = text.split_once("\r\n\r\n").map_or("", |(_, body)| body);
            if let Ok(message) = serde_json::from_str::<Value>(body) {
                break message;
            }
        };
        let sequencer = format!("{time:016X}{:016X}", 1);
        assert_eq!(message["Records"][0]["s3"]["object"]["sequencer"], sequencer);
        stream
    }

    async fn respond(&self, time: u64, response: &str) {
        self.receive(time).await.write_all(response.as_bytes()).await.unwrap();
    }
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn slow_webhook_gets_each_event_once() {
    let fixture = Fixture::new().await;
    let queue = fixture.start().await;
    for time in [1, 2] {
        let mut stream = fixture.receive(time).await;
        assert_eq!(queue.undelivered(), 3 - time, "a delivered event is removed at once");
        fixture.advance(Duration::from_secs(299)).await;
        assert_eq!(queue.status()[0].problem, None);
        stream.write_all(ACCEPTED.as_bytes()).await.unwrap();
    }
    until(|| queue.undelivered() == 0).await;
}

#[tokio::test]
async fn event_is_retried_after_five_minutes_without_a_response() {
    let fixture = Fixture::new().await;
    let queue = fixture.start().await;
    let _hanging = fixture.receive(1).await;
    fixture.advance(5 * MINUTE).await;
    until(|| queue.status()[0].problem.is_some()).await;
    assert_eq!(queue.status()[0].problem.as_deref(), Some("no response within 300 s"));
    fixture.advance(SECOND).await;
    fixture.receive(1).await;
}

#[tokio::test]
async fn status_decides_although_the_body_never_ends() {
    let fixture = Fixture::new().await;
    let queue = fixture.start().await;
    let mut stream = fixture.receive(1).await;
    let head = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    while queue.undelivered() == 2 {
        assert_eq!(queue.status()[0].problem, None);
        tokio::time::sleep(Duration::from_millis(1)).await;
        fixture.advance(SECOND / 10).await;
    }
    fixture.receive(2).await;
}

#[tokio::test]
async fn failing_webhook_is_a_fault_from_one_minute_until_it_recovers() {
    let fixture = Fixture::new().await;
    let queue = fixture.start().await;
    fixture.respond(1, REJECTED).await;
    until(|| queue.status()[0].problem.is_some()).await;
    fixture.advance(MINUTE).await;
    assert_eq!(queue.faults(), [], "only one attempt has failed");
    fixture.respond(1, REJECTED).await;
    until(|| queue.faults().iter().any(|fault| fault.keeps_failing)).await;

    fixture.advance(MINUTE).await;
    fixture.respond(1, ACCEPTED).await;
    // Another event keeps the bucket in the queue, so only the success can end the fault.
    let mut stream = fixture.receive(2).await;
    record_change(&queue, "key", 3).await;
    stream.write_all(ACCEPTED.as_bytes()).await.unwrap();
    let _pending = fixture.receive(3).await;
    assert_eq!(queue.faults(), []);
}

#[tokio::test]
async fn loss_is_a_fault_for_a_day_even_after_a_restart() {
    let fixture = Fixture::new().await;
    let has_lost = |queue: &Queue| queue.faults().iter().any(|fault| fault.has_lost_events);
    let queue = fixture.open();
    for time in 0..2 {
        record_change(&queue, "key", time).await;
    }
    assert!(!has_lost(&queue), "the queue is full, but has discarded nothing");
    for time in 2..4 {
        fixture.advance(HOUR).await;
        record_change(&queue, "key", time).await;
        assert!(has_lost(&queue));
    }
    drop(queue);

    let queue = fixture.open();
    assert_eq!(queue.undelivered(), 2);
    let without_webhook = Queue::open(Env::real(), queue.rows.clone(), Vec::new()).unwrap();
    assert_eq!(without_webhook.undelivered(), 2);
    fixture.advance(24 * HOUR).await;
    assert!(has_lost(&queue));
    fixture.advance(MINUTE).await;
    assert_eq!(queue.faults(), []);
}
