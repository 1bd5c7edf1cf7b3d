//! Generates the table of `docs/design/claims.md` from the claims.

use trellis_model::claim::{self, Claim};
use trellis_model::protocols;
use trellis_testkit::manual::{Page, Row};

const PAGE: Page<'static> = Page {
    path: "docs/design/claims.md",
    test: "--test model manual",
    header: &["Claim", "Statement", "Protocol"],
    tables: &[("claims", &[""])],
    links: &[],
};

/// The page that explains each protocol, and the names of its claims.
#[rustfmt::skip]
const PROTOCOLS: [(&str, &[&str]); 23] = [
    ("[Register](register.md)", &[
        "C1", "C2", "C3", "C4", "C5", "C15", "holds", "sole-replica", "derived-rows", "attributes", "lost-rows", "durable",
        "whole", "progress",
    ]),
    ("[Layouts](layouts.md)", &["C6", "C7", "C8", "elect", "full-replicas", "adoption"]),
    ("[Tombstones](tombstones.md)", &["C9"]),
    ("[Blocks](blocks.md)", &["C10", "block-deletion"]),
    ("[Listing](listing.md)", &["C11", "C12", "usage"]),
    ("[Forced layouts](forced-layouts.md)", &["C13", "lifecycle-pause", "retention"]),
    ("[Events](../use/event-notifications.md)", &["C14"]),
    ("[Versioning](versioning.md)", &["V1", "V2", "V3", "V4", "V5", "V6", "V7", "version-skips", "annotation-locks"]),
    ("[K2V](k2v.md)", &["K1", "K2", "K3", "K4", "K5", "K6"]),
    ("[Range shards](sharding.md)", &["S1", "S2", "S3", "S4"]),
    ("[Search](search.md)", &["Q1"]),
    ("[Local reads](local-reads.md)", &["L1", "L2", "L3", "L4", "A2"]),
    ("[Shares](shares.md)", &["E1", "E2", "E3", "E4"]),
    ("[Key deletion](key-deletion.md)", &["key-deletion"]),
    ("[Secret rotation](secret-rotation.md)", &["revocation"]),
    ("[Stale copies](stale-copies.md)", &["stale-copy"]),
    ("[Dates](dates.md)", &["date"]),
    ("[Replica step](replica-step.md)", &["replica-step"]),
    ("[Decisions](decisions.md)", &[
        "lifecycle", "emptiness", "uploads", "unused-parts", "unreferenced", "grace", "read-modes", "version-pages",
        "lost-values", "full-items", "markers", "page-settling", "cleanup",
    ]),
    ("[Caches](caches.md)", &["caches"]),
    ("[Handover](handover.md)", &["handover"]),
    ("[Healing](healing.md)", &["healing"]),
    ("[Backups](../reference/backup-format.md)", &["backup"]),
];

fn row(Claim { name, sentence, .. }: Claim) -> Row {
    let protocol = PROTOCOLS.iter().find(|(_, names)| names.contains(&name));
    let (link, _) = protocol.unwrap_or_else(|| panic!("add the claim {name} to `PROTOCOLS`"));
    Row { name: name.to_owned(), cells: vec![format!("`{name}`"), sentence.to_owned(), (*link).to_owned()] }
}

#[test]
fn table_of_claims_matches_the_source() {
    let of_workbench: Vec<&str> = protocols::claims().iter().map(|claim| claim.name).collect();
    let claims = claim::all().into_iter().filter(|claim| !of_workbench.contains(&claim.name));
    PAGE.check(&Vec::from_iter(claims.map(row)));
}
