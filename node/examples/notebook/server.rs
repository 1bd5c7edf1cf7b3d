//! The notebook's data on the server. All values are encrypted here, and all names are random.
//!
//! | Store | Name                                        | Content                                        |
//! |-------|---------------------------------------------|------------------------------------------------|
//! | K2V   | partition `NOTEBOOK`, sort key `ID`         | one operation of the log                       |
//! | K2V   | partition `NOTEBOOK`, sort key `checkpoint` | the ID of the checkpoint; several after a race |
//! | S3    | `NOTEBOOK/ID`                               | a checkpoint or an attachment                  |
//!
//! K2V is the key-value API of Trellis; see `docs/use/k2v.md`.

use reqwest::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Result;
use crate::client::{Client, POLL_TIMEOUT_S};
use crate::crypto::{Id, Key};
use crate::device::Account;
use crate::notes::Notes;

const CHECKPOINT: &str = "checkpoint";
const DELETE_BATCH_ITEMS: usize = 100;

/// A K2V item, as it was read.
#[derive(Deserialize)]
pub(crate) struct Item {
    #[serde(rename = "sk")]
    sort_key: String,
    /// The causality token. A write with this token replaces these values and no others.
    #[serde(rename = "ct")]
    pub(crate) token: String,
    /// The concurrent values in base64. `None` is a tombstone.
    #[serde(rename = "v")]
    values: Vec<Option<String>>,
}

impl Item {
    /// Tombstones are ignored: they record a compaction, never a change to a note.
    fn is_log_entry(&self) -> bool {
        self.sort_key != CHECKPOINT && self.values.iter().any(Option::is_some)
    }
}

pub(crate) struct Server {
    s3: Client,
    k2v: Client,
    key: Key,
    notebook: Id,
}

impl Server {
    pub(crate) fn new(Account { bucket, key }: &Account) -> Result<Server> {
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '.';
        if bucket.len() < 3 || !bucket.chars().all(is_allowed) {
            return Err(format!("{bucket:?} is not a bucket name; use 3 or more of a-z, 0-9, `-` and `.`").into());
        }
        Ok(Server {
            s3: Client::from_env("s3", "AWS_ENDPOINT_URL", bucket)?,
            k2v: Client::from_env("k2v", "K2V_ENDPOINT_URL", bucket)?,
            notebook: key.notebook_id()?,
            key: key.clone(),
        })
    }

    pub(crate) async fn create_bucket_if_missing(&self) -> Result<()> {
        if self.s3.send(Method::GET, "?max-keys=1", Vec::new()).await?.is_none() {
            self.s3.send(Method::PUT, "", Vec::new()).await?;
        }
        Ok(())
    }

    /// Adds an operation to the log. Each operation has a separate item, so writers never conflict.
    pub(crate) async fn append(&self, id: Id, operation: &Notes) -> Result<()> {
        self.insert(&id.to_string(), None, operation).await
    }

    /// Reads the whole log. Unlike a poll, this works at any size, so an overgrown log can still be compacted.
    pub(crate) async fn log(&self) -> Result<Vec<Item>> {
        let items = self.search(json!({ "partitionKey": self.notebook.to_string() })).await?;
        Ok(items.into_iter().filter(Item::is_log_entry).collect())
    }

    /// Waits for changes to the partition (PollRange), and returns the new log entries and the next marker. A marker is
    /// an opaque token for the changes that this device has seen. Without one, the whole log is returned immediately.
    pub(crate) async fn poll(&self, marker: Option<String>) -> Result<(Vec<Item>, String)> {
        let target = format!("/{}?poll_range=", self.notebook);
        let query = json!({ "seenMarker": marker, "timeout": POLL_TIMEOUT_S });
        loop {
            if let Some(changes) = self.post(&target, &query).await? {
                let mut items = Vec::deserialize(&changes["items"])?;
                items.retain(Item::is_log_entry);
                return Ok((items, String::deserialize(&changes["seenMarker"])?));
            }
        }
    }

    /// Deletes exactly the values that were read. Deleting the range instead would lose operations appended since then.
    pub(crate) async fn delete_entries(&self, items: &[Item]) -> Result<()> {
        for batch in items.chunks(DELETE_BATCH_ITEMS) {
            let writes = batch.iter().map(|item| self.batch_element(&item.sort_key, Some(&item.token), None));
            self.post("", &writes.collect()).await?;
        }
        Ok(())
    }

    /// Reads the item that names the current checkpoints.
    pub(crate) async fn checkpoints(&self) -> Result<Item> {
        let query = json!({ "partitionKey": self.notebook.to_string(), "start": CHECKPOINT, "singleItem": true });
        let missing = "the bucket has no notebook for this key; check the key, the bucket and K2V_ENDPOINT_URL";
        Ok(self.search(query).await?.pop().ok_or(missing)?)
    }

    /// Uploads a checkpoint, and then publishes its ID in place of those that `token` covers.
    pub(crate) async fn publish_checkpoint(&self, notes: &Notes, token: Option<&str>) -> Result<Id> {
        let id = Id::random()?;
        self.put_object(id, postcard::to_vec(notes)?).await?;
        self.insert(CHECKPOINT, token, &id).await?;
        Ok(id)
    }

    /// Decrypts all values of an item.
    pub(crate) fn values<T: DeserializeOwned>(&self, item: &Item) -> Result<Vec<T>> {
        let decrypt = |value: &String| {
            let sealed = base64_simd::STANDARD.decode_to_vec(value);
            let sealed = sealed.map_err(|_| "the server returned invalid base64")?;
            let bytes = self.key.open(&self.item_location(&item.sort_key), sealed)?;
            Ok(postcard::from_bytes(&bytes)?)
        };
        item.values.iter().flatten().map(decrypt).collect()
    }

    pub(crate) async fn put_object(&self, id: Id, bytes: Vec<u8>) -> Result<()> {
        let path = self.object_path(id);
        let sealed = self.key.seal(&format!("s3:{path}"), bytes)?;
        self.s3.send(Method::PUT, &path, sealed).await.map(drop)
    }

    pub(crate) async fn get_object(&self, id: Id) -> Result<Option<Vec<u8>>> {
        let path = self.object_path(id);
        let sealed = self.s3.send(Method::GET, &path, Vec::new()).await?;
        let open = |sealed| self.key.open(&format!("s3:{path}"), sealed);
        sealed.map(open).transpose()
    }

    pub(crate) async fn delete_object(&self, id: Id) -> Result<()> {
        let path = self.object_path(id);
        self.s3.send(Method::DELETE, &path, Vec::new()).await.map(drop)
    }

    /// Sends a ReadBatch request with one query.
    async fn search(&self, query: Value) -> Result<Vec<Item>> {
        let results = self.post("?search=", &json!([query])).await?.unwrap_or_default();
        Ok(Vec::deserialize(&results[0]["items"])?)
    }

    async fn insert(&self, sort_key: &str, token: Option<&str>, value: &impl Serialize) -> Result<()> {
        let location = self.item_location(sort_key);
        let sealed = self.key.seal(&location, postcard::to_vec(value)?)?;
        let write = self.batch_element(sort_key, token, Some(base64_simd::STANDARD.encode_to_string(sealed)));
        self.post("", &json!([write])).await.map(drop)
    }

    /// An element of an InsertBatch request. Without a value, it is a deletion.
    fn batch_element(&self, sort_key: &str, token: Option<&str>, value: Option<String>) -> Value {
        json!({ "pk": self.notebook.to_string(), "sk": sort_key, "ct": token, "v": value })
    }

    /// Sends a K2V request, and parses the response if it has a body.
    async fn post(&self, target: &str, body: &Value) -> Result<Option<Value>> {
        let response = self.k2v.send(Method::POST, target, serde_json::to_vec(body)?).await?;
        let response = response.filter(|body| !body.is_empty());
        Ok(response.map(|body| serde_json::from_slice(&body)).transpose()?)
    }

    fn item_location(&self, sort_key: &str) -> String {
        format!("k2v:/{}/{sort_key}", self.notebook)
    }

    fn object_path(&self, id: Id) -> String {
        format!("/{}/{id}", self.notebook)
    }
}
