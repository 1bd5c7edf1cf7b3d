//! Parsing of scripts, and formatting of tables and diagram labels.

use trellis_model::operations::script::{Kind, Script};
use trellis_model::operations::value::{Condition, OpIndex};
use trellis_model::story::{mermaid, svg};
use trellis_model::worlds::rows::Table;

#[test]
fn script_notation_is_parsed() {
    let script = Script::parse("W|IM|RR|DEL@1;AGAIN1").unwrap();
    let kinds: Vec<Kind> = script.ops.iter().map(|script_op| script_op.kind).collect();
    let if_match = Kind::Put(Condition::WrittenBy(OpIndex(0)));
    assert_eq!(kinds, [Kind::Write, if_match, Kind::Read, Kind::Read, Kind::Delete, Kind::Again(OpIndex(1))]);
    assert_eq!((script.keys(), script.ops[4].client), (2, 3));
    assert_eq!(script.kind(OpIndex(5)), if_match);
    assert!(Script::parse("W|X").is_err() && Script::parse("AGAIN0").is_err());
}

#[test]
fn wide_tables_wrap_their_widest_column() {
    let cells = |cells: [&str; 3]| cells.map(str::to_owned).to_vec();
    let narrow = Table {
        head: cells(["node", "value", "state"]),
        rows: vec![cells(["0", "#0's", "one two"]), cells(["1", "", ""])],
        below: vec!["more".to_owned()],
    };
    assert_eq!(narrow.to_string(), "node | value | state\n0    | #0's  | one two\n1    |       |\nmore");
    let mut wide = narrow;
    wide.rows[0][2] = "letters ".repeat(30);
    let text = wide.to_string();
    let lengths: Vec<usize> = text.lines().map(str::len).collect();
    assert_eq!(text.matches("letters").count(), 30);
    assert!(lengths.len() == 6 && lengths.iter().all(|length| *length <= 125), "{text}");
}

#[test]
fn mermaid_special_characters_are_escaped() {
    assert_eq!(
        mermaid::escaped("#0; %%{x}\nA --> \"B\" & $$"),
        "#35;0#59; #37;#37;{x} A --#62; #34;B#34; #38; #36;#36;"
    );
}

#[test]
fn svg_text_is_wrapped_and_escaped() {
    assert_eq!(svg::wrapped("one two three", 8 * 7), ["one two", "three"]);
    assert_eq!(svg::wrapped("", 100), Vec::<String>::new());
    assert_eq!(svg::wrapped("averyverylongword x", 56), ["averyverylongword", "x"]);
    assert_eq!(svg::escaped("<a & \"b\">\n"), "&lt;a &amp; &quot;b&quot;&gt; ");
}
