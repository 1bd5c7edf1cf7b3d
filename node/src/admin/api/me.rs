//! Who asks, as they are told it.

use serde::{Deserialize, Serialize};
use trellis_s3api::bucket::{Access, AccessKey, BucketInfo, Caller, access};
use trellis_s3api::error::StoreError;

use super::tokens::{Scope, TokenSummary};
use crate::admin::status::observer::Observer;
use crate::store::KeySummary;

/// Who asks, and what they may do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Me {
    /// The access key; nothing for who has none.
    pub id: Option<String>,
    /// Its name.
    pub name: String,
    /// Whether they may do everything that the admin API offers.
    pub operator: bool,
    /// What the token is good for, if they have one in place of a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<Scope>,
    /// Whether they may create buckets.
    pub creates_buckets: bool,
    /// When the key ends, if it does: milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends_ms: Option<u64>,
    /// Where S3 is: what the configuration says, or else where the node listens.
    #[serde(default)]
    pub s3: String,
    /// The buckets that the key may use.
    pub buckets: Vec<MyBucket>,
}

/// What a key may do in a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MyBucket {
    /// Its name.
    pub name: String,
    /// Milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// Whether it belongs to the key.
    pub owns: bool,
    /// Whether the key may list and read its objects.
    pub reads: bool,
    /// Whether it may write and delete objects.
    pub writes: bool,
}

impl Me {
    /// Who uses the socket in the data folder.
    pub(in crate::admin) fn of_the_socket() -> Me {
        Me {
            operator: true,
            ..Me::default()
        }
    }

    /// The holder of a token.
    pub(in crate::admin) fn of_token(observer: &Observer, token: TokenSummary) -> Me {
        Me {
            s3: observer.s3().to_owned(),
            name: token.name,
            operator: token.scope == Scope::All,
            creates_buckets: token.scope != Scope::Read,
            scope: Some(token.scope),
            ends_ms: Some(token.ends_ms),
            ..Me::default()
        }
    }

    /// The holder of an access key.
    pub(in crate::admin) async fn of_key(observer: &Observer, key: KeySummary) -> Result<Me, StoreError> {
        let id = AccessKey(key.id);
        let buckets = observer.store().buckets_of(&id).await?;
        let caller = Caller::Key(id.clone());
        Ok(Me {
            buckets: buckets.iter().map(|bucket| my_bucket(&caller, bucket)).collect(),
            id: Some(id.0),
            name: key.name,
            operator: key.operator,
            scope: None,
            creates_buckets: key.creates_buckets,
            ends_ms: key.ends_ms,
            s3: observer.s3().to_owned(),
        })
    }
}

fn my_bucket(caller: &Caller, bucket: &BucketInfo) -> MyBucket {
    let access = access(caller, bucket);
    MyBucket {
        name: bucket.name.to_string(),
        created_ms: bucket.created.ms(),
        owns: access == Access::Full,
        reads: matches!(access, Access::Read | Access::ReadWrite | Access::Full),
        writes: matches!(access, Access::Write | Access::ReadWrite | Access::Full),
    }
}
