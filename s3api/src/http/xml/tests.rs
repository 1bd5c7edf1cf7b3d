use proptest::prelude::{any, prop_assert_eq, proptest};

use super::reader::{ATTRIBUTES_MAX, ELEMENTS_MAX, OPAQUE_DEPTH_MAX};
use super::schema::{boolean, choice, group, http_time, int, iso_time, opaque, text, token};
use super::writer::ERROR_VALUE_MAX_BYTES;
use super::*;
use crate::object::Timestamp;

const ROOT: Schema = group(
    "Root",
    &[
        group("Item", &[text("Key").required(), int("Size")]).at_most(2),
        boolean("Quiet"),
        choice("Status", &["On", "Off"]),
        iso_time("Date"),
        http_time("Modified"),
        token("Word").repeated(),
        opaque("Other"),
    ],
);

fn parse(content: &str) -> Result<Element, S3Error> {
    read(format!("<Root>{content}</Root>").as_bytes(), &ROOT)
}

fn key_of(root: &Element) -> &str {
    root.child("Item").unwrap().text("Key").unwrap()
}

#[track_caller]
fn assert_rejected(result: Result<Element, S3Error>, cause: &str) {
    let error = result.unwrap_err();
    assert_eq!(error.code, Code::MalformedXML);
    assert!(error.message.contains(cause), "{}", error.message);
    assert!(error.message.len() < 500, "{:.600}", error.message);
}

proptest! {
    #[test]
    fn any_key_survives_writing_and_reading(key in "(?s:.)*|[\u{0}-\u{7f}]*") {
        let mut writer = Writer::new("Root");
        writer.group("Item", |writer| {
            writer.text("Key", &key);
        });
        let written = writer.finish();
        let root = read(written.as_bytes(), &ROOT).unwrap();
        prop_assert_eq!(key_of(&root), &key);
        prop_assert_eq!(root.to_document(), written);
    }

    #[test]
    fn number_with_trailing_text_is_rejected(number in any::<i32>(), suffix in "[ ,._]?[a-z0-9]{1,3}") {
        let size = |text: &str| {
            let root = parse(&format!("<Item><Key/><Size>{text}</Size></Item>")).ok()?;
            root.child("Item")?.integer("Size")
        };
        prop_assert_eq!(size(&number.to_string()), Some(i64::from(number)));
        let text = format!("{number}{suffix}");
        prop_assert_eq!(size(&text), text.parse::<i32>().ok().map(i64::from));
    }
}

#[test]
fn white_space_is_significant_only_in_text() {
    let pretty = "\n <Root xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\r\n\t<Quiet>\n  true\n </Quiet >\n <Item>\n  \
                  <Size> 7 </Size>\n  <Key> a\r\n\t</Key>\n </Item>\n</Root>\n";
    for start in [
        "",
        "\u{feff}",
        "<?xml version=\"1.0\"?>",
        "\u{feff}<?xml version='1.0' encoding='UTF-8' ?>",
        "\n<?xml version=\"1.0\"?>",
        "<?xml version=\"1.0\" encoding=\"utf-16\" standalone=\"yes\"?><!-- <![CDATA[ -->",
    ] {
        let root = read(format!("{start}{pretty}").as_bytes(), &ROOT).unwrap();
        assert_eq!(root.boolean("Quiet"), Some(true));
        assert_eq!(root.child("Item").unwrap().integer("Size"), Some(7));
        assert_eq!(key_of(&root), " a\r\n\t");
    }
}

#[test]
fn references_cdata_and_comments_are_resolved() {
    let root = parse("<Item><Key>a&#x1;&#13;&amp;&#233;\u{e9}&#x1F600;<![CDATA[<&>]]><!-- b -->z</Key></Item>");
    assert_eq!(key_of(&root.unwrap()), "a\u{1}\r&\u{e9}\u{e9}\u{1f600}<&>z");
    let root = parse("<Item><Key/><Size>1<!-- -->&#48;<![CDATA[95]]></Size></Item>").unwrap();
    assert_eq!(root.child("Item").unwrap().integer("Size"), Some(1095));
}

#[test]
fn namespace_prefixes_and_qualified_attributes_are_accepted() {
    let document =
        "<s3:Root xmlns:s3='a' xmlns:xsi='b'><s3:Item xsi:type='c'><Key xmlns=''>k</Key></s3:Item></s3:Root>";
    assert_eq!(key_of(&read(document.as_bytes(), &ROOT).unwrap()), "k");
}

#[test]
fn errors_name_the_element_and_the_cause() {
    let item = "<Item><Key/></Item>";
    let error = parse(&format!("{item}\n<Item><Key/>\n<Size>1,095</Size></Item>")).unwrap_err();
    assert_eq!(
        error.message,
        "Invalid XML in Root/Item[2]/Size (line 3): expected an integer without separators or units, found '1,095'."
    );
    for (content, cause) in [
        ("<Item><Key/><Size/></Item>", "found ''"),
        ("<Item><Key/><Size>4294967297</Size></Item>", "to 2147483647"),
        ("<Item/>", "Root/Item[1] (line 1): the required element Key is missing"),
        ("<Item><Key/><Key/></Item>", "Key may occur only once"),
        (&item.repeat(3), "Item may occur at most 2 times"),
        ("<Item>logs/</Item>", "unexpected text 'logs/'; allowed elements: Key, Size"),
        ("<Item><key/></Item>", "unexpected element key; allowed elements: Key, Size"),
        ("<Item Size='1'><Key/></Item>", "unexpected attribute Size"),
        ("<Item xmlns=a><Key/></Item>", "attribute is malformed"),
        ("<Item><Key>a<b/></Key></Item>", "expected a value, found the element b"),
        ("<Item><Key>&nbsp;</Key></Item>", "unknown entity &nbsp;"),
        ("<Item><Key>&#xd800;</Key></Item>", "unknown entity"),
        ("<Item><Key>a & b</Key></Item>", "Root/Item[1]/Key"),
        ("<Item><Key></Item>", "</Key>"),
        ("<Quiet>yes</Quiet>", "expected true or false, found 'yes'"),
        ("<Status>on</Status>", "expected On or Off, found 'on'"),
        ("<Modified>today</Modified>", "expected an HTTP date"),
    ] {
        assert_rejected(parse(content), cause);
    }
}

#[test]
fn input_that_is_not_one_document_is_rejected() {
    for (document, cause) in [
        (&b""[..], "the root element Root is missing"),
        (b"<", "the document"),
        (b"<Root>", "the end tag is missing"),
        (b"<Root><Other><a>", "the end tag is missing"),
        (b"<Item/>", "must be Root, not Item"),
        (b"</Root>", "the document"),
        (b"\0", "outside the root element"),
        (b"{\"Rules\": []}", "outside the root element"),
        (b"<Root/>x", "unexpected text 'x' outside the root element"),
        (b"<Root/><Root/>", "unexpected element Root after Root"),
        (b"<!DOCTYPE a [<!ENTITY b \"c\">]><Root/>", "DOCTYPE"),
        (b"\xff\xfe<\0", "UTF-16"),
        (b"<Root>\n\xe9</Root>", "line 2 is not valid UTF-8"),
    ] {
        assert_rejected(read(document, &ROOT), cause);
    }
}

#[test]
fn limits_are_exact_and_errors_stay_short() {
    let attributes = |count| {
        let attributes: String = (0..count).map(|index| format!(" x:a{index}=''")).collect();
        parse(&format!("<Word{attributes}/>"))
    };
    assert!(attributes(ATTRIBUTES_MAX).is_ok());
    assert_rejected(attributes(ATTRIBUTES_MAX + 1), "at most 16 attributes");
    assert_rejected(attributes(100_000), "at most 16 attributes");
    assert!(parse(&"<Word/>".repeat(ELEMENTS_MAX - 1)).is_ok());
    assert_rejected(parse(&"<Word/>".repeat(ELEMENTS_MAX)), "at most 100000 elements");
    let nested = |depth| parse(&format!("<Other>{}x{}</Other>", "<a>".repeat(depth), "</a>".repeat(depth)));
    assert!(nested(OPAQUE_DEPTH_MAX).is_ok());
    assert_rejected(nested(OPAQUE_DEPTH_MAX + 1), "more than 16 levels");
    let long = "x".repeat(1 << 20);
    for content in [
        format!("<{long}/>"),
        format!("</{long}>"),
        format!("&{long};"),
        format!("<Word {long}=''/>"),
        format!("<Quiet>{long}</Quiet>"),
        "&#".repeat(1 << 20),
        "<Root>".repeat(10_000),
        long,
    ] {
        assert_rejected(parse(&content), "Invalid XML in Root");
    }
}

#[test]
fn timestamps_follow_rfc_3339() {
    const MIDNIGHT_MS: u64 = 1_389_830_400_000;
    let date = |text: &str| parse(&format!("<Date>{text}</Date>")).map(|root| root.time("Date"));
    for (text, after_ms) in [
        ("2014-01-16T00:00:00Z", 0),
        ("2014-01-16T00:00:00", 0),
        ("2014-01-16T00:00:00.25", 250),
        ("2014-01-16t00:00:00.000000000z", 0),
        ("2014-01-16T05:30:00+05:30", 0),
        ("2014-01-15T16:00:00.5-08:00", 500),
        ("2014-01-16T00:00:00.0000001Z", 1),
    ] {
        assert_eq!(date(text), Ok(Some(Timestamp::from_ms(MIDNIGHT_MS + after_ms))), "{text}");
    }
    for text in [
        "2014-01-16",
        "2014-02-30T00:00:00Z",
        "2014-01-16_00:00:00Z",
        "2014-01-16T00:00:60Z",
        "2014-01-16T00:00:00.Z",
        "2014-01-16T00:00:00Zx",
        "2014-01-16T00:00:00+24:00",
        "2014-01-16T00:00:00+1:000",
        "2014-01-16T00:00:0\u{e9}Z",
        "1969-12-31T00:00:00Z",
        "9999-12-31T23:00:00-01:00",
    ] {
        assert_eq!(date(text).map_err(|error| error.code), Err(Code::MalformedXML), "{text}");
    }
}

#[test]
fn exactly_the_control_characters_become_references() {
    for byte in (0..0x80_u8).filter(|byte| !b"&<>\"".contains(byte)) {
        let text = format!("a{}b", char::from(byte));
        let expected = match byte {
            0..=8 | 0xb..=0x1f => format!("a&#x{byte:x};b"),
            _ => text.clone(),
        };
        assert_eq!(escape(&text), expected);
    }
}

#[test]
fn error_documents_are_escaped_and_bounded() {
    let error = S3Error::with(Code::InvalidArgument, "a<b").field("Key", "x\u{1}\r&");
    let text = String::from_utf8(error_document(&error, "/bucket/<", "ID").to_vec()).unwrap();
    assert!(text.ends_with(
        "<Error><Code>InvalidArgument</Code><Message>a&lt;b</Message><Key>x&#x1;&#xd;&amp;</Key>\
         <Resource>/bucket/&lt;</Resource><RequestId>ID</RequestId></Error>"
    ));
    let long = error.field("Value", "\u{20ac}".repeat(1 << 20));
    assert!(error_document(&long, "/", "ID").len() < 2 * ERROR_VALUE_MAX_BYTES);
}
