//! Pure functions that validate a plugin's results against the interface.

use super::{Decision, Explanation, Pods, Prepared, Reason, Verdict};
use crate::error::PluginError;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::{HashMap, HashSet};

/// Messages from a plugin are truncated to this many bytes.
const MAX_MESSAGE_BYTES: usize = 4096;
/// The maximum length of a sort key.
pub(super) const MAX_KEY: usize = 16;
/// The maximum number of writes in one result.
pub(super) const MAX_WRITES: usize = 256;
/// The maximum wait in Permit or PreBind.
const MAX_WAIT_MILLISECONDS: u32 = 900_000;

fn bad<T>(message: impl Into<String>) -> Result<T, PluginError> {
    Err(PluginError::bad_output(message))
}

/// Truncates a plugin's message for display.
pub(super) fn truncate_message(mut text: String) -> String {
    let mut end = text.len().min(MAX_MESSAGE_BYTES);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.truncate(end);
    text
}

/// Checks that a list has the expected length.
pub(super) fn length<T>(answer: Vec<T>, expected_len: usize, what: &str) -> Result<Vec<T>, PluginError> {
    if answer.len() == expected_len {
        Ok(answer)
    } else {
        bad(format!("{} {what}, expected {expected_len}", answer.len()))
    }
}

/// Checks the length of a bit set and clears the bits beyond it.
pub(super) fn bits(answer: Vec<u64>, expected_len: usize) -> Result<Vec<u64>, PluginError> {
    let mut answer = length(answer, expected_len.div_ceil(64), "words of a bit set")?;
    if let Some(last) = answer.last_mut()
        && !expected_len.is_multiple_of(64)
    {
        *last &= (1 << (expected_len % 64)) - 1;
    }
    Ok(answer)
}

/// Checks the number of scores. The scheduler checks their range, because it matters only on feasible nodes.
pub(super) fn scores<T>(answer: Vec<T>, expected_len: usize) -> Result<Vec<T>, PluginError> {
    length(answer, expected_len, "scores")
}

/// Checks a list of stale classes: either all are prepared, or the list is the single entry 0.
pub(super) fn stale(classes: Vec<u32>, prepared: &HashSet<u32>) -> Result<Vec<u32>, PluginError> {
    if classes == [0] {
        return Ok(classes);
    }
    if classes.len() > prepared.len() {
        return bad(format!("{} stale classes, but only {} are prepared", classes.len(), prepared.len()));
    }
    match classes.iter().find(|class| !prepared.contains(class)) {
        Some(0) => bad("class 0 means all classes and must not be listed among other stale classes"),
        Some(class) => bad(format!("class {class} is reported as stale but is not prepared")),
        None => Ok(classes),
    }
}

/// Checks the result of `prepare`. Only known flags may be set.
pub(super) fn prepared(answer: Prepared) -> Result<Prepared, PluginError> {
    use super::calls::prepared::{KNOWN, REJECTED, UNRESOLVABLE};
    let Prepared { flags, message } = answer;
    if flags & !KNOWN != 0 {
        return bad(format!("reserved flags are set: {flags:#x}"));
    }
    if flags & REJECTED == 0 && (flags & UNRESOLVABLE != 0 || !message.is_empty()) {
        return bad("prepare returned a rejection reason without the rejected flag");
    }
    Ok(Prepared { flags, message: truncate_message(message) })
}

/// Checks the rejection reasons for `rows` rows.
pub(super) fn explanation(answer: Explanation, rows: usize) -> Result<Explanation, PluginError> {
    let Explanation { reasons, offsets, refs } = answer;
    let offsets = length(offsets, rows + 1, "offsets")?;
    if offsets.first() != Some(&0) || !offsets.is_sorted() {
        return bad("the offsets of the reasons must begin at 0 and must not decrease");
    }
    if offsets.last().is_some_and(|last| *last as usize > refs.len()) {
        return bad(format!("the offsets of the reasons go beyond the {} references", refs.len()));
    }
    if let Some(far) = refs.iter().find(|r| **r as usize >= reasons.len()) {
        return bad(format!("reference to reason {far} of {}", reasons.len()));
    }
    if let Some(reason) = reasons.iter().find(|r| r.code > 1) {
        return bad(format!("a reason with the reserved code {}", reason.code));
    }
    let reasons =
        reasons.into_iter().map(|r| Reason { text: truncate_message(r.text), code: r.code }).collect();
    Ok(Explanation { reasons, offsets, refs })
}

/// Checks a verdict on a pod.
pub(super) fn verdict(answer: Verdict) -> Result<Verdict, PluginError> {
    let Verdict { code, timeout_milliseconds, message } = answer;
    match code {
        1 if timeout_milliseconds > MAX_WAIT_MILLISECONDS => {
            bad(format!("a wait of {timeout_milliseconds} ms, more than {MAX_WAIT_MILLISECONDS}"))
        }
        0..=2 => Ok(Verdict { code, timeout_milliseconds, message: truncate_message(message) }),
        _ => bad(format!("a verdict with the reserved code {code}")),
    }
}

/// Checks decisions about other pods.
pub(super) fn decisions(answer: Vec<Decision>) -> Result<Vec<Decision>, PluginError> {
    let one = |d: Decision| match d.code {
        0 | 2 => Ok(Decision { message: truncate_message(d.message), ..d }),
        code => bad(format!("a decision with the reserved code {code}")),
    };
    answer.into_iter().map(one).collect()
}

/// Checks the number of writes and that each is a JSON object. The code that performs them validates their content.
pub(super) fn writes(answer: Vec<Vec<u8>>) -> Result<Vec<Vec<u8>>, PluginError> {
    if answer.len() > MAX_WRITES {
        return bad(format!("{} writes, more than {MAX_WRITES}", answer.len()));
    }
    for (i, write) in answer.iter().enumerate() {
        let parsed: Result<HashMap<String, IgnoredAny>, _> = {
            let mut json = serde_json::Deserializer::from_slice(write);
            HashMap::deserialize(&mut json).and_then(|parsed| json.end().map(|()| parsed))
        };
        if let Err(error) = parsed {
            return bad(format!("write {i} is not a JSON object: {error}"));
        }
    }
    Ok(answer)
}

/// Checks that the victims are distinct positions in `pods`, ordered by candidate.
pub(super) fn victims(answer: Vec<u32>, pods: &Pods<'_>) -> Result<Vec<u32>, PluginError> {
    let total = pods.offsets.last().copied().unwrap_or(0);
    let mut seen = HashSet::new();
    let mut candidate = 0;
    for at in &answer {
        if *at >= total || !seen.insert(*at) {
            return bad(format!("victim {at} is listed twice or is not one of the {total} pods"));
        }
        let of = pods.offsets.partition_point(|offset| offset <= at);
        if of < candidate {
            return bad(format!(
                "victim {at} is out of order: it belongs to an earlier candidate than the previous victim"
            ));
        }
        candidate = of;
    }
    Ok(answer)
}
