//! The retention and the legal hold of a version. A retention in the destination is never shortened.

use super::Attributes;
use super::attributes::Retention;
use super::compare::{Comparison, Update};
use crate::bucket::{Subresource, Version};
use crate::error::Result;
use crate::job::Job;
use crate::xml::{Element, format_time};

pub(crate) const RETENTION: Subresource =
    Subresource { query: "retention", operations: ["GetObjectRetention", "PutObjectRetention"], roots: &["Retention"] };
pub(crate) const LEGAL_HOLD: Subresource = Subresource {
    query: "legal-hold",
    operations: ["GetObjectLegalHold", "PutObjectLegalHold"],
    roots: &["LegalHold"],
};
const STRONGER_LOCKS: &str = "Some copies have a stronger lock than their source, which they keep. A retention is never \
                              shortened, and a legal hold is removed only with --delete.";

impl Retention {
    fn mode(self) -> &'static str {
        if self.is_compliance { "COMPLIANCE" } else { "GOVERNANCE" }
    }

    /// Whether this protects at least as much as `other`. Some stores round the date down to seconds.
    fn covers(self, other: Retention) -> bool {
        self.is_compliance >= other.is_compliance && self.until_ms / 1000 >= other.until_ms / 1000
    }
}

/// The retention, unless it has expired. Stores reject a date in the past.
fn active_retention(attributes: &Attributes, now_ms: u64) -> Option<Retention> {
    attributes.retention.filter(|retention| retention.until_ms / 1000 > now_ms / 1000)
}

/// The headers that give a new version the same lock.
pub(crate) fn lock_headers(attributes: &Attributes, now_ms: u64) -> Vec<(&'static str, String)> {
    let mut headers = Vec::new();
    if let Some(retention) = active_retention(attributes, now_ms) {
        headers.push(("x-amz-object-lock-mode", retention.mode().to_owned()));
        headers.push(("x-amz-object-lock-retain-until-date", format_time(retention.until_ms)));
    }
    if attributes.has_legal_hold {
        headers.push(("x-amz-object-lock-legal-hold", "ON".to_owned()));
    }
    headers
}

impl Job {
    pub(super) async fn update_retention(&self, comparison: Comparison<'_>) -> Result<Update> {
        let now_ms = self.session.now_ms();
        let existing = active_retention(comparison.copy, now_ms);
        let wanted = match (active_retention(&comparison.original.attributes, now_ms), existing) {
            (None, None) => return Ok(Update::Unneeded),
            (wanted, Some(existing)) if wanted.is_none_or(|wanted| existing.covers(wanted)) => {
                if wanted.is_none_or(|wanted| !wanted.covers(existing)) {
                    self.session.note(STRONGER_LOCKS);
                }
                return Ok(Update::Unneeded);
            }
            _ if self.keeps_existing() && !comparison.is_new => return Ok(Update::Conflict),
            (Some(wanted), existing) if existing.is_none_or(|existing| wanted.covers(existing)) => wanted,
            // Combining both would create a compliance retention that nobody has asked for.
            _ => {
                let detail =
                    "the copy has a retention that is stronger in its mode or its date, and weaker in the other";
                return Ok(Update::Impossible(detail.to_owned()));
            }
        };
        let until_ms = existing.map_or(0, |existing| existing.until_ms).max(wanted.until_ms);
        let elements =
            vec![Element::value("Mode", wanted.mode()), Element::value("RetainUntilDate", format_time(until_ms))];
        let changes_mode = existing.is_some_and(|existing| existing.is_compliance != wanted.is_compliance);
        self.write_lock(RETENTION, comparison.destination, elements, changes_mode).await
    }

    pub(super) async fn update_legal_hold(&self, comparison: Comparison<'_>) -> Result<Update> {
        let subject = self.attribute(comparison.source, LEGAL_HOLD.query);
        let has_hold = comparison.original.attributes.has_legal_hold;
        let status = match (has_hold, comparison.copy.has_legal_hold) {
            (true, true) | (false, false) => {
                self.record_copy(subject, has_hold.then_some(&"ON"));
                return Ok(Update::Unneeded);
            }
            (true, false) if comparison.is_new && self.is_restore() => "ON",
            (true, false) if !self.may_add(subject) => {
                return Ok(Update::Conflict);
            }
            (true, false) => "ON",
            // Without the permission, the source's response omits the hold.
            (false, true) if self.options().delete => {
                let reading = self.source.read(LEGAL_HOLD, Some(comparison.source)).await?;
                if reading.obstacle().is_some() {
                    return Ok(Update::Unneeded);
                } else if !self.may_replace(subject, Some(&"ON")) {
                    return Ok(Update::Conflict);
                }
                "OFF"
            }
            (false, true) => {
                self.session.note(STRONGER_LOCKS);
                return Ok(Update::Unneeded);
            }
        };
        let elements = vec![Element::value("Status", status)];
        let update = self.write_lock(LEGAL_HOLD, comparison.destination, elements, false).await?;
        if update == Update::Done {
            self.record_copy(subject, has_hold.then_some(&"ON"));
        }
        Ok(update)
    }

    async fn write_lock(
        &self,
        subresource: Subresource,
        version: Version<'_>,
        elements: Vec<Element>,
        bypasses_governance: bool,
    ) -> Result<Update> {
        if self.destination.has_lock == Some(false) {
            return Ok(Update::Impossible("the destination bucket has no Object Lock".to_owned()));
        }
        if self.options().dry_run {
            return Ok(Update::Done);
        }
        if let Some(obstacle) = self.destination.read(subresource, Some(version)).await?.obstacle() {
            return Ok(Update::Impossible(obstacle));
        }
        let document = Element::group(subresource.roots[0], elements).to_document();
        let call = self.destination.put(subresource, Some(version), document.into_bytes());
        let call = call.headers(bypasses_governance.then_some(("x-amz-bypass-governance-retention", "true")));
        Ok(self.destination.try_write(call).await?.map_or(Update::Done, Update::Impossible))
    }
}
