//! Gives the first access key of a cluster the operator role.

use std::time::Duration;

use serde_json::json;
use trellis_env::{Env, audit};
use trellis_s3api::bucket::AccessKey;
use trellis_store::{ClusterStore, KeyError};

const RETRY_DELAY: Duration = Duration::from_millis(500);
const ATTEMPTS_MAX: u32 = 1200;

/// Makes a new key an operator, with retries. This is separate from creating the key, because it has to wait until
/// every node is known to support operator keys, and clients need the key earlier.
pub(super) async fn make_operator(env: &Env, store: &ClusterStore, key: &AccessKey) {
    for _ in 0..ATTEMPTS_MAX {
        match store.set_operator(key.as_str(), true).await {
            Ok(_) => {
                let details = json!({ "id": key.as_str() });
                return audit::automatic("first start", "make the first access key an operator", details);
            }
            Err(KeyError::NoSuchKey(_)) => return,
            Err(error) => tracing::debug!(%error, "cannot make the first access key an operator yet"),
        }
        env.clock.sleep(RETRY_DELAY).await;
    }
    let next_step = "run `trellis key allow KEY --operator` to give it access to the console";
    tracing::warn!(
        key = key.as_str(),
        "failed to make the first access key an operator; {next_step}"
    );
}
