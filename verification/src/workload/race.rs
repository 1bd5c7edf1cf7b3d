//! Many clients create one object with `If-None-Match: *`, concurrently and through different endpoints. At most one
//! may succeed.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Barrier;
use tokio::task::JoinSet;

use super::{Outcome, WorkloadError, prepare, read_with_retries};
use crate::history::{Condition, Outcome as Response};
use crate::s3client::{Recorder, Session, Target};

/// The parameters of the workload.
#[derive(Clone, Copy, Debug)]
pub struct Race {
    /// The number of clients that try to create each object.
    pub clients: u32,
    /// The number of objects.
    pub keys: u32,
}

/// Runs the race.
pub async fn run(target: &Target, race: Race) -> Result<Outcome, WorkloadError> {
    let recorder = Arc::new(Recorder::start());
    let (mut inspector, target) = prepare(target, &recorder).await?;
    let responses = run_clients(&target, race, &recorder).await;
    let mut violations = Vec::new();
    for key in 0..race.keys {
        let responses = &responses[key as usize];
        let name = key_name(key);
        let (final_read, _) = read_with_retries(&mut inspector, &name).await?;
        violations.extend(check(responses, &final_read).map(|violation| format!("{name}: {violation}")));
    }
    let summary = format!("race: {} keys, {} creators each", race.keys, race.clients);
    Ok(Outcome::check(&recorder, violations, summary))
}

/// Returns the outcomes of all clients for each key.
async fn run_clients(target: &Target, race: Race, recorder: &Arc<Recorder>) -> Vec<Vec<(u32, Response)>> {
    let start = Arc::new(Barrier::new(race.clients as usize));
    let mut clients = JoinSet::new();
    for client in 1..=race.clients {
        let mut session = Session::new(client, target, recorder);
        let start = Arc::clone(&start);
        clients.spawn(async move {
            let mut responses = Vec::new();
            for key in 0..race.keys {
                start.wait().await;
                responses.push(session.put(&key_name(key), body(client, key), Condition::Absent).await);
            }
            (client, responses)
        });
    }
    let mut by_key = vec![Vec::new(); race.keys as usize];
    for (client, responses) in clients.join_all().await {
        for (key, response) in responses.into_iter().enumerate() {
            by_key[key].push((client, response));
        }
    }
    by_key
}

fn key_name(key: u32) -> String {
    format!("race-{key:05}")
}

fn body(client: u32, key: u32) -> Bytes {
    format!("client {client} for key {key}").into()
}

/// Checks that at most one client won. All may lose only if some outcome is unknown, and the object must exist if any
/// client won or failed its precondition.
fn check(responses: &[(u32, Response)], final_read: &Response) -> Option<String> {
    let clients_where = |predicate: fn(&Response) -> bool| -> Vec<u32> {
        responses.iter().filter(|(_, response)| predicate(response)).map(|(client, _)| *client).collect()
    };
    let winners = clients_where(|response| *response == Response::Done);
    let unknown = clients_where(|response| matches!(response, Response::Unknown { .. }));
    let refused = clients_where(|response| *response == Response::Refused);
    match winners.len() {
        0 if unknown.is_empty() && !refused.is_empty() => Some("all preconditions failed".to_owned()),
        0 | 1 if *final_read == Response::NotFound && !(winners.is_empty() && refused.is_empty()) => {
            Some("the object is missing".to_owned())
        }
        0 | 1 => None,
        _ => Some(format!("clients {winners:?} all succeeded in creating it")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn race_needs_one_winner_or_an_unknown_outcome() {
        let done = Response::Done;
        let refused = Response::Refused;
        let unknown = Response::Unknown { reason: String::new() };
        let stored = Response::Found { value: "x".to_owned() };
        let check = |responses: &[&Response], final_read: &Response| {
            let responses: Vec<(u32, Response)> =
                (1..).zip(responses.iter().map(|response| (*response).clone())).collect();
            check(&responses, final_read).is_none()
        };
        assert!(check(&[&done, &refused, &unknown], &stored));
        assert!(check(&[&refused, &unknown], &stored));
        assert!(check(&[&unknown, &unknown], &Response::NotFound));
        assert!(!check(&[&done, &done], &stored));
        assert!(!check(&[&refused, &refused], &stored));
        assert!(!check(&[&done, &refused], &Response::NotFound));
        assert!(!check(&[&refused, &unknown], &Response::NotFound));
    }
}
