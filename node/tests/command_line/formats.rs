//! Features that need a new data format need only a quorum.

use super::generated::Servers;
use super::support::trellis;

#[test]
fn first_content_addressed_bucket_is_created_while_a_node_is_offline() {
    let servers = Servers::generate(3, 8);
    let [mut first, _second, third] = [1, 2, 3].map(|number| servers.start(number));
    let config = servers.config(1);
    let succeeds = |arguments: &[&str]| trellis(arguments).output().unwrap().status.success();
    let create = |name| vec!["bucket", "create", name, "--owner", "first", "--config", &config];
    servers.run_on(1, &["wait", "--timeout", "60s"]);
    first.wait_until("the first key can own a bucket", || succeeds(&create("photos")));

    third.kill();
    let create_content_addressed = [create("blobs"), vec!["--content-addressed"]].concat();
    first.wait_until("the bucket is created", || succeeds(&create_content_addressed));
    assert!(servers.run_on(1, &["bucket", "list"]).contains("blobs"));
}
