//! Renders an explanation for a terminal. It reads JSON, so that it also shows the states of newer servers.

use super::devices;
use crate::cli::terminal::{Block, join, printable, table};
use jiff::Timestamp;
use orlop_apimachinery::duration::GoDuration;
use orlop_apimachinery::json::pointer::{items, number, text};
use serde_json::Value;
use std::time::Duration;

pub(super) fn render(why: &Value, now: Timestamp) -> String {
    let lines = |pointer| items(why, pointer).filter_map(Value::as_str).map(printable).collect::<Block>();
    let title = format!("Pod {}/{}: {}", text(why, "/namespace"), text(why, "/pod"), text(why, "/state"));
    let blocks = [
        vec![printable(&title), printable(text(why, "/summary"))],
        lines("/details"),
        reasons(why),
        closest(why),
        devices::claims(why),
        devices::devices(why),
        devices::extended_resources(why),
        scores(why),
        events(why, now),
        lines("/hints"),
    ];
    join(&blocks)
}

fn reasons(why: &Value) -> Block {
    let mut rows = Vec::new();
    for reason in items(why, "/fit/reasons") {
        let words = match text(reason, "/text") {
            "" => text(reason, "/reason").to_owned(),
            amounts => format!("{}: {amounts}", text(reason, "/reason")),
        };
        rows.push(vec![number(reason, "/nodes").to_string(), text(reason, "/plugin").to_owned(), words]);
    }
    table(&["NODES", "REJECTED BY", "REASON"], rows)
}

fn closest(why: &Value) -> Block {
    let mut rows = Vec::new();
    for node in items(why, "/fit/closest") {
        for (at, reason) in items(node, "/reasons").filter_map(Value::as_str).enumerate() {
            let name = if at == 0 { text(node, "/node") } else { "" };
            rows.push(vec![name.to_owned(), reason.to_owned()]);
        }
    }
    table(&["CLOSEST NODES", "REASONS"], rows)
}

/// The scores matter only if the scheduler had a choice, and the pod has no other problem.
fn scores(why: &Value) -> Block {
    if why["placement"]["runnerUp"].is_null() || !matches!(text(why, "/state"), "Running" | "Succeeded") {
        return Block::new();
    }
    let rival = why["placement"]["runnerUp"]["node"].as_str();
    let head: Vec<&str> = ["SCORED BY", "WEIGHT", text(why, "/node")].into_iter().chain(rival).collect();
    let row = |score: &Value| {
        let numbers = ["/weight", "/score", "/runnerUp"].map(|at| number(score, at).to_string());
        std::iter::once(text(score, "/plugin").to_owned()).chain(numbers).take(head.len()).collect()
    };
    table(&head, items(why, "/placement/scores").map(row).collect())
}

fn events(why: &Value, now: Timestamp) -> Block {
    let row = |event: &Value| {
        let age = text(event, "/time").parse::<Timestamp>().map_or("<unknown>".to_owned(), |time| {
            let seconds = u64::try_from(now.duration_since(time).as_secs()).unwrap_or(0);
            GoDuration::from(Duration::from_secs(seconds)).to_string()
        });
        let seen = match number(event, "/count") {
            ..=1 => age,
            count => format!("{age} (x{count})"),
        };
        std::iter::once(seen)
            .chain(["/object", "/reason", "/message"].map(|at| text(event, at).to_owned()))
            .collect()
    };
    table(&["LAST SEEN", "OBJECT", "EVENT", "MESSAGE"], items(why, "/events").map(row).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_explanation_is_aligned_and_has_no_control_characters() {
        let why = json!({
            "namespace": "team", "pod": "p", "state": "Unschedulable", "summary": "No\u{1b}[2J node.",
            "details": ["One\ndetail."], "hints": [],
            "fit": {
                "reasons": [{"nodes": 12, "plugin": "Fit", "reason": "Insufficient cpu", "text": "needs 2 CPUs"}],
                "closest": [{"node": "n1", "reasons": ["a", "b\r\u{202e}"]}],
            },
            "events": [{"time": "1970-01-01T00:00:10Z", "count": 2, "object": "Pod/p", "reason": "R", "message": "m"}],
        });
        let expected = [
            "Pod team/p: Unschedulable",
            "No [2J node.",
            "",
            "One detail.",
            "",
            "NODES   REJECTED BY   REASON",
            "12      Fit           Insufficient cpu: needs 2 CPUs",
            "",
            "CLOSEST NODES   REASONS",
            "n1              a",
            "                b",
            "",
            "LAST SEEN    OBJECT   EVENT   MESSAGE",
            "1m30s (x2)   Pod/p    R       m",
        ];
        assert_eq!(render(&why, Timestamp::from_second(100).unwrap()).lines().collect::<Vec<_>>(), expected);
    }
}
