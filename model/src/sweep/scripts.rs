//! Enumerates client [scripts](crate::operations::script).

use std::collections::BTreeSet;

use crate::operations::script::{Kind, Script, ScriptOp};
use crate::operations::value::Condition;

/// The operations on one key, in script notation.
const OPERATIONS: [&str; 7] = ["W", "DEL", "R", "INM", "IM", "ANY", "CDEL"];

/// Returns every script of exactly `length` operations.
pub fn scripts(length: usize) -> Vec<String> {
    let mut texts: Vec<String> = OPERATIONS.map(str::to_owned).into();
    for _ in 1..length {
        texts = texts.iter().flat_map(|text| extensions(text)).collect();
    }
    texts
}

/// Returns every script of exactly `length` operations, except those that differ only in the order of their clients.
pub fn distinct_scripts(length: usize) -> Vec<String> {
    let (texts, mut seen) = (scripts(length), BTreeSet::new());
    let distinct = texts.iter().filter(|text| seen.insert(canonical_form(text)));
    distinct.cloned().collect()
}

/// Appends each operation to the last client, and as a new client.
fn extensions(text: &str) -> Vec<String> {
    let extend_with = |separator| OPERATIONS.map(|operation| format!("{text}{separator}{operation}"));
    [extend_with(';'), extend_with('|')].concat()
}

/// Describes a script without reference to the order of its clients.
///
/// Sorting the clients is not enough, because `IM` and `CDEL` expect the value of the first other write in the text.
fn canonical_form(text: &str) -> Vec<(&str, Vec<(&str, usize)>)> {
    let script = Script::parse(text).expect("enumerated scripts are well formed");
    let ops = script.ops();
    let clients: Vec<&str> = text.split('|').collect();
    let expected_write = |operation: &ScriptOp| {
        let (Kind::Put(Condition::WrittenBy(write)) | Kind::Remove(Condition::WrittenBy(write))) = operation.kind
        else {
            return None;
        };
        let (earlier, client) = (&ops[..usize::from(write.0)], ops[usize::from(write.0)].client);
        let position = earlier.iter().filter(|operation| operation.client == client).count();
        Some((clients[usize::from(client)], position))
    };
    let describe = |client: u8| {
        let client_ops = ops.iter().filter(|operation| operation.client == client);
        (
            clients[usize::from(client)],
            client_ops.filter_map(expected_write).collect(),
        )
    };
    let mut form: Vec<_> = (0..).take(clients.len()).map(describe).collect();
    form.sort();
    form
}
