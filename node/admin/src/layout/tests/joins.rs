//! Tests of the changes that remain of a join after an operator has changed the layout.

use trellis_config::membership::Hint;
use trellis_config::membership::joining::Newcomer;

use super::join::{JoinGoal, PendingJoin};
use super::*;
use crate::status::NodeStatus;

fn request(goal: JoinGoal) -> PendingJoin {
    PendingJoin {
        host: Hint { name: name(1), address: "127.0.0.1:1".to_owned() },
        layout_version: 1,
        goal,
        is_confirmed: true,
        awaited_member: None,
    }
}

/// The number of changes that node 5 would make, or `None` if its join is cancelled.
fn remaining(request: &PendingJoin, fixture: &Fixture) -> Option<usize> {
    let status = |member: &Member| {
        let node = serde_json::json!({
            "id": NodeName::of(member), "role": "storage", "zone": member.zone, "capacity_bytes": TIB, "tags": [],
            "state": "connected", "connections_lost": 0, "name": member.zone,
        });
        serde_json::from_value(node).unwrap()
    };
    let nodes: Vec<NodeStatus> = fixture.knowledge.newest().unwrap().members.iter().map(status).collect();
    Some(request.changes(&fixture.knowledge, name(5), &nodes).ok()?.len())
}

#[test]
fn join_never_changes_a_role_that_the_operator_assigned_or_removed() {
    let newcomer = |number| Newcomer { id: name(number), zone: "home".to_owned(), capacity_bytes: TIB };
    let addition = request(JoinGoal::Add(vec![newcomer(4), newcomer(5)]));
    let blocked = PendingJoin { awaited_member: Some(name(3).to_string()), ..addition.clone() };
    let replacement =
        request(JoinGoal::Replace { old: "zone-3".to_owned(), zone: None, capacity_bytes: None, disk_bytes: TIB });
    let all = |fixture: &Fixture| [&addition, &blocked, &replacement].map(|request| remaining(request, fixture));
    let mut fixture = Fixture::new();
    assert_eq!(all(&fixture), [Some(2); 3]);

    let old = prefix(3);
    let new = prefix(4);
    fixture.stage(Change::Replace { old, new }).unwrap();
    fixture.apply();
    assert_eq!(all(&fixture), [Some(1), None, None], "node 4 is now in zone-3");

    fixture.assign(&prefix(5), Some("attic"), Some(Role::Gateway)).unwrap();
    fixture.apply();
    assert_eq!(all(&fixture), [Some(0); 3]);

    fixture.finish_migration();
    fixture.remove(5).unwrap();
    fixture.apply();
    assert_eq!(all(&fixture), [Some(0); 3]);
}
