//! The operations that change an object, and the event notification that each one causes.

use trellis_s3api::object::InternalMetadataChange;
use trellis_s3api::object::lock::LockChange;
use trellis_s3api::settings::events::EventType;
use trellis_s3api::store::Origin;
use trellis_s3api::tags;

/// The header that stores the ACL of an object.
const ACL: &str = "x-amz-acl";

/// The operation that changes an object. It determines the type of the event notification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChangeCause {
    Put,
    /// A browser form upload.
    Post,
    Copy,
    CompleteUpload,
    Delete,
    /// A delete without a version ID in a versioned bucket.
    CreateDeleteMarker,
    /// A lifecycle rule that deletes an object or a version permanently.
    Expire,
    /// A lifecycle rule that expires the current version in a versioned bucket.
    ExpireWithMarker,
    /// A lifecycle rule that changes the storage class.
    Transition,
    PutRetention,
    PutLegalHold,
    PutTags,
    DeleteTags,
    PutAcl,
    /// A change to headers other than the tags and the ACL.
    ChangeHeaders,
    PutAnnotation,
    DeleteAnnotation,
}

/// A change's operation together with its author, as an event notification reports them.
#[derive(Clone, Copy)]
pub(crate) struct Trigger<'a> {
    pub(crate) cause: ChangeCause,
    /// `None` for a lifecycle rule.
    pub(crate) origin: Option<&'a Origin>,
}

impl ChangeCause {
    /// This operation, requested by a caller.
    pub(crate) fn by(self, origin: &Origin) -> Trigger<'_> {
        Trigger { cause: self, origin: Some(origin) }
    }

    /// This operation, performed by a lifecycle rule.
    pub(crate) fn by_rule(self) -> Trigger<'static> {
        Trigger { cause: self, origin: None }
    }

    /// The cause of a change to the headers of an object. Tags take precedence over the ACL.
    pub(crate) fn of_headers(change: &InternalMetadataChange) -> Self {
        match (change.get(tags::HEADER), change.contains_key(ACL)) {
            (Some(Some(_)), _) => ChangeCause::PutTags,
            (Some(None), _) => ChangeCause::DeleteTags,
            (None, true) => ChangeCause::PutAcl,
            (None, false) => ChangeCause::ChangeHeaders,
        }
    }

    pub(crate) fn of_lock(change: LockChange) -> Self {
        match change {
            LockChange::Retention(..) => ChangeCause::PutRetention,
            LockChange::LegalHold(_) => ChangeCause::PutLegalHold,
        }
    }

    /// Whether a client requested the change. Background work is throttled while clients are active.
    pub(crate) fn is_from_client(self) -> bool {
        !matches!(self, ChangeCause::Expire | ChangeCause::ExpireWithMarker | ChangeCause::Transition)
    }

    /// The type of the event notification, if the change causes one.
    pub(crate) fn event_type(self) -> Option<EventType> {
        match self {
            ChangeCause::Put => Some(EventType::Put),
            ChangeCause::Post => Some(EventType::Posted),
            ChangeCause::Copy => Some(EventType::Copied),
            ChangeCause::CompleteUpload => Some(EventType::Completed),
            ChangeCause::Delete => Some(EventType::Deleted),
            ChangeCause::CreateDeleteMarker => Some(EventType::DeleteMarkerCreated),
            ChangeCause::PutRetention => Some(EventType::RetentionChanged),
            ChangeCause::Expire => Some(EventType::Expired),
            ChangeCause::ExpireWithMarker => Some(EventType::ExpirationMarkerCreated),
            ChangeCause::Transition => Some(EventType::Transitioned),
            ChangeCause::PutTags => Some(EventType::Tagged),
            ChangeCause::DeleteTags => Some(EventType::Untagged),
            ChangeCause::PutAcl => Some(EventType::Shared),
            ChangeCause::PutAnnotation => Some(EventType::Annotated),
            ChangeCause::DeleteAnnotation => Some(EventType::Unannotated),
            ChangeCause::ChangeHeaders | ChangeCause::PutLegalHold => None,
        }
    }
}
