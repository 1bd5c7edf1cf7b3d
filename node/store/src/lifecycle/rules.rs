//! Evaluates lifecycle rules on stored objects, versions and uploads.

use trellis_s3api::object::{ObjectKey, Timestamp};
use trellis_s3api::settings::lifecycle::{Action, Lifecycle, Position, Subject, VersionSubject};
use trellis_s3api::tags::{self, Tags};
use trellis_spec::row::{Object, Upload};
use trellis_spec::version::Version;
use trellis_spec::version::lock::Bypass;

use crate::object::attributes::STORAGE_CLASS;
use crate::uploads::is_unfinished;
use crate::versions::convert::{is_delete_marker, modified};

/// The rules of a bucket at one moment.
pub(super) struct Rules {
    pub(super) lifecycle: Lifecycle,
    pub(super) now: Timestamp,
    /// The length of a day, in milliseconds.
    pub(super) day_ms: u64,
}

impl Rules {
    /// Whether any rule can act on an object or a version.
    pub(super) fn affect_objects(&self) -> bool {
        self.lifecycle.prefixes().next().is_some()
    }

    pub(super) fn is_upload_due(&self, key: &ObjectKey, upload: &Upload) -> bool {
        let subject = Subject::Upload {
            key: key.as_str(),
            initiated: Timestamp::from_ms(upload.initiated_ms),
        };
        is_unfinished(upload) && self.lifecycle.due(subject, self.now, self.day_ms).is_some()
    }

    /// The action that is due for an object in a bucket without versioning.
    pub(super) fn object_action(&self, key: &ObjectKey, object: &Object) -> Option<Action> {
        let position = Position::Current { is_only_version: true };
        self.action(key, Timestamp::from_ms(object.modified_ms), Some(object), position)
    }

    /// The action that is due for a version. The deletion of a locked version is not due; replicas would reject it
    /// anyway.
    fn version_action(&self, key: &ObjectKey, version: &Version<Object>, position: Position) -> Option<Action> {
        let is_deletable = version.lock.permits_deletion(self.now.ms(), Bypass::None);
        self.action(key, created(version), version.body.object(), position)
            .filter(|action| *action != Action::DeleteVersion || is_deletable)
    }

    fn action(
        &self,
        key: &ObjectKey,
        modified: Timestamp,
        object: Option<&Object>,
        position: Position,
    ) -> Option<Action> {
        let header = |name| Some(object?.headers.get(name)?.as_str());
        let tags = header(tags::HEADER).and_then(Tags::decode).unwrap_or_default();
        let subject = VersionSubject {
            key: key.as_str(),
            modified,
            object: object.map(|object| (object.size, &tags, header(STORAGE_CLASS))),
            position,
        };
        let (action, _) = self.lifecycle.action(subject, self.now, self.day_ms)?;
        Some(action)
    }
}

/// Determines the position of each version of a key. The versions are visited newest first, and can span several pages.
#[derive(Default)]
pub(super) struct History {
    /// The first version that was visited.
    pub(super) current: Option<Version<Object>>,
    /// When the last visited version was written.
    last_written: Option<Timestamp>,
    /// The number of noncurrent versions that were visited, without delete markers.
    objects: usize,
    /// The number of noncurrent delete markers that were visited.
    markers: usize,
}

impl History {
    /// Returns the action that is due for the next version, except for that of [`History::expired_marker`].
    pub(super) fn visit(&mut self, rules: &Rules, key: &ObjectKey, version: &Version<Object>) -> Option<Action> {
        let Some(since) = self.last_written.replace(created(version)) else {
            self.current = Some(version.clone());
            return rules.version_action(key, version, Position::Current { is_only_version: false });
        };
        // Delete markers never displace content. They do displace each other, or else they would accumulate forever.
        let mut newer_noncurrent = self.objects;
        if is_delete_marker(version) {
            newer_noncurrent += self.markers;
            self.markers += 1;
        } else {
            self.objects += 1;
        }
        rules.version_action(
            key,
            version,
            Position::Noncurrent {
                since,
                newer_noncurrent,
            },
        )
    }

    /// After all versions have been visited: the delete marker that is the key's only version, if its removal is due.
    pub(super) fn expired_marker(&self, rules: &Rules, key: &ObjectKey) -> Option<&Version<Object>> {
        let is_only_version = self.objects + self.markers == 0;
        let position = Position::Current { is_only_version };
        let marker = self.current.as_ref().filter(|current| is_delete_marker(current))?;
        rules.version_action(key, marker, position).map(|_| marker)
    }
}

fn created(version: &Version<Object>) -> Timestamp {
    modified(version, |object| object.modified_ms)
}
