//! Copies, as a client makes them: it finds an object, and has it written under another key.

use trellis_node::store::OpenObject;
use trellis_s3api::object::Metadata;
use trellis_s3api::store::annotations::AnnotationDirective;
use trellis_s3api::store::{CopyObject, ObjectReader, ObjectStore};

use super::session::{Session, Spot, key, write_condition};
use crate::history::{Action, Condition, Outcome};
use crate::simulation::cluster::Told;

impl Session {
    /// Copies an object to another key.
    pub(crate) async fn copy(&self, at: usize, from: &Spot, to: &Spot, condition: Condition) {
        let call = self.world.journal.now();
        let Some(source) = self.open(at, from).await else {
            return;
        };
        self.record(
            call,
            Action::Get {
                key: from.name(),
                condition: Condition::Always,
            },
            Outcome::Found {
                value: source.info().etag.as_str().to_owned(),
            },
        );
        if source.info().etag.md5().is_none() {
            // What was uploaded in parts may be written again in one piece, under another entity tag.
            return;
        }
        self.copy_opened(at, source, to, condition).await;
    }

    /// Finds the object that is to be copied.
    pub(crate) async fn open(&self, at: usize, from: &Spot) -> Option<OpenObject> {
        let (bucket, key) = (from.bucket.clone(), key(from));
        let opened = self
            .ask(at, |store| async move { store.get_object(&bucket, &key).await })
            .await;
        match opened {
            Told::Answer(Ok(source)) => Some(source),
            Told::Answer(Err(_)) | Told::NotSent | Told::Crashed | Told::HungUp => None,
        }
    }

    /// Copies what was found before to another key, even if it was changed since.
    pub(crate) async fn copy_opened(&self, at: usize, source: OpenObject, to: &Spot, condition: Condition) -> Outcome {
        let call = self.world.journal.now();
        let value = source.info().etag.as_str().to_owned();
        let (bucket, key, origin) = (to.bucket.clone(), key(to), self.origin(None));
        let copy = CopyObject {
            metadata: Metadata::default(),
            condition: write_condition(&condition),
            checksum: None,
            key: None,
            annotations: AnnotationDirective::Copy,
        };
        let told = self
            .ask(at, |store| async move {
                store.copy_object(&origin, source, &bucket, &key, copy).await
            })
            .await;
        let outcome = self.write_outcome(told, &condition);
        self.world.tally.count("a copy was tried");
        let action = Action::Put {
            key: to.name(),
            value,
            condition,
        };
        self.record(call, action, outcome.clone());
        outcome
    }
}
