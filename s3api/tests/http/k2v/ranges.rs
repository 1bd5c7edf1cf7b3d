//! K2V range searches, batches, and the index, which counts the items under each partition key.

use serde_json::{Value, json};

use super::{k2v_request, post, servers};
use crate::common::Server;

/// Fills the partition `p`: `ab` has two values, `c` is deleted, and the other items have one value.
async fn fill(server: &Server) {
    let live = ["aa", "ab", "b", "d"].map(|key| json!({"pk": "p", "sk": key, "v": "eA=="}));
    let others = [
        json!({"pk": "p", "sk": "ab", "ct": null, "v": "eXk="}),
        json!({"pk": "p", "sk": "c"}),
        json!({"pk": "deleted", "sk": "a", "v": null}),
        json!({"pk": "q", "sk": "a", "v": ""}),
    ];
    assert_eq!(post(server, "/bucket", json!([live, others].concat())).await.status, 204);
}

fn sort_keys(result: &Value) -> String {
    let items = result["items"].as_array().unwrap().iter();
    items.map(|item| item["sk"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn searches_apply_bounds_and_filters_before_the_limit() {
    let (_s3, k2v) = servers().await;
    fill(&k2v).await;
    let mut cases = [
        (json!({}), "aa ab b d", None),
        (json!({"tombstones": true}), "aa ab b c d", None),
        (json!({"conflictsOnly": true, "limit": 1}), "ab", None),
        (json!({"limit": 3}), "aa ab b", Some("d")),
        (json!({"limit": 4}), "aa ab b d", None),
        (json!({"limit": u64::MAX}), "aa ab b d", None),
        (json!({"limit": 0, "start": "c"}), "", Some("d")),
        (json!({"start": "ab", "end": "d"}), "ab b", None),
        (json!({"start": "b", "end": "aa", "reverse": true}), "b ab", None),
        (json!({"prefix": "a", "reverse": true, "limit": 1}), "ab", Some("aa")),
        (json!({"singleItem": true, "start": "b"}), "b", None),
        (json!({"singleItem": true, "start": "c"}), "", None),
        (json!({"singleItem": true, "start": "a"}), "", None),
    ];
    cases.iter_mut().for_each(|(search, ..)| search["partitionKey"] = json!("p"));
    // The batch has more searches than the server runs concurrently.
    let searches: Vec<_> = cases.iter().cycle().take(100).map(|(search, ..)| search).collect();
    let results = post(&k2v, "/bucket?search", json!(searches)).await.json();
    assert_eq!(results.as_array().unwrap().len(), 100);
    for (result, (search, keys, next)) in results.as_array().unwrap().iter().zip(cases.iter().cycle()) {
        let actual = (sort_keys(result), result["nextStart"].as_str(), result["more"] == true);
        assert_eq!(actual, ((*keys).to_owned(), *next, next.is_some()), "{search}");
    }
    let expected = json!({
        "partitionKey": "p", "prefix": null, "start": null, "end": null, "limit": 1, "reverse": false,
        "singleItem": false, "conflictsOnly": true, "tombstones": false,
        "items": [{"sk": "ab", "ct": "5", "v": ["eA==", "eXk="]}], "more": false, "nextStart": null,
    });
    assert_eq!(results[2], expected);
    assert_eq!(k2v_request("SEARCH", "/bucket").body("[]").send(&k2v).await.json(), json!([]));
}

#[tokio::test]
async fn index_counts_the_partitions_with_live_values() {
    let (_s3, k2v) = servers().await;
    fill(&k2v).await;
    let expected = json!({
        "prefix": null, "start": null, "end": null, "limit": 1, "reverse": false,
        "partitionKeys": [{"pk": "p", "entries": 4, "conflicts": 1, "values": 5, "bytes": 6}],
        "more": true, "nextStart": "q",
    });
    assert_eq!(k2v_request("GET", "/bucket?limit=1&prefix=").send(&k2v).await.json(), expected);
    let reversed = k2v_request("GET", "/bucket?limit=1&reverse=true").send(&k2v).await;
    assert_eq!(reversed.json()["nextStart"], "p");
    for query in ["limit=-1", "reverse=1", "prefix=a&start=b"] {
        let response = k2v_request("GET", &format!("/bucket?{query}")).send(&k2v).await;
        response.expect_error(400, "InvalidRequest", "must");
    }
}

#[tokio::test]
async fn range_of_several_pages_is_streamed_and_deleted_completely() {
    let (_s3, k2v) = servers().await;
    let value = "A".repeat(200);
    let keys = (0..2100).map(|number| format!("{number:04}"));
    let items: Vec<_> = keys.clone().map(|key| json!({"pk": "p", "sk": key, "v": value})).collect();
    assert_eq!(post(&k2v, "/bucket", json!(items)).await.status, 204);
    let all = json!([{"partitionKey": "p"}]);
    let response = post(&k2v, "/bucket?search", all.clone()).await;
    assert_eq!(response.header("transfer-encoding"), Some("chunked"));
    assert_eq!(sort_keys(&response.json()[0]), keys.collect::<Vec<_>>().join(" "));

    // After a search with several pages, the server reads the later searches of the batch again. Their results must
    // still be complete.
    let searches = [json!({"partitionKey": "p", "limit": 1}), json!({"partitionKey": "p", "start": "1000"})];
    let searches: Vec<_> = searches.iter().cycle().take(5).collect();
    let results = post(&k2v, "/bucket?search", json!(searches)).await.json();
    let counts = results.as_array().unwrap().iter().map(|result| result["items"].as_array().unwrap().len());
    assert_eq!(counts.collect::<Vec<_>>(), [1, 1100, 1, 1100, 1]);

    let deletions = json!([
        {"partitionKey": "p", "start": "0002"},
        {"partitionKey": "p", "start": "0000", "singleItem": true},
    ]);
    let expected = json!([
        {"partitionKey": "p", "prefix": null, "start": "0002", "end": null, "singleItem": false, "deletedItems": 2098},
        {"partitionKey": "p", "prefix": null, "start": "0000", "end": null, "singleItem": true, "deletedItems": 1},
    ]);
    assert_eq!(post(&k2v, "/bucket?delete", deletions).await.json(), expected);
    assert_eq!(sort_keys(&post(&k2v, "/bucket?search", all).await.json()[0]), "0001");
}

#[tokio::test]
async fn batch_with_one_invalid_entry_changes_nothing() {
    let (_s3, k2v) = servers().await;
    fill(&k2v).await;
    let before = k2v_request("GET", "/bucket").send(&k2v).await.json();
    let insert = ("/bucket", json!({"pk": "new", "sk": "a", "v": "eA=="}));
    let delete = ("/bucket?delete", json!({"partitionKey": "p"}));
    for ((path, valid), invalid, message) in [
        (&insert, json!({"pk": "p", "sk": "a", "v": "eA"}), "index 1: The value must be"),
        (&insert, json!({"pk": "p", "sk": "a", "v": "A".repeat(1_398_104)}), "limit is 1048576"),
        (&insert, json!({"pk": "p", "sk": "a", "ct": "wrong"}), "token"),
        (&insert, json!({"pk": "p", "sk": "a", "value": "eA=="}), "unknown field `value`"),
        (&insert, json!({"pk": "", "sk": "a"}), "must not be empty"),
        (&insert, json!({"pk": "p"}), "missing field `sk`"),
        (&delete, json!({"partitionKey": "q", "limit": 1}), "unknown field `limit`"),
        (&delete, json!({"partitionKey": "q", "singleItem": true}), "requires"),
        (&delete, json!({"partitionKey": "q", "singleItem": true, "start": "a", "end": "b"}), "combined"),
        (&delete, json!({"partitionKey": "q", "prefix": "a", "start": "b"}), "begin with the prefix"),
    ] {
        let response = post(&k2v, path, json!([valid, invalid])).await;
        response.expect_error(400, "InvalidRequest", message);
    }
    let too_many = post(&k2v, "/bucket", json!(vec![&insert.1; 10_001])).await;
    too_many.expect_error(400, "InvalidRequest", "10000 entries");
    let trailing = k2v_request("POST", "/bucket").body(format!("[{}]]", insert.1));
    trailing.send(&k2v).await.expect_error(400, "InvalidRequest", "trailing");
    assert_eq!(k2v_request("GET", "/bucket").send(&k2v).await.json(), before);
}
