//! Renders an explanation for a terminal.

use super::devices;
use crate::terminal::{Block, join, printable, table};
use jiff::Timestamp;
use orlop_apimachinery::duration::GoDuration;
use orlop_responses::explanation::{Explanation, Fit, PodState, RelatedEvent, Score};
use std::time::Duration;

pub(super) fn render(why: &Explanation, now: Timestamp) -> String {
    let lines = |texts: &[String]| texts.iter().map(|text| printable(text)).collect::<Block>();
    let title = format!("Pod {}/{}: {}", why.namespace, why.pod, why.state);

    let mut blocks = vec![vec![printable(&title), printable(&why.summary)], lines(&why.details)];
    if let Some(fit) = &why.fit {
        blocks.extend([reasons(fit), closest(fit)]);
    }
    if let Some(pod) = &why.devices {
        blocks.extend([devices::claims(pod), devices::devices(pod), devices::extended_resources(pod)]);
    }
    blocks.extend([scores(why), events(&why.events, now), lines(&why.hints)]);
    join(&blocks)
}

fn reasons(fit: &Fit) -> Block {
    let mut rows = Vec::new();
    for reason in &fit.reasons {
        let words = match &reason.text {
            None => reason.reason.clone(),
            Some(amounts) => format!("{}: {amounts}", reason.reason),
        };
        rows.push(vec![reason.nodes.to_string(), reason.plugin.clone(), words]);
    }
    table(&["NODES", "REJECTED BY", "REASON"], rows)
}

fn closest(fit: &Fit) -> Block {
    let mut rows = Vec::new();
    for node in &fit.closest {
        for (at, reason) in node.reasons.iter().enumerate() {
            let name = if at == 0 { &node.node } else { "" };
            rows.push(vec![name.to_owned(), reason.clone()]);
        }
    }
    table(&["CLOSEST NODES", "REASONS"], rows)
}

/// The scores matter only if the scheduler had a choice, and the pod has no other problem.
fn scores(why: &Explanation) -> Block {
    let is_healthy = matches!(why.state, PodState::Running | PodState::Succeeded);
    let Some(placement) = why.placement.as_ref().filter(|_| is_healthy) else { return Block::new() };
    let Some(runner_up) = &placement.runner_up else { return Block::new() };

    let mut head = vec!["SCORED BY", "WEIGHT", why.node.as_deref().unwrap_or_default()];
    head.extend(runner_up.node.as_deref());
    let row = |score: &Score| {
        let numbers = [score.weight, score.score].into_iter().chain(score.runner_up);
        std::iter::once(score.plugin.clone()).chain(numbers.map(|number| number.to_string())).collect()
    };
    table(&head, placement.scores.iter().map(row).collect())
}

fn events(events: &[RelatedEvent], now: Timestamp) -> Block {
    let row = |event: &RelatedEvent| {
        let age = event.time.parse::<Timestamp>().map_or("<unknown>".to_owned(), |time| {
            let seconds = u64::try_from(now.duration_since(time).as_secs()).unwrap_or(0);
            GoDuration::from(Duration::from_secs(seconds)).to_string()
        });
        let seen = match event.count {
            ..=1 => age,
            count => format!("{age} (x{count})"),
        };
        vec![seen, event.object.clone(), event.reason.clone(), event.message.clone()]
    };
    table(&["LAST SEEN", "OBJECT", "EVENT", "MESSAGE"], events.iter().map(row).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_explanation_is_aligned_and_has_no_control_characters() {
        let why = json!({
            "namespace": "team", "pod": "p", "state": "Unschedulable", "summary": "No\u{1b}[2J node.",
            "details": ["One\ndetail."], "hints": [], "seesNodes": true, "waiting": [],
            "fit": {
                "nodes": 12, "feasible": 0, "resolvable": 0,
                "reasons": [{"nodes": 12, "plugin": "Fit", "reason": "Insufficient cpu", "text": "needs 2 CPUs"}],
                "closest": [{"node": "n1", "reasons": ["a", "b\r\u{202e}"]}],
            },
            "events": [{"time": "1970-01-01T00:00:10Z", "count": 2, "object": "Pod/p", "reason": "R", "message": "m"}],
        });
        let why = serde_json::from_value(why).unwrap();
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
