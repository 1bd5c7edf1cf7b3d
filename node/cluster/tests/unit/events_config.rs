//! Tests of `events::config`.

use trellis_cluster::events::config::{WebhookConfig, header};

#[test]
fn webhook_needs_a_valid_name_and_url() {
    for webhook in ["audit-1=https://example.org/events?from=trellis", "audit=http://[::1]:8080"] {
        assert!(WebhookConfig::parse(webhook).is_ok(), "{webhook}");
    }
    for webhook in ["a:b=http://h", "=http://h", "a=ftp://h", "a=/events", "a=http:", "http://h"] {
        assert!(WebhookConfig::parse(webhook).is_err(), "{webhook}");
    }
    assert_eq!(header("secret"), "Bearer secret");
    assert_eq!(header("Basic abc"), "Basic abc");
}

#[test]
fn credentials_in_the_url_become_basic_authorization() {
    for (url, expected) in [
        ("http://user:word@h:8000/", Some("Basic dXNlcjp3b3Jk")),
        ("https://me%40home:a%2Fb:c@[::1]/", Some("Basic bWVAaG9tZTphL2I6Yw==")),
        ("http://token@h", Some("Basic dG9rZW46")),
        ("http://h/events?to=me@home", None),
    ] {
        let webhook = WebhookConfig::parse(&format!("a={url}")).unwrap().open().unwrap();
        assert_eq!(webhook.authorization.as_deref(), expected, "{url}");
    }
}

#[test]
fn unusable_credentials_are_rejected_without_showing_the_password() {
    for url in [
        "http://user:sec/ret@h/",
        "http://user:sec#ret@h/",
        "http://user:sec ret@h/",
        "http://user:secret@h:99999/",
        "ftp://user:secret@h/",
        "user:secret@h",
    ] {
        let error = WebhookConfig::parse(&format!("a={url}")).unwrap_err();
        assert!(error.contains("***@h") && !error.contains("sec"), "{error}");
    }
    let both = WebhookConfig {
        authorization_file: Some("token".into()),
        ..WebhookConfig::parse("a=http://user:secret@h/").unwrap()
    };
    assert!(both.check().unwrap_err().contains("authorization_file"));
}
