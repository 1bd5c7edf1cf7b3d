//! Versions, null versions and delete markers.
//!
//! `Metadata::internal` is an object's internal metadata, such as its tags, ACL, lock and encryption parameters.

use std::ops::Bound;

use futures_util::future::join_all;
use trellis_s3api::body::Body;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::Bypass;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::object::{InternalMetadataChange, Metadata};
use trellis_s3api::reads::SessionToken;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::store::annotations::{AnnotationName, AnnotationScan, PutAnnotation};
use trellis_s3api::store::listing::Query;
use trellis_s3api::store::versions::{
    DeleteObject, Deletion, ListedVersion, VersionBound, list_version_page, list_versions,
};
use trellis_s3api::store::{HeadObject, ObjectAddress};
use trellis_s3api::tags::HEADER as TAGS;

use super::version_helpers::id_of;
use super::{CaseResult, Fixture, Suite, check_eq, check_err, check_ok, key, read};

pub(super) async fn run(suite: &mut Suite<'_>) {
    suite.case("versions kept", every_write_is_a_version).await;
    suite.case("versions markers", delete_markers).await;
    suite.case("versions null", null_versions).await;
    suite.case("versions conditions", conditions).await;
    suite.case("versions concurrent", concurrent_writes).await;
    suite.case("versions listing", listing).await;
    suite.case("versions emptying", emptying_page_by_page).await;
    suite.case("versions null marker", null_version_at_the_end_of_a_page).await;
    suite.case("versions attachments", tags_annotations_and_restore).await;
}

async fn every_write_is_a_version(fixture: Fixture<'_>) -> CaseResult {
    fixture.set_versioning(Versioning::Enabled).await?;
    let first = fixture.put_version("key", "one").await?;
    let second = fixture.put_version("key", "two").await?;
    let completed = id_of(&fixture.put_in_one_part("key", Metadata::default()).await?)?;
    let copied = id_of(&check_ok("copy onto the same key", fixture.copy_by_id("key", &first, "key").await)?)?;
    fixture.expect_history(&[&copied, &completed, &second, &first]).await?;
    for (id, text) in [(&first, "one"), (&second, "two"), (&completed, "part"), (&copied, "one")] {
        check_eq("content by ID", check_ok("get", fixture.get_by_id("key", id).await)?, text.into())?;
        check_eq("ID of a read", &id_of(&check_ok("head", fixture.head_by_id("key", id).await)?)?, id)?;
    }
    let current = check_ok("head", fixture.head("key").await)?;
    check_eq("ID of the current version", &id_of(&current)?, &copied)?;
    check_err("ID of another key", fixture.head_by_id("other", &first).await, &StoreError::NoSuchVersion)?;
    let foreign = VersionId::parse("~").ok_or("the ID has valid syntax")?;
    check_err("foreign ID", fixture.head_by_id("key", &foreign).await, &StoreError::InvalidVersionId)?;

    for id in [&copied, &second, &second] {
        let expected = Deletion { version: Some(id.clone()), is_delete_marker: false, token: SessionToken::Quorum };
        check_eq("delete by ID", fixture.remove("key", Some(id), Bypass::None).await, Ok(expected))?;
        check_err("deleted version", fixture.get_by_id("key", id).await, &StoreError::NoSuchVersion)?;
    }
    fixture.expect_history(&[&completed, &first]).await?;
    check_eq("the previous version is current", fixture.get("key").await, Ok("part".into()))?;
    check_eq("current keys", fixture.keys("", 10).await, Ok(vec!["key".to_owned()]))
}

async fn delete_markers(fixture: Fixture<'_>) -> CaseResult {
    fixture.set_versioning(Versioning::Enabled).await?;
    let object = fixture.put_version("key", "one").await?;
    let lower = fixture.create_marker("key").await?;
    let upper = fixture.create_marker("key").await?;
    fixture.expect_history(&[&upper, &lower, &object]).await?;
    for (read, marker) in [(fixture.get("key").await, &upper), (fixture.get_by_id("key", &lower).await, &lower)] {
        if !matches!(&read, Err(StoreError::DeleteMarker { version, .. }) if version == marker) {
            return Err(format!("expected the delete marker {marker}, got {read:?}"));
        }
    }
    check_eq("current keys", fixture.keys("", 10).await, Ok(Vec::new()))?;
    for marker in [&lower, &upper] {
        let deletion = check_ok("delete a marker", fixture.remove("key", Some(marker), Bypass::None).await)?;
        check_eq("a removed marker is reported", deletion.is_delete_marker, true)?;
    }
    check_eq("undeleted object", fixture.get("key").await, Ok("one".into()))?;
    check_ok("delete the last version", fixture.remove("key", Some(&object), Bypass::None).await)?;
    check_err("key without versions", fixture.get("key").await, &StoreError::NoSuchKey)?;

    check_ok("delete_object of a missing key", fixture.delete("key").await)?;
    let listed = check_ok("scan versions", fixture.versions("", 10).await)?;
    check_eq("a lone marker", listed.iter().map(|listed| listed.object.is_none()).collect(), vec![true])?;
    let deleted = fixture.store.delete_bucket(&fixture.origin, &fixture.bucket).await;
    check_err("delete a bucket with a marker", deleted, &StoreError::BucketNotEmpty)
}

async fn null_versions(fixture: Fixture<'_>) -> CaseResult {
    let null = VersionId::null();
    let plain = check_ok("put", fixture.put("key", "plain").await)?;
    check_eq("ID without versioning", VersionId::from_metadata(&plain.metadata), None)?;
    fixture.expect_history(&[&null]).await?;
    fixture.set_versioning(Versioning::Enabled).await?;
    let current = check_ok("head", fixture.head("key").await)?;
    check_eq("ID of an older object", &id_of(&current)?, &null)?;
    let first = fixture.put_version("key", "one").await?;
    fixture.expect_history(&[&first, &null]).await?;
    check_eq("null version", fixture.get_by_id("key", &null).await, Ok("plain".into()))?;

    fixture.set_versioning(Versioning::Suspended).await?;
    check_eq("ID while suspended", &fixture.put_version("key", "new").await?, &null)?;
    fixture.expect_history(&[&null, &first]).await?;
    check_eq("replaced null version", fixture.get_by_id("key", &null).await, Ok("new".into()))?;
    check_eq("marker while suspended", &fixture.create_marker("key").await?, &null)?;
    fixture.expect_history(&[&null, &first]).await?;

    fixture.set_versioning(Versioning::Enabled).await?;
    let second = fixture.put_version("key", "two").await?;
    fixture.expect_history(&[&second, &null, &first]).await?;
    check_ok("delete the null version", fixture.remove("key", Some(&null), Bypass::None).await)?;
    fixture.expect_history(&[&second, &first]).await
}

async fn conditions(fixture: Fixture<'_>) -> CaseResult {
    fixture.set_versioning(Versioning::Enabled).await?;
    let old = check_ok("create", fixture.put_if("key", "one", WriteCondition::create()).await)?;
    let if_old = || WriteCondition::replace(old.etag.clone());
    let new = check_ok("replace", fixture.put_if("key", "two", if_old()).await)?;
    let if_new = || WriteCondition::replace(new.etag.clone());
    let failed = &StoreError::PreconditionFailed;
    check_err("replace a noncurrent version", fixture.put_if("key", "x", if_old()).await, failed)?;
    check_err("delete a noncurrent version", fixture.delete_if("key", if_old()).await, failed)?;
    let version = Some(id_of(&old)?);
    for (condition, expected) in [(if_new(), Err(failed.clone())), (if_old(), Ok(()))] {
        let delete = DeleteObject { version: version.clone(), condition, bypass: Bypass::None };
        let deleted = fixture.store.delete_object(&fixture.origin, &fixture.bucket, &key("key"), delete).await;
        check_eq("conditional delete by ID", deleted.map(drop), expected)?;
    }
    fixture.expect_history(&[&id_of(&new)?]).await?;
    check_ok("conditional delete", fixture.delete_if("key", if_new()).await)?;
    check_err("replace a marker", fixture.put_if("key", "x", if_new()).await, &StoreError::NoSuchKey)?;
    check_ok("create over a marker", fixture.put_if("key", "three", WriteCondition::create()).await).map(drop)
}

async fn concurrent_writes(fixture: Fixture<'_>) -> CaseResult {
    fixture.set_versioning(Versioning::Enabled).await?;
    let written = join_all((0..8).map(|_| fixture.put_version("key", "same"))).await;
    let mut written = written.into_iter().collect::<Result<Vec<_>, _>>()?;
    let listed = check_ok("scan versions", fixture.versions("", 3).await)?;
    let mut listed: Vec<VersionId> = listed.into_iter().map(|listed| listed.version).collect();
    let current = check_ok("head", fixture.head("key").await)?;
    check_eq("the current version is listed first", listed.first(), Some(&id_of(&current)?))?;
    written.sort();
    listed.sort();
    listed.dedup();
    check_eq("one version for each write", listed, written)
}

async fn listing(fixture: Fixture<'_>) -> CaseResult {
    fixture.set_versioning(Versioning::Enabled).await?;
    let mut expected = Vec::new();
    for name in ["e", "d/2", "d/1", "a\0", "a"] {
        expected.push((name, fixture.put_version(name, "one").await?, Some(3)));
        expected.push((name, fixture.create_marker(name).await?, None));
        expected.push((name, fixture.put_version(name, "three").await?, Some(5)));
    }
    expected.reverse();
    for (prefix, limit) in [("", 1), ("", 4), ("", 100), ("a", 2), ("d/", 3), ("x", 1)] {
        let listed = check_ok("scan versions", fixture.versions(prefix, limit).await)?;
        let actual = listed.iter().map(|listed| {
            (listed.key.as_str(), listed.version.clone(), listed.object.as_ref().map(|object| object.size))
        });
        let expected = expected.iter().filter(|(name, ..)| name.starts_with(prefix)).cloned();
        check_eq("versions in order", actual.collect::<Vec<_>>(), expected.collect())?;
    }
    let query = Query {
        prefix: String::new(),
        delimiter: Some("/".to_owned()),
        from: VersionBound::Key(Bound::Excluded("a".to_owned())).into(),
        limit: 5,
    };
    let listing = check_ok("list versions", list_versions(fixture.store, &fixture.bucket, query).await)?;
    let names = listing.entries.iter().map(|entry| entry.name()).collect();
    check_eq("page with a delimiter", (names, listing.truncated), (vec!["a\0", "a\0", "a\0", "d/", "e"], true))
}

/// Clients delete each page before they request the next, so the position is a version that no longer exists.
async fn emptying_page_by_page(fixture: Fixture<'_>) -> CaseResult {
    for versioning in [Versioning::Enabled, Versioning::Suspended, Versioning::Enabled] {
        fixture.set_versioning(versioning).await?;
        for name in ["a", "a", "b"] {
            fixture.put_version(name, "text").await?;
        }
    }
    let mut next = Some(VersionBound::Key(Bound::Unbounded));
    while let Some(from) = next {
        let listed;
        (listed, next) = page(&fixture, from, 1).await?;
        for (key, version) in &listed {
            check_ok("delete by ID", fixture.remove(key, Some(version), Bypass::None).await)?;
        }
    }
    check_eq("remaining versions", fixture.versions("", 10).await, Ok(Vec::new()))
}

/// A script that keeps the newest versions would delete them if they were listed twice.
async fn null_version_at_the_end_of_a_page(fixture: Fixture<'_>) -> CaseResult {
    // The null version is the oldest version of `a`, and the second of three versions of `b`.
    fixture.set_versioning(Versioning::Suspended).await?;
    let null = fixture.put_version("a", "text").await?;
    fixture.set_versioning(Versioning::Enabled).await?;
    let older = ("b".to_owned(), fixture.put_version("b", "text").await?);
    fixture.set_versioning(Versioning::Suspended).await?;
    fixture.put_version("b", "text").await?;
    fixture.set_versioning(Versioning::Enabled).await?;
    fixture.put_version("a", "text").await?;
    let newer = ("b".to_owned(), fixture.put_version("b", "text").await?);
    fixture.set_versioning(Versioning::Suspended).await?;

    let mut positions = Vec::new();
    for (limit, following) in [(2, &newer), (4, &older)] {
        let (listed, next) = page(&fixture, VersionBound::Key(Bound::Unbounded), limit).await?;
        check_eq("end of the page", listed.last().map(|(_, id)| id), Some(&null))?;
        positions.push((next.ok_or("the page is not truncated")?, following));
    }
    let deleted_null = (VersionBound::After("a".to_owned(), null.clone()), &newer);
    check_ok("delete by ID", fixture.remove("a", Some(&null), Bypass::None).await)?;
    check_ok("delete by ID", fixture.remove("b", Some(&null), Bypass::None).await)?;
    for (from, following) in positions.iter().cloned().chain([deleted_null]) {
        let (listed, _) = page(&fixture, from, 1).await?;
        check_eq("page after a deleted null version", listed.first(), Some(following))?;
    }
    fixture.put_version("a", "text").await?;
    for (from, following) in positions {
        let (listed, _) = page(&fixture, from, 1).await?;
        check_eq("page after a replaced null version", listed.first(), Some(following))?;
    }
    Ok(())
}

/// The keys and IDs on one page, and the position after it.
async fn page(
    fixture: &Fixture<'_>,
    from: VersionBound,
    limit: usize,
) -> Result<(Vec<(String, VersionId)>, Option<VersionBound>), String> {
    let query = Query { prefix: String::new(), delimiter: None, from: from.into(), limit };
    let (listing, next) = check_ok("list versions", list_version_page(fixture.store, &fixture.bucket, query).await)?;
    let listed = listing.entries.iter().filter_map(|entry| entry.item());
    let name = |ListedVersion { key, version, .. }: &ListedVersion| (key.to_string(), version.clone());
    Ok((listed.map(name).collect(), next))
}

async fn tags_annotations_and_restore(fixture: Fixture<'_>) -> CaseResult {
    fixture.set_versioning(Versioning::Enabled).await?;
    let store = fixture.store;
    let origin = &fixture.origin;
    let bucket = &fixture.bucket;
    let key = &key("key");
    let first = fixture.put_version("key", "one").await?;
    let second = fixture.put_version("key", "two").await?;
    let old = ObjectAddress::by_id(bucket, key, &first);
    let change = InternalMetadataChange::from([(TAGS.to_owned(), Some("a=b".to_owned()))]);
    let tagged = check_ok(
        "tag a version",
        store.change_internal_metadata(origin, old, change).await.map(|written| written.info),
    )?;
    check_eq("ID of the tagged version", &id_of(&tagged)?, &first)?;
    let name = check_ok("name", AnnotationName::parse("note"))?;
    let put = PutAnnotation { name: name.clone(), object: WriteCondition::none() };
    check_ok(
        "annotate a version",
        store.put_annotation(origin, old, put, Body::from_bytes("text"), Bypass::None).await,
    )?;
    let current = check_ok("head", store.head_object(HeadObject::current(bucket, key)).await.result)?;
    check_eq("tags of the current version", current.metadata.internal.get(TAGS), None)?;
    let current_annotations = check_ok(
        "list annotations",
        store.list_annotations(ObjectAddress::current(bucket, key), AnnotationScan::first(9)).await,
    )?;
    check_eq("annotations of the current version", current_annotations.entries.len(), 0)?;

    let restored = store.restore_version(origin, old, WriteCondition::create()).await;
    check_err("restore over an object", restored, &StoreError::PreconditionFailed)?;
    let marker = fixture.create_marker("key").await?;
    let restored = check_ok("restore", store.restore_version(origin, old, WriteCondition::create()).await)?;
    fixture.expect_history(&[&id_of(&restored)?, &marker, &second, &first]).await?;
    check_eq("restored tags", restored.metadata.internal.get(TAGS), tagged.metadata.internal.get(TAGS))?;
    check_eq("restored ETag", &restored.etag, &tagged.etag)?;

    let text = check_ok("get an annotation", store.get_annotation(old, &name).await)?;
    check_eq("annotation by ID", read(text, 0..4).await, Ok("text".into()))?;
    check_ok(
        "delete an annotation",
        store.delete_annotation(origin, old, &name, WriteCondition::none(), Bypass::None).await,
    )?;
    let old_annotations = check_ok("list annotations", store.list_annotations(old, AnnotationScan::first(9)).await)?;
    check_eq("annotations of the old version", old_annotations.entries.len(), 0)?;
    check_ok("delete the old version", fixture.remove("key", Some(&first), Bypass::None).await)?;
    check_eq("restored content", fixture.get("key").await, Ok("one".into()))?;
    let text = check_ok(
        "get the restored annotation",
        store.get_annotation(ObjectAddress::current(bucket, key), &name).await,
    )?;
    check_eq("restored annotation", read(text, 0..4).await, Ok("text".into()))
}
