//! Revocations that permanently take the quorum from some partitions.

use crate::generated::Servers;
use crate::support::{Process, fails, status};

#[test]
fn permanent_loss_of_quorum_is_named_and_needs_its_own_flag() {
    let servers = Servers::generate(5, 15);
    let mut running: Vec<Process> = (1..=5).map(|number| servers.start(number)).collect();
    running[0].wait_until_healthy(&servers.endpoints[0]);
    running[0].wait_until("all are connected", || servers.connected(1) == 4);
    let config = servers.config(1);
    let preview = |ids: &[String]| {
        let mut arguments = vec!["node", "revoke", "--config", &config];
        arguments.extend(ids.iter().map(String::as_str));
        fails(1, &arguments)
    };
    assert!(!preview(&[servers.id(2)]).contains("quorum"));
    // The pair must share a partition other than that of the buckets and access keys.
    let pairs = [[2, 3], [2, 4], [2, 5], [3, 4], [3, 5], [4, 5]].into_iter();
    let mut pairs = pairs.map(|pair| pair.map(|number| servers.id(number)));
    let [first, second] = pairs.find(|ids| preview(ids).contains("PERMANENTLY")).unwrap();

    let error = fails(1, &["node", "revoke", &first, &second, "--yes", "--config", &config]);
    assert!(error.contains("--allow-quorum-loss") && !error.contains("nodes return"), "{error}");
    assert!(servers.run_on(1, &["cluster-secret", "status"]).contains("generation 0"));

    let report = servers.run_on(1, &["node", "revoke", &first, &second, "--yes", "--allow-quorum-loss"]);
    assert!(report.contains("layout force") && !report.contains("layout remove"), "{report}");
    assert!(status(&["--config", &config]).contains("PERMANENTLY"));
}
