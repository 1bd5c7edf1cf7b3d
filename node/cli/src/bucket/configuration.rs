//! Formats the content of a bucket's settings.

use trellis_admin::BucketConfiguration;

use crate::terminal::output::fields;

/// The deepest indentation of an XML document. No valid configuration is nested further.
const DEPTH_MAX: usize = 16;

/// One section for each setting that is set, or an empty string if there is none.
pub(super) fn sections(configuration: &BucketConfiguration) -> String {
    let blocked = configuration.blocks_customer_keys.then_some("SSE-C is rejected");
    let encryption: Vec<&str> = configuration.encryption.as_deref().into_iter().chain(blocked).collect();
    let grants = (configuration.acl.iter()).map(|grant| format!("{}: {}", grant.grantee, grant.permission));
    let tags = configuration.tags.iter().map(|(key, value)| format!("{key}={value}"));
    let short_settings = fields([
        ("encrypts", encryption.join("; ")),
        ("blocks", configuration.public_access_block.join(", ")),
        ("ownership", configuration.ownership.clone().unwrap_or_default()),
        ("acl", grants.collect::<Vec<_>>().join("\n")),
        ("tags", tags.collect::<Vec<_>>().join("\n")),
    ]);
    let documents = &configuration.documents;
    let lifecycle = if configuration.lifecycle_paused {
        "Lifecycle rules, paused until `trellis bucket confirm-lifecycle`"
    } else {
        "Lifecycle rules"
    };
    let documents = [
        ("Policy", documents.policy.clone()),
        (lifecycle, documents.lifecycle.as_deref().map(indent_xml)),
        ("Website", documents.website.as_deref().map(indent_xml)),
        ("CORS rules", documents.cors.as_deref().map(indent_xml)),
        ("Event notifications", configuration.notification.as_deref().map(indent_xml)),
    ];
    let mut text = if short_settings.is_empty() { String::new() } else { format!("\n{short_settings}") };
    for (title, document) in documents {
        if let Some(document) = document {
            text += &format!("\n\n{title}:\n{}", document.trim());
        }
    }
    escape_controls(&text)
}

/// Escapes the control characters that could make a terminal hide a part of a document. The bucket's owner chooses the text.
pub(super) fn escape_controls(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.replace("\r\n", "\n").chars() {
        if character.is_control() && !matches!(character, '\n' | '\t') {
            escaped.extend(character.escape_default())
        } else {
            escaped.push(character)
        }
    }
    escaped
}

/// Puts each element of a stored document on its own line. Stored documents escape every `<` and `>` in their text.
fn indent_xml(document: &str) -> String {
    let mut text = String::new();
    let mut depth = 0_usize;
    let lines = document.replace(">\n<", "><").replace("><", ">\n<");
    for line in lines.lines().filter(|line| !line.starts_with("<?")) {
        if line.starts_with("</") {
            depth = depth.saturating_sub(1);
        }
        text += &format!("{}{line}\n", "  ".repeat(depth.min(DEPTH_MAX)));
        if line.starts_with('<') && !line.starts_with("<!") && !line.contains("</") && !line.ends_with("/>") {
            depth += 1;
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_are_indented_and_cannot_control_the_terminal() {
        let mut configuration = BucketConfiguration::default();
        assert_eq!(sections(&configuration), "");
        configuration.documents.cors = Some("<?xml?>\n<A><B><C>x\u{9b}2J</C><D/></B></A>".to_owned());
        let expected = "\n\nCORS rules:\n<A>\n  <B>\n    <C>x\\u{9b}2J</C>\n    <D/>\n  </B>\n</A>";
        assert_eq!(sections(&configuration), expected);
    }
}
