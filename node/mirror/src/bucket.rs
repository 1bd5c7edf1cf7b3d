//! One bucket of one store: its features, and how its resources are addressed.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hyper::Method;
use trellis_locks::Mutex;
use trellis_s3api::object::import::{BUCKET_NAME, HAS_ITEMS, INSPECT, LIFECYCLE_DAY_MS, ResolvedPolicy};
use trellis_s3api::settings::compatibility::Dialect;
use trellis_s3api::settings::lifecycle::DAY_MS;

use crate::client::{Call, Client, Reply, header};
use crate::error::{Error, Result};
use crate::listing::{CURRENT_VERSION, Entry, NULL_VERSION};
use crate::settings::POLICY;
use crate::xml::Element;

pub(crate) const CONTENT_ADDRESSED: &str = "x-trellis-content-addressed";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Versioning {
    Off,
    Enabled,
    Suspended,
    /// The access key may not read the state.
    Unknown,
}

pub(crate) struct Bucket {
    pub(crate) client: Client,
    pub(crate) name: String,
    /// The bucket's own name, if the store reports that `name` is an alias.
    pub(crate) alias_of: Option<String>,
    pub(crate) exists: bool,
    pub(crate) versioning: Versioning,
    /// Whether the bucket has Object Lock; `None` if the access key may not read that.
    pub(crate) has_lock: Option<bool>,
    /// The value of the header [`CONTENT_ADDRESSED`].
    pub(crate) content_addressing: Option<String>,
    /// Whether the bucket has had K2V items; `None` if the store does not report that.
    pub(crate) has_items: Option<bool>,
    /// The length of a day in the store's lifecycle rules.
    pub(crate) day_ms: u64,
    /// The ID of the bucket's owner, if its ACL shows one.
    pub(crate) owner: Option<String>,
    /// Whether the store implements ListObjectVersions.
    pub(crate) lists_versions: bool,
    /// Whether listings request [change tokens](Entry::token).
    pub(crate) lists_tokens: bool,
    /// The kind of the store, if it is MinIO or Garage.
    pub(crate) dialect: Option<Dialect>,
    /// The `Server` header.
    server: String,
    /// The subresources that the store does not implement.
    unsupported: Mutex<BTreeSet<&'static str>>,
}

/// A subresource of a bucket or of a version, such as `?tagging`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Subresource {
    pub(crate) query: &'static str,
    /// The operations that read and write it.
    pub(crate) operations: [&'static str; 2],
    /// The possible roots of its XML document; empty for JSON.
    pub(crate) roots: &'static [&'static str],
}

pub(crate) const VERSIONING: Subresource = Subresource {
    query: "versioning",
    operations: ["GetBucketVersioning", "PutBucketVersioning"],
    roots: &["VersioningConfiguration"],
};
pub(crate) const OBJECT_LOCK: Subresource = Subresource {
    query: "object-lock",
    operations: ["GetObjectLockConfiguration", "PutObjectLockConfiguration"],
    roots: &["ObjectLockConfiguration"],
};
pub(crate) const BUCKET_ACL: Subresource =
    Subresource { query: "acl", operations: ["GetBucketAcl", "PutBucketAcl"], roots: &["AccessControlPolicy"] };

/// The result of reading a subresource.
///
/// A subresource is written only after it was read as present or absent. A store that does not know it would take the
/// write for a PutObject or a DeleteBucket.
pub(crate) enum Reading {
    /// The response, and its XML document unless that is JSON.
    Present(Reply, Element),
    Absent,
    Unsupported,
    /// The access key may not read it. Holds the error.
    Denied(String),
}

impl Reading {
    pub(crate) fn document(&self) -> Option<&Element> {
        if let Reading::Present(_, document) = self { Some(document) } else { None }
    }

    /// Why the subresource cannot be written to the destination, if that is so.
    pub(crate) fn obstacle(&self) -> Option<String> {
        match self {
            Reading::Present(..) | Reading::Absent => None,
            Reading::Unsupported => Some("not supported by the destination".to_owned()),
            Reading::Denied(error) => Some(error.clone()),
        }
    }
}

/// A key, and one of its versions.
#[derive(Clone, Copy)]
pub struct Version<'a> {
    pub(crate) key: &'a str,
    pub(crate) entry: &'a Entry,
}

impl Bucket {
    /// A bucket whose state has not been read.
    pub(crate) fn new(client: &Client, name: &str) -> Bucket {
        Bucket {
            client: client.clone(),
            name: name.to_owned(),
            alias_of: None,
            exists: false,
            versioning: Versioning::Off,
            has_lock: Some(false),
            content_addressing: None,
            has_items: None,
            day_ms: DAY_MS,
            owner: None,
            lists_versions: true,
            // A mirror compares them with those in its ledger.
            lists_tokens: client.session.options.ledger_directory.is_some(),
            dialect: None,
            server: String::new(),
            unsupported: Mutex::default(),
        }
    }

    /// Reads the state of a bucket, which need not exist.
    pub(crate) async fn open(client: &Client, name: &str) -> Result<Bucket> {
        let mut bucket = Bucket::new(client, name);
        let head = bucket.call("HeadBucket", Method::HEAD).header(INSPECT, "true");
        let mut result = client.send(head.clone()).await;
        let rejection = result.as_ref().err().and_then(Error::rejection);
        if let Some(region) =
            rejection.filter(|rejection| rejection.status != 404).and_then(|rejection| rejection.region.clone())
        {
            bucket.client = client.in_region(&region);
            result = bucket.client.send(head).await;
        }
        let reply = match result {
            Ok(reply) => reply,
            Err(error) if error.has_status(&[404]) => return Ok(bucket),
            Err(error) if error.is_final_rejection() => {
                // Only a response with a body states the cause.
                let list = bucket.call("ListObjects", Method::GET).query("max-keys", "1");
                return Err(bucket.client.send(list).await.err().unwrap_or(error));
            }
            Err(error) => return Err(error),
        };
        bucket.exists = true;
        bucket.alias_of = reply.header(BUCKET_NAME).filter(|own| *own != name).map(str::to_owned);
        bucket.server = reply.header("server").unwrap_or_default().to_owned();
        bucket.content_addressing = reply.header(CONTENT_ADDRESSED).map(str::to_owned);
        bucket.has_items = reply.header(INSPECT).map(|list| list.split(',').any(|name| name == HAS_ITEMS));
        let day_ms = reply.header(LIFECYCLE_DAY_MS).and_then(|text| text.parse().ok());
        bucket.day_ms = day_ms.unwrap_or(DAY_MS);
        bucket.read_features().await?;
        Ok(bucket)
    }

    async fn read_features(&mut self) -> Result<()> {
        let versioning = self.read(VERSIONING, None).await?;
        self.versioning = match versioning.document().and_then(|document| document.get("Status")) {
            Some("Enabled") => Versioning::Enabled,
            Some("Suspended") => Versioning::Suspended,
            _ if matches!(versioning, Reading::Denied(_)) => Versioning::Unknown,
            _ => Versioning::Off,
        };
        let object_lock = self.read(OBJECT_LOCK, None).await?;
        let state = object_lock.document().and_then(|document| document.get("ObjectLockEnabled"));
        self.has_lock = (!matches!(object_lock, Reading::Denied(_))).then_some(state == Some("Enabled"));
        let acl = self.read(BUCKET_ACL, None).await?;
        self.owner = acl.document().and_then(|acl| acl.child("Owner")?.get("ID")).map(str::to_owned);

        let probe = self.call("ListObjectVersions", Method::GET).query("versions", "");
        self.lists_versions = match self.client.send(probe.query("max-keys", "1")).await {
            Ok(reply) => reply.xml(crate::listing::VERSION_ROOTS).is_ok(),
            Err(error) if error.is_final_rejection() && self.versioning == Versioning::Off => false,
            Err(error) => return Err(error),
        };
        if !self.lists_versions && self.is_versioned() {
            let profile = &self.client.profile.name;
            return Err(Error::Other(format!("the bucket has versioning, but {profile} cannot list its versions")));
        }
        self.dialect = self.detect_dialect(&acl).filter(|_| self.client.snapshot.is_none());
        if self.is_minio() {
            // MinIO returns a constant ACL for every object.
            self.unsupported.lock().extend(["acl", "annotation"]);
        }
        Ok(())
    }

    /// Garage sends no `Server`, and a proxy can replace that of MinIO, so their placeholder ACLs identify them too.
    fn detect_dialect(&self, acl: &Reading) -> Option<Dialect> {
        let placeholder = acl.document().filter(|_| self.owner.is_none());
        let grantee = placeholder.and_then(|acl| acl.child("AccessControlList")?.child("Grant")?.child("Grantee"));
        let is_nameless = |grantee: &Element| grantee.get("Type").is_some() && grantee.child("ID").is_none();
        if self.server.starts_with("MinIO") || (self.lists_versions && grantee.is_some_and(is_nameless)) {
            return Some(Dialect::Minio);
        }
        // Early versions of Garage do not implement GetBucketAcl.
        let may_be_garage = self.server.is_empty() || self.client.profile.region == "garage";
        let has_no_acls = placeholder.is_some() || (matches!(acl, Reading::Unsupported) && may_be_garage);
        (has_no_acls && !self.lists_versions && !self.is_trellis()).then_some(Dialect::Garage)
    }

    /// Whether the bucket is known to have no version with this prefix.
    pub(crate) async fn has_no_versions(&self, prefix: &str) -> Result<bool> {
        // The listings of other stores can omit keys.
        if !self.is_trellis() || !self.lists_versions {
            return Ok(false);
        }
        let call = self.call("ListObjectVersions", Method::GET).query("versions", "").query("max-keys", "1");
        let call = call.optional("prefix", Some(prefix).filter(|prefix| !prefix.is_empty()));
        let page = self.client.send(call).await?.xml(crate::listing::VERSION_ROOTS)?;
        Ok(page.child("Version").or(page.child("DeleteMarker")).is_none() && page.get("IsTruncated") != Some("true"))
    }

    pub(crate) fn is_versioned(&self) -> bool {
        matches!(self.versioning, Versioning::Enabled | Versioning::Suspended)
    }

    /// Whether the store is Trellis, which responds to [`INSPECT`].
    pub(crate) fn is_trellis(&self) -> bool {
        self.has_items.is_some()
    }

    pub(crate) fn is_minio(&self) -> bool {
        self.dialect == Some(Dialect::Minio)
    }

    /// Whether the store may be Garage, which has no versions and sends no `Server`. Any doubt counts, so that no item is
    /// left behind without a report.
    pub(crate) fn may_have_k2v(&self) -> bool {
        !self.lists_versions || self.server.is_empty()
    }

    pub(crate) fn is_amazon(&self) -> bool {
        self.server == "AmazonS3"
    }

    /// Whether the store is known to send `x-amz-tagging-count` with both GET and HEAD.
    pub(crate) fn counts_tags(&self) -> bool {
        self.is_trellis() || self.is_minio() || self.is_amazon()
    }

    /// A request to the bucket.
    pub(crate) fn call(&self, operation: &'static str, method: Method) -> Call {
        Call::new(operation, method, &self.name)
    }

    /// A request to a version.
    pub(crate) fn call_version(&self, operation: &'static str, method: Method, version: Version<'_>) -> Call {
        let id = Some(&*version.entry.version).filter(|id| self.is_versioned() || *id != NULL_VERSION);
        let id = id.filter(|id| *id != CURRENT_VERSION);
        self.call(operation, method).key(version.key).optional("versionId", id)
    }

    /// The request that reads a subresource of a version, or else of the bucket.
    pub(crate) fn get(&self, subresource: Subresource, version: Option<Version<'_>>) -> Call {
        let call = match version {
            Some(version) => self.call_version(subresource.operations[0], Method::GET, version),
            None => self.call(subresource.operations[0], Method::GET),
        };
        call.query(subresource.query, "")
    }

    /// The request that writes a subresource.
    pub(crate) fn put(&self, subresource: Subresource, version: Option<Version<'_>>, document: Vec<u8>) -> Call {
        let call = self.get(subresource, version);
        call.with_method(subresource.operations[1], Method::PUT).document(document)
    }

    /// The request that removes a subresource of the bucket.
    pub(crate) fn remove(&self, subresource: Subresource) -> Call {
        self.get(subresource, None).with_method("the removal of a setting", Method::DELETE)
    }

    /// Reads a subresource of a version, or else of the bucket.
    pub(crate) async fn read(&self, subresource: Subresource, version: Option<Version<'_>>) -> Result<Reading> {
        self.read_with(self.get(subresource, version), subresource, version).await
    }

    /// Reads the policy, and the IDs of its principals if the store reports them.
    pub(crate) async fn read_policy(&self) -> Result<(Reading, BTreeMap<String, String>)> {
        let call = self.get(POLICY, None).header(INSPECT, "true");
        let mut reading = self.read_with(call, POLICY, None).await?;
        if let Reading::Present(reply, _) = &mut reading
            && let Ok(resolved) = serde_json::from_slice::<ResolvedPolicy>(&reply.body)
        {
            reply.body = resolved.policy.into();
            remove_byte_order_mark(&mut reply.body);
            return Ok((reading, resolved.key_ids));
        }
        Ok((reading, BTreeMap::new()))
    }

    async fn read_with(&self, call: Call, subresource: Subresource, version: Option<Version<'_>>) -> Result<Reading> {
        if !self.exists {
            return Ok(Reading::Absent);
        }
        if version.is_some() && self.unsupported.lock().contains(subresource.query) {
            return Ok(Reading::Unsupported);
        }
        let result = match self.client.open(&call).await {
            // The store has ignored the parameter, and returns the object.
            Ok(response) if version.is_some() && header(&response.headers, "etag").is_some() => None,
            Ok(response) => Some(self.client.read(&call, response).await),
            Err(error) => Some(Err(error)),
        };
        let mut result = match result {
            Some(Err(error)) if error.is_temporary() => Some(self.client.send(call).await),
            result => result,
        };
        if let Some(Ok(reply)) = &mut result {
            remove_byte_order_mark(&mut reply.body);
        }
        match result {
            Some(Ok(reply)) if reply.body.trim_ascii().is_empty() => return Ok(Reading::Absent),
            Some(Ok(reply)) if subresource.roots.is_empty() && reply.body.trim_ascii().starts_with(b"{") => {
                return Ok(Reading::Present(reply, Element::default()));
            }
            Some(Ok(reply)) => {
                if let Ok(document) = reply.xml(subresource.roots) {
                    return Ok(Reading::Present(reply, document));
                }
            }
            Some(Err(error)) if error.has_code(&["NoSuchKey", "NoSuchVersion"]) => return Err(Error::Changed),
            Some(Err(error)) if error.has_code(&["NoSuchBucket"]) || error.is_unauthenticated() => return Err(error),
            Some(Err(error)) if error.has_status(&[404]) || error.has_code(&["NoSuchObjectLockConfiguration"]) => {
                return Ok(Reading::Absent);
            }
            Some(Err(error)) if error.has_status(&[403]) => return Ok(Reading::Denied(error.to_string())),
            Some(Err(error)) if !error.is_unsupported() => return Err(error),
            // These errors can depend on the object.
            Some(Err(error)) if !error.has_status(&[501]) => return Ok(Reading::Unsupported),
            Some(Err(_)) | None => {}
        }
        if version.is_some() {
            self.unsupported.lock().insert(subresource.query);
        }
        Ok(Reading::Unsupported)
    }

    /// Sends a write that is safe to repeat. Returns the error if the store rejects it.
    pub(crate) async fn try_write(&self, call: Call) -> Result<Option<String>> {
        match self.client.send(call).await {
            Ok(_) => Ok(None),
            Err(error) if error.has_code(&["NoSuchKey", "NoSuchVersion"]) => Err(Error::Changed),
            Err(error) if error.is_final_rejection() => Ok(Some(error.to_string())),
            Err(error) => Err(error),
        }
    }

    /// The request that sets the versioning state.
    pub(crate) fn put_versioning(&self, status: &str) -> Call {
        let document = Element::group("VersioningConfiguration", vec![Element::value("Status", status)]);
        self.put(VERSIONING, None, document.to_document().into_bytes())
    }
}

/// A store returns a policy as it was saved, and JSON parsers reject the mark.
fn remove_byte_order_mark(body: &mut Bytes) {
    if let Some(rest) = body.strip_prefix("\u{feff}".as_bytes()) {
        *body = body.slice_ref(rest);
    }
}
