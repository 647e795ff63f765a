//! Where go-yaml's grammar and the specification differ.

use super::read;
use serde_json::{Value, json};

/// The values are those of `sigs.k8s.io/yaml`.
#[test]
fn input_that_go_yaml_accepts_has_the_same_value() {
    for (text, value) in [
        ("a:\n  b: \"one\ntwo\"\n", json!({"a": {"b": "one two"}})),
        ("a:\n  b: 'one\n\ttwo\n\n'\n", json!({"a": {"b": "one two\n"}})),
        ("a:\n  b: [\n\t1,\n2\n]\n", json!({"a": {"b": [1, 2]}})),
        ("a: \"it\\'s\"", json!({"a": "it's"})),
        ("a: \"x\"# c\nb: [1]#c\nc: |#c\n x\n", json!({"a": "x", "b": [1], "c": "x\n"})),
        ("args: [-, --x, -]", json!({"args": ["-", "--x", "-"]})),
        ("a: {b: c:, d:e}", json!({"a": {"b": "c:", "d:e": null}})),
        ("a: |\n  x", json!({"a": "x"})),
        ("a: |+\n  x\n\n  ", json!({"a": "x\n\n"})),
        ("a: >\n  x\n  y\n\n   z\n  w\n", json!({"a": "x y\n\n z\nw\n"})),
        ("a: |2-\n    x\n", json!({"a": "  x"})),
        ("a: \"x \\\n   y\"", json!({"a": "x y"})),
        ("a: x\u{feff}\u{85}b: 1\u{2028}c: 2", json!({"a": "x\u{feff}", "b": 1, "c": 2})),
        ("a: &k b\n*k: c", json!({"a": "b", "b": "c"})),
        ("a: &m {x: 1}\nb: {!!merge <<: *m}", json!({"a": {"x": 1}, "b": {"x": 1}})),
        ("a: &x [&x 1, 2]\nb: *x", json!({"a": [1, 2], "b": 1})),
        ("a:\n- b\n-\n- c: d\n? e\n: f", json!({"a": ["b", null, {"c": "d"}], "e": "f"})),
        ("%TAG !y! tag:yaml.org,2002:\n---\na: !y!int '1'\n%YAML 1.1\n", json!({"a": 1})),
        ("{a: 1}}\n", json!({"a": 1})),
    ] {
        let document = crate::first(text.as_bytes()).unwrap_or_else(|e| panic!("{text:?}: {e}")).unwrap();
        assert_eq!(document.to_value().unwrap().0, value, "{text:?}");
    }
}

#[test]
fn yaml_1_2_and_json_stay_readable() {
    for (text, value) in [
        ("%YAML 1.2\n---\na: \"\\/\\ud83d\\ude00\"", json!({"a": "/\u{1f600}"})),
        ("a:\n-\tb\n\t\n\t# c\nd: |\n \tx\n", json!({"a": ["b"], "d": "\tx\n"})),
        (
            "a: [::1, :80, http://x/?y]\nb: {c: :80}",
            json!({"a": ["::1", ":80", "http://x/?y"], "b": {"c": ":80"}}),
        ),
        ("\t{\"a\"\n:1, b:[2]}", json!({"a": 1, "b": [2]})),
        ("a: &x.y 1\nb: *x.y", json!({"a": 1, "b": 1})),
    ] {
        assert_eq!(read(text), Ok(value), "{text:?}");
    }
}

#[test]
fn errors_name_their_line() {
    for (text, error) in [
        ("a:\n\tb: 1", "line 2: found a tab character"),
        ("a: 1\nb\nc: 1", "line 2: could not find expected ':'"),
        ("a: 1\nb: \"x\nc: 1", "line 2: found unexpected end of stream"),
        ("a:\n  b: 1\n c: 1", "line 3: did not find expected key"),
        ("a: 1\nb: \"\\d\"", "line 2: found unknown escape character"),
        ("a: 1\nb: \u{1b}", "line 2: control characters"),
        ("a: [1\nb: 2", "did not find expected ',' or ']'"),
        // A file is never parsed only partially.
        (" a: 1\nb: 2", "line 2: did not find expected <document start>"),
    ] {
        let found: Result<Value, _> = read(text);
        assert!(found.as_ref().is_err_and(|found| found.contains(error)), "{text:?}: {found:?}");
    }
}
