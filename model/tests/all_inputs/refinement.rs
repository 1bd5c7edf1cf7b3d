//! Replays each [`Step`] in the proved systems, with the parser and the interpreter of `cargo model refine`.
//!
//! Rank r is the abstract stamp 2r, so that a quantified stamp can also lie between two ranks, or above all. The run
//! satisfies the guards about views, openness and quorums, which are the duty of the row's callers.

use std::collections::BTreeMap;

use trellis_model::proof::file;
use trellis_model::proof::logic::{Rejection, Run, Sort, Structure, System, Variable};

use crate::flaw::{Flaw, Rules, Sound};
use crate::stamp::RANK_MAX;
use crate::steps::{self, Step};

/// The replica under proof, and the source of its copies.
const ME: u64 = 0;
const SOURCE: u64 = 1;

/// Two nodes, one layout, and one round with this ballot, whose quorum is the source.
struct Domains(u64);

impl Structure for Domains {
    fn size(&self, sort: Sort) -> usize {
        match sort {
            Sort::Stamp => 2 * RANK_MAX as usize + 2,
            Sort::Node | Sort::Bool => 2,
            Sort::Set | Sort::Round | Sort::Layout => 1,
        }
    }

    fn element(&self, _: Sort, index: usize) -> u64 {
        index as u64
    }

    fn fixed(&self, name: &str, arguments: &[u64]) -> u64 {
        match name {
            "bal" => self.0,
            "in" => u64::from(arguments[0] == SOURCE),
            "holds" | "maj" => 1,
            _ => 0,
        }
    }
}

/// Returns the name of the guard or the symbol that does not justify the step.
fn replay(system: &System, step: Step) -> Result<(), String> {
    let [ballot, promised, watermark, offered] =
        [step.before.ballot, step.before.promised, step.watermark, step.offered].map(|rank| 2 * rank);
    let domains = Domains(offered);
    let mut run = Run::new(system);
    let parameters = |name| system.actions.iter().find(|action| action.name == name).map(|action| &action.parameters);
    // `register.sys` has no watermarks and no syncs, and fewer parameters.
    let mut act = |name, arguments: &[(&str, u64)]| {
        let Some(parameters) = parameters(name) else {
            return (name == "raise").then_some(()).ok_or(format!("no action `{name}`"));
        };
        let arguments = arguments.iter().filter_map(|(name, value)| Some((Variable::parse(name)?, *value)));
        let arguments: Vec<_> = arguments.filter(|(variable, _)| parameters.contains(variable)).collect();
        run.step(&domains, name, &arguments).map_err(|rejection| match rejection {
            Rejection::Guard(guard) => format!("{name}.{guard}"),
            other @ (Rejection::Unknown | Rejection::Let) => format!("{name}: {other:?}"),
        })
    };
    let answer = |n, s, b, t| [("r", 0), ("n", n), ("l", 0), ("s", s), ("b", b), ("t", t)];
    if !step.before.is_empty {
        act("take", &[("n", ME), ("s", ballot)])?;
    }
    if promised > ballot {
        act("promise", &[("n", ME), ("b", promised)])?;
    }
    act("raise", &[("n", ME), ("s", watermark)])?;
    act("start", &[("r", 0)])?;
    match step.action {
        Some("copy") if parameters("copy").is_some() => {
            act("take", &[("n", SOURCE), ("s", offered)])?;
            act("begin_pull", &[("r", 0), ("n", ME)])?;
            act("answer", &answer(SOURCE, offered, offered, 0))?;
            act("judge", &[("r", 0), ("q", 0), ("s", offered), ("m", SOURCE)])?;
            act("copy", &[("r", 0), ("n", ME)])?;
        }
        Some("promise") => act("promise", &[("n", ME), ("b", offered)])?,
        Some(_) => act("take", &[("n", ME), ("s", offered)])?,
        None => {}
    }
    if let Some(shown) = step.shown {
        let watermark = step.promise.map_or(watermark, |rank| 2 * rank);
        act("answer", &answer(ME, 2 * shown, 2 * step.after.promised, watermark))?;
    }
    let mut expected = vec![("empty", vec![ME], step.after.is_empty)];
    if let Some((_, shown)) = step.promise.zip(step.shown) {
        expected.extend([("granted", vec![0, ME], true), ("told", vec![0, ME, 2 * shown], true)]);
    }
    for stamp in 0..domains.size(Sort::Stamp) as u64 {
        expected.push(("has", vec![ME, stamp], stamp <= 2 * step.after.ballot));
        expected.push(("promised", vec![ME, stamp], stamp <= 2 * step.after.promised));
    }
    let mut differences = expected.iter().filter(|(name, arguments, value)| {
        let is_in_both_systems = matches!(*name, "has" | "promised");
        (run.value(&domains, name, arguments)).map_or(is_in_both_systems, |found| found != u64::from(*value))
    });
    match differences.next() {
        Some((name, ..)) => Err(format!("the state `{name}`")),
        None if !step.after.is_valid() => Err("the invariant of a row".to_owned()),
        None if step.action.is_some() && step.after == step.before => Err("a second value for one stamp".to_owned()),
        None => Ok(()),
    }
}

/// Each violated rule, with one step that violates it.
fn violations<R: Rules>(name: &str) -> BTreeMap<String, Step> {
    let system = System::read(&file(name)).expect("the system is valid");
    let violation = |step| Some((replay(&system, step).err()?, step));
    steps::all::<R>().into_iter().filter_map(violation).collect()
}

#[test]
fn every_step_of_a_row_is_a_step_of_the_proved_systems() {
    for name in ["register.sys", "trellis.sys"] {
        assert_eq!(violations::<Sound>(name), BTreeMap::new(), "{name}");
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Without<const FLAW: usize>;

impl<const FLAW: usize> Rules for Without<FLAW> {
    fn has_flaw(flaw: Flaw) -> bool {
        flaw as usize == FLAW
    }
}

#[test]
fn each_mutant_of_a_row_violates_its_guard() {
    macro_rules! violates {
        ($($flaw:ident: $name:literal $rule:literal,)+) => {$(
            let found = violations::<Without<{ Flaw::$flaw as usize }>>($name);
            assert!(found.contains_key($rule), "{}: {found:?}", stringify!($flaw));
        )+};
    }
    violates! {
        WriteIgnoresPromise: "register.sys" "take.promise_kept",
        WriteBackIgnoresPromise: "register.sys" "take.promise_kept",
        AcceptIgnoresPromise: "register.sys" "take.promise_kept",
        GoesBack: "register.sys" "the state `promised`",
        FloorUnchecked: "trellis.sys" "take.above_floor",
        SyncJoins: "trellis.sys" "copy.promise_kept",
    }
}
