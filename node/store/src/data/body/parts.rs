//! Reads the part rows of a multipart upload.
//!
//! Each write of a part is a separate immutable row, so one part number can have several rows, of which the newest
//! counts.

use std::collections::BTreeMap;

use trellis_cluster::Coordinator;
use trellis_env::seeded::NodeRules;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{Etag, Timestamp};
use trellis_s3api::store::Rest;
use trellis_s3api::store::multipart::PartInfo;
use trellis_spec::listing::ReplyFilter;
use trellis_spec::register::OpId;
use trellis_spec::row::{Address, Part, Placement, Row, RowKey, UploadId, successor};
use trellis_spec::upload::precedence;

use crate::data::object::attributes::{self, Headers};
use crate::read_failed;

/// The row of a part, with its address.
pub struct StoredPart {
    pub address: Address,
    /// The ID of the operation that wrote the row.
    pub op: OpId,
    /// Orders the writes of one part number. A write has a higher value than all that had finished before it started.
    pub sequence: u32,
    /// The description of the part as it is stored: the ETag and the checksums may be encrypted.
    pub info: PartInfo,
    pub checksums: Headers,
}

/// The stored parts of an upload with numbers above `after`, grouped by number. Returns more than `limit` numbers
/// unless the listing ends first.
pub async fn stored_parts(
    coordinator: &Coordinator,
    upload: UploadId,
    after: u16,
    limit: usize,
) -> Result<(BTreeMap<u16, Vec<StoredPart>>, Rest), StoreError> {
    let to = successor(&Address::parts_from(upload, 0)).expect("table tags are below 0xff");
    let from = Address::parts_from(upload, after.saturating_add(1));
    parts_between(coordinator, upload, from, to, limit).await
}

/// The parts in a range of row keys, by part number.
pub(crate) async fn parts_between(
    coordinator: &Coordinator,
    upload: UploadId,
    mut from: RowKey,
    to: RowKey,
    limit: usize,
) -> Result<(BTreeMap<u16, Vec<StoredPart>>, Rest), StoreError> {
    let placement = Placement::Upload(upload);
    let mut parts: BTreeMap<u16, Vec<StoredPart>> = BTreeMap::new();
    loop {
        let span = coordinator.span(placement, from, to.clone());
        let page = coordinator.list_rows(&span, ReplyFilter::All).await.map_err(read_failed)?.page;
        for (key, accepted) in page.rows {
            if let Some(row) = accepted.content.live().and_then(Row::part) {
                parts.entry(row.number).or_default().push(stored_part(placement, key, accepted.op, row.clone()));
            }
        }
        match page.bound {
            // Stop only beyond the limit, so that all rows of the last requested number are included.
            Some(_) if parts.len() > limit => return Ok((parts, Rest::More)),
            Some(bound) => from = bound,
            None => return Ok((parts, Rest::End)),
        }
    }
}

/// The current part among those stored under one number. Of two concurrent uploads, either may win.
pub(crate) fn newest_part(writes: &[StoredPart]) -> Option<&StoredPart> {
    writes.iter().max_by_key(|part| precedence::<NodeRules>(part.sequence, part.op))
}

fn stored_part(placement: Placement, key: RowKey, op: OpId, row: Part) -> StoredPart {
    let info = PartInfo {
        number: row.number,
        size: row.size,
        etag: Etag::parse(&row.etag),
        modified: Timestamp::from_ms(row.modified_ms),
        checksums: attributes::checksums(&row.checksums),
        encryption: Vec::new(),
    };
    StoredPart { address: Address { placement, key }, op, sequence: row.turn, info, checksums: row.checksums }
}
