//! Enumerates client [scripts](crate::operations::script).

use std::collections::BTreeSet;

use crate::operations::script::{Kind, Script, ScriptOp};
use crate::operations::value::Condition;

/// The operations on one key, in script notation.
const OPERATIONS: [&str; 7] = ["W", "DEL", "R", "INM", "IM", "ANY", "CDEL"];

/// Returns every script of exactly `length` operations.
pub fn scripts(length: usize) -> Vec<String> {
    let scripts = sequences(&OPERATIONS, length).into_iter();
    scripts.map(|(text, _)| text).collect()
}

/// Returns every script of `length` of these operations, each with the indices of its operations. An operation either
/// continues the last client, or starts a new one.
pub(super) fn sequences(operations: &[&str], length: usize) -> Vec<(String, Vec<usize>)> {
    let mut scripts = vec![(String::new(), Vec::new())];
    for position in 0..length.max(1) {
        let separators: &[&str] = if position == 0 { &[""] } else { &[";", "|"] };
        for (text, indices) in std::mem::take(&mut scripts) {
            for separator in separators {
                for (index, operation) in operations.iter().enumerate() {
                    scripts.push((format!("{text}{separator}{operation}"), [&indices[..], &[index]].concat()));
                }
            }
        }
    }
    scripts
}

/// Returns every selection of `length` of these ASCII letters, with repetition and regardless of order.
pub(super) fn multisets(letters: &str, length: usize) -> Vec<String> {
    if length == 0 {
        return vec![String::new()];
    }
    let starting_with = |(index, first): (usize, char)| {
        let rests = multisets(&letters[index..], length - 1).into_iter();
        rests.map(move |rest| format!("{first}{rest}"))
    };
    letters.char_indices().flat_map(starting_with).collect()
}

/// Returns every script of exactly `length` operations, except those that differ only in the order of their clients.
pub fn distinct_scripts(length: usize) -> Vec<String> {
    let texts = scripts(length);
    let mut seen = BTreeSet::new();
    let distinct = texts.iter().filter(|text| seen.insert(canonical_form(text)));
    distinct.cloned().collect()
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
        let earlier = &ops[..usize::from(write.0)];
        let client = ops[usize::from(write.0)].client;
        let position = earlier.iter().filter(|operation| operation.client == client).count();
        Some((clients[usize::from(client)], position))
    };
    let describe = |client: u8| {
        let client_ops = ops.iter().filter(|operation| operation.client == client);
        (clients[usize::from(client)], client_ops.filter_map(expected_write).collect())
    };
    let mut form: Vec<_> = (0..).take(clients.len()).map(describe).collect();
    form.sort();
    form
}
