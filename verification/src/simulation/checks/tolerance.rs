//! Checks that a cluster which has been healthy for a while has the tolerance that it states. The verdict and the
//! tolerance come from the evaluation behind `trellis status`. The check leaves nodes down.

use std::collections::BTreeSet;
use std::time::Duration;

use trellis_admin::layout::Tolerance;
use trellis_admin::{Verdict, evaluate_simulated};
use trellis_spec::layout::Layout;

use super::recovery;
use crate::allowances::Allowance;
use crate::simulation::World;
use crate::simulation::inspection::disks::{layout_state, nodes_of};
use crate::simulation::inspection::holders::holders;
use crate::simulation::inspection::partition_of;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The number of consecutive healthy verdicts, from the nodes in turn, after which the tolerance must hold.
const HEALTHY_POLLS: usize = 6;
/// A cluster can stay degraded, for example if a node was left out. It is then not checked.
const POLLS_MAX: usize = 30;
/// A write can have an unknown outcome while a crash is being detected.
const ATTEMPTS_MAX: usize = 5;
/// One in this many runs without a ledger is checked.
const SAMPLE_PERIOD: u64 = 4;

pub(crate) async fn verify(world: &World, seed: u64) {
    let is_selected = world.params.inspects_disks || world.params.relays > 0 || seed.is_multiple_of(SAMPLE_PERIOD);
    if is_selected
        && world.params.workloads.ordinary
        && let Some((stated, layout)) = await_healthy(world).await
    {
        check_disks(world, &stated, &layout);
        check_service(world, &stated, &layout).await;
    }
}

async fn evaluate(world: &World, index: usize) -> Option<(Verdict, Tolerance)> {
    let (node, coordinator) = world.cluster.coordinator(index)?;
    let links = world.cluster.network().relayed_links();
    let evaluation = node.run(async move { evaluate_simulated(&coordinator, &links).await });
    let (assessment, protection) = evaluation.await.ok()??;
    Some((assessment.state, protection.tolerance))
}

async fn await_healthy(world: &World) -> Option<(Tolerance, Layout)> {
    let mut healthy_polls = 0;
    for node in (0..world.cluster.len()).cycle().take(POLLS_MAX) {
        let Some((verdict, stated)) = evaluate(world, node).await else {
            continue;
        };
        healthy_polls = if verdict == Verdict::Healthy { healthy_polls + 1 } else { 0 };
        if healthy_polls == HEALTHY_POLLS {
            return Some((stated, layout_state(world, node)?.peer.knowledge.newest()?.clone()));
        }
        world.sim.sleep(POLL_INTERVAL).await;
    }
    world.counters.allow(Allowance::ToleranceUnchecked);
    None
}

fn zone<'l>(world: &World, layout: &'l Layout, node: usize) -> Option<&'l str> {
    Some(&layout.member(world.cluster.id(node))?.zone)
}

/// Every acknowledged row and block must be on more nodes, and in more zones, than may be destroyed.
fn check_disks(world: &World, stated: &Tolerance, layout: &Layout) {
    let tolerated = stated.without_data_loss;
    for (name, nodes) in holders(world, layout) {
        let zones: BTreeSet<_> = nodes.iter().map(|node| zone(world, layout, *node)).collect();
        if nodes.len() <= tolerated.nodes || zones.len() <= tolerated.zones {
            let failure = format!("a healthy cluster states {stated:?}, but only the nodes {nodes:?} store {name}");
            return world.journal.fail(failure);
        }
        world.counters.count("the disks confirmed the stated tolerance");
    }
}

/// Crashes as many relays and replicas of the main bucket as may fail, or their entire zones. Requests must still
/// succeed, and the verdict must change.
async fn check_service(world: &World, stated: &Tolerance, layout: &Layout) -> Option<()> {
    let tolerated = stated.without_stopping;
    let all = 0..world.cluster.len();
    let relays = 0..world.params.relays;
    let mut replicas = nodes_of(world, layout, partition_of(world, layout)?);
    replicas.retain(|node| !relays.contains(node));
    let needed = Vec::from_iter(relays.chain(replicas));
    let zones = Vec::from_iter(needed.iter().take(tolerated.zones).map(|node| zone(world, layout, *node)));
    let by_zone = Vec::from_iter(all.clone().filter(|node| zones.contains(&zone(world, layout, *node))));
    let by_node = Vec::from_iter(needed.into_iter().take(tolerated.nodes));
    let victims = std::cmp::max_by_key(by_node, by_zone, Vec::len);
    let survivors = all.filter(|node| !victims.contains(node));
    let survivor = survivors.max_by_key(|node| zone(world, layout, *node).is_some())?;
    world.journal.log_fault(format!("the nodes {victims:?} stop, which the cluster states that it survives"));
    victims.iter().for_each(|node| world.cluster.node(*node).crash());
    if !victims.is_empty() && matches!(evaluate(world, survivor).await, Some((Verdict::Healthy, _))) {
        world.journal.fail(format!("node {survivor} is healthy without the nodes {victims:?}"));
    }
    for _ in 0..ATTEMPTS_MAX {
        if recovery::write_once(world, survivor, world.journal.main_bucket()?).await {
            world.counters.count("requests confirmed the stated tolerance");
            return Some(());
        }
        world.counters.allow(Allowance::FailedRequest);
        world.sim.sleep(POLL_INTERVAL).await;
    }
    let failure = format!("a healthy cluster states {stated:?}, but requests fail without the nodes {victims:?}");
    world.journal.fail(failure);
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::workloads::Workloads;
    use crate::simulation::{FaultProfile, Setup, conclude, run_catching_panics};

    /// The violations of a cluster without faults, whose statement is changed by `distort`.
    fn violations(distort: fn(&mut Tolerance)) -> String {
        let setup = Setup::with_profile(FaultProfile::Storm, 1, 3);
        let run = run_catching_panics(setup, async move |setup, simulation, mut world| {
            (world.params.inspects_disks, world.params.workloads.ordinary) = (true, true);
            let workloads = Box::pin(Workloads::create(&world, &simulation)).await;
            assert!(recovery::write_once(&world, 0, world.journal.main_bucket().unwrap()).await);
            let (mut stated, layout) = await_healthy(&world).await.unwrap();
            distort(&mut stated);
            check_disks(&world, &stated, &layout);
            check_service(&world, &stated, &layout).await;
            conclude(setup, &simulation, &world, &workloads)
        });
        run.violations.join("\n")
    }

    #[test]
    fn overstated_tolerance_is_detected() {
        assert_eq!(violations(|_| {}), "");
        let report = violations(|stated| {
            stated.without_stopping.nodes += 1;
            stated.without_data_loss.nodes += 2;
        });
        assert!(report.contains("but requests fail") && report.contains("but only the nodes"), "{report}");
    }
}
