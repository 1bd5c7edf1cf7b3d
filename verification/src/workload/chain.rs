//! Many clients update one object with `If-Match`. Each reads it, appends a line with its own number and a sequence
//! number, and writes it back. At the end, every acknowledged line must appear exactly once, and each client's lines
//! must be in order.
//!
//! After an unknown outcome, a client reads the object. If its line is there, the write succeeded. If the object has
//! otherwise changed, the attempt can never succeed. If the object is unchanged, the client repeats the same write.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;

use super::{Outcome, RETRY_TIMEOUT_MS, WorkloadError, back_off, prepare, read_with_retries};
use crate::clock::Clock;
use crate::history::{Condition, Outcome as Response};
use crate::s3client::{Recorder, Session, Target};

/// The key of the shared object.
const KEY: &str = "chain";

/// The parameters of the workload.
#[derive(Clone, Copy, Debug)]
pub struct Chain {
    /// The number of clients.
    pub clients: u32,
    /// How long the clients keep starting new lines.
    pub duration: Duration,
}

/// Runs the workload and checks its result.
pub async fn run(target: &Target, chain: Chain) -> Result<Outcome, WorkloadError> {
    let recorder = Arc::new(Recorder::start());
    let (mut inspector, target) = prepare(target, &recorder).await?;
    write_first_line(&mut inspector).await?;
    let mut clients = JoinSet::new();
    for client in 1..=chain.clients {
        let session = Session::new(client, &target, &recorder);
        clients.spawn(add_lines(client, session, chain.duration));
    }
    let mut acknowledged = BTreeMap::new();
    for result in clients.join_all().await {
        let (client, lines) = result?;
        acknowledged.insert(client, lines);
    }
    let (_, body) = read_with_retries(&mut inspector, KEY).await?;
    let violations = check(&body.unwrap_or_default(), &acknowledged);
    let lines: u64 = acknowledged.values().sum();
    Ok(Outcome::check(&recorder, violations, format!("chain: {} clients wrote {lines} lines", chain.clients)))
}

/// Writes the first line, with retries.
async fn write_first_line(inspector: &mut Session) -> Result<(), WorkloadError> {
    let clock = Clock::start();
    loop {
        match inspector.put(KEY, Bytes::from_static(b"start\n"), Condition::Always).await {
            Response::Done => return Ok(()),
            response if clock.elapsed() > Duration::from_millis(RETRY_TIMEOUT_MS) => {
                return Err(WorkloadError::NotServing {
                    action: "write an object",
                    last_response: format!("{response:?}"),
                });
            }
            Response::Found { .. }
            | Response::NotFound
            | Response::Page { .. }
            | Response::Refused
            | Response::Failed { .. }
            | Response::Unknown { .. } => back_off().await,
        }
    }
}

/// Appends lines for `duration`, each only after the previous one is known to be stored. Returns the client's number
/// and its count of lines.
async fn add_lines(client: u32, mut session: Session, duration: Duration) -> Result<(u32, u64), WorkloadError> {
    let clock = Clock::start();
    let mut lines = 0;
    while clock.elapsed() < duration {
        add_line(&mut session, &format!("{client} {lines}\n")).await?;
        lines += 1;
    }
    Ok((client, lines))
}

async fn add_line(session: &mut Session, line: &str) -> Result<(), WorkloadError> {
    loop {
        let (response, body) = read_with_retries(session, KEY).await?;
        let (Response::Found { value }, Some(body)) = (response, body) else {
            back_off().await; // The history checker reports the missing object.
            return Ok(());
        };
        if contains(&body, line) {
            return Ok(());
        }
        let new_body = Bytes::from([&body[..], line.as_bytes()].concat());
        match session.put(KEY, new_body, Condition::Is(value)).await {
            Response::Done => return Ok(()),
            Response::Refused => {}
            Response::Failed { .. }
            | Response::Unknown { .. }
            | Response::Found { .. }
            | Response::NotFound
            | Response::Page { .. } => back_off().await,
        }
    }
}

fn contains(body: &[u8], line: &str) -> bool {
    body.split_inclusive(|byte| *byte == b'\n').any(|stored| stored == line.as_bytes())
}

/// Checks that each client's lines are numbered 0, 1, 2 and so on, up to its count of acknowledged lines.
fn check(body: &[u8], acknowledged: &BTreeMap<u32, u64>) -> Vec<String> {
    let mut lines_by_client: BTreeMap<u32, Vec<u64>> = BTreeMap::new();
    let text = String::from_utf8_lossy(body);
    for (client, number) in text.lines().filter_map(|line| line.split_once(' ')) {
        if let (Ok(client), Ok(number)) = (client.parse(), number.parse()) {
            lines_by_client.entry(client).or_default().push(number);
        }
    }
    let mut violations = Vec::new();
    for (client, &lines) in acknowledged {
        let stored = lines_by_client.remove(client).unwrap_or_default();
        let expected: Vec<u64> = (0..lines).collect();
        if stored != expected {
            let missing = missing(&stored, lines);
            let duplicates = duplicates(&stored);
            violations.push(format!(
                "client {client}: of {lines} lines {missing:?} are missing and {duplicates:?} are duplicated"
            ));
        }
    }
    violations
}

fn missing(stored: &[u64], lines: u64) -> Vec<u64> {
    (0..lines).filter(|number| !stored.contains(number)).collect()
}

fn duplicates(stored: &[u64]) -> Vec<u64> {
    let mut sorted = stored.to_vec();
    sorted.sort_unstable();
    sorted.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| pair[0]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_duplicated_and_reordered_lines_are_detected() {
        let violations = |body: &str| check(body.as_bytes(), &BTreeMap::from([(1, 2), (2, 1)])).len();
        assert_eq!(violations("start\n1 0\n2 0\n1 1\n"), 0);
        assert_eq!(violations("start\n1 0\n2 0\n"), 1);
        assert_eq!(violations("start\n1 0\n2 0\n1 1\n2 0\n"), 1);
        assert_eq!(violations("start\n1 1\n2 0\n1 0\n"), 1);
        assert_eq!(violations("start\n"), 2);
    }
}
