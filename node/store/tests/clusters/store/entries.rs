//! Entries: named cluster-wide records.

use trellis_env::simulation::Simulation;
use trellis_link::simulated::{Faults, SimulatedNetwork};

use super::three_nodes;

#[test]
fn entry_is_changed_only_if_it_is_unchanged_since_it_was_read() {
    Simulation::run(1, |simulation| async move {
        let stores = three_nodes(&simulation, &SimulatedNetwork::new(&simulation, Faults::none()));
        let text = |text: &str| Some(text.as_bytes().into());
        assert!(stores[0].change_entry("token", "a", None, text("1")).await.unwrap());
        assert!(!stores[1].change_entry("token", "a", None, text("2")).await.unwrap());
        assert!(stores[1].change_entry("token-2", "b", None, text("3")).await.unwrap());

        let first = stores[1].entry("token", "a").await.unwrap().unwrap();
        let expected_op = Some(first.written_by);
        assert!(stores[1].change_entry("token", "a", expected_op, text("4")).await.unwrap());
        assert!(!stores[2].change_entry("token", "a", expected_op, None).await.unwrap());
        let entries = stores[2].entries("token").await.unwrap();
        assert_eq!(entries, [("a".to_owned(), b"4".as_slice().into())]);

        let second = stores[2].entry("token", "a").await.unwrap().unwrap();
        assert!(stores[2].change_entry("token", "a", Some(second.written_by), None).await.unwrap());
        assert_eq!(stores[0].entry("token", "a").await.unwrap(), None);
        assert!(stores[0].entries("token").await.unwrap().is_empty());
    });
}
