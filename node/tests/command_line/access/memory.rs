//! The memory of a node whose clients do not read their responses.

use std::io::Read;

use serde_json::json;

use super::Node;
use super::client::{Endpoint, base64};
use super::k2v::endpoints;

const MIB: usize = 1 << 20;

/// The node's peak resident memory.
fn peak_bytes(node: &Node) -> usize {
    let status =
        std::fs::read_to_string(format!("/proc/{}/status", node.process.id().unwrap().as_raw_nonzero())).unwrap();
    let (_, rest) = status.split_once("VmHWM:").unwrap();
    rest.split_whitespace().next().unwrap().parse::<usize>().unwrap() << 10
}

#[test]
fn stalled_clients_neither_exhaust_memory_nor_starve_others() {
    let node = Node::start();
    let k2v = Endpoint::k2v(&endpoints(node.home.path())[0]);
    let object = "o".repeat(8 * MIB);
    let value = base64(&vec![7; MIB]);
    node.as_owner("PUT /photos/large", &[], &object);
    let items: Vec<_> = (0..8).map(|key| json!({"pk": "p", "sk": key.to_string(), "v": value})).collect();
    assert_eq!(k2v.send(&node.owner, "POST /photos", &json!(items).to_string()).status, 204);

    // Together, these responses have more than 3 GiB.
    let searches = json!(vec![json!({"partitionKey": "p"}); 64]).to_string();
    let mut stalled = Vec::new();
    for _ in 0..30 {
        stalled.push(k2v.start(&node.owner, "POST /photos/p?poll_range", &[], "{}"));
        stalled.push(k2v.start(&node.owner, "POST /photos?search", &[], &searches));
        stalled.extend((0..15).map(|_| node.s3.start(&node.owner, "GET /photos/large", &[], "")));
    }
    assert!(node.as_owner("GET /photos/large", &[], "") == object);
    assert!(k2v.send(&node.owner, "GET /photos/p?sort_key=0", "").body.contains(&value));
    node.as_owner("PUT /photos/other", &[], &object);
    for stream in &mut stalled {
        // Once this read returns, the node has either started its response or closed the connection to free memory.
        let _ = stream.read(&mut [0]);
    }
    assert!(peak_bytes(&node) < 512 * MIB, "{} MiB", peak_bytes(&node) / MIB);
}
