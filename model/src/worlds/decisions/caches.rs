//! The cache of one node, and the revocation of a permission in it ([`trellis_spec::cache`]). The prefix of a script is `c`.
//!
//! The cache starts with the permission, which was read at time 0. A quorum read is one step, and its reply arrives at any
//! later time.
//!
//! | Letter | Actor |
//! |---|---|
//! | `T` | Advances the clock. |
//! | `X`, `E` | Revokes the permission through another node, or through this one, which evicts it. |
//! | `R` | Sends a read, which uses an expired entry tentatively. |
//! | `V` | Runs the revalidation that a read has started. |

use std::time::Duration;

use trellis_spec::cache::{Use, Validity, withholds_response};

use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const REVOKES: &str = "no response rests on a permission that was revoked a lifetime before its request";
const EVICTS: &str = "no response rests on a permission that this node had revoked before its request";
const CONFIRMED: &str = "a tentative response is sent";
const REPEATED: &str = "a tentative response is discarded";

const LIFETIME: Duration = Duration::from_secs(2);
const END: Duration = Duration::from_secs(7);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Revalidation {
    Started(Duration),
    /// The quorum has replied whether the row is unchanged.
    Read(Duration, bool),
}

/// The invariants that a response to a request would violate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Request {
    is_after_lifetime: bool,
    is_after_eviction: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Progress {
    Waiting,
    Withheld(Request),
    Done,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Node {
    now: Duration,
    revoked_at: Option<Duration>,
    entry: Option<Validity>,
    revalidation: Option<Revalidation>,
    actors: Vec<Progress>,
}

impl Request {
    fn respond(self, findings: &mut Findings) {
        findings.require(REVOKES, !self.is_after_lifetime);
        findings.require(EVICTS, !self.is_after_eviction);
    }
}

impl Node {
    fn read(&mut self, actor: usize, findings: &mut Findings) -> &'static str {
        let request = Request {
            is_after_lifetime: self.revoked_at.is_some_and(|time| time + LIFETIME <= self.now),
            is_after_eviction: self.entry.is_none(),
        };
        let now = self.now;
        let usage = self.entry.as_mut().map(|entry| entry.on_use::<MutantRules>(now, LIFETIME));
        if usage == Some(Use::Revalidate) {
            self.revalidation = Some(Revalidation::Started(now));
        }
        match usage {
            Some(Use::Revalidate | Use::Join) if withholds_response::<MutantRules>() => {
                self.actors[actor] = Progress::Withheld(request);
                "read tentatively"
            }
            Some(Use::Valid | Use::Revalidate | Use::Join) => {
                request.respond(findings);
                "respond with the cached permission"
            }
            _ => "look the permission up",
        }
    }

    fn revalidate(&mut self, findings: &mut Findings) -> Option<&'static str> {
        let (started, is_unchanged) = match self.revalidation.take()? {
            Revalidation::Started(started) => {
                self.revalidation = Some(Revalidation::Read(started, self.revoked_at.is_none()));
                return Some("read the row from a quorum");
            }
            Revalidation::Read(started, is_unchanged) => (started, is_unchanged),
        };
        let now = self.now;
        let confirm = |entry: &mut Validity| entry.on_revalidated::<MutantRules>(started, now, is_unchanged);
        let is_confirmed = self.entry.as_mut().is_some_and(confirm);
        for progress in &mut self.actors {
            if let Progress::Withheld(request) = *progress {
                if is_confirmed {
                    request.respond(findings);
                }
                findings.witness(if is_confirmed { CONFIRMED } else { REPEATED }, true);
                *progress = Progress::Done;
            }
        }
        Some("finish the revalidation")
    }
}

impl System for Node {
    const INVARIANTS: &[&str] = &[REVOKES, EVICTS];
    const WITNESSES: &[&str] = &[CONFIRMED, REPEATED];

    fn new(_: &str, actors: usize) -> Self {
        Node {
            now: Duration::ZERO,
            revoked_at: None,
            entry: Some(Validity::new(Duration::ZERO, true)),
            revalidation: None,
            actors: vec![Progress::Waiting; actors],
        }
    }

    fn role(letter: char) -> (&'static str, usize) {
        let name = match letter {
            'T' => "clock",
            'R' => "client",
            'V' => "revalidation",
            _ => "operator",
        };
        (name, 1)
    }

    fn step(&mut self, letter: char, Action { actor, .. }: Action, findings: &mut Findings) -> Option<&'static str> {
        match letter {
            'T' => {
                self.now = END.min(self.now + Duration::from_secs(1));
                return Some("advance the clock");
            }
            'V' => return self.revalidate(findings),
            _ if self.actors[actor] != Progress::Waiting => return None,
            _ => self.actors[actor] = Progress::Done,
        }
        if letter == 'R' {
            return Some(self.read(actor, findings));
        }
        self.revoked_at.get_or_insert(self.now);
        self.entry.take_if(|_| letter == 'E');
        Some("revoke the permission")
    }

    fn facts(&self) -> Vec<String> {
        let age = self.entry.map(|entry| entry.age(self.now));
        vec![
            format!("the time is {:?}", self.now),
            age.map_or("nothing is cached".to_owned(), |age| format!("the entry is {age:?} old")),
            (self.revoked_at).map_or("the permission is valid".to_owned(), |time| format!("revoked at {time:?}")),
        ]
    }
}
