//! `trellis-porcupine FILE`: checks that every key of a history is linearizable, with `porcupine-rs`.
//!
//! `docs/development/verification/histories.md` describes the file format. Listings are ignored. The exit code is 0 if all
//! keys are linearizable, 1 if any is not, 2 if any is undecided, and 3 if the file cannot be read.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;
use std::{env, fs};

use porcupine_rs::{CheckResult, Model, Operation, check_operations_timeout};
use serde_json::Value;

/// The time limit of one search.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The return time of a write with an unknown outcome. A write that is ordered last has no visible effect.
const NEVER: i64 = i64::MAX;

/// The number of an ETag, or `None` for a missing object.
type State = Option<usize>;
type History = Vec<Operation<Register>>;

/// A precondition: whether the state must be equal to this one, or must differ from it. `None` always holds.
type Condition = Option<(bool, State)>;

#[derive(Clone, Copy, Debug)]
enum Step {
    Read(State),
    Refused(Condition),
    Written(Condition, State),
    Unknown(Condition, State),
}

#[derive(Clone)]
struct Register;

impl Model for Register {
    type State = State;
    type Op = Step;
    type Metadata = ();

    fn init() -> State {
        None
    }

    fn step(&state: &State, step: &Step) -> (bool, State) {
        let holds = |condition: Condition| condition.is_none_or(|(is_equal, other)| (state == other) == is_equal);
        match *step {
            Step::Read(found) => (found == state, state),
            Step::Refused(condition) => (!holds(condition), state),
            Step::Written(condition, new) => (holds(condition), new),
            Step::Unknown(condition, new) => (true, if holds(condition) { new } else { state }),
        }
    }
}

/// The name and the content of an enum's variant in JSON.
fn variant(json: &Value) -> Option<(&str, &Value)> {
    let named = || json.as_object()?.iter().map(|(name, content)| (name.as_str(), content)).next();
    json.as_str().map(|name| (name, &Value::Null)).or_else(named)
}

#[derive(Default)]
struct Histories {
    etags: BTreeMap<String, usize>,
    by_key: BTreeMap<String, History>,
}

impl Histories {
    fn parse(text: &str) -> Result<Self, String> {
        let mut histories = Histories::default();
        for (number, line) in (1..).zip(text.lines()) {
            let added = serde_json::from_str(line).ok().and_then(|json| histories.add(&json));
            added.ok_or_else(|| format!("line {number} is not an operation"))?;
        }
        Ok(histories)
    }

    fn state(&mut self, etag: &Value) -> State {
        let next = self.etags.len();
        Some(*self.etags.entry(etag.as_str()?.to_owned()).or_insert(next))
    }

    fn add(&mut self, json: &Value) -> Option<()> {
        let (action, request) = variant(&json["action"])?;
        let (outcome, response) = variant(&json["outcome"])?;
        let condition = match variant(&request["condition"]) {
            None | Some(("always", _)) => None,
            Some(("absent" | "is", etag)) => Some((true, self.state(etag))),
            Some(("present" | "is-not", etag)) => Some((false, self.state(etag))),
            Some(_) => return None,
        };
        let step = match (action, outcome) {
            ("list", _) | (_, "failed") | ("get", "unknown") => return Some(()),
            ("get", "found" | "not-found") => Step::Read(self.state(&response["value"])),
            ("get" | "put" | "delete", "refused") => Step::Refused(condition),
            ("put" | "delete", "done") => Step::Written(condition, self.state(&request["value"])),
            ("put" | "delete", "unknown") => Step::Unknown(condition, self.state(&request["value"])),
            _ => return None,
        };
        let operation = Operation {
            client_id: None,
            call_time: json["call"].as_i64()?,
            return_time: if outcome == "unknown" { NEVER } else { json["answer"].as_i64()? },
            op: step,
            metadata: None,
        };
        let key = request["key"].as_str()?.to_owned();
        self.by_key.entry(key).or_default().push(operation);
        Some(())
    }
}

/// Each unknown outcome doubles the search, so the first one assumes that a write had no effect unless a client saw its
/// value. Only the complete history can be rejected.
fn check(history: &History) -> CheckResult {
    let seen_state = |operation: &Operation<Register>| match operation.op {
        Step::Read(state) | Step::Written(Some((true, state)), _) => state,
        Step::Refused(_) | Step::Written(..) | Step::Unknown(..) => None,
    };
    let seen: BTreeSet<usize> = history.iter().filter_map(seen_state).collect();
    let mut likely = history.clone();
    likely.retain(|operation| !matches!(operation.op, Step::Unknown(_, Some(etag)) if !seen.contains(&etag)));
    match check_operations_timeout(&likely, TIMEOUT) {
        CheckResult::Ok => CheckResult::Ok,
        CheckResult::Illegal | CheckResult::Unknown => check_operations_timeout(history, TIMEOUT),
    }
}

fn run() -> Result<u8, Box<dyn Error>> {
    let path = env::args().nth(1).ok_or("usage: trellis-porcupine FILE")?;
    let text = fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
    let histories = Histories::parse(&text)?.by_key;
    if histories.is_empty() {
        return Err(format!("{path} has no operation on a key").into());
    }
    let mut undecided_count = 0;
    for (key, history) in &histories {
        match check(history) {
            CheckResult::Ok => {}
            CheckResult::Unknown => undecided_count += 1,
            CheckResult::Illegal => {
                println!("the history of {key} is not linearizable");
                return Ok(1);
            }
        }
    }
    let operations: usize = histories.values().map(Vec::len).sum();
    let keys = histories.len();
    println!("{operations} operations on {keys} keys: no violation, {undecided_count} keys undecided");
    Ok(if undecided_count == 0 { 0 } else { 2 })
}

fn main() -> ExitCode {
    ExitCode::from(run().unwrap_or_else(|error| {
        eprintln!("error: {error}");
        3
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Checks operations on one key, each with its call time, its return time, its action and its outcome.
    fn verdict(operations: &[(u8, u8, Value, Value)]) -> CheckResult {
        let line = |(call, answer, action, outcome): &(u8, u8, Value, Value)| {
            json!({ "call": call, "answer": answer, "action": action, "outcome": outcome }).to_string() + "\n"
        };
        check(&Histories::parse(&String::from_iter(operations.iter().map(line))).unwrap().by_key["k"])
    }

    fn put(call: u8, answer: u8, value: &str, condition: &str, outcome: Value) -> (u8, u8, Value, Value) {
        let action = json!({ "put": { "key": "k", "value": value, "condition": condition } });
        (call, answer, action, outcome)
    }

    fn get(time: u8, value: &str) -> (u8, u8, Value, Value) {
        (time, time + 1, json!({ "get": { "key": "k" } }), json!({ "found": { "value": value } }))
    }

    #[test]
    fn write_that_takes_effect_twice_is_rejected() {
        let writes = ["a", "b"].map(|value| put(0, 99, value, "always", json!("done")));
        let history = [&writes[..], &[get(10, "a"), get(20, "b"), get(30, "a")]].concat();
        assert_eq!(verdict(&history[..4]), CheckResult::Ok);
        assert_eq!(verdict(&history), CheckResult::Illegal);
    }

    #[test]
    fn only_one_creation_succeeds() {
        let creations = |second| [put(0, 9, "a", "absent", json!("done")), put(0, 9, "b", "absent", json!(second))];
        assert_eq!(verdict(&creations("refused")), CheckResult::Ok);
        assert_eq!(verdict(&creations("done")), CheckResult::Illegal);
    }

    #[test]
    fn unknown_write_that_no_client_saw_can_explain_a_refusal() {
        let refusal = put(20, 29, "b", "absent", json!("refused"));
        let unknown = put(0, 9, "a", "always", json!({ "unknown": { "why": "503" } }));
        assert_eq!(verdict(&[unknown, refusal.clone()]), CheckResult::Ok);
        assert_eq!(verdict(&[refusal]), CheckResult::Illegal);
    }
}
