//! Why an object changes.

use trellis_s3api::object::BesideChange;
use trellis_s3api::object::lock::LockChange;
use trellis_s3api::settings::events::Happened;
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

impl ChangeCause {
    /// The cause of a change to the headers of an object. Tags take precedence over the ACL.
    pub(crate) fn of_headers(change: &BesideChange) -> Self {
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
        !matches!(
            self,
            ChangeCause::Expire | ChangeCause::ExpireWithMarker | ChangeCause::Transition
        )
    }

    /// The type of the event, if the change has one.
    pub(crate) fn event_type(self) -> Option<Happened> {
        match self {
            ChangeCause::Put => Some(Happened::Put),
            ChangeCause::Post => Some(Happened::Posted),
            ChangeCause::Copy => Some(Happened::Copied),
            ChangeCause::CompleteUpload => Some(Happened::Completed),
            ChangeCause::Delete => Some(Happened::Deleted),
            ChangeCause::CreateDeleteMarker => Some(Happened::DeleteMarkerCreated),
            ChangeCause::PutRetention => Some(Happened::RetentionChanged),
            ChangeCause::Expire => Some(Happened::Expired),
            ChangeCause::ExpireWithMarker => Some(Happened::ExpirationMarkerCreated),
            ChangeCause::Transition => Some(Happened::Transitioned),
            ChangeCause::PutTags => Some(Happened::Tagged),
            ChangeCause::DeleteTags => Some(Happened::Untagged),
            ChangeCause::PutAcl => Some(Happened::Shared),
            ChangeCause::PutAnnotation => Some(Happened::Annotated),
            ChangeCause::DeleteAnnotation => Some(Happened::Unannotated),
            ChangeCause::ChangeHeaders | ChangeCause::PutLegalHold => None,
        }
    }
}
