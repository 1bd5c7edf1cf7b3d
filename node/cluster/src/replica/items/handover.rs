//! The K2V values of a [handover](trellis_spec::handover).

use trellis_spec::causal::{Dot, Value};
use trellis_spec::handover::Evidence;
use trellis_spec::row::{Blob, RowKey};
use trellis_storage::{Position, Versioned, cold};

use super::ItemReplica;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::replica::fencing::{ReplicaError, RequestContext};

impl ItemReplica<'_> {
    /// This owner's evidence about a value, whose content it reads.
    pub(in crate::replica) async fn evidence_about(
        &self,
        context: RequestContext,
        key: &[u8],
        dot: Dot,
    ) -> Result<Versioned<Evidence>, ReplicaError> {
        let evidence = self.update_items(context, |writer| {
            let mut rows = writer.tables.rows_of(key)?;
            writer.tables.load_values(key, &mut rows, |loaded| loaded == dot)?;
            cold::check()?;
            let values = rows.to_values();
            let content = values.iter().find(|value| value.dot == dot).map(Value::is_complete);
            let value = if rows.lost().contains(&dot) {
                Evidence::LacksMetadata
            } else {
                Evidence::of_item_value(content, writer.state.replica.vector().contains(dot))
            };
            let written_at = writer.state.written_at;
            Ok(Versioned { value, written_at })
        });
        match evidence.await {
            Err(error) if error.is_corrupt() => {
                Ok(Versioned { value: Evidence::LacksMetadata, written_at: Position::default() })
            }
            evidence => evidence,
        }
    }

    /// The content of a value in any epoch, if it is intact.
    pub(in crate::replica) fn content_in(
        &self,
        epoch: PartitionEpoch,
        key: &[u8],
        dot: Dot,
    ) -> Result<Option<Blob>, CellsError> {
        let stored = self.tables(epoch).value(key, dot)?;
        cold::check()?;
        Ok(stored.and_then(|(_, content)| content))
    }

    /// Stores the content of a value if the item still has its entry, and returns whether it does.
    pub(in crate::replica) async fn restore_content(
        &self,
        context: RequestContext,
        key: &RowKey,
        dot: Dot,
        content: Blob,
    ) -> Result<bool, ReplicaError> {
        self.update_items(context, |writer| {
            let mut rows = writer.tables.rows_of(key)?;
            writer.tables.load_values(key, &mut rows, |_| true)?;
            writer.tables.preload(key);
            cold::check()?;
            // Without the entry, the offer would add a value that may have been deleted long ago.
            let Some(entry) = rows.item.entries.get(&dot).cloned() else {
                return Ok(false);
            };
            let bytes = Some(content.clone());
            writer.offer(key, &rows, vec![Value { dot, entry, bytes }], false)?;
            Ok(true)
        })
        .await
    }
}
