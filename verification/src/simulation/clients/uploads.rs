//! Uploads in parts, as a client makes them, and as none should.

use std::ops::Bound;

use bytes::Bytes;
use futures_util::future::join_all;
use md5::{Digest, Md5};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{Etag, ObjectInfo};
use trellis_s3api::store::multipart::{Completion, NamedPart};
use trellis_s3api::store::scan::{UploadBound, UploadId, UploadScan};
use trellis_s3api::store::{NewUpload, ObjectStore, PartTarget};

use super::session::{Session, Size, Spot, key, write_condition};
use crate::history::{Action, Condition, Outcome};
use crate::simulation::cluster::Told;

/// How often a client tries a step whose answer did not come.
const TRIES: usize = 3;
/// How many parts an upload may have.
const PARTS: [u16; 4] = [1, 2, 3, 4];

/// A part that was acknowledged.
struct Sent {
    named: NamedPart,
    body: Bytes,
    /// The one whose place it took.
    replaced: Option<NamedPart>,
}

impl Session {
    /// Uploads an object in parts, which are sent all at once, each through any node.
    pub(crate) async fn upload(&self, at: usize, spot: &Spot, condition: Condition) {
        let (dice, tally) = (&self.world.dice, &self.world.tally);
        let Some(upload) = self.begin_upload(at, spot).await else {
            return;
        };
        let count = *dice.pick(&PARTS);
        let sent = join_all((1..=count).map(|number| self.send_part(spot, &upload, number))).await;
        let Some(mut parts) = sent.into_iter().collect::<Option<Vec<Sent>>>() else {
            return;
        };
        if parts.len() > 1 && dice.percent(20) {
            // An object is made of the parts that are named, no matter which others there are.
            parts.remove(dice.below(parts.len()));
            tally.count("a part was sent and not named");
        }
        if dice.percent(10) {
            return self.give_up(at, spot, &upload, &parts).await;
        }
        if dice.percent(20) {
            self.complete_wrongly(at, spot, &upload, &parts).await;
        }
        self.complete(at, spot, &upload, &parts, condition).await;
    }

    /// Starts an upload and sends its parts. Also returns the ETag of the object that they make.
    pub(crate) async fn upload_parts(&self, at: usize, spot: &Spot) -> Option<(UploadId, Vec<NamedPart>, String)> {
        let (upload, count) = (self.begin_upload(at, spot).await?, *self.world.dice.pick(&PARTS[..2]));
        let sent = join_all((1..=count).map(|number| self.send_part(spot, &upload, number))).await;
        let parts: Vec<Sent> = sent.into_iter().collect::<Option<_>>()?;
        Some((upload, names(&parts), self.value_of(&parts)))
    }

    /// Aborts every upload that is open in a bucket.
    pub(crate) async fn abort_uploads(&self, at: usize, bucket: &BucketInfo) {
        let mut next = Some(UploadBound::Key(Bound::Unbounded));
        while let Some(from) = next.take() {
            let (listed, scan) = (bucket.clone(), all_uploads(from));
            let told = self
                .ask(at, |store| async move { store.scan_uploads(&listed, scan).await })
                .await;
            let Told::Answer(Ok(page)) = told else { return };
            for open in page.entries {
                let (bucket, origin) = (bucket.clone(), self.origin(None));
                self.ask(at, |store| async move {
                    store.abort_upload(&origin, &bucket, &open.key, &open.id).await
                })
                .await;
            }
            next = page.resume.map(|(key, upload)| UploadBound::After(key, upload));
        }
    }

    async fn begin_upload(&self, at: usize, spot: &Spot) -> Option<UploadId> {
        let (bucket, key, origin) = (spot.bucket.clone(), key(spot), self.origin(None));
        let begun = self
            .ask(at, |store| async move {
                store.create_upload(&origin, &bucket, &key, NewUpload::default()).await
            })
            .await;
        match begun {
            Told::Answer(Ok(upload)) => Some(upload),
            Told::Answer(Err(_)) | Told::NotSent | Told::Crashed | Told::HungUp => None,
        }
    }

    /// Sends a part, and sometimes another one of the same number, which takes the place of the first.
    async fn send_part(&self, spot: &Spot, upload: &UploadId, number: u16) -> Option<Sent> {
        let first = self.put_part(spot, upload, number).await?;
        if self.world.dice.percent(70) {
            return Some(first);
        }
        let second = self.put_part(spot, upload, number).await?;
        self.world.tally.count("a part took the place of another");
        Some(Sent {
            replaced: Some(first.named),
            ..second
        })
    }

    /// Stores a part, with patience.
    async fn put_part(&self, spot: &Spot, upload: &UploadId, number: u16) -> Option<Sent> {
        let (body, tag) = self.body(*self.world.dice.pick(&[Size::Small, Size::Large]));
        let etag = Etag::parse(&tag);
        for _ in 0..TRIES {
            let at = self.world.dice.below(self.world.cluster.len());
            let (bucket, origin, bytes) = (spot.bucket.clone(), self.origin(None), body.clone());
            let target = PartTarget {
                key: key(spot),
                upload: upload.clone(),
                number,
            };
            let stored = self
                .ask(at, |store| async move {
                    store.put_part(&origin, &bucket, &target, Body::from_bytes(bytes)).await
                })
                .await;
            if let Told::Answer(Ok(part)) = stored {
                if part.etag != etag {
                    self.world
                        .journal
                        .complain_of(spot.name(), "a part has a wrong entity tag".to_owned());
                }
                let named = NamedPart {
                    number,
                    etag,
                    checksum: None,
                };
                return Some(Sent {
                    named,
                    body,
                    replaced: None,
                });
            }
        }
        None
    }

    /// The entity tag of the object that these parts make. What it stands for is written down.
    fn value_of(&self, parts: &[Sent]) -> String {
        let (mut digests, mut body) = (Md5::new(), Vec::new());
        for part in parts {
            digests.update(part.named.etag.md5().unwrap_or_default());
            body.extend_from_slice(&part.body);
        }
        let tag = Etag::of_parts(digests.finalize().into(), parts.len());
        self.world.journal.wrote(tag.as_str(), &Bytes::from(body));
        tag.as_str().to_owned()
    }

    /// Completes, and repeats it where the outcome is unknown. A conditional completion is not repeated: it would be
    /// another one once the object was deleted in between.
    async fn complete(&self, at: usize, spot: &Spot, upload: &UploadId, parts: &[Sent], condition: Condition) {
        let (tries, mut at) = (if condition.is_always() { TRIES } else { 1 }, at);
        let value = self.value_of(parts);
        let call = self.world.journal.now();
        let mut outcome = Outcome::Unknown { why: String::new() };
        for _ in 0..tries {
            let told = self.ask_to_complete(at, spot, upload, names(parts), &condition).await;
            if let Told::Answer(Ok(made)) = &told
                && made.etag.as_str() != value
            {
                self.world
                    .journal
                    .complain_of(spot.name(), format!("completed as {}, not as {value}", made.etag));
            }
            outcome = self.write_outcome(told, &condition);
            if !matches!(outcome, Outcome::Unknown { .. } | Outcome::Failed { .. }) {
                break;
            }
            outcome = Outcome::Unknown {
                why: "no clear answer".to_owned(),
            };
            at = self.world.dice.below(self.world.cluster.len());
        }
        self.world.tally.count("an upload in parts was to be completed");
        if outcome == Outcome::Done && parts.len() > 1 {
            self.world.tally.count("an upload of several parts was completed");
        }
        self.record(
            call,
            Action::Put {
                key: spot.name(),
                value,
                condition,
            },
            outcome,
        );
    }

    /// Asks for an object that cannot be made. It must have no effect: the upload can be completed as before, and a
    /// client that read such an object would be told an entity tag that nobody wrote.
    async fn complete_wrongly(&self, at: usize, spot: &Spot, upload: &UploadId, parts: &[Sent]) {
        let (named, refusal) = self.misname(parts);
        let told = self.ask_to_complete(at, spot, upload, named, &Condition::Always).await;
        match told {
            Told::Answer(Ok(_)) => self
                .world
                .journal
                .complain_of(spot.name(), format!("an upload was completed, although {refusal}")),
            Told::Answer(Err(error)) if error == refusal => self.world.tally.count("a wrong completion was refused"),
            Told::Answer(Err(error)) => self.note(&error),
            Told::NotSent | Told::Crashed | Told::HungUp => {}
        }
    }

    /// Names parts wrongly, and how that is to be refused.
    fn misname(&self, parts: &[Sent]) -> (Vec<NamedPart>, StoreError) {
        let (dice, mut named) = (&self.world.dice, names(parts));
        let replaced = parts.iter().find_map(|part| part.replaced.as_ref());
        if let Some(old) = replaced
            && dice.percent(50)
        {
            let number = old.number;
            let theirs = named.iter_mut().filter(|part| part.number == number);
            theirs.for_each(|part| *part = old.clone());
            return (named, StoreError::InvalidPart { number });
        }
        if named.len() > 1 && dice.percent(50) {
            named.reverse();
            return (named, StoreError::InvalidPartOrder);
        }
        let number = named.last().map_or(1, |last| last.number + 1);
        named.push(NamedPart {
            number,
            etag: Etag::parse("of a part that nobody sent"),
            checksum: None,
        });
        (named, StoreError::InvalidPart { number })
    }

    async fn ask_to_complete(
        &self,
        at: usize,
        spot: &Spot,
        upload: &UploadId,
        parts: Vec<NamedPart>,
        condition: &Condition,
    ) -> Told<ObjectInfo> {
        let (bucket, key, origin) = (spot.bucket.clone(), key(spot), self.origin(None));
        let (upload, wanted) = (upload.clone(), write_condition(condition));
        let completion = Completion {
            parts,
            ..Completion::default()
        };
        self.ask(at, |store| async move {
            store
                .complete_upload(&origin, &bucket, &key, &upload, completion, wanted)
                .await
        })
        .await
    }

    /// Aborts an upload that nobody completes: its object is never there.
    async fn give_up(&self, at: usize, spot: &Spot, upload: &UploadId, parts: &[Sent]) {
        let value = self.value_of(parts);
        let call = self.world.journal.now();
        let (bucket, key, origin, upload) = (spot.bucket.clone(), key(spot), self.origin(None), upload.clone());
        self.ask(at, |store| async move {
            store.abort_upload(&origin, &bucket, &key, &upload).await
        })
        .await;
        let action = Action::Put {
            key: spot.name(),
            value,
            condition: Condition::Always,
        };
        self.record(
            call,
            action,
            Outcome::Failed {
                why: "the upload was given up".to_owned(),
            },
        );
    }
}

fn names(parts: &[Sent]) -> Vec<NamedPart> {
    parts.iter().map(|part| part.named.clone()).collect()
}

fn all_uploads(from: UploadBound) -> UploadScan {
    UploadScan {
        prefix: String::new(),
        from,
        limit: 100,
    }
}
