//! Prefetching leaves no trace in the journal, and doesn't call plugins for nothing again and again.

use runbook_model::event::{Event, Verb};
use serde_json::{Value, json};

use super::{Bench, Ran};

fn step(id: &str, action: &str, with: &str) -> String {
    format!("[[step]]\nid = \"{id}\"\nuses = \"t/{action}\"\non = \"n1\"\nwith = {{ {with} }}\n")
}

fn calls(bench: &Bench, path: &str) -> usize {
    bench.functions.called.lock().expect("sound").iter().filter(|called| *called == path).count()
}

/// The records of a step, without its times, and without what is made with the key, which each run has anew.
fn records(ran: &Ran, step: &str) -> Vec<Value> {
    let events = ran.records.iter().map(|record| serde_json::to_value(&record.event).expect("JSON"));
    let timeless = |mut event: Value| {
        event
            .as_object_mut()
            .expect("a table")
            .retain(|key, _| !key.starts_with("elapsed") && key != "fingerprint" && key != "kept");
        event
    };
    events.filter(|event| event["instance"]["step"] == step).map(timeless).collect()
}

fn outputs(ran: &Ran, step: &str) -> Option<Value> {
    ran.records.iter().find_map(|record| match &record.event {
        Event::StepFinished { instance, outputs, .. } if instance.step == step => Some(outputs.clone()),
        _ => None,
    })
}

/// A step that changes nothing, during which the next ones are looked at.
fn waiting(id: &str) -> String {
    step(id, "ask", "path = \"/etc/first\", waits = true")
}

fn bench() -> Bench {
    let bench = Bench::default();
    bench.has("n1", "/etc/first", "1");
    bench.has("n1", "/etc/x", "old");
    bench
}

#[tokio::test(start_paused = true)]
async fn a_prefetched_step_is_called_again_at_its_turn_and_leaves_the_same_records() {
    for (action, with) in [("read", "path = \"/etc/x\""), ("put", "path = \"/etc/x\", content = \"old\"")] {
        let steps = step("it", action, with);
        let (bench, alone) = (bench(), bench().exec(&steps).await);
        let ahead = bench.exec(&(waiting("first") + &steps)).await;
        assert_eq!(calls(&bench, "/etc/x"), 2, "{action}");
        assert_eq!(records(&ahead, "it"), records(&alone, "it"));
        assert_eq!(records(&ahead, "it").len(), 3, "start, answer and end");
    }
}

#[tokio::test(start_paused = true)]
async fn it_is_called_again_after_a_change_and_in_a_plan_of_one() {
    let change = step("change", "write", "path = \"/etc/x\", content = \"new\"");
    let steps = waiting("first") + &change + &step("it", "read", "path = \"/etc/x\"");
    for verb in [Verb::Plan, Verb::Exec] {
        let ran = bench().go(verb, &steps).await;
        assert_eq!(outputs(&ran, "it"), Some(json!({"content": "new"})), "{verb:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn commands_without_a_guard_are_not_called_ahead_again_and_again() {
    let touch = |n: usize, with: &str| {
        [waiting(&format!("a{n}")), waiting(&format!("b{n}")), step(&format!("s{n}"), "touch", with)].concat()
    };
    let plain = |n| touch(n, &format!("path = \"/tmp/{n}\", repeats = true"));
    let bench = bench();
    bench.exec(&[plain(0), plain(1), touch(2, "path = \"/etc/x\"")].concat()).await;
    assert_eq!(bench.done().len(), 2);
    assert_eq!((calls(&bench, "/tmp/0"), calls(&bench, "/tmp/1")), (2, 1));
    assert!(calls(&bench, "/etc/x") > 1, "one with a guard still is");
}

#[tokio::test(start_paused = true)]
async fn a_step_that_writes_a_file_is_called_early_at_its_turn_and_for_its_check_and_leaves_the_same_records() {
    let steps = step("it", "put", "path = \"/etc/x\", content = \"new\"");
    let (bench, alone) = (bench(), bench().exec(&steps).await);
    let ahead = bench.exec(&(waiting("first") + &steps)).await;
    assert_eq!(calls(&bench, "/etc/x"), 3);
    assert_eq!(records(&ahead, "it"), records(&alone, "it"));
    assert_eq!(bench.done(), ["n1: write /etc/x"]);
}
