//! Tests of `health::traffic`.

use trellis_cluster::Condition;
use trellis_cluster::health::condition::encode_status;
use trellis_cluster::health::traffic::TrafficReply;

#[test]
fn reply_of_an_older_release_is_unsupported() {
    let reply = encode_status(&Condition::default());
    assert_eq!(TrafficReply::decode(&reply), TrafficReply::Unsupported);
}
