//! A node whose disk is too full to store a new layout.

use std::time::Duration;

use bytes::Bytes;
use trellis_spec::peer::CallReply;
use trellis_spec::register::Request;

use crate::cluster::{Cluster, Simulation};

#[test]
fn call_to_a_node_that_cannot_store_the_layout_fails() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        let body = Bytes::from_static(b"body");
        cluster.put(0, "object", &body).await.unwrap();
        let row = cluster.object_rows(0).remove(0);
        cluster.nodes[2].durable.rows.set_free(0);
        // The row store checks its free space after each commit.
        cluster.put(0, "other", &body).await.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        cluster.elect_owners(0, &[1, 3, 4]).await;

        let write = Request::Write(row.cell.accepted.clone().unwrap());
        tokio::select! {
            biased;
            reply = cluster.send_row_request(0, 2, &row, write) => assert_eq!(reply, CallReply::Failed),
            () = simulation.sleep(Duration::from_secs(60)) => panic!("the call never ends"),
        }
        assert_eq!(cluster.get(0, "object").await.unwrap(), body);
    });
}
