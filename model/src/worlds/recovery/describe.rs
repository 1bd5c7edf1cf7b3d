//! A counterexample as text: each step, and the partitions that it changed.
//!
//! [`recovery`](crate::worlds::recovery) defines *shard*, *map*, *fence* and *gate*.

use trellis_spec::row::RowKey;
use trellis_spec::shard::{KeySpan, ShardId};

use super::state::{BucketRow, Rows, Shard, State, index};
use super::{Action, RecoveryWorld};

impl RecoveryWorld {
    pub(super) fn describe(&self, mut state: State, actions: &[Action]) -> String {
        self.select_rules();
        let mut lines = vec![format!("the object key is {}", key(state.key()))];
        lines.extend(partitions(&state));
        for action in actions {
            let before = partitions(&state);
            state = self.step(&state, *action).expect("the search took this step");
            let changed = partitions(&state).into_iter().filter(|line| !before.contains(line));
            lines.push(format!("{action:?}"));
            lines.extend(changed);
        }
        lines.extend(state.violation().map(str::to_owned));
        lines.join("\n")
    }
}

fn partitions(state: &State) -> Vec<String> {
    let shards = state.shards.iter().enumerate();
    let shards = shards.map(|(position, shard)| (name(state.id(position)), contents(&shard.current)));
    let others = [
        ("bucket".to_owned(), bucket(state.row())),
        ("item".to_owned(), contents(&state.items.current)),
        ("expected".to_owned(), rows(&state.expected)),
    ];
    let all = others.into_iter().chain(shards);
    all.map(|(name, contents)| format!("    {name}: {contents}")).collect()
}

fn bucket(BucketRow { state, record, map, .. }: &BucketRow) -> String {
    let shards = map.shards().iter().enumerate();
    let shards = shards.map(|(position, shard)| format!("{} {}", name(shard.id), span(&map.span(position))));
    let mut parts = vec![format!("map {}", map.version())];
    parts.extend(shards);
    parts.extend(map.current_move().map(|moving| {
        let (source, destination) = (name(moving.source), name(moving.destination));
        format!(
            "{:?} {} from {source} to {destination}",
            moving.stage,
            span(&moving.keys)
        )
    }));
    parts.push(format!(
        "{state:?}, {:?} at {}",
        record.gate.gate, record.gate.ballot.time
    ));
    parts.extend(record.has_object_lock.then(|| "Object Lock".to_owned()));
    parts.extend(record.has_items.then(|| "items".to_owned()));
    parts.join(", ")
}

fn contents(shard: &Shard) -> String {
    let fence = shard.fence.as_ref().map_or("no fence".to_owned(), |fence| {
        format!(
            "fence {} {} up to {}",
            fence.version,
            span(&fence.stable),
            end(&fence.end)
        )
    });
    let (gate, ballot) = (shard.gate.gate, shard.gate.ballot.time);
    format!("{fence}, {gate:?} at {ballot}, {}", rows(&shard.rows))
}

fn rows(rows: &Rows) -> String {
    let named = ["object", "version", "log"].iter().zip(rows);
    let rows = named.filter_map(|(name, value)| value.map(|value| format!("{name} {} {:?}", value.write, value.kind)));
    format!("[{}]", rows.collect::<Vec<_>>().join(", "))
}

fn name(shard: ShardId) -> String {
    format!("S{}", index(shard))
}

fn span(keys: &KeySpan) -> String {
    format!("{}..{}", key(&keys.from), end(&keys.to))
}

fn end(end: &Option<RowKey>) -> String {
    end.as_deref().map_or("end".to_owned(), key)
}

fn key(key: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(key))
}
