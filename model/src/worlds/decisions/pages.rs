//! Listings across two versioned keys on three replicas ([`trellis_spec::version::page`]).
//!
//! Each operation reaches any two replicas. If the replicas' pages do not determine a key's versions, a separate
//! operation reads that key. Claims V1 and V4 cover that operation, so only the other keys are checked here.
//!
//! | Letter | Actor |
//! |---|---|
//! | `W`, `w` | Writes a version of the first or the second key. |
//! | `D` | Deletes the newest version of the first key by its ID. |
//! | `L` | Lists the objects and the versions. One replica's page can end after the first key. |

use std::collections::BTreeSet;

use trellis_spec::gate::GateState;
use trellis_spec::listing::{Listing, ListingStep, ReplyFilter, Scanned};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{Object, RowKey};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::lock::Bypass;
use trellis_spec::version::page::{VersionsPage, merge_versions, suspect_disagreeing};
use trellis_spec::version::pin::Clause;
use trellis_spec::version::{Body, Command, KeyRows, NewVersion, Outcome, Version, VersionId, Window};

use super::key::{object, replica_sets, run};
use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const LISTS_OBJECTS: &str = "a page of objects has the current version of each key that it resolves";
const LISTS_VERSIONS: &str = "a page of versions has all versions of each key that it resolves";
const RESOLVED: &str = "a page resolves a key with two versions";

const REPLICAS: usize = 3;
const KEYS: usize = 2;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Replicas {
    keys: [[KeyRows<Object>; REPLICAS]; KEYS],
    /// The stamps of the live versions of each key, newest first.
    versions: [Vec<Stamp>; KEYS],
    /// The number of operations on each key, which serves as that key's clock.
    operations: [u64; KEYS],
    is_done: Vec<bool>,
}

fn name(key: usize) -> RowKey {
    vec![key as u8]
}

impl Replicas {
    fn change(&mut self, letter: char, unreachable: usize) -> Option<&'static str> {
        let key = usize::from(letter == 'w');
        let command = match letter {
            'D' => Command::DeleteVersion(VersionId::Stamped(*self.versions[key].first()?), Bypass::None),
            _ => Command::Put(NewVersion::unlocked(Body::Object(object(0)))),
        };
        self.operations[key] += 1;
        let clock_us = 100 * self.operations[key];
        if let Outcome::Written(stamp) = run(&mut self.keys[key], Some(unreachable), (command, Clause::None), clock_us)
        {
            self.versions[key].insert(0, stamp);
            return Some("write a version");
        }
        self.versions[key].remove(0);
        Some("delete the newest version")
    }

    /// The page of a replica that examines this number of keys.
    fn page(&self, replica: usize, keys: usize) -> VersionsPage<Object> {
        let rows = (0..keys).map(|key| (name(key), &self.keys[key][replica]));
        let stored = rows.filter(|(_, rows)| **rows != KeyRows::default());
        let snapshots = stored.map(|(key, rows)| (key, rows.snapshot::<MutantRules>(Window::newest(u32::MAX), None)));
        VersionsPage { keys: snapshots.collect(), bound: (keys < KEYS).then(|| name(keys)) }
    }

    /// The keys below a bound, with their versions.
    fn covered<'a>(&'a self, bound: Option<&'a RowKey>) -> impl Iterator<Item = (RowKey, &'a Vec<Stamp>)> {
        let keys = (0..KEYS).map(name).zip(&self.versions);
        keys.filter(move |(key, _)| bound.is_none_or(|bound| key < bound))
    }

    fn list_objects(&self, pages: &[VersionsPage<Object>], findings: &mut Findings) {
        let mut listing =
            Listing::<RowKey, Version<Object>, MutantRules>::new(replica_sets(REPLICAS), ReplyFilter::All);
        let mut step = ListingStep::Wait;
        let mut disagreeing = BTreeSet::new();
        for (node, page) in (0..).map(NodeId).zip(pages) {
            let keys = page.keys.iter();
            disagreeing.extend(keys.clone().filter(|(_, snapshot)| !snapshot.agrees).map(|(key, _)| key.clone()));
            let scanned = Scanned {
                rows: keys.filter_map(|(key, snapshot)| Some((key.clone(), snapshot.current.clone()?))).collect(),
                bound: page.bound.clone(),
                gate: GateState::default(),
            };
            step = listing.on_scanned(node, scanned);
        }
        let ListingStep::Done(mut page) = step else {
            unreachable!("a majority has replied");
        };
        suspect_disagreeing::<_, MutantRules>(&mut page, disagreeing);
        for (key, versions) in self.covered(page.bound.as_ref()).filter(|(key, _)| !page.suspects.contains(key)) {
            let current = page.rows.get(&key).and_then(|row| row.content.live());
            findings.require(LISTS_OBJECTS, current.map(|current| &current.stamp) == versions.first());
        }
    }

    fn list_versions(&self, pages: Vec<VersionsPage<Object>>, findings: &mut Findings) {
        let (listings, bound) = merge_versions::<_, MutantRules>(pages, (&[], None), u32::MAX);
        for (key, versions) in self.covered(bound.as_ref()) {
            match listings.iter().find(|listing| listing.key == key).map(|listing| &listing.listed) {
                Some(Some(listed)) => {
                    let stamps = listed.versions.iter().map(|version| &version.stamp);
                    findings.require(LISTS_VERSIONS, stamps.eq(versions));
                    findings.witness(RESOLVED, versions.len() > 1);
                }
                Some(None) => {}
                None => findings.require(LISTS_VERSIONS, versions.is_empty()),
            }
        }
    }
}

impl System for Replicas {
    const INVARIANTS: &[&str] = &[LISTS_OBJECTS, LISTS_VERSIONS];
    const WITNESSES: &[&str] = &[RESOLVED];

    fn new(_: &str, actors: usize) -> Self {
        Replicas {
            keys: Default::default(),
            versions: Default::default(),
            operations: Default::default(),
            is_done: vec![false; actors],
        }
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'L' => ("listing", REPLICAS * KEYS),
            _ => ("client", REPLICAS),
        }
    }

    fn step(
        &mut self,
        letter: char,
        Action { actor, choice }: Action,
        findings: &mut Findings,
    ) -> Option<&'static str> {
        if letter != 'L' {
            return if std::mem::replace(&mut self.is_done[actor], true) { None } else { self.change(letter, choice) };
        }
        let first = choice % REPLICAS;
        let keys = KEYS - choice / REPLICAS;
        let pages = vec![self.page(first, keys), self.page((first + 1) % REPLICAS, KEYS)];
        self.list_objects(&pages, findings);
        self.list_versions(pages, findings);
        Some("list the objects and the versions")
    }

    fn facts(&self) -> Vec<String> {
        let keys = self.versions.iter().enumerate();
        keys.map(|(key, versions)| format!("key {key} has {} versions", versions.len())).collect()
    }
}
