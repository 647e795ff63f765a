//! "Did you mean" suggestions for unknown names.

/// The minimum similarity, from 0 to 1, for a name to be suggested.
const MIN_SIMILARITY: f64 = 0.6;

/// Returns the candidate most similar to `name`, if any is similar enough.
#[must_use]
pub fn nearest<'c>(name: &str, candidates: impl IntoIterator<Item = &'c str>) -> Option<&'c str> {
    let name = name.to_lowercase();
    let rated = candidates.into_iter().map(|candidate| {
        (strsim::normalized_damerau_levenshtein(&name, &candidate.to_lowercase()), candidate)
    });
    let best = rated.filter(|(alike, _)| *alike >= MIN_SIMILARITY).max_by(|(a, _), (b, _)| a.total_cmp(b));
    best.map(|(_, candidate)| candidate)
}

/// Returns a suggestion to append to an error about an unknown name, or an empty string.
#[must_use]
pub fn did_you_mean<'c>(name: &str, candidates: impl IntoIterator<Item = &'c str>) -> String {
    nearest(name, candidates).map_or_else(String::new, |near| format!("; did you mean `{near}`?"))
}

/// Adds a suggestion to serde's error for an unknown field or variant: "unknown field `x`, expected one of `a`, `b`".
#[must_use]
pub fn hinted(mut message: String) -> String {
    let quoted =
        |text: &str| -> Vec<String> { text.split('`').skip(1).step_by(2).map(str::to_owned).collect() };
    let unknown = ["unknown field `", "unknown variant `"].iter().find_map(|words| message.find(words));
    if let Some(at) = unknown {
        let names = quoted(message.get(at..).unwrap_or_default());
        if let Some((name, known)) = names.split_first() {
            message.push_str(&did_you_mean(name, known.iter().map(String::as_str)));
        }
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_similar_name_is_suggested() {
        let known = ["limits", "labels", "pods"];
        assert_eq!(nearest("limts", known), Some("limits"));
        assert_eq!(nearest("Pod", known), Some("pods"));
        assert_eq!(nearest("volumes", known), None);
        assert_eq!(did_you_mean("lables", known), "; did you mean `labels`?");
        assert_eq!(did_you_mean("x", known), "");
    }

    #[test]
    fn serde_errors_get_a_suggestion() {
        #[derive(Debug, serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Section {
            _columns: Option<u8>,
            _hooks: Option<u8>,
        }
        let reported = serde_json::from_str::<Section>(r#"{"_colums": 1}"#).unwrap_err().to_string();
        assert!(hinted(reported).ends_with("; did you mean `_columns`?"));
        assert_eq!(hinted("invalid type: `a`".to_owned()), "invalid type: `a`");
    }
}
