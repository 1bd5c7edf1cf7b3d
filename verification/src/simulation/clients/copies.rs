//! Server-side copies: a client opens an object, and has it written under another key.

use trellis_s3api::store::{CopyObject, GetObject, ObjectStore, Reader};

use super::encryption::unlock;
use super::session::{ObjectPath, Session, key, write_condition};
use crate::history::{Action, Condition, Outcome};
use crate::simulation::cluster::Response;
use crate::simulation::faults::cuts::Change;

impl Session {
    /// Copies an object to another key.
    pub(crate) async fn copy(&self, node: usize, from: &ObjectPath, to: &ObjectPath, condition: Condition) {
        let call = self.world.journal.now();
        let Some(source) = self.open(node, from).await else {
            return;
        };
        self.record(
            call,
            Action::Get { key: from.name(), condition: Condition::Always },
            Outcome::Found { value: source.info().etag.as_str().to_owned() },
        );
        if source.info().etag.md5().is_none() {
            // The copy of a multipart object may be written as a single part, and then has a different ETag.
            return;
        }
        self.copy_opened(node, source, to, condition).await;
    }

    /// Opens the source of a copy.
    pub(crate) async fn open(&self, node: usize, from: &ObjectPath) -> Option<Reader> {
        let bucket = from.bucket.clone();
        let key = key(from);
        let opened = self
            .send(node, |store| async move {
                unlock(&store, store.get_object(GetObject::current(&bucket, &key)).await.result?).await
            })
            .await;
        match opened {
            Response::Received(Ok(source)) => Some(source),
            Response::Received(Err(_)) | Response::NotSent | Response::Crashed | Response::Abandoned => None,
        }
    }

    /// Copies an object that was opened earlier, even if its key has been overwritten since.
    pub(crate) async fn copy_opened(
        &self,
        node: usize,
        source: Reader,
        to: &ObjectPath,
        condition: Condition,
    ) -> Outcome {
        let _exposure = self.expose(Change::Copy, node);
        let call = self.world.journal.now();
        let value = source.info().etag.as_str().to_owned();
        let bucket = to.bucket.clone();
        let key = key(to);
        let origin = self.origin(None);
        let copy = CopyObject { condition: write_condition(&condition), ..CopyObject::default() };
        let response = self
            .send(node, |store| async move {
                store.copy_object(&origin, source, &bucket, &key, copy).await.map(|written| written.info)
            })
            .await;
        let outcome = self.write_outcome(response, &condition);
        self.world.counters.count("a copy was tried");
        let action = Action::Put { key: to.name(), value, condition };
        self.record(call, action, outcome.clone());
        outcome
    }
}
