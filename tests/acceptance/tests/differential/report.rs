//! Finds the differences between two answers, and sorts out the intended ones.

use crate::differential::objects::Object;
use crate::differential::servers::Both;
use anyhow::{Result, ensure};
use regex::{Regex, RegexSet};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Characters of a value that are shown.
const MAX_SHOWN: usize = 300;

pub(crate) struct Report {
    intended: RegexSet,
    /// How often each pattern matched.
    matched: Vec<usize>,
    /// Matches what distinguishes two differences of one class: indexes, keys, and quoted names.
    particulars: Regex,
    /// For each class of unintended differences, its count. The first of each is printed at once.
    classes: BTreeMap<String, usize>,
    comparisons: usize,
}

impl Report {
    pub(crate) fn new() -> Result<Self> {
        let text = std::fs::read_to_string(crate::differential::own_file("intended.txt"))?;
        let intended = RegexSet::new(text.lines().filter_map(|line| line.strip_prefix("    ")))?;
        Ok(Self {
            matched: vec![0; intended.len()],
            intended,
            particulars: Regex::new(r#"\[[^\]]*\]|"[^"]*""#)?,
            classes: BTreeMap::new(),
            comparisons: 0,
        })
    }

    /// Whether the values have no differences, or only intended ones. Nothing is recorded.
    pub(crate) fn accepts(&self, object: &Object, request: &str, values: &Both<Value>) -> bool {
        differences(values)
            .iter()
            .all(|(path, sides)| self.intended.is_match(&line(object, request, path, sides)))
    }

    /// Records the differences of the values. `true` if all are intended.
    pub(crate) fn compare(&mut self, object: &Object, request: &str, values: &Both<Value>) -> bool {
        self.comparisons += 1;
        let mut is_accepted = true;
        for (path, sides) in differences(values) {
            let line = line(object, request, &path, &sides);
            if let Some(count) =
                self.intended.matches(&line).iter().next().and_then(|index| self.matched.get_mut(index))
            {
                *count += 1;
                continue;
            }
            is_accepted = false;
            // A verdict belongs to its request; any other difference to its field.
            let detail = if path == "code" {
                format!("{} {sides}", request.split(" (").next().unwrap_or(request))
            } else {
                path
            };
            let class = format!("{} {}", object.kind(), self.particulars.replace_all(&detail, "_"));
            let count = self.classes.entry(class).or_default();
            if *count == 0 {
                println!("DIFFERENT in {}: {line}", object.project);
            }
            *count += 1;
        }
        is_accepted
    }

    pub(crate) fn finish(self) -> Result<()> {
        println!("{} comparisons", self.comparisons);
        for (pattern, count) in
            self.intended.patterns().iter().zip(&self.matched).filter(|(_, count)| **count > 0)
        {
            println!("intended, {count} times: {pattern}");
        }
        for (class, count) in &self.classes {
            println!("different, {count} times: {class}");
        }
        ensure!(self.comparisons > 0, "nothing was compared");
        ensure!(
            self.classes.is_empty(),
            "{} kinds of differences; fix them, or add them to intended.txt",
            self.classes.len()
        );
        Ok(())
    }
}

/// The text that the patterns of `intended.txt` are matched against.
fn line(object: &Object, request: &str, path: &str, sides: &str) -> String {
    format!("{} {} | {request} | {path} | {sides}", object.kind(), object.name())
}

/// The path of each difference, and both of its values.
fn differences([kubernetes, orlop]: &Both<Value>) -> Vec<(String, String)> {
    if kubernetes["code"] != orlop["code"] {
        let verdict = |answer: &Value| format!("{} {}", answer["code"], shown(answer.get("message")));
        return vec![(
            "code".to_owned(),
            format!("kubernetes={} orlop={}", verdict(kubernetes), verdict(orlop)),
        )];
    }
    let mut found = Vec::new();
    walk(Some(kubernetes), Some(orlop), "", &mut found);
    // The wording of a rejection is not compared.
    found.retain(|(path, _)| path != "message");
    found
}

fn walk(kubernetes: Option<&Value>, orlop: Option<&Value>, path: &str, found: &mut Vec<(String, String)>) {
    match (kubernetes, orlop) {
        _ if kubernetes == orlop => {}
        (Some(Value::Object(left)), Some(Value::Object(right))) => {
            for key in left.keys().chain(right.keys()).collect::<BTreeSet<_>>() {
                let path = if path.is_empty() { key.clone() } else { format!("{path}/{key}") };
                walk(left.get(key), right.get(key), &path, found);
            }
        }
        (Some(Value::Array(left)), Some(Value::Array(right))) if left.len() == right.len() => {
            for (index, (left, right)) in left.iter().zip(right).enumerate() {
                walk(Some(left), Some(right), &format!("{path}[{index}]"), found);
            }
        }
        _ => {
            found.push((path.to_owned(), format!("kubernetes={} orlop={}", shown(kubernetes), shown(orlop))))
        }
    }
}

fn shown(value: Option<&Value>) -> String {
    value.map_or_else(|| "absent".to_owned(), |value| value.to_string().chars().take(MAX_SHOWN).collect())
}
