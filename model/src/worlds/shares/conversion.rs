//! Cutting and trimming the block.
//!
//! The confirmations accumulate for each reference. They therefore represent any number of conversions, the crashes of
//! their drivers, and requests that are late or repeated. No step checks that a reference is alive.

use trellis_spec::flaw::{Flaw, Rules};
use trellis_spec::share::{self, LocalBlock, Share};

use super::script::Script;
use super::state::{Cuts, Node, Set, Setting, Span, State, VERSIONS_MAX, require};
use crate::worlds::rules::MutantRules;

fn local_block(node: &Node, share: Share) -> LocalBlock<'static, usize> {
    LocalBlock { view: node.view.view(), share, references: node.references.versions(), stored: node.stored }
}

pub(super) fn cut(script: &Script, state: &mut State, index: usize, version: usize, setting: Setting) -> Option<()> {
    let node = &mut state.nodes[index];
    let layout = script.layouts.get(node.view.hi);
    let local = local_block(node, layout.shares[index]?);
    let verified = node.verified();
    require(layout.is_convertible[usize::from(script.are_coded(&[version], setting))])?;
    require(share::may_cut::<MutantRules, _>(&local, local.view, &[version], verified))?;
    let piece = local.share.into();
    if !verified.contains(local.share) {
        node.write(piece);
        if !verified.has_copy() {
            node.corrupt = node.corrupt | piece;
        }
        if MutantRules::has_flaw(Flaw::CutUnsynced) {
            node.volatile = node.volatile | piece;
        }
    }
    let cuts = &mut state.cuts[usize::from(node.view.hi)][version];
    cuts.confirmed.set(index, true);
    cuts.dissenting.set(index, !(node.miscomputed & piece).is_empty());
    forget_unusable_cuts(script, state);
    Some(())
}

pub(super) fn trim(script: &Script, state: &mut State, index: usize, cut_under: u8) -> Option<()> {
    let node = &mut state.nodes[index];
    let layout = script.layouts.get(cut_under);
    let local = local_block(node, layout.shares[index]?);
    let cuts = state.cuts[usize::from(cut_under)];
    let listed: Set = (0..VERSIONS_MAX).filter(|version| layout.may_trim(cuts[*version])).collect();
    require(listed != Set::NONE && cut_under <= node.view.hi)?;
    // Confirmations do not record the oldest layout of their view, so the node's own is assumed if that is possible.
    let view = if node.view.hi == cut_under { node.view } else { Span::stable(cut_under) };
    node.trimming = share::trimmed::<MutantRules, _>(&local, view.view(), listed.versions())?;
    Some(())
}

/// Merges states that differ only in confirmations that can never suffice, because other owners have a newer layout.
pub(super) fn forget_unusable_cuts(script: &Script, state: &mut State) {
    for index in 0..state.active.hi {
        let layout = script.layouts.get(index);
        let remaining: Set = layout.owners.iter().filter(|node| state.nodes[*node].view.hi <= index).collect();
        for cuts in &mut state.cuts[usize::from(index)] {
            let confirmed = cuts.confirmed.union(remaining);
            let dissenting = Set::NONE;
            if !layout.may_trim(Cuts { confirmed, dissenting }) {
                *cuts = Cuts::default();
            }
        }
    }
}
