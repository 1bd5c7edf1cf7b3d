//! Draws the erasure code or the witness of a layout.

use serde::Deserialize;
use trellis_spec::layout::{Layout, LayoutRequirements, Member, Partition};
use trellis_spec::quorum::NodeId;
use trellis_spec::share::Code;

use crate::simulation::config::forced::Choice;
use crate::simulation::{Feature, World};

/// The number of replicas with a witness, and with the narrowest code.
const WIDTH_MIN: u8 = 3;

/// How a layout stores blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Scheme {
    Copies,
    Witness,
    #[serde(untagged)]
    Coded(Code),
}

impl Scheme {
    pub(crate) fn of(layout: &Layout) -> Self {
        let without_code = layout.witness().map_or(Scheme::Copies, |_| Scheme::Witness);
        layout.code().map_or(without_code, Scheme::Coded)
    }

    /// One scheme for each selected feature, in random order.
    pub(super) fn draw_each(world: &World) -> Vec<Self> {
        let sim = &world.sim;
        let params = &world.params;
        let code = draw_code(world);
        let mut schemes = Vec::from_iter(params.has(Feature::Coding).then_some(Scheme::Coded(code)));
        if params.has(Feature::Witness) {
            schemes.insert(sim.below(schemes.len() + 1), Scheme::Witness);
        }
        schemes
    }

    /// The scheme of the layout after `newest`. A run without shares draws no random number.
    pub(crate) fn draw_next(world: &World, newest: &Layout) -> Self {
        if !world.params.has_shares() {
            return Scheme::Copies;
        }
        let drawn = match world.sim.below(100) {
            0..15 => Scheme::Copies,
            15..40 if newest.has_shares() => Scheme::of(newest),
            _ => Scheme::draw_each(world)[0],
        };
        let fits = |scheme: &Scheme| scheme.width().is_none_or(|width| usize::from(width) <= world.params.nodes);
        world.sim.forced(Choice::LayoutScheme).filter(fits).unwrap_or(drawn)
    }

    /// The replication factor that the scheme requires, if any.
    pub(crate) fn width(self) -> Option<u8> {
        match self {
            Scheme::Copies => None,
            Scheme::Witness => Some(WIDTH_MIN),
            Scheme::Coded(code) => Some(code.width()),
        }
    }

    /// The requirements of `layout` with this scheme. If it has a witness, that is the node `witness`.
    pub(super) fn requirements(self, layout: &Layout, witness: NodeId) -> LayoutRequirements {
        let mut requirements = layout.requirements();
        requirements.replication_factor = self.width().unwrap_or(layout.replication_factor);
        requirements.set_code(match self {
            Scheme::Coded(code) => Some(code),
            Scheme::Copies | Scheme::Witness => None,
        });
        for member in &mut requirements.members {
            member.set_witness(self == Scheme::Witness && member.id == witness);
        }
        requirements
    }

    /// Gives this scheme to a random successor of `newest`, which has the right number of replicas.
    pub(crate) fn apply(self, world: &World, newest: &Layout, mut next: Layout) -> Layout {
        if self == Scheme::Copies {
            return next;
        }
        let ids = Vec::from_iter(next.members.iter().map(|member| member.id));
        let id = |position: u16| ids[usize::from(position)];
        let mut owners = next.assignment.iter().flatten().copied();
        let witness = (owners.find(|position| newest.witness() == Some(id(*position))))
            .filter(|_| world.sim.percent(70))
            .unwrap_or_else(|| *world.sim.pick(&next.assignment[0]));
        next.members = self.requirements(&next, id(witness)).members;
        for (partition, entry) in (0..).map(Partition).zip(&mut next.assignment) {
            if self != Scheme::Witness {
                // Owners that stay keep their slots.
                for (slot, (owner, _)) in newest.shares(partition).enumerate().take(entry.len()) {
                    if let Some(drawn) = entry.iter().position(|position| id(*position) == owner) {
                        entry.swap(slot, drawn);
                    }
                }
            } else if !entry.contains(&witness) {
                entry[world.sim.below(WIDTH_MIN.into())] = witness;
                entry.sort_unstable();
            }
        }
        next
    }
}

/// A code that fits the cluster.
pub(crate) fn draw_code(world: &World) -> Code {
    let sim = &world.sim;
    let params = &world.params;
    let width_max = match params.lasting {
        Some(_) => params.first_members(),
        None if params.has_disasters => params.first_members(),
        None if params.heals => WIDTH_MIN.into(),
        None => (params.nodes - usize::from(params.has(Feature::Shards))).max(WIDTH_MIN.into()),
    };
    let fits = |code: &Code| usize::from(code.width()) <= width_max;
    let drawn = *sim.pick(&Vec::from_iter(Code::ALL.into_iter().filter(fits)));
    sim.forced(Choice::Code).filter(fits).unwrap_or(drawn)
}

/// Gives the members of the next layout the code or the witness of `newest`. If the witness has been replaced, the new
/// machine takes its role.
pub(crate) fn inherit(newest: &Layout, members: Vec<Member>) -> Vec<Member> {
    let witness = (members.iter().find(|member| newest.witness() == Some(member.id)))
        .or_else(|| members.iter().find(|member| newest.member(member.id).is_none()))
        .unwrap_or(&members[0])
        .id;
    let next = Layout { members, ..newest.clone() };
    Scheme::of(newest).requirements(&next, witness).members
}
