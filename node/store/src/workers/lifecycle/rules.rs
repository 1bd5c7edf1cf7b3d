//! Evaluates lifecycle rules on stored objects, versions and uploads.

use std::sync::atomic::{AtomicBool, Ordering};

use trellis_s3api::object::{ObjectKey, Timestamp};
use trellis_s3api::settings::lifecycle::{Action, Lifecycle, Position, Subject, VersionSubject};
use trellis_s3api::tags::{self, Tags};
use trellis_spec::lifecycle::{self, Policy, created_ms};
use trellis_spec::row::{Object, Upload};
use trellis_spec::version::Version;
use trellis_spec::version::lock::Bypass;

use crate::data::object::attributes::STORAGE_CLASS;

/// The rules of a bucket at one moment.
pub(super) struct Rules {
    pub(super) lifecycle: Lifecycle,
    pub(super) now: Timestamp,
    /// The length of a day, in milliseconds.
    pub(super) day_ms: u64,
    /// Set when a deletion waits for a lock that expires before the next midnight.
    pub(super) has_expiring_lock: AtomicBool,
}

impl Rules {
    pub(super) fn is_upload_due(&self, key: &ObjectKey, upload: &Upload) -> bool {
        let subject = Subject::Upload { key: key.as_str(), initiated: Timestamp::from_ms(upload.initiated_ms) };
        upload.is_unfinished() && self.lifecycle.due(subject, self.now, self.day_ms).is_some()
    }

    /// The action that is due for an object in a bucket without versioning.
    pub(super) fn object_action(&self, key: &ObjectKey, object: &Object) -> Option<Action> {
        let position = Position::Current { is_only_version: true };
        self.action(key, Timestamp::from_ms(object.modified_ms), Some(object), position)
    }

    /// The rules as they apply to the versions of one key.
    pub(super) fn for_key<'a>(&'a self, key: &'a ObjectKey) -> KeyRules<'a> {
        KeyRules { rules: self, key }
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

/// The rules of a bucket, for one key.
pub(super) struct KeyRules<'a> {
    rules: &'a Rules,
    key: &'a ObjectKey,
}

impl Policy for KeyRules<'_> {
    type Action = Action;

    /// The action that is due for a version. A locked version is never due for deletion, which would be denied anyway.
    fn action(&self, version: &Version<Object>, position: lifecycle::Position) -> Option<Action> {
        let position = match position {
            lifecycle::Position::Current { is_only_version } => Position::Current { is_only_version },
            lifecycle::Position::Noncurrent { since_ms, newer_noncurrent } => {
                Position::Noncurrent { since: Timestamp::from_ms(since_ms), newer_noncurrent }
            }
        };
        let rules = self.rules;
        let created = Timestamp::from_ms(created_ms(version));
        let is_deletable = version.lock.permits_deletion(rules.now.ms(), Bypass::None);
        let action = rules.action(self.key, created, version.body.object(), position);
        if is_deletable || !matches!(action, Some(Action::DeleteVersion)) {
            return action;
        }
        let midnight_ms = (rules.now.ms() + 1).next_multiple_of(rules.day_ms.max(1));
        if version.lock.permits_deletion(midnight_ms, Bypass::None) {
            rules.has_expiring_lock.store(true, Ordering::Relaxed);
        }
        None
    }
}
