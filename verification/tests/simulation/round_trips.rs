//! The round trips between three sites that each S3 operation takes, on a busy node and after a pause.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use hyper::Method;
use trellis_cluster::Limits;
use trellis_env::simulation::{SimulatedNode, Simulation};
use trellis_link::PeerId;
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{AccessKey, BucketName, EVERYONE};
use trellis_s3api::object::ObjectKey;
use trellis_s3api::session::{Session, Source};
use trellis_s3api::settings::quota::Quota;
use trellis_s3api::store::{ObjectStore, Origin, PutObject};
use trellis_spec::layout::{Member, initial};
use trellis_storage::{Flush, MemoryBlockDisk, MemoryBlocks, MemoryDisk, MemoryRows};
use trellis_store::access::identity::{Attachments, Group};
use trellis_store::assembly::{NodeBuilder, NodeParts};
use trellis_store::{ClusterStore, RightChange, SecretWrapping};
use trellis_verification::s3client::{Credentials, Reply, Request};
use trellis_verification::simulation::http;

use Operation::*;

const ROUND_TRIP: Duration = Duration::from_millis(100);
/// The approximate time that the replicas add to each round trip. In a long operation, it adds up to another one.
const FLUSHES_PER_ROUND: Duration = Duration::from_millis(3);
/// Longer than the time for which caches are refreshed.
const PAUSE: Duration = Duration::from_secs(23);
const SMALL: usize = 1000;
/// The size of an object with one block. A body above 64 KiB would be hashed on another thread, during which simulated time
/// would advance, so the nodes have a lower limit for inline bodies.
const PHOTO: usize = 20_000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Operation {
    Put(usize),
    ConditionalPut,
    Get(usize),
    GetAsGroupMember,
    GetWithSession,
    HeadMissing,
    Tag,
    Delete,
    DeleteVersion,
    DeleteObjects(usize),
    List,
    /// The number of folders, and that of their objects.
    ListFolders(usize, usize),
    Visit,
    Copy(usize),
    CreateUpload,
    UploadPart,
    Complete,
    HeadMultipart,
    GetMultipart,
    CopyMultipart,
    ListBuckets,
    CreateBucket,
    DeleteBucket,
}

/// The bucket, the operation, and its round trips on a busy node and after a pause. `docs/reference/latency.md` explains them.
#[rustfmt::skip]
const TABLE: &[(&str, Operation, [u128; 2])] = &[
    ("plain",     Get(SMALL),            [1, 1]),
    ("plain",     Get(PHOTO),            [1, 1]),
    ("plain",     GetAsGroupMember,      [1, 1]),
    ("plain",     GetWithSession,        [1, 1]),
    ("plain",     HeadMissing,           [1, 1]),
    ("plain",     HeadMultipart,         [1, 1]),
    ("plain",     GetMultipart,          [1, 1]),
    ("plain",     List,                  [1, 1]),
    ("plain",     ListFolders(4, 140),   [1, 1]),
    ("plain",     Visit,                 [1, 1]),
    ("plain",     Put(SMALL),            [1, 2]),
    ("plain",     Put(PHOTO),            [2, 3]),
    ("plain",     ConditionalPut,        [2, 3]),
    ("plain",     Tag,                   [3, 4]),
    ("plain",     Delete,                [1, 2]),
    ("plain",     DeleteObjects(50),     [2, 3]),
    ("plain",     DeleteObjects(1000),   [33, 33]),
    ("plain",     Copy(SMALL),           [2, 3]),
    ("plain",     Copy(PHOTO),           [3, 4]),
    ("plain",     CopyMultipart,         [3, 4]),
    ("plain",     CreateUpload,          [1, 2]),
    ("plain",     UploadPart,            [2, 3]),
    ("plain",     Complete,              [4, 5]),
    ("plain",     ListBuckets,           [1, 1]),
    ("plain",     CreateBucket,          [4, 5]),
    // The node has not looked up the bucket since it created it, so there is nothing to revalidate.
    ("plain",     DeleteBucket,          [6, 9]),
    ("versioned", Get(SMALL),            [1, 1]),
    ("versioned", ListFolders(4, 140),   [1, 1]),
    ("versioned", Put(SMALL),            [1, 2]),
    ("versioned", Put(PHOTO),            [2, 3]),
    ("versioned", Copy(SMALL),           [2, 3]),
    ("versioned", Delete,                [1, 2]),
    ("versioned", DeleteVersion,         [2, 3]),
    ("versioned", Complete,              [7, 8]),
    ("sse-s3",    Get(SMALL),            [1, 1]),
    ("sse-s3",    Put(SMALL),            [1, 2]),
    ("sse-kms",   Get(SMALL),            [1, 1]),
    ("sse-kms",   Put(SMALL),            [3, 4]),
    ("sse-kms",   Put(PHOTO),            [4, 5]),
    ("quota",     Put(SMALL),            [2, 3]),
    ("quota",     Put(PHOTO),            [2, 3]),
    // After a pause, the parts of all open uploads are counted again.
    ("quota",     UploadPart,            [2, 6]),
];

struct Client {
    simulation: Simulation,
    store: ClusterStore,
    owner: Credentials,
    member: Credentials,
    session: (Credentials, String),
}

fn start_node(process: &SimulatedNode, me: &Member, members: &[Member], network: &SimulatedNetwork) -> ClusterStore {
    let env = process.env();
    let latency = Duration::from_micros(100);
    let flush = Flush::After { least: latency, most: latency };
    let (rows, opened) = MemoryRows::open(&MemoryDisk::new(), env.clone(), flush).unwrap();
    let parts = NodeParts {
        id: me.id,
        key: PeerId(me.key),
        layout: initial(members.to_vec(), 3, 16).unwrap(),
        rows: Arc::new(rows),
        opened,
        blocks: Arc::new(MemoryBlocks::open(&MemoryBlockDisk::new(), env.clone(), latency)),
        peer_logs: Arc::default(),
        limits: Limits { inline_max_bytes: 4096, scan_max_rows: 128, ..Limits::default() },
    };
    let attach = |service| (network.attach(process, PeerId(me.key), Arc::new(service)), ());
    let builder = NodeBuilder::open(&env, parts).unwrap();
    builder.connect(SecretWrapping::new(&[7; 32]), attach).unwrap().0.store
}

fn element(reply: &Reply, name: &str) -> String {
    let text = String::from_utf8_lossy(&reply.body);
    let (_, rest) = text.split_once(&format!("<{name}>")).unwrap();
    rest.split_once('<').unwrap().0.to_owned()
}

fn put(bucket: &str, key: &str, bytes: usize) -> Request {
    Request::new(Method::PUT, bucket, key).with_unsigned_body(vec![7; bytes].into())
}

impl Client {
    async fn set_up(simulation: Simulation, store: ClusterStore) -> Client {
        let owner = store.create_key("owner", true).await.unwrap();
        let member = store.create_key("member", false).await.unwrap();
        let policy = r#"{"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::plain/*"}}"#;
        store.put_policy("reader", policy).await.unwrap();
        let policies = ["reader".to_owned()].into();
        store.put_group("staff", &Group { policies }).await.unwrap();
        let join = |attachments: &mut Attachments| _ = attachments.groups.insert("staff".to_owned());
        store.change_attachments(member.id.as_str(), &join).await.unwrap();
        let session = Session::new(member.id.clone(), String::new(), Source::Parent);
        let session = store.issue_key_session(session, 43_200, &member.secret).await.unwrap();
        store.encryption_keys.create("office").await.unwrap();
        let session_credentials = Credentials {
            access_key_id: session.key.0,
            secret_access_key: session.secret.0,
            ..http::credentials(&member)
        };
        let client = Client {
            simulation,
            store,
            owner: http::credentials(&owner),
            member: http::credentials(&member),
            session: (session_credentials, session.token.0),
        };
        client.create_buckets().await;
        client
    }

    async fn create_buckets(&self) {
        let encryption = |rule: &str| {
            let default = format!("<ApplyServerSideEncryptionByDefault>{rule}</ApplyServerSideEncryptionByDefault>");
            format!("<ServerSideEncryptionConfiguration><Rule>{default}</Rule></ServerSideEncryptionConfiguration>")
        };
        let website =
            "<WebsiteConfiguration><IndexDocument><Suffix>index</Suffix></IndexDocument></WebsiteConfiguration>";
        let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        let named_key = "<SSEAlgorithm>aws:kms</SSEAlgorithm><KMSMasterKeyID>office</KMSMasterKeyID>";
        for (bucket, setting, document) in [
            ("plain", "website", website.to_owned()),
            ("versioned", "versioning", versioning.to_owned()),
            ("sse-s3", "encryption", encryption("<SSEAlgorithm>AES256</SSEAlgorithm>")),
            ("sse-kms", "encryption", encryption(named_key)),
        ] {
            let request = Request::new(Method::PUT, bucket, "");
            self.send(request.clone()).await;
            self.send(request.with_query(setting, "").with_body(document.into())).await;
        }
        let site = BucketName::parse("plain").unwrap();
        let everyone = AccessKey(EVERYONE.to_owned());
        let grant = self.store.buckets.change_permission(&site, &everyone, RightChange::AllowRead);
        grant.await.unwrap();
        self.send(Request::new(Method::PUT, "quota", "")).await;
        let bucket = self.store.bucket(&BucketName::parse("quota").unwrap()).await.unwrap();
        let quota = Quota { objects: Some(1000), bytes: Some(1 << 40) };
        self.store.buckets.set_quota(&bucket, &quota).await.unwrap();
    }

    async fn send(&self, request: Request) -> Reply {
        let reply = http::send(self.store.clone(), request, self.owner.clone()).await;
        assert!(reply.status.is_success(), "{reply:?}");
        reply
    }

    async fn fill(&self, bucket: &str, keys: impl Iterator<Item = String>) {
        let bucket = self.store.bucket(&BucketName::parse(bucket).unwrap()).await.unwrap();
        let origin = Origin::new(bucket.owner.clone());
        let keys: Vec<ObjectKey> = keys.map(|key| ObjectKey::parse(key).unwrap()).collect();
        for chunk in keys.chunks(256) {
            let put = |key| {
                (self.store).put_object(&origin, &bucket, key, PutObject::default(), Body::from_bytes(Bytes::new()))
            };
            assert!(join_all(chunk.iter().map(put)).await.iter().all(Result::is_ok));
        }
    }

    /// Returns the requests that upload a part and complete its upload, after storing that part once.
    async fn upload(&self, bucket: &str, key: &str) -> (Request, Request) {
        let request = Request::new(Method::POST, bucket, key);
        let id = element(&self.send(request.clone().with_query("uploads", "")).await, "UploadId");
        let part = put(bucket, key, PHOTO).with_query("uploadId", &id).with_query("partNumber", "1");
        let etag = self.send(part.clone()).await.etag().unwrap();
        let parts = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
        let document = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        (part, request.with_query("uploadId", &id).with_body(document.into()))
    }

    /// Creates what an operation needs under this key, and returns its request.
    async fn prepare(&self, bucket: &str, key: &str, operation: Operation) -> Request {
        let request = |method| Request::new(method, bucket, key);
        let stored = match operation {
            Get(bytes) | Copy(bytes) => Some(self.send(put(bucket, key, bytes)).await),
            GetAsGroupMember | GetWithSession | Tag | Delete | DeleteVersion => {
                Some(self.send(put(bucket, key, SMALL)).await)
            }
            HeadMultipart | GetMultipart | CopyMultipart => Some(self.send(self.upload(bucket, key).await.1).await),
            Visit => Some(self.send(put(bucket, "index", SMALL)).await),
            DeleteBucket => Some(self.send(Request::new(Method::PUT, key, "")).await),
            Put(_) | ConditionalPut | HeadMissing | DeleteObjects(_) | List | ListFolders(..) | CreateUpload
            | UploadPart | Complete | ListBuckets | CreateBucket => None,
        };
        match operation {
            Put(bytes) => put(bucket, key, bytes),
            ConditionalPut => put(bucket, key, SMALL).with_header("if-none-match", "*".to_owned()),
            Get(_) | GetAsGroupMember | GetMultipart | Visit => request(Method::GET),
            GetWithSession => request(Method::GET).with_header("x-amz-security-token", self.session.1.clone()),
            HeadMissing | HeadMultipart => request(Method::HEAD),
            Tag => (request(Method::PUT).with_query("tagging", ""))
                .with_body("<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>".into()),
            Delete => request(Method::DELETE),
            DeleteVersion => {
                let headers = stored.unwrap().headers;
                request(Method::DELETE).with_query("versionId", headers["x-amz-version-id"].to_str().unwrap())
            }
            DeleteObjects(count) => {
                let objects = (0..count).map(|number| format!("<Object><Key>{key}/{number}</Key></Object>"));
                let document = format!("<Delete>{}</Delete>", objects.collect::<Vec<_>>().concat());
                (Request::new(Method::POST, bucket, "").with_query("delete", "")).with_body(document.into())
            }
            List => Request::new(Method::GET, bucket, "").with_query("prefix", key),
            ListFolders(..) => {
                (Request::new(Method::GET, bucket, "").with_query("prefix", "tree/")).with_query("delimiter", "/")
            }
            Copy(_) | CopyMultipart => Request::new(Method::PUT, bucket, &format!("{key}-copy"))
                .with_header("x-amz-copy-source", format!("{bucket}/{key}")),
            CreateUpload => request(Method::POST).with_query("uploads", ""),
            UploadPart => self.upload(bucket, key).await.0,
            Complete => self.upload(bucket, key).await.1,
            ListBuckets => Request::new(Method::GET, "", ""),
            CreateBucket => Request::new(Method::PUT, key, ""),
            DeleteBucket => Request::new(Method::DELETE, key, ""),
        }
    }

    async fn round_trips(&self, bucket: &str, key: &str, operation: Operation, pause: Duration) -> u128 {
        let request = self.prepare(bucket, key, operation).await;
        self.simulation.sleep(pause).await;
        let credentials = if operation == GetAsGroupMember {
            &self.member
        } else if operation == GetWithSession {
            &self.session.0
        } else {
            &self.owner
        };
        let started = self.simulation.now();
        let reply = if operation == Visit {
            http::visit(self.store.clone(), bucket.to_owned()).await
        } else {
            http::send(self.store.clone(), request, credentials.clone()).await
        };
        let elapsed = self.simulation.now() - started;
        assert_eq!(reply.status.is_success(), !matches!(operation, HeadMissing), "{operation:?}: {reply:?}");
        if let ListFolders(folders, _) = operation {
            assert_eq!(String::from_utf8_lossy(&reply.body).matches("<CommonPrefixes>").count(), folders);
        }
        let round_time = ROUND_TRIP + FLUSHES_PER_ROUND;
        (elapsed + round_time / 2).as_millis() / round_time.as_millis()
    }
}

#[test]
fn each_operation_takes_the_round_trips_in_the_table() {
    let differences = Simulation::run(1, |simulation| async move {
        let faults = Faults { delay_min: ROUND_TRIP / 2, jitter_max: Duration::ZERO, ..Faults::none() };
        let network = SimulatedNetwork::new(&simulation, faults);
        let member = |number| Member::storage([number; 32], [number; 16], format!("zone-{number}"), 1 << 40);
        let members: Vec<Member> = (1..=3).map(member).collect();
        let processes: Vec<SimulatedNode> = members.iter().map(|_| simulation.node("site")).collect();
        let nodes = processes.iter().zip(&members);
        let stores: Vec<_> = (nodes.map(|(process, me)| start_node(process, me, &members, &network))).collect();
        let client = Box::pin(Client::set_up(simulation, stores[0].clone())).await;
        let mut differences = Vec::new();
        for (row, &(bucket, operation, expected)) in TABLE.iter().enumerate() {
            if let ListFolders(folders, objects) = operation {
                let key = |number| format!("tree/{}/{number}", number / objects);
                client.fill(bucket, (0..folders * objects).map(key)).await;
            }
            let mut counts = Vec::new();
            // The first run fills the caches.
            for (run, pause) in [ROUND_TRIP, ROUND_TRIP, PAUSE].into_iter().enumerate() {
                let key = format!("row-{row}-run-{run}");
                counts.push(Box::pin(client.round_trips(bucket, &key, operation, pause)).await);
            }
            if counts[1..] != expected {
                differences.push(format!("{bucket} {operation:?}: {:?} instead of {expected:?}", &counts[1..]));
            }
        }
        differences
    });
    assert!(differences.is_empty(), "{differences:#?}");
}
