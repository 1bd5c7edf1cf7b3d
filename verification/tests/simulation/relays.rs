//! Relayed links: transfers through one relay or two, which fail like any other node.

use crate::runs::{CHEAP, Runs};

const EVENTS: &[&str] = &[
    "relays: a link was relayed",
    "relays: a link moved to another relay",
    "uplinks: a node was repaired",
    "requests confirmed the stated tolerance",
];

#[test]
fn relayed_links_fail_no_transfer_and_have_the_stated_tolerance() {
    let options = format!(
        "--profile relays --safety-max-s 10 --clients-max 2 --spare clocks --spare disks --spare layouts {CHEAP} \
         uplink=2500000 replicas=3 think-time-ms=1000 uplink-repair=true fault-gap-ms=1000 downtime-ms=500"
    );
    let runs = Runs::forced([&format!("{options} relays=1 --nodes 3"), &format!("{options} relays=2 --nodes 4")]);
    runs.assert_pass_with(EVENTS);
}

mod extended {
    use super::*;

    #[test]
    #[ignore = "extended"]
    fn unforced_relayed_links_fail_no_transfer() {
        let events = [EVENTS, &["uplinks: a rebalance finished", "progress: writes succeeded"]].concat();
        Runs::search(&["--profile relays"], 60).assert_pass_with(&events);
    }
}
