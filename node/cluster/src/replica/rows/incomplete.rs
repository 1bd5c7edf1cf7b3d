//! The encoding of pages that have [stand-ins](trellis_spec::listing::unreadable) for corrupt rows.
//!
//! Such a page is sent in the body of a rejection. Internal scans, which would take a stand-in for a tombstone, therefore
//! see only that the replica abstains.

use bytes::Bytes;
use trellis_spec::listing::Scanned;
use trellis_spec::listing::unreadable::is_stand_in;
use trellis_spec::peer::CallReply;
use trellis_spec::row::RowKey;

use crate::replica::ReplyWithBody;
use crate::replica::fencing::CORRUPT_ROW;
use crate::wire::{decode, encode};

/// Turns an incomplete page into a rejection, and leaves any other reply as it is.
pub(in crate::replica) fn wrap(reply: CallReply) -> ReplyWithBody {
    fn has_stand_in<V>(page: &Scanned<RowKey, V>) -> bool {
        page.rows.iter().any(|(_, value)| is_stand_in(value))
    }
    let is_incomplete = matches!(&reply, CallReply::Scanned(page) if has_stand_in(page))
        || matches!(&reply, CallReply::Summaries(page) if has_stand_in(page))
        || matches!(&reply, CallReply::Current(page) if has_stand_in(&page.scanned))
        || matches!(&reply, CallReply::CurrentHeads(page) if has_stand_in(&page.scanned))
        || matches!(&reply, CallReply::Versions { page, .. } if page.keys.iter().any(|(_, key)| key.has_stand_in()));
    if is_incomplete {
        (CallReply::Failed, [CORRUPT_ROW, &encode(&reply)[..]].concat().into())
    } else {
        (reply, Bytes::new())
    }
}

/// The incomplete page in the body of a rejection, if there is one. The caller must resolve all its suspects.
pub(crate) fn page_in(body: &[u8]) -> Option<CallReply> {
    decode(body.strip_prefix(CORRUPT_ROW)?).ok()
}
