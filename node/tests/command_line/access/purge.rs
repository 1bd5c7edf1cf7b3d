//! `trellis bucket delete --purge`, and the limits of what it destroys.

use serde_json::{Value, json};

use super::Node;
use super::client::{Caller, Response};

impl Node {
    fn purge_page(&self, caller: &Caller, name: &str, id: &Value, cursor: &Value) -> Response {
        let body = json!({ "id": id, "cursor": cursor }).to_string();
        self.admin.send(caller, &format!("POST /v1/buckets/{name}/purge"), &body)
    }
}

#[test]
fn purge_removes_all_versions_but_not_through_an_alias_or_a_lock() {
    let node = Node::start();
    let operator = node.token("all");
    node.run("bucket alias photos www.example.org");
    node.as_owner("PUT /photos/deleted", &[], "a null version below a marker");
    node.as_owner("PUT /photos/plain", &[], "a null version");
    node.run("bucket versioning photos enable");
    node.as_owner("DELETE /photos/deleted", &[], "");
    // One key has more versions than a page.
    for number in 0..260 {
        node.as_owner("PUT /photos/edited", &[], &number.to_string());
    }
    node.run("bucket versioning photos suspend");
    node.as_owner("PUT /photos/edited", &[], "final");
    node.as_owner("POST /photos/unfinished?uploads", &[], "");
    let id = &node.json("bucket show photos")["id"];

    for options in ["", "--purge --yes"] {
        let error = node.error(format!("bucket delete www.example.org {options}").trim_end());
        assert!(error.contains("is an alias of bucket photos") && !error.contains("--purge"), "{error}");
    }
    assert_eq!(node.purge_page(&operator, "www.example.org", id, &Value::Null).status, 409);
    assert_eq!(node.purge_page(&operator, "photos", id, &json!("edited")).status, 400);
    let prompt = node.error("bucket delete photos --purge");
    let expected =
        "bucket photos of owner, with all its objects (2, and 261 noncurrent versions, 1 delete marker; 718 B)";
    assert!(prompt.contains(expected) && prompt.contains("--yes"), "{prompt}");
    assert_eq!(node.json("bucket show photos")["quota"]["objects"], Value::Null);

    // An interrupted purge has made no older version current.
    let page: Value = serde_json::from_str(&node.purge_page(&operator, "photos", id, &Value::Null).body).unwrap();
    assert_eq!(node.as_owner("GET /photos/edited", &[], ""), "final");
    assert_eq!(node.s3.send(&node.owner, "GET /photos/deleted", "").status, 404);
    assert_eq!(node.s3.send(&node.owner, "PUT /photos/new", "").status, 403);
    let rest = node.json("bucket delete photos --purge --yes");
    assert_eq!(page["objects"].as_u64().unwrap() + rest["objects"].as_u64().unwrap(), 264);
    assert_eq!(node.json("bucket list"), json!([]));

    node.run("bucket create photos --owner owner --versioning");
    node.run("bucket alias photos www.example.org");
    assert!(!node.as_owner("GET /photos?uploads", &[], "").contains("unfinished"));
    assert!(!node.as_owner("GET /photos?versions", &[], "").contains("<Key>"));
    object_lock_stops_a_purge(&node, &operator);
}

fn object_lock_stops_a_purge(node: &Node, operator: &Caller) {
    node.as_owner("PUT /photos/kept", &[], "kept");
    let id = &node.json("bucket show photos")["id"];
    let page: Value = serde_json::from_str(&node.purge_page(operator, "photos", id, &Value::Null).body).unwrap();
    assert!(page["cursor"].is_string(), "{page}");
    node.run("bucket lock photos enable --yes");
    for cursor in [&page["cursor"], &Value::Null] {
        let response = node.purge_page(operator, "photos", id, cursor);
        assert!(response.status == 409 && response.body.contains("Object Lock"), "{}", response.body);
    }
    assert!(node.error("bucket delete photos --purge --yes").contains("Object Lock"));
    assert!(!node.error("bucket delete photos").contains("--purge"));
    assert_eq!(node.as_owner("GET /photos/kept", &[], ""), "kept");
}
