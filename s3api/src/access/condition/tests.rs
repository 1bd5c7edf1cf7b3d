//! Tests of conditions against the behaviour that AWS documents.

use super::super::facts::tests::TestFacts;
use super::*;

#[track_caller]
fn holds(operator: &str, key: &str, values: &str, facts: Option<&[&str]>) -> bool {
    let condition = Condition::parse(operator, key, &Json::read(values).unwrap()).unwrap();
    condition.holds(&facts.map_or_else(TestFacts::default, |facts| TestFacts::new(&[(key, facts)])))
}

/// Each case gives the expected results for a request with the first value, with the second value, and without the key.
#[test]
fn operators_do_what_aws_documents() {
    let cases = [
        ("StringEquals", "s3:prefix", "[\"a\", \"b\"]", "b", "B", [true, false, false]),
        ("StringNotEquals", "s3:prefix", "[\"a\", \"b\"]", "c", "b", [true, false, true]),
        ("StringEqualsIgnoreCase", "s3:prefix", "\"Straße\"", "STRAßE", "x", [true, false, false]),
        ("StringEquals", "s3:prefix", "\"a*\"", "a*", "ab", [true, false, false]),
        ("StringLike", "s3:prefix", "\"a*\"", "ab", "b", [true, false, false]),
        ("StringNotLike", "s3:prefix", "\"a*\"", "b", "ab", [true, false, true]),
        ("StringEqualsIfExists", "s3:prefix", "\"a\"", "a", "b", [true, false, true]),
        ("NumericLessThanEquals", "s3:max-keys", "10", "10", "11", [true, false, false]),
        ("NumericGreaterThan", "s3:max-keys", "\"10\"", "11", "10", [true, false, false]),
        ("NumericNotEquals", "s3:max-keys", "10", "11", "10", [true, false, true]),
        (
            "DateGreaterThan",
            "aws:CurrentTime",
            "\"2026-01-31T12:00Z\"",
            "2026-01-31T12:00:01Z",
            "2026-01-31T12:00:00Z",
            [true, false, false],
        ),
        (
            "DateLessThan",
            "aws:CurrentTime",
            "\"2026-01-31T12:00:00.5+02:00\"",
            "2026-01-31T09:59:59Z",
            "2026-01-31",
            [true, true, false],
        ),
        ("DateLessThan", "aws:EpochTime", "100000", "99999", "100000", [true, false, false]),
        ("Bool", "aws:SecureTransport", "false", "false", "true", [true, false, false]),
        ("Bool", "aws:SecureTransport", "\"True\"", "true", "false", [true, false, false]),
        ("IpAddress", "aws:SourceIp", "\"192.0.2.0/24\"", "192.0.2.255", "192.0.3.0", [true, false, false]),
        ("IpAddress", "aws:SourceIp", "\"192.0.2.7\"", "::ffff:192.0.2.7", "192.0.2.8", [true, false, false]),
        ("NotIpAddress", "aws:SourceIp", "\"2001:db8::/32\"", "2001:db9::1", "2001:db8:1::1", [true, false, true]),
        ("IpAddress", "aws:SourceIp", "\"0.0.0.0/0\"", "1.2.3.4", "::1", [true, false, false]),
        (
            "ArnLike",
            "aws:PrincipalArn",
            "\"arn:aws:iam::*:user/a*\"",
            "arn:aws:iam:::user/anna",
            "arn:aws:iam:::user/b",
            [true, false, false],
        ),
        (
            "DateLessThan",
            "aws:CurrentTime",
            "\"2027\"",
            "2026-12-31T23:59:59Z",
            "2027-01-01T00:00:00Z",
            [true, false, false],
        ),
        ("NumericLessThan", "aws:EpochTime", "100000", "99999", "100000", [true, false, false]),
        (
            "ArnEquals",
            "aws:PrincipalArn",
            "\"arn:aws:iam::123456789012:user/anna\"",
            "arn:aws:iam:::user/anna",
            "arn:aws:iam:::user/b",
            [true, false, false],
        ),
        (
            "StringNotLike",
            "aws:PrincipalArn",
            "\"arn:aws:iam::123456789012:user/a*\"",
            "arn:aws:iam:::user/b",
            "arn:aws:iam:::user/anna",
            [true, false, true],
        ),
        ("Null", "s3:if-none-match", "false", "*", "x", [true, true, false]),
        ("Null", "s3:if-none-match", "\"true\"", "*", "x", [false, false, true]),
    ];
    for (operator, key, values, first, second, expected) in cases {
        let actual = [Some([first]), Some([second]), None]
            .map(|facts| holds(operator, key, values, facts.as_ref().map(|facts| facts.as_slice())));
        assert_eq!(actual, expected, "{operator} {key} {values}");
    }
}

#[test]
fn sets_are_compared_value_by_value() {
    let holds = |operator, facts| holds(operator, "s3:RequestObjectTagKeys", "[\"a\", \"b\"]", facts);
    let cases: [(&str, [bool; 4]); 4] = [
        ("ForAllValues:StringEquals", [true, false, false, true]),
        ("ForAnyValue:StringEquals", [true, true, false, false]),
        ("ForAllValues:StringNotEquals", [false, false, true, true]),
        ("ForAnyValue:StringNotEquals", [false, true, true, false]),
    ];
    for (operator, expected) in cases {
        let facts: [Option<&[&str]>; 4] = [Some(&["a", "b"]), Some(&["a", "c"]), Some(&["c"]), None];
        assert_eq!(facts.map(|facts| holds(operator, facts)), expected, "{operator}");
    }
}

#[test]
fn invalid_conditions_are_rejected() {
    for (operator, key, values) in [
        ("StringLik", "s3:prefix", "\"a\""),
        ("stringLike", "s3:prefix", "\"a\""),
        ("NumericLike", "s3:max-keys", "1"),
        ("NumericEquals", "s3:max-keys", "\"many\""),
        ("NumericEquals", "s3:prefix", "1"),
        ("IpAddress", "aws:SourceIp", "\"192.0.2.0/33\""),
        ("IpAddress", "aws:SourceIp", "\"192.0.2\""),
        ("IpAddress", "s3:prefix", "\"192.0.2.1\""),
        ("Bool", "aws:SecureTransport", "\"yes\""),
        ("DateEquals", "aws:CurrentTime", "\"tomorrow\""),
        ("NumericEquals", "aws:CurrentTime", "1"),
        ("BinaryEquals", "s3:prefix", "\"QQ==\""),
        ("ForSomeValues:StringLike", "s3:prefix", "\"a\""),
        ("StringLike", "s3:RequestObjectTagKeys", "\"a\""),
        ("StringLike", "s3:prefix", "[]"),
        ("StringLike", "s3:prefix", "{}"),
        ("StringLike", "aws:SourceVpc", "\"vpc-1\""),
    ] {
        let values = Json::read(values).unwrap();
        assert!(Condition::parse(operator, key, &values).is_err(), "{operator} {key}");
    }
}
