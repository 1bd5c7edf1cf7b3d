//! Writes of K2V items on a node whose clock is wrong.

use trellis_s3api::error::StoreError;

use super::{INBOX, item_key, texts, write_of};
use crate::cluster::{Cluster, SETTLE_TIME, Simulation};

const YEAR_US: i64 = 365 * 24 * 3_600_000_000;

#[test]
fn node_with_a_disputed_clock_rejects_inserts_and_deletes_of_items() {
    for offset_us in [-3 * YEAR_US, 3 * YEAR_US] {
        Simulation::run(2, move |simulation| async move {
            let mut cluster = Cluster::three_nodes(&simulation).await;
            // The first write also changes the bucket's row, which has its own check of the clock.
            cluster.write_item(0, "item", None, Some("first")).await;
            let token = cluster.read_item(0, "item").await.unwrap().token;
            simulation.sleep(SETTLE_TIME).await;
            cluster.nodes[1].process.crash();
            cluster.nodes[2].process.crash();
            cluster.nodes[2].process.jump_clock(offset_us);
            cluster.restart(2, cluster.nodes[2].durable.rows.clone());

            for value in [Some("second"), None] {
                let write = write_of(item_key(INBOX, "item"), Some(&token), value);
                let skewed = StoreError::Unavailable("this node's clock is skewed".to_owned());
                assert_eq!(cluster.write_items(2, vec![write]).await, Err(skewed));
            }
            assert_eq!(texts(&cluster.read_item(2, "item").await.unwrap()), ["first"]);
        });
    }
}
