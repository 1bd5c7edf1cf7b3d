use super::*;

const MINUTE: Duration = Duration::from_secs(60);
const DELAY: Duration = Duration::from_secs(300);
const DAY_MINUTES: u64 = 1440;
const NOTHING: [&str; 0] = [];

#[derive(Default)]
struct Node {
    schedule: Schedule,
    uptime: Duration,
    clock_ahead_ms: u64,
    is_dead: bool,
    is_isolated: bool,
    has_no_internet: bool,
    /// The problems that only this node sees.
    local: Vec<&'static str>,
}

/// The nodes 0, 1 and 2, with one round per minute.
#[derive(Default)]
struct Cluster {
    nodes: [Node; 3],
    wall_ms: u64,
    sends_heartbeats: bool,
}

impl Cluster {
    fn steady() -> Self {
        let mut cluster = Cluster::default();
        assert_eq!(cluster.run(10, &[]), NOTHING);
        cluster
    }

    /// Runs while all nodes see these problems. Returns the delivered messages, as in `0: +started =ongoing -ended`.
    fn run(&mut self, minutes: u64, problems: &[&'static str]) -> Vec<String> {
        let mut messages = Vec::new();
        for _ in 0..minutes {
            self.wall_ms += 60_000;
            messages.extend((0..3).filter_map(|me| self.step(me, problems)));
        }
        messages
    }

    fn step(&mut self, me: usize, problems: &[&'static str]) -> Option<String> {
        self.nodes[me].uptime += MINUTE;
        let own = Some(&self.nodes[me]).filter(|node| !node.is_dead)?;
        let mut round = Round {
            me: me.to_string(),
            uptime: own.uptime,
            wall_ms: self.wall_ms + own.clock_ahead_ms,
            has_quorum: !own.is_isolated,
            ..Round::default()
        };
        let mut peers = Vec::new();
        for (index, node) in self.nodes.iter().enumerate() {
            if index != me && (node.is_dead || node.is_isolated || own.is_isolated) {
                round.offline.insert(index.to_string());
                continue;
            }
            peers.extend((index != me).then(|| (index.to_string(), node.schedule.shared.clone())));
            for id in problems.iter().chain(&node.local) {
                let notice = Notice {
                    id: (*id).to_owned(),
                    node: id.strip_prefix("disk-").map(str::to_owned),
                    ..Notice::default()
                };
                round.add(&index.to_string(), &notice);
            }
        }
        let peers: Vec<_> = peers.iter().map(|(name, shared)| (name.as_str(), shared)).collect();
        let node = &mut self.nodes[me];
        node.schedule.begin(&round, DELAY, &peers);
        let update = match self.sends_heartbeats {
            true => node.schedule.heartbeat(&round)?,
            false => node.schedule.message(&round, DELAY)?,
        };
        let mut text = format!("{me}:");
        for (sign, sightings) in [('+', &update.started), ('=', &update.ongoing), ('-', &update.ended)] {
            text.extend(sightings.iter().map(|seen| format!(" {sign}{}", seen.notice.id)));
        }
        let result = if node.has_no_internet {
            Err("no route".to_owned())
        } else {
            Ok(())
        };
        node.schedule.finish(&round, update, result);
        (!node.has_no_internet).then_some(text)
    }

    fn restart(&mut self, index: usize) {
        let before = std::mem::take(&mut self.nodes[index]);
        self.nodes[index].schedule.shared.ledger = before.schedule.shared.ledger;
    }
}

#[test]
fn lasting_problem_is_reported_once_then_daily_and_at_its_end() {
    let mut cluster = Cluster::steady();
    assert_eq!(cluster.run(5, &["a"]), NOTHING);
    assert_eq!(cluster.run(1, &["a"]), ["0: +a"]);
    assert_eq!(cluster.run(DAY_MINUTES - 1, &["a"]), NOTHING);
    assert_eq!(cluster.run(DAY_MINUTES + 1, &["a"]), ["0: =a", "0: =a"]);
    assert_eq!(cluster.run(10, &["a", "b"]), ["0: +b =a"]);
    assert_eq!(cluster.run(10, &["b"]), ["0: =b -a"]);
    assert_eq!(cluster.run(2 * DAY_MINUTES, &[]), ["0: -b"]);
    assert_eq!(cluster.run(10, &["a"]), ["0: +a"]);
}

#[test]
fn intermittent_problem_is_reported_once_and_only_if_it_is_mostly_present() {
    for (absent_minutes, expected) in [(4, &NOTHING[..]), (1, &["0: +a"][..])] {
        let mut cluster = Cluster::steady();
        let cycle = |_| [cluster.run(3, &["a"]), cluster.run(absent_minutes, &[])].concat();
        assert_eq!((0..20).flat_map(cycle).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn successor_reports_the_end_and_the_returning_sender_repeats_nothing() {
    let mut cluster = Cluster::steady();
    assert_eq!(cluster.run(10, &["a"]), ["0: +a"]);
    cluster.nodes[0].is_dead = true;
    assert_eq!(cluster.run(10, &["a"]), NOTHING);
    assert_eq!(cluster.run(10, &[]), ["1: -a"]);
    cluster.restart(0);
    assert_eq!(cluster.run(20, &[]), NOTHING);
}

#[test]
fn end_is_reported_after_all_nodes_restart_and_the_sender_could_not_persist() {
    let mut cluster = Cluster::steady();
    assert_eq!(cluster.run(10, &["a"]), ["0: +a"]);
    (0..3).for_each(|index| cluster.restart(index));
    cluster.nodes[0] = Node::default();
    assert_eq!(cluster.run(10, &[]), ["0: -a"]);
}

#[test]
fn node_that_keeps_restarting_is_not_the_sender() {
    let mut cluster = Cluster::steady();
    let cycle = |_| {
        cluster.restart(0);
        cluster.run(3, &["a"])
    };
    assert_eq!((0..5).flat_map(cycle).collect::<Vec<_>>(), ["1: +a"]);
}

#[test]
fn problem_that_ends_before_any_node_can_deliver_is_still_reported() {
    let mut cluster = Cluster::steady();
    cluster.nodes.iter_mut().for_each(|node| node.has_no_internet = true);
    assert_eq!([cluster.run(10, &["a"]), cluster.run(100, &[])].concat(), NOTHING);
    assert!(cluster.nodes[1].schedule.shared.ledger.last.failures > 50);
    cluster.nodes[2].has_no_internet = false;
    assert_eq!(cluster.run(10, &[]), ["2: -a"]);
    assert_eq!(cluster.nodes[1].schedule.shared.ledger.last.failures, 0);
    cluster.nodes[0].local = vec!["local"];
    assert_eq!(cluster.run(6, &[]), ["2: +local"]);
}

#[test]
fn problem_does_not_end_while_its_node_or_its_only_witness_is_offline() {
    let mut cluster = Cluster::steady();
    cluster.nodes[2].local = vec!["local"];
    assert_eq!(cluster.run(10, &["disk-2"]), ["0: +disk-2 +local"]);
    cluster.nodes[2].is_dead = true;
    assert_eq!(cluster.run(60, &[]), NOTHING);
    cluster.restart(2);
    assert_eq!(cluster.run(10, &[]), ["0: -disk-2 -local"]);
}

#[test]
fn both_sides_of_a_partition_send_and_all_their_problems_end() {
    let mut cluster = Cluster::steady();
    cluster.nodes[0].local = vec!["backup"];
    cluster.nodes[2].local = vec!["backup"];
    assert_eq!(cluster.run(10, &[]), ["0: +backup"]);
    cluster.nodes[0].local.push("a");
    (cluster.nodes[2].is_isolated, cluster.nodes[2].local) = (true, vec!["b"]);
    assert_eq!(cluster.run(10, &[]), ["0: +a =backup", "2: +b"]);
    cluster.nodes[2].is_isolated = false;
    assert_eq!(cluster.run(1, &[]), NOTHING);
    cluster.nodes.iter_mut().for_each(|node| node.local.clear());
    assert_eq!(cluster.run(10, &[]), ["2: -a -b -backup"]);
}

#[test]
fn wrong_clock_causes_one_early_reminder_and_suppresses_none() {
    let mut cluster = Cluster::steady();
    cluster.nodes[0].clock_ahead_ms = 1 << 40;
    assert_eq!(cluster.run(10, &["a"]), ["0: +a"]);
    let jump = |count: u64| {
        cluster.nodes[0].clock_ahead_ms = (count % 2) << 40;
        cluster.run(1, &["a"])
    };
    assert_eq!((0..9).flat_map(jump).collect::<Vec<_>>(), ["0: =a"]);
    assert_eq!(cluster.run(DAY_MINUTES, &["a"]), ["0: =a"]);
}

#[test]
fn one_node_sends_heartbeats_without_changing_the_ledger() {
    let mut cluster = Cluster::steady();
    cluster.sends_heartbeats = true;
    assert_eq!(cluster.run(2, &["a"]), ["0:", "0:"]);
    assert_eq!(cluster.nodes[0].schedule.shared.ledger, Ledger::default());
    cluster.nodes[0].has_no_internet = true;
    assert_eq!(cluster.run(2, &[]), ["1:", "1:"]);
    cluster.nodes[1].is_dead = true;
    assert_eq!(cluster.run(2, &[]), ["2:", "2:"]);
}
