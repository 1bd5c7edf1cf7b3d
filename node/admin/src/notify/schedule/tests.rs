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
    /// The problems in the node's bulletin, if they date from an earlier round.
    stale: Option<Vec<Notice>>,
    /// Whether the node runs a release that does not test its route, and so records problems that it cannot deliver.
    skips_route_test: bool,
    route_wait: Duration,
}

/// The nodes 0, 1 and 2, with one round per minute.
#[derive(Default)]
struct Cluster {
    nodes: [Node; 3],
    wall_ms: u64,
    sends_heartbeats: bool,
    /// Whether the nodes report their offline peers as `down-N`, and an isolated node reports `no-quorum`.
    reports_outages: bool,
    /// Whether the problem `migrating` makes progress, if that is known.
    migration: Option<bool>,
    /// The summaries of all delivered problems that started or are ongoing.
    summaries: Vec<String>,
}

fn notice(id: &str) -> Notice {
    let (code, node) = match id.split_once('-') {
        Some(("down", node)) => (ProblemCode::NodeUnreachable, Some(node)),
        Some(("disk", node)) => (ProblemCode::DiskFailed, Some(node)),
        Some(("behind", node)) => (ProblemCode::UnderReplicated, Some(node)),
        Some(_) | None => (ProblemCode::Other, None),
    };
    Notice {
        id: id.to_owned(),
        code: code.name().to_owned(),
        node: node.map(str::to_owned),
        summary: id.to_owned(),
        ..Notice::default()
    }
}

impl Cluster {
    fn steady() -> Self {
        let mut cluster = Cluster::default();
        assert_eq!(cluster.run(10, &[]), NOTHING);
        cluster
    }

    fn reporting_outages() -> Self {
        Cluster { reports_outages: true, ..Cluster::steady() }
    }

    fn are_connected(&self, from: usize, to: usize) -> bool {
        from == to || !(self.nodes[to].is_dead || self.nodes[to].is_isolated || self.nodes[from].is_isolated)
    }

    /// The problems that a node sees now, in addition to those that all nodes see.
    fn view(&self, index: usize, problems: &[&'static str]) -> Vec<Notice> {
        let node = &self.nodes[index];
        let mut notices: Vec<Notice> = problems.iter().chain(&node.local).map(|id| notice(id)).collect();
        if self.reports_outages {
            let offline = (0..3).filter(|peer| !self.are_connected(index, *peer));
            notices.extend(offline.map(|peer| notice(&format!("down-{peer}"))));
            notices.extend(node.is_isolated.then(|| notice("no-quorum")));
        }
        notices
    }

    /// Takes a node's site offline. In the last of these minutes, the node reaches the destination but not yet its peers.
    /// In the minute after them, it has reconnected, but its bulletin is outdated.
    fn outage(&mut self, index: usize, minutes: u64) -> Vec<String> {
        self.nodes[index].is_isolated = true;
        self.nodes[index].has_no_internet = true;
        let mut messages = self.run(minutes - 1, &[]);
        self.nodes[index].has_no_internet = self.nodes[index].skips_route_test;
        messages.extend(self.run(1, &[]));
        self.nodes[index].stale = Some(self.view(index, &[]));
        self.nodes[index].is_isolated = false;
        self.nodes[index].has_no_internet = false;
        messages.extend(self.run(1, &[]));
        self.nodes[index].stale = None;
        messages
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
            route_wait: own.route_wait,
            migrations: BTreeMap::from_iter(self.migration.map(|progress| ("migrating".to_owned(), progress))),
            ..Round::default()
        };
        let mut peers = Vec::new();
        for (index, node) in self.nodes.iter().enumerate() {
            if !self.are_connected(me, index) {
                round.offline.insert(index.to_string());
                round.is_cut_off = own.has_no_internet && !own.skips_route_test && !self.sends_heartbeats;
                continue;
            }
            peers.extend((index != me).then(|| (index.to_string(), node.schedule.shared.clone())));
            let stale = node.stale.clone().filter(|_| index != me);
            round.add(&index.to_string(), &stale.unwrap_or_else(|| self.view(index, problems)));
        }
        let peers: Vec<_> = peers.iter().map(|(name, shared)| (name.as_str(), shared)).collect();
        let node = &mut self.nodes[me];
        node.schedule.begin(&round, DELAY, &peers);
        let update = if self.sends_heartbeats {
            node.schedule.heartbeat(&round)?
        } else {
            node.schedule.message(&round, DELAY)?
        };
        let mut text = format!("{me}:");
        for (sign, sightings) in [('+', &update.started), ('=', &update.ongoing), ('-', &update.ended)] {
            text.extend(sightings.iter().map(|seen| format!(" {sign}{}", seen.notice.id)));
        }
        let result = if node.has_no_internet {
            Err("no route".to_owned())
        } else {
            let open = update.started.iter().chain(&update.ongoing);
            self.summaries.extend(open.map(|seen| seen.notice.summary.clone()));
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
fn intermittent_problem_is_reported_once_and_ends_after_its_last_occurrence() {
    for (present, absent) in [(3, 1), (3, 4), (1, 1), (1, 2), (2, 5), (4, 9)] {
        let mut cluster = Cluster::steady();
        let cycle = |_| [cluster.run(present, &["a"]), cluster.run(absent, &[])].concat();
        assert_eq!((0..50).flat_map(cycle).collect::<Vec<_>>(), ["0: +a"]);
        assert_eq!(cluster.summaries, ["a (intermittent)"]);
        assert_eq!(cluster.run(5 + 2 * absent, &[]), ["0: -a"]);
    }
}

#[test]
fn rare_short_problem_is_not_reported() {
    for (present, absent) in [(1, 4), (3, 12), (4, 60)] {
        let mut cluster = Cluster::steady();
        let cycle = |_| [cluster.run(present, &["a"]), cluster.run(absent, &[])].concat();
        assert_eq!((0..50).flat_map(cycle).collect::<Vec<_>>(), NOTHING);
    }
}

#[test]
fn intermittent_effect_of_reconnections_is_reported_only_if_it_is_mostly_present() {
    for (absent, expected) in [(4, &NOTHING[..]), (1, &["0: +behind-1"][..])] {
        let mut cluster = Cluster::steady();
        let cycle = |_| [cluster.run(3, &["behind-1"]), cluster.run(absent, &[])].concat();
        assert_eq!((0..20).flat_map(cycle).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn outages_that_end_during_the_route_test_do_not_add_up() {
    let mut cluster = Cluster::steady();
    let cycle = |_| {
        cluster.nodes[0].route_wait = MINUTE - Duration::from_secs(5);
        let messages = cluster.run(1, &["no-quorum"]);
        cluster.nodes[0].route_wait = Duration::ZERO;
        [messages, cluster.run(1, &[])].concat()
    };
    assert_eq!((0..100).flat_map(cycle).collect::<Vec<_>>(), NOTHING);
}

#[test]
fn problem_that_returns_after_its_end_stays_open() {
    let mut cluster = Cluster::steady();
    let cycle = |_| [cluster.run(30, &["a"]), cluster.run(40, &[])].concat();
    assert_eq!((0..15).flat_map(cycle).collect::<Vec<_>>(), ["0: +a", "0: -a", "0: +a"]);
    assert_eq!(cluster.summaries, ["a", "a (intermittent)"]);
    assert_eq!(cluster.run(21, &[]), ["0: -a"]);
}

#[test]
fn quick_restart_after_an_outage_is_not_reported() {
    let mut cluster = Cluster::steady();
    assert_eq!(cluster.run(10, &["a"]), ["0: +a"]);
    assert_eq!(cluster.run(5, &[]), ["0: -a"]);
    assert_eq!([cluster.run(3, &["a"]), cluster.run(100, &[])].concat(), NOTHING);
}

#[test]
fn intermittent_problem_that_becomes_continuous_is_reported_as_such() {
    let mut cluster = Cluster::steady();
    cluster.run(3, &["a"]);
    cluster.run(4, &[]);
    assert_eq!(cluster.run(DAY_MINUTES + 10, &["a"]), ["0: +a", "0: =a"]);
    assert_eq!(cluster.summaries, ["a (intermittent)", "a"]);
    assert_eq!(cluster.run(5, &[]), ["0: -a"]);
}

#[test]
fn site_that_returns_from_an_outage_reports_nothing_of_its_own_view() {
    for site in 0..3 {
        for minutes in [8, 9, 60, 2000] {
            let mut cluster = Cluster::reporting_outages();
            let mut messages = [cluster.outage(site, minutes), cluster.run(100, &[])].concat();
            let sender = usize::from(site == 0);
            messages.retain(|message| *message != format!("{sender}: =down-{site}"));
            assert_eq!(messages, ["+", "-"].map(|sign| format!("{sender}: {sign}down-{site}")));
            assert_eq!(cluster.nodes[site].schedule.shared.ledger.last.failures, 0);
        }
    }
}

#[test]
fn undelivered_view_of_an_earlier_release_is_not_reported_as_new() {
    let mut cluster = Cluster::reporting_outages();
    cluster.nodes[2].skips_route_test = true;
    let messages = [cluster.outage(2, 20), cluster.run(20, &[])].concat();
    assert_eq!(messages[0], "0: +down-2");
    assert_eq!(cluster.summaries, ["down-2"], "{messages:?}");
}

#[test]
fn flapping_site_is_one_problem_and_does_not_report_its_peers() {
    for site in 0..3 {
        let mut cluster = Cluster::reporting_outages();
        let cycle = |_| {
            let outage = cluster.outage(site, 3);
            [outage, cluster.run(2, &["behind-1"]), cluster.run(1, &[])].concat()
        };
        let messages: Vec<String> = (0..100).flat_map(cycle).collect();
        assert_eq!(cluster.summaries, [format!("down-{site} (intermittent)")], "{messages:?}");
        assert_eq!(messages.len(), 1, "{messages:?}");
        assert_eq!(cluster.run(20, &[]).len(), 1);
    }
}

#[test]
fn flapping_between_sites_that_both_reach_the_destination_causes_one_message_from_each() {
    let mut cluster = Cluster::reporting_outages();
    let cycle = |_| {
        cluster.nodes[2].is_isolated = true;
        let messages = cluster.run(3, &[]);
        cluster.nodes[2].is_isolated = false;
        [messages, cluster.run(4, &[])].concat()
    };
    let messages: Vec<String> = (0..100).flat_map(cycle).collect();
    assert_eq!(messages, ["0: +down-2", "2: +down-0 +down-1 +no-quorum"]);
}

#[test]
fn intermittent_problem_stays_open_when_its_sender_restarts() {
    let mut cluster = Cluster::steady();
    let cycle = |number| {
        if number == 5 {
            cluster.restart(0);
        }
        [cluster.run(4, &["a"]), cluster.run(9, &[])].concat()
    };
    assert_eq!((0..20).flat_map(cycle).collect::<Vec<_>>(), ["0: +a"]);
}

#[test]
fn dead_node_is_reported_although_the_route_to_the_destination_keeps_failing() {
    let mut cluster = Cluster::reporting_outages();
    cluster.nodes[2].is_dead = true;
    let cycle = |number: u64| {
        for node in &mut cluster.nodes {
            node.has_no_internet = number.is_multiple_of(2);
        }
        cluster.run(3, &[])
    };
    assert_eq!((0..20).flat_map(cycle).collect::<Vec<_>>(), ["0: +down-2"]);
}

#[test]
fn node_without_internet_access_leaves_an_outage_to_its_peer() {
    let mut cluster = Cluster::reporting_outages();
    cluster.nodes[0].has_no_internet = true;
    cluster.nodes[2].is_dead = true;
    assert_eq!(cluster.run(6, &[]), ["1: +down-2"]);
}

#[test]
fn migration_is_reported_only_after_the_delay_without_progress() {
    let mut cluster = Cluster::steady();
    let mut migrate = |minutes, makes_progress| {
        cluster.migration = Some(makes_progress);
        cluster.run(minutes, &["migrating"])
    };
    assert_eq!(migrate(2 * DAY_MINUTES, true), NOTHING);
    assert_eq!(migrate(6, false), ["0: +migrating"]);
    assert_eq!(migrate(100, true), ["0: -migrating"]);
    for _ in 0..20 {
        assert_eq!([migrate(4, false), migrate(1, true)].concat(), NOTHING);
    }
    assert_eq!(cluster.summaries, ["the migration makes no progress: migrating"]);
}

#[test]
fn schedule_of_an_earlier_release_is_readable() {
    let shared: Shared = serde_json::from_str(r#"{"ledger": {}, "is_steady": true}"#).unwrap();
    assert!(shared.is_steady && shared.intermittent.is_empty());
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
