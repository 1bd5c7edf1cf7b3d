use proptest::prelude::{any, prop_assert, proptest};

use super::*;
use crate::tags::{Tag, Tags};

struct Photo(Vec<(&'static str, String)>);

impl Attributes for Photo {
    fn key(&self) -> &str {
        "2026/it's.png"
    }

    fn size(&self) -> u64 {
        70_000
    }

    /// 2013-05-24T00:00:00.999Z.
    fn modified(&self) -> Timestamp {
        Timestamp::from_ms(1_369_353_600_999)
    }

    fn header(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(header, _)| *header == name);
        found.map(|(_, value)| value.as_str())
    }
}

fn photo() -> Photo {
    let tags = "project=moon&Rating=10&id=9007199254740993&shot%20by=Zo%C3%AB%20B&empty=";
    let headers = [(CONTENT_TYPE, "image/png"), ("x-amz-meta-camera", "x100"), (tags::HEADER, tags)];
    Photo(headers.map(|(name, value)| (name, value.to_owned())).into())
}

fn matches(query: &str, object: &Photo) -> bool {
    Filter::parse(query).unwrap().matches(object)
}

#[test]
fn queries_that_match() {
    for query in [
        r#"`Content-Type` = "image/png" AND size > 65536 AND tags.project = "moon" AND `x-amz-meta-camera` != "x200""#,
        "\u{feff}where Content-Length>=70000 and X-Amz-Meta-Camera<>'a'\r\n",
        r#"key = '2026/it''s.png' AND key > "2026/" AND size <= "70000""#,
        r#"Last-Modified = "2013-05-24T02:00:00+02:00" AND Last-Modified >= 2013-05-24"#,
        r#"tags."shot by" = "Zo\u00eb B" AND `tags.shot by` = 'Zoë B' AND tags.empty = """#,
        r#"tags.Rating > 9.5 AND tags.Rating < "9" AND tags.Rating > -11"#,
        "tags.id = 9007199254740993 AND tags.id != 9007199254740992",
        "size = 70000 OR size = 1 AND size = 2",
    ] {
        assert!(matches(query, &photo()), "{query}");
    }
}

#[test]
fn sizes_with_units_match() {
    let filter = Filter::parse("(size = 70kB AND size < 1 MiB) AND size > '0.5 KiB'AND size > 1.5").unwrap();
    assert!(filter.matches(&photo()));
}

#[test]
fn queries_that_do_not_match() {
    for query in [
        "(size = 70000 OR size = 1) AND size = 2",
        "size < 70000 OR size > 70000",
        r#"tags.missing != "a" OR x-amz-meta-missing != "a""#,
        r#"tags.rating = 10 OR tags.project = "Moon""#,
        "tags.project != 1",
        r#"Last-Modified > "2013-05-24T00:00:00Z""#,
    ] {
        assert!(!matches(query, &photo()), "{query}");
    }
}

#[test]
fn an_object_without_a_content_type_has_the_default() {
    assert!(matches("Content-Type = 'binary/octet-stream'", &Photo(Vec::new())));
}

#[test]
fn parameters_of_a_content_type_count_only_if_the_query_has_some() {
    let page = Photo(vec![(CONTENT_TYPE, "text/html ; charset=utf-8".to_owned())]);
    assert!(matches("Content-Type = 'text/html'", &page));
    assert!(matches("Content-Type = 'text/html ; charset=utf-8'", &page));
    assert!(!matches("Content-Type != 'text/html'", &page));
    assert!(!matches("Content-Type = 'text/html ; charset=utf-16'", &page));
}

#[test]
fn only_the_metadata_of_an_sse_c_object_is_hidden() {
    let mut object = photo();
    object.0.push((CUSTOMER_ALGORITHM, "AES256".to_owned()));
    assert!(!matches("Content-Type >= '' OR x-amz-meta-camera >= ''", &object));
    assert!(matches("tags.project = 'moon' AND size > 0", &object));
}

#[test]
fn errors_point_at_the_character_that_is_wrong() {
    let too_many = ["size=1"; 33].join(" OR ");
    let too_long = format!("key = '{}'", "é".repeat(1024));
    for (query, position, problem) in [
        ("", 1, "expected a field"),
        ("colour = 'red'", 1, "but found colour"),
        ("tags. = 'a'", 1, "expected a field"),
        ("tags.é = moon", 10, "a string in quotes"),
        ("tags.a == 'b'", 9, "but found ="),
        ("size > large", 8, "expected a size"),
        ("size > 500.000", 8, "write 500000"),
        ("size > '1.500'", 8, "write 1500"),
        ("size > 500,000", 11, "write numbers like"),
        ("size > 1G", 8, "write GB or GiB"),
        ("size > 1 AND", 13, "but the query ends"),
        ("size > 1 size < 2", 10, "AND, OR or the end"),
        ("(size > 1", 10, "closing parenthesis"),
        ("size > 1 ORDER BY size", 10, "ORDER BY is not supported"),
        ("key REGEXP 'a'", 5, "an operator"),
        ("key = 'a", 7, "the closing ' is missing"),
        (r#"key = "a\q""#, 7, "invalid escape"),
        ("key = “a”", 7, "straight quote"),
        ("size > 1 && size < 2", 10, "unexpected character '&'"),
        ("Last-Modified > '2026-02-30'", 17, "a time such as"),
        (&"(".repeat(2000), 33, "nested"),
        (&too_many, 321, "more than 32 comparisons"),
        (&too_long, 1029, "the limit is 2048"),
    ] {
        let error = Filter::parse(query).unwrap_err();
        assert_eq!(error.position, position, "{query}: {error}");
        assert!(error.problem.contains(problem), "{query}: {error}");
    }
}

proptest! {
    #[test]
    fn any_text_parses_or_has_an_error_within_it(query in r#"(size|key|tags\.|Last-Modified| AND |[()<=>!'"`\\é1 .-]|\PC){0,12}"#) {
        if let Err(error) = Filter::parse(&query) {
            prop_assert!((1..=query.chars().count() + 1).contains(&error.position));
        }
    }

    #[test]
    fn a_tag_that_is_quoted_as_json_stays_text(key in "\\PC{1,20}", value in any::<String>()) {
        let query = format!("tags.{} = {}", serde_json::json!(key), serde_json::json!(value));
        let tags: Tags = [Tag { key, value }].into_iter().collect();
        prop_assert!(matches(&query, &Photo(vec![(tags::HEADER, tags.encode())])));
        prop_assert!(!matches(&query, &Photo(Vec::new())));
    }
}
