//! SVG images of scenarios and of the explorer's states.
//!
//! The crate documentation of [`trellis_model`] defines claims, sizes, worlds and mutants. A failure's `counterexample`
//! is its counterexample.

use std::fs;

use stateright::Model;

use trellis_model::claim;
use trellis_model::story::svg::Picture;
use trellis_model::worlds::rows::search::search;

use super::{model_command, scenario, scenario_path};

fn render(name: &str) -> String {
    Picture::of(&scenario(name).replay().expect("the scenario replays")).to_string()
}

/// Asserts that all tags are balanced, and that text contains no unescaped angle brackets.
fn assert_well_formed(svg: &str) {
    let mut open = Vec::new();
    for tag in svg.split('<').skip(1) {
        let (tag, text) = tag.split_once('>').expect("a tag ends");
        assert!(!text.contains('>'), "{text}");
        let name = tag.split(' ').next().unwrap_or_default();
        match name.strip_prefix('/') {
            Some(name) => assert_eq!(open.pop(), Some(name)),
            None if tag.ends_with('/') => {}
            None => open.push(name),
        }
    }
    assert_eq!(open, Vec::<&str>::new());
}

#[test]
fn saved_scenarios_render_with_their_final_state() {
    for (name, arrow, state) in [
        ("suspects-read-again.json", "class=\"ask\"", "no order of effects"),
        ("gate-settled.json", "class=\"lost\"", "layouts 1..2, synced for"),
    ] {
        let svg = render(name);
        assert_well_formed(&svg);
        for expected in [arrow, state, "replica A", ">row 0<", "client 0 (#0"] {
            assert!(svg.contains(expected), "{name}: no {expected} in {svg}");
        }
        let arrowheads = svg.matches("marker-end").count();
        let lines = svg.matches("<path class").count();
        assert!(arrowheads == lines && lines > 4, "{arrowheads} of {lines}");
    }
}

#[test]
fn explorer_draws_the_path_to_a_state() {
    let claim = claim::find("C2").expect("the claim or mutant exists");
    let mutant = claim.mutants.first().expect("the claim has a mutant");
    let world = mutant.world().expect("the world is a world of rows").unsorted();
    let failure = search(&world, mutant.size.search).failure.expect("the mutant is detected");
    let trace = failure.counterexample.expect("a counterexample in the world of rows has a trace");
    let svg = world.as_svg(trace).expect("the trace can be drawn");
    assert_well_formed(&svg);
    assert!(svg.contains(">node<") && svg.contains("returns:"), "{svg}");
}

#[test]
fn svg_option_writes_the_image() {
    let file = std::env::temp_dir().join(format!("trellis-svg-{}.svg", std::process::id()));
    let scenario = scenario_path("gate-settled.json");
    let mut command = model_command();
    let output = command.arg("replay").arg(&scenario).arg("--svg").arg(&file).output();
    assert!(output.expect("the binary starts").status.success());
    let svg = fs::read_to_string(&file).expect("the image was written");
    fs::remove_file(&file).expect("the image can be removed");
    assert_eq!(svg, render("gate-settled.json"));
}
