//! The responses of the status routes, which add the fields of a [`Status`] that its evaluation does not need.

use std::time::Duration;

use futures_util::future::join4;

use super::report::Assembled;
use crate::context::AdminContext;
use crate::layout::join::{Joins, unfinished_joins};
use crate::status::Status;
use crate::status::backups::BackupStatus;
use crate::status::peers::relays::relayed_links;

/// The maximum age of the settings of automatic re-replication in a brief status.
const BRIEF_HEALING_MAX_AGE: Duration = Duration::from_secs(30);

impl AdminContext {
    /// The response of `/v1/status`.
    pub(crate) async fn status_report(&self) -> Status {
        self.complete(self.full_status(), Duration::ZERO).await
    }

    /// The response of `/v1/status/brief`.
    pub(crate) async fn brief_status_report(&self) -> Status {
        self.complete(self.recent_status(), BRIEF_HEALING_MAX_AGE).await
    }

    async fn complete(&self, assembled: impl Future<Output = Assembled>, healing_max_age: Duration) -> Status {
        let healing = self.healing(healing_max_age);
        let former_owners = Box::pin(self.former_owners());
        let (assembled, background_limit_bytes_per_s, healing, former_owners) =
            join4(assembled, self.background_limit(), healing, former_owners).await;
        let protection = Some(self.protection(&assembled));
        let serving = self.serving_with(&assembled.votes).await.serving;
        let status = assembled.status;
        let Joins { joining, staged_on } = Box::pin(unfinished_joins(self, &status.nodes)).await;
        let backups = BackupStatus::of(self.inner.backups.lock().as_deref().unwrap_or_default());
        Status {
            links: self.links(),
            background_limit_bytes_per_s,
            serving,
            healing,
            protection,
            relayed_links: relayed_links(&self.relayed_links(), &status.nodes),
            former_owners,
            joining,
            staged_on,
            backups,
            ..status
        }
    }
}
