//! Scripts, which list the operations of a world's clients.
//!
//! `W|INM|RR` describes three concurrent clients: one writes, one writes if the object is absent, and one reads twice.
//! `|` separates clients, and `;` separates the operations of one client. Consecutive reads need no separator.

use std::fmt;

use super::value::{Condition, Key, OpIndex};

/// The kind of an operation, with its script notation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// `W`: an unconditional write.
    Write,
    /// `DEL`: an unconditional delete.
    Delete,
    /// `INM`, `IM`, `ANY`: a conditional write.
    Put(Condition),
    /// `CDEL`: a conditional delete.
    Remove(Condition),
    /// `AGAIN0`: a retry of operation 0 at another coordinator, under the same operation ID.
    Again(OpIndex),
    /// `R`: a read.
    Read,
    /// `H`: a read of only the metadata.
    Head,
    /// `LIST`: a listing of all objects, page by page.
    List,
    /// `DROP`: a deletion of the bucket.
    DropBucket,
    /// `ELECT`: a proposal of the next layout.
    Elect,
}

/// One operation of one client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ScriptOp {
    /// The index of the client.
    pub client: u8,
    /// The kind of operation.
    pub kind: Kind,
    /// The key of the object.
    pub key: Key,
}

/// The operations of all clients. Each client runs its operations sequentially.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    /// The operations, in the order of the script's text.
    pub ops: Vec<ScriptOp>,
    text: String,
}

/// A syntax error in a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptError(String);

impl Script {
    /// Parses a script. The suffix `@1` applies an operation to key 1; the default is key 0.
    pub fn parse(text: &str) -> Result<Script, ScriptError> {
        let mut ops = Vec::new();
        for (client, client_text) in (0u8..).zip(text.split('|')) {
            for word in client_text.split(';') {
                let (name, key) = word.split_once('@').unwrap_or((word, "0"));
                let key = Key(parse_number(key)?);
                for kind in parse_kinds(name.trim())? {
                    ops.push(ScriptOp { client, kind, key });
                }
            }
        }
        resolve_conditions(&mut ops);
        for (op, operation) in ops.iter().enumerate() {
            if matches!(operation.kind, Kind::Again(original) if usize::from(original.0) >= op) {
                return Err(ScriptError("only an earlier operation can be retried".to_owned()));
            }
        }
        Ok(Script { ops, text: text.to_owned() })
    }

    /// Returns the operations, in the order of the script's text.
    pub fn ops(&self) -> &[ScriptOp] {
        &self.ops
    }

    /// Returns the kind of an operation. For a retry, this is the kind of the original operation.
    pub fn kind(&self, op: OpIndex) -> Kind {
        self.ops()[usize::from(self.author(op).0)].kind
    }

    /// Returns the operation whose value `op` writes: the original operation for a retry, and otherwise `op` itself.
    pub fn author(&self, op: OpIndex) -> OpIndex {
        if let Kind::Again(original) = self.ops()[usize::from(op.0)].kind { self.author(original) } else { op }
    }

    /// Returns a label for each client, with its index and its operations.
    pub fn clients(&self) -> Vec<String> {
        let ops = || self.ops().iter().enumerate();
        let count = self.ops().last().map_or(0, |operation| operation.client + 1);
        let client = |client: u8| {
            let client_ops = ops().filter(|(_, operation)| operation.client == client);
            let client_ops: Vec<String> =
                client_ops.map(|(op, operation)| format!("#{op} {}", operation.kind)).collect();
            format!("client {client} ({})", client_ops.join(", "))
        };
        (0..count).map(client).collect()
    }

    /// Returns the number of objects.
    pub fn keys(&self) -> u8 {
        self.ops().iter().map(|operation| operation.key.0 + 1).max().unwrap_or(1)
    }

    /// Returns whether the script elects a layout.
    pub fn is_election(&self) -> bool {
        self.ops().iter().any(|operation| operation.kind == Kind::Elect)
    }

    /// Returns whether a client deletes the bucket, in which case the world needs a gate.
    pub fn has_gate(&self) -> bool {
        self.ops().iter().any(|operation| operation.kind == Kind::DropBucket)
    }
}

impl Kind {
    /// Returns whether the operation needs a fresh stamp when it starts.
    pub fn is_stamped(self) -> bool {
        match self {
            Kind::Write | Kind::Delete | Kind::Put(_) | Kind::Remove(_) => true,
            Kind::Again(_) | Kind::DropBucket | Kind::Elect => true,
            Kind::Read | Kind::Head | Kind::List => false,
        }
    }
}

fn parse_kinds(name: &str) -> Result<Vec<Kind>, ScriptError> {
    let unresolved = Condition::WrittenBy(OpIndex(u8::MAX));
    Ok(match name {
        "W" => vec![Kind::Write],
        "DEL" => vec![Kind::Delete],
        "INM" => vec![Kind::Put(Condition::Absent)],
        "IM" => vec![Kind::Put(unresolved)],
        "ANY" => vec![Kind::Put(Condition::Present)],
        "CDEL" => vec![Kind::Remove(unresolved)],
        "LIST" => vec![Kind::List],
        "DROP" => vec![Kind::DropBucket],
        "ELECT" => vec![Kind::Elect],
        "H" => vec![Kind::Head],
        _ if !name.is_empty() && name.bytes().all(|letter| letter == b'R') => vec![Kind::Read; name.len()],
        _ => match name.strip_prefix("AGAIN") {
            Some(original) => vec![Kind::Again(OpIndex(parse_number(original)?))],
            None => return Err(ScriptError(format!("`{name}` is not an operation"))),
        },
    })
}

/// Makes each `IM` and `CDEL` expect the value of the first other operation in the script that writes one.
fn resolve_conditions(ops: &mut [ScriptOp]) {
    let writes = |operation: &ScriptOp| matches!(operation.kind, Kind::Write | Kind::Put(_));
    let writers: Vec<u8> =
        (0u8..).zip(ops.iter()).filter(|(_, operation)| writes(operation)).map(|(op, _)| op).collect();
    for (op, operation) in (0u8..).zip(ops.iter_mut()) {
        if let Kind::Put(condition @ Condition::WrittenBy(_)) | Kind::Remove(condition @ Condition::WrittenBy(_)) =
            &mut operation.kind
        {
            let target = writers.iter().copied().find(|writer| *writer != op).unwrap_or(op);
            *condition = Condition::WrittenBy(OpIndex(target));
        }
    }
}

fn parse_number(text: &str) -> Result<u8, ScriptError> {
    text.trim()
        .parse()
        .ok()
        .filter(|number| *number < 16)
        .ok_or_else(|| ScriptError(format!("`{text}` is not a number below 16")))
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Display for ScriptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ScriptError {}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Kind::Write => f.write_str("write"),
            Kind::Delete => f.write_str("delete"),
            Kind::Put(Condition::Absent) => f.write_str("write if absent"),
            Kind::Put(Condition::Present) => f.write_str("write if present"),
            Kind::Put(Condition::WrittenBy(op)) => write!(f, "write if written by #{}", op.0),
            Kind::Remove(Condition::Absent) => f.write_str("delete if absent"),
            Kind::Remove(Condition::Present) => f.write_str("delete if present"),
            Kind::Remove(Condition::WrittenBy(op)) => write!(f, "delete if written by #{}", op.0),
            Kind::Again(op) => write!(f, "retry #{} at another coordinator", op.0),
            Kind::Read => f.write_str("read"),
            Kind::Head => f.write_str("read the metadata"),
            Kind::List => f.write_str("list"),
            Kind::DropBucket => f.write_str("delete the bucket"),
            Kind::Elect => f.write_str("propose the next layout"),
        }
    }
}
