//! Scripts: the operations that clients run on one versioned key.
//!
//! `;` separates the operations of one client, and `|` separates clients. Operations are numbered from 0 in the order
//! in which they are written. Operations before a `:` run first, one at a time and without faults.
//!
//! | Operation | Meaning |
//! |---|---|
//! | `W`, `M`, `N` | PUT an object, a delete marker, or the null version |
//! | `INM`, `IM`*n* | PUT if there is no current object, or if the current object is that of operation *n* |
//! | `CNM`, `CM`*n* | The same conditions for a PUT of the null version |
//! | `R`, `G`*n*, `L` | GET, GET by ID, list the versions |
//! | `P`, `P`*n* | List one row: the newest, or the next below version *n* |
//! | `A`*n* | Amend the object by toggling a tag. A tagged object fails every condition. |
//! | `X`*n* | DELETE by ID if the version holds the object of operation *n* |
//! | `D`*n*, `B`*n* | DELETE by ID, without and with the governance bypass |
//! | `K`*n*, `O`*n* | Set retention in compliance or governance mode |
//! | `S`*n* | Shorten the retention to a time in the past, with the governance bypass |
//! | `H`*n*, `U`*n* | Place or remove a legal hold |
//! | `F`*n*, `FC` | Settle the row of the first attempt of operation *n*, or the current row, as maintenance does |
//! | `V`, `VNM`, `VM`*n*, `Q` | PUT, conditional PUT and GET by a coordinator that treats the bucket as unversioned |
//! | `Z` | Reconcile the key before the null version is locked. The next operation runs only if this one succeeds. |
//!
//! *n* is the number of the operation that wrote the version. `N` in its place denotes the null version, or in a
//! condition the legacy object. An operation that needs a version ID waits until a response has revealed it. Operations
//! that end in `+` share one operation ID, like the retries of one request. Those that end in `*` delegate
//! their repairs and skip tombstones, as a node's operations do. A PUT that ends in `!` is sent without a reservation, as by a
//! coordinator of release 0.5.0, and is not retried.

use trellis_spec::register::Value;
use trellis_spec::version::Condition;
use trellis_spec::version::lock::{Bypass, LockChange, Mode, Retention};

/// The true time, in milliseconds. It does not advance.
pub(crate) const NOW_MS: u64 = 100;
/// When the retention periods of `K` and `O` expire.
pub(crate) const RETAIN_UNTIL_MS: u64 = 500;

/// The payload of a version: the number of the operation that wrote it, and a tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Object(pub(crate) u8);

/// The condition that the current object is this one, or that there is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Expect(pub(super) Option<Object>);

/// The version that an operation addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Null,
    WrittenBy(usize),
}

/// The kind of an operation, as in the table above.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Put,
    PutMarker,
    PutNull,
    PutIf(Expect),
    PutNullIf(Expect),
    Get,
    GetVersion(Target),
    List,
    /// Lists one row, below the target if there is one.
    Page(Option<Target>),
    Delete(Target, Bypass, Option<Expect>),
    Amend(Target),
    Lock(Target, LockChange),
    /// Settles a version row, or the current row.
    Settle(Option<Target>),
    Unversioned(Unversioned),
    PrepareNullLock,
}

/// An operation of a coordinator that treats the bucket as unversioned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unversioned {
    Put,
    PutIf(Expect),
    Get,
}

/// One operation of a script.
#[derive(Clone, Copy, Debug)]
pub(super) struct Line {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    /// Whether the operation waits for the previous one, because both have the same client.
    pub(super) follows: bool,
    /// Whether the operation uses the shared operation ID.
    pub(super) is_retry: bool,
}

/// The operations of all clients, in the order in which they are written.
#[derive(Clone, Debug)]
pub(super) struct Script {
    pub(super) lines: Vec<Line>,
    /// The number of operations that run before the search starts.
    pub(super) prelude: usize,
}

impl Object {
    /// The object that was written before versioning was enabled.
    pub(super) const LEGACY: Object = Object(Object::TAG - 1);
    pub(super) const TAG: u8 = 0x80;

    pub(super) fn toggled(self) -> Object {
        Object(self.0 ^ Object::TAG)
    }
}

impl Value for Object {
    fn head(&self) -> Self {
        *self
    }

    fn is_whole(&self) -> bool {
        true
    }
}

impl Condition<Object> for Expect {
    fn holds(&self, current: Option<&Object>) -> bool {
        current == self.0.as_ref()
    }

    fn amend(&self, payload: &Object) -> Option<Object> {
        Some(payload.toggled())
    }
}

impl Line {
    pub(super) fn is_unreserved(&self) -> bool {
        self.name.ends_with('!')
    }
}

impl Script {
    pub(super) fn parse(text: &'static str) -> Option<Script> {
        let (prelude, clients) = text.split_once(':').unwrap_or(("", text));
        let names = |client: &'static str| client.split_terminator(';').enumerate();
        let line = |(position, name): (usize, &'static str)| {
            Some(Line {
                name,
                kind: Kind::parse(name.trim_end_matches(['+', '*', '!']))?,
                follows: position > 0,
                is_retry: name.ends_with('+'),
            })
        };
        let lines = names(prelude).chain(clients.split('|').flat_map(names)).map(line);
        Some(Script { lines: lines.collect::<Option<_>>()?, prelude: names(prelude).count() })
    }
}

impl Kind {
    pub(super) fn writes_null(self) -> bool {
        matches!(self, Kind::PutNull | Kind::PutNullIf(_))
    }

    pub(super) fn writes_legacy(self) -> bool {
        matches!(self, Kind::Unversioned(Unversioned::Put | Unversioned::PutIf(_)))
    }

    pub(super) fn is_listing(self) -> bool {
        matches!(self, Kind::List | Kind::Page(_))
    }

    fn parse(name: &str) -> Option<Kind> {
        let (verb, argument) = name.split_at_checked(name.len().checked_sub(1)?)?;
        let number = argument.parse::<u8>().ok();
        let target = number.map(|number| Target::WrittenBy(number.into()));
        let target = target.or((argument == "N").then_some(Target::Null));
        let expect = Expect(Some(number.map_or(Object::LEGACY, Object)));
        let retain = |mode, until_ms, bypass| LockChange::Retention(Some(Retention { mode, until_ms }), bypass);
        Some(match (verb, argument) {
            ("", "W") => Kind::Put,
            ("", "M") => Kind::PutMarker,
            ("", "N") => Kind::PutNull,
            ("", "R") => Kind::Get,
            ("", "L") => Kind::List,
            ("IN", "M") => Kind::PutIf(Expect(None)),
            ("IM", _) => target.and(Some(Kind::PutIf(expect)))?,
            ("CN", "M") => Kind::PutNullIf(Expect(None)),
            ("CM", _) => target.and(Some(Kind::PutNullIf(expect)))?,
            ("", "V") => Kind::Unversioned(Unversioned::Put),
            ("VN", "M") => Kind::Unversioned(Unversioned::PutIf(Expect(None))),
            ("VM", _) => target.and(Some(Kind::Unversioned(Unversioned::PutIf(expect))))?,
            ("", "Q") => Kind::Unversioned(Unversioned::Get),
            ("", "Z") => Kind::PrepareNullLock,
            ("", "P") => Kind::Page(None),
            ("P", _) => Kind::Page(Some(target?)),
            ("A", _) => Kind::Amend(target?),
            ("X", _) => Kind::Delete(target?, Bypass::None, Some(expect)),
            ("F", "C") => Kind::Settle(None),
            ("F", _) => Kind::Settle(Some(target?)),
            ("G", _) => Kind::GetVersion(target?),
            ("D", _) => Kind::Delete(target?, Bypass::None, None),
            ("B", _) => Kind::Delete(target?, Bypass::Governance, None),
            ("K", _) => Kind::Lock(target?, retain(Mode::Compliance, RETAIN_UNTIL_MS, Bypass::None)),
            ("O", _) => Kind::Lock(target?, retain(Mode::Governance, RETAIN_UNTIL_MS, Bypass::None)),
            ("S", _) => Kind::Lock(target?, retain(Mode::Compliance, NOW_MS - 1, Bypass::Governance)),
            ("H", _) => Kind::Lock(target?, LockChange::LegalHold(true)),
            ("U", _) => Kind::Lock(target?, LockChange::LegalHold(false)),
            _ => return None,
        })
    }
}
