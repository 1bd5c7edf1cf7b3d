//! Transcripts and diagrams of the [world of shares](super).

use super::ShareWorld;
use super::state::{Action, Node, Set, Setting, Span, State, Step, Version};
use crate::story::elements::{Event, NoteScope, Party};
use crate::story::narrated::{Lifeline, Narrated, letter};

const CLIENTS: Party = Party::Client(0);

fn letters(nodes: Set) -> String {
    nodes.iter().map(letter).collect()
}

fn describe_view(Span { lo, hi }: Span) -> String {
    format!("view {}..{}", lo + 1, hi + 1)
}

fn describe_version((index, version): (usize, &Version)) -> String {
    match *version {
        Version::Placing { view, copies, shares } => {
            let view = describe_view(view);
            let copies = letters(copies);
            let shares = letters(shares);
            format!("version {index} has copies [{copies}] and shares [{shares}] under {view}")
        }
        Version::Stored => format!("version {index} has enough votes"),
        Version::Live => format!("version {index} is live"),
        Version::Dead => format!("version {index} is dead"),
    }
}

fn describe_node(node: &Node) -> Vec<String> {
    let mut facts = vec![
        describe_view(node.view),
        format!("references {:?}", node.references.versions()),
        format!("files {:?}", node.stored),
    ];
    let subsets = [
        ("corrupt", node.corrupt),
        ("miscomputed", node.miscomputed),
        ("not durable", node.volatile),
        ("about to delete", node.trimming),
    ];
    let subsets = subsets.into_iter().filter(|(_, pieces)| !pieces.is_empty());
    facts.extend(subsets.map(|(label, pieces)| format!("{label} {pieces:?}")));
    facts.extend((node.synced() > 0).then(|| format!("synced for layout {}", node.synced() + 1)));
    facts.extend(node.is_full.then(|| "full".to_owned()));
    facts
}

fn describe_step(node: Party, step: Step) -> Event {
    let note_under = |setting, text: &str| match setting {
        Setting::Current => node.note(text),
        Setting::Stale => node.note(format!("{text}, under the stale bucket setting")),
    };
    match step {
        Step::Refer(version) => CLIENTS.sends(node, format!("store reference {version}")),
        Step::Store(version) => CLIENTS.sends(node, format!("store reference {version} and a copy")),
        Step::ServeCopy => CLIENTS.sends(node, "fetch the copy"),
        Step::ServeShare => CLIENTS.sends(node, "fetch the share"),
        Step::Cut(version, setting) => note_under(setting, &format!("confirms its share for reference {version}")),
        Step::Trim(layout) => node.note(format!("accepts a trim for layout {}", layout + 1)),
        Step::Unlink => node.note("finishes the trim"),
        Step::DeleteRedundant => node.note("deletes the fragments beside its copy"),
        Step::Learn(_) => node.note("adopts a newer view"),
        Step::Pull(from) if Party::node(from) == node => node.note("pulls its own references"),
        Step::Pull(from) => node.sends(Party::node(from), "pull the references"),
        Step::Skip => node.note("skips a reference whose digest matches"),
        Step::Adopt(setting) => note_under(setting, "adopts a pulled reference"),
        Step::Abandon(true) => node.note("considers the block lost, after all owners have replied"),
        Step::Abandon(false) => node.note("considers the block lost, although not all owners have replied"),
        Step::Announce => node.note("announces its sync"),
        Step::Leave => node.note("drops the partition"),
        Step::Drop(version) => node.note(format!("drops reference {version}")),
        Step::Collect => node.note("deletes the unreferenced block"),
        Step::Repair(version) => node.note(format!("repairs reference {version}")),
        Step::Rebuild(setting) => note_under(setting, "rebuilds the block"),
        Step::Scrub => node.note("deletes its corrupt files"),
        Step::Free => node.note("gets free space"),
        Step::Crash => node.note("crashes and restarts"),
        Step::Corrupt => node.note("its files become corrupt"),
    }
}

impl Narrated for ShareWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let versions = state.versions[..self.script.was_coded.len()].iter().enumerate();
        let read =
            (state.read).map(|read| format!("the read has {:?} after {} rounds", read.found, read.finished_rounds));
        let clients = Lifeline::new(CLIENTS, "clients").with_facts(versions.map(describe_version).chain(read));
        let node = |index| {
            if self.script.layouts.get(state.active.hi).lost.has(index) {
                Lifeline::node(index, "node").with_facts(["lost"])
            } else {
                Lifeline::node(index, "node").with_facts(describe_node(&state.nodes[index]))
            }
        };
        [clients].into_iter().chain(self.script.layouts.nodes().iter().map(node)).collect()
    }

    fn messages(&self, last: &State, action: Action) -> Vec<Event> {
        vec![match action {
            Action::Retry(version, _) => CLIENTS.note(format!("retry the write of version {version}")),
            Action::Commit(version) => CLIENTS.note(format!("write the row of version {version}")),
            Action::Delete(version) => CLIENTS.note(format!("delete or abandon version {version}")),
            Action::Read(quorum) => CLIENTS.note(format!("start a read that reaches {}", letters(quorum))),
            Action::Elect => Event::Note(NoteScope::All, format!("layout {} is committed", last.active.hi + 2)),
            Action::Retire(lo) => Event::Note(NoteScope::All, format!("the layouts before {} are retired", lo + 1)),
            Action::Node(index, step) => describe_step(Party::node(index), step),
        }]
    }
}
