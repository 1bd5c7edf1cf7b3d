//! The configuration of a [world of shares](super), which its script describes.

use trellis_spec::share::{Pieces, Share};

use super::layouts::{Layouts, indices};
use super::state::{Action, Set, Setting, Span, State, Step, Version};

#[derive(Clone, Debug, Default)]
pub(super) struct Script {
    pub(super) layouts: Layouts,
    pub(super) initial: State,
    /// For each version, whether its bucket has ever been coded.
    pub(super) was_coded: Vec<bool>,
    pub(super) returns_to_copies: bool,
    pub(super) has_deletions: bool,
    pub(super) has_reads: bool,
    pub(super) has_late_stores: bool,
    pub(super) has_parallel_syncs: bool,
    pub(super) checks_convergence: bool,
    pub(super) faults_max: u8,
}

impl Script {
    pub(super) fn parse(text: &str) -> Self {
        let mut script = Script::default();
        for word in text.split(' ') {
            match word.split_once([':', '=']).unwrap_or((word, "")) {
                ("has", letters) => script.add_live_version(letters),
                ("put", "") => script.add_version(Version::placing(Span::default()), true),
                ("put-copies", "") => script.add_version(Version::placing(Span::default()), false),
                ("uncode", "") => script.returns_to_copies = true,
                ("delete", "") => script.has_deletions = true,
                ("read", "") => script.has_reads = true,
                ("late", "") => script.has_late_stores = true,
                ("parallel", "") => script.has_parallel_syncs = true,
                ("drain", "") => script.checks_convergence = true,
                ("faults", count) => script.faults_max = count.parse().expect("the script has a number of faults"),
                ("full", nodes) => indices(nodes).for_each(|node| script.initial.nodes[node].is_full = true),
                (scheme, nodes) => script.layouts.push(scheme, nodes),
            }
        }
        script
    }

    fn add_version(&mut self, version: Version, is_coded: bool) {
        self.initial.versions[self.was_coded.len()] = version;
        self.was_coded.push(is_coded);
    }

    fn add_live_version(&mut self, letters: &str) {
        for (index, letter) in letters.chars().enumerate().filter(|(_, letter)| *letter != '-') {
            let share = Pieces::from(self.layouts.get(0).shares[index].expect("each letter describes an owner"));
            let node = &mut self.initial.nodes[index];
            let copy = Pieces::COPY;
            let none = Pieces::NONE;
            (node.stored, node.corrupt, node.miscomputed) = match letter {
                'c' => (copy, none, none),
                's' => (share, none, none),
                'x' => (copy, copy, none),
                'y' => (copy | share, copy, none),
                'm' => (copy | share, none, share),
                _ => panic!("`{letter}` does not describe the files of an owner"),
            };
            node.references.set(self.was_coded.len(), true);
            self.initial.faults += u8::from(!node.corrupt.is_empty());
        }
        self.add_version(Version::Live, true);
    }

    /// Whether all these versions are in coded buckets.
    pub(super) fn are_coded(&self, versions: &[usize], setting: Setting) -> bool {
        (setting == Setting::Stale || !self.returns_to_copies)
            && versions.iter().all(|version| self.was_coded[*version])
    }

    /// The data that a node needs for these versions; `None` unless it is an owner in the newest layout that it knows.
    pub(super) fn needed(&self, state: &State, node: usize, versions: &[usize], setting: Setting) -> Option<Share> {
        let share = self.layouts.get(state.nodes[node].view.hi).shares[node]?;
        Some(share.needed(self.are_coded(versions, setting)))
    }

    /// The intact pieces that these nodes supply to a read under `view`: copies, and the shares of its layouts.
    pub(super) fn readable(&self, state: &State, nodes: Set, view: Span) -> Pieces {
        nodes.iter().fold(Pieces::NONE, |found, node| {
            let shares = (view.lo..=view.hi).filter_map(|layout| self.layouts.get(layout).shares[node]);
            found | (state.nodes[node].intact() & (Pieces::COPY | shares.collect()))
        })
    }

    /// Whether a read under `view` succeeds if it reaches all owners.
    pub(super) fn decodes(&self, state: &State, view: Span) -> bool {
        self.readable(state, self.layouts.view(view).members, view).decodes()
    }

    /// All actions that the script allows in some state.
    pub(super) fn actions(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        for version in 0..self.was_coded.len() {
            actions.extend(self.layouts.spans().skip(1).map(|view| Action::Retry(version, view)));
            actions.push(Action::Commit(version));
            actions.extend(self.has_deletions.then_some(Action::Delete(version)));
        }
        let is_quorum = |set: &Set| self.layouts.spans().any(|view| self.layouts.view(view).quorums.contains(set));
        if self.has_reads {
            actions.extend(self.layouts.nodes().subsets().filter(is_quorum).map(Action::Read));
        }
        for step in self.steps() {
            actions.extend(self.layouts.nodes().iter().map(|node| Action::Node(node, step)));
        }
        actions.push(Action::Elect);
        actions.extend((1..self.layouts.count()).map(Action::Retire));
        actions
    }

    fn steps(&self) -> Vec<Step> {
        let settings = || [Setting::Current].into_iter().chain(self.returns_to_copies.then_some(Setting::Stale));
        let mut steps = vec![Step::Free, Step::Scrub, Step::Crash];
        steps.extend((self.faults_max > 0).then_some(Step::Corrupt));
        if self.has_reads {
            steps.extend([Step::ServeCopy, Step::ServeShare]);
        }
        if self.layouts.count() > 1 {
            steps.extend(self.layouts.spans().skip(1).map(Step::Learn));
            steps.extend(self.layouts.nodes().iter().map(Step::Pull));
            steps.extend(settings().map(Step::Adopt));
            steps.extend([Step::Skip, Step::Abandon(true), Step::Abandon(false), Step::Announce, Step::Leave]);
        }
        steps.extend(settings().map(Step::Rebuild));
        for version in 0..self.was_coded.len() {
            steps.extend([Step::Refer, Step::Store, Step::Drop, Step::Repair].map(|step| step(version)));
            steps.extend(settings().map(|setting| Step::Cut(version, setting)));
        }
        steps.extend((0..self.layouts.count()).map(Step::Trim));
        steps.extend([Step::Unlink, Step::DeleteRedundant, Step::Collect]);
        steps
    }
}
