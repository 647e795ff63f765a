use super::*;
use serde::Deserialize;
use serde_json::json;
use std::time::{Duration, Instant};

fn read(text: &str) -> Result<Value, String> {
    let document = documents(text.as_bytes()).next().expect("no document").map_err(|e| e.to_string())?;
    document.to_value().map(|(value, _)| value).map_err(|e| e.to_string())
}

#[track_caller]
fn means(scalar: &str, value: impl Into<Value>) {
    assert_eq!(read(&format!("a: {scalar}")), Ok(json!({"a": value.into()})), "{scalar}");
}

#[test]
fn scalars_resolve_as_in_yaml_1_1() {
    for (scalar, number) in [
        ("0400", 256),
        ("0o400", 256),
        ("0x_0A_74_AE", 685_230),
        ("0b1010", 10),
        ("-0b101010", -42),
        ("+685_230", 685_230),
        ("02472256", 685_230),
        ("08", 8),
        ("3.0", 3),
        ("1e3", 1000),
        ("-0", 0),
        ("-9223372036854775808", i64::MIN),
        ("!!int '7'", 7),
    ] {
        means(scalar, number);
    }
    means("18446744073709551615", u64::MAX);
    means("685_230.15", 685_230.15);
    means(".5", 0.5);
    means("!!float 1.5", 1.5);
    for scalar in ["yes", "Yes", "y", "Y", "on", "ON", "true", "!!bool yes"] {
        means(scalar, true);
    }
    for scalar in ["no", "N", "off", "Off", "FALSE"] {
        means(scalar, false);
    }
    for scalar in ["", "~", "null", "Null", "!!null ''"] {
        means(scalar, Value::Null);
    }
    for text in [
        "2001-12-14",
        "2001-12-14T21:59:43.10Z",
        "1:30",
        "190:20:30",
        "yEs",
        "nO",
        "1.2.3",
        "0x",
        "0xg",
        "1_000x",
        "+",
        "-x",
        "1e400",
        "._5",
        "5_",
        "tRue",
        "nil",
        "50cent_of_dollar",
    ] {
        if text == "5_" {
            means(text, 5);
        } else {
            means(text, text);
        }
    }
    means("'yes'", "yes");
    means("\"0400\"", "0400");
    means("!!str 5", "5");
    means("!other 5", "5");
    means("!!binary aGk=", "hi");
}

#[test]
fn values_without_a_json_form_are_rejected() {
    for (text, problem) in [
        ("a: .inf", "yaml: line 1: unsupported value: .inf"),
        ("a: 1\nb: -.Inf", "yaml: line 2: unsupported value: -.Inf"),
        ("a: .nan", "yaml: line 1: unsupported value: .nan"),
        ("? [a]\n: b", "yaml: line 1: invalid map key: a list or map cannot be a key"),
        ("~: b", "yaml: line 1: invalid map key: null cannot be a key"),
        ("a: !!int x", "yaml: line 1: cannot decode `x` as a !!int"),
        ("a: *b", "yaml: line 1: an alias names an unknown anchor"),
        ("a: &a [*a]", "yaml: line 1: the value of an anchor contains itself"),
        ("x: 1\na: b: c", "yaml: line 2: mapping values are not allowed in this context"),
    ] {
        assert_eq!(read(text), Err(problem.to_owned()), "{text}");
    }
}

#[test]
fn keys_become_strings() {
    let value = read("1: a\n1.5: b\nyes: c\n0400: d\n1e7: e\n.inf: f").unwrap();
    assert_eq!(value, json!({"1": "a", "1.5": "b", "true": "c", "256": "d", "1e+07": "e", ".inf": "f"}));
}

#[test]
fn merges_fill_in_missing_keys() {
    let text = "base: &b {a: 1, b: 1}\nmore: &m {b: 2, c: 2}\n\
        one: {<<: *b, b: 3}\nseveral: {<<: [*b, *m]}\ninline: {<<: {x: z}}\nquoted: {'<<': 1}\nbefore: {b: 3, <<: *b}";
    let value = read(text).unwrap();
    assert_eq!(value["one"], json!({"a": 1, "b": 3}));
    assert_eq!(value["several"], json!({"a": 1, "b": 1, "c": 2}));
    assert_eq!(value["inline"], json!({"x": "z"}));
    assert_eq!(value["quoted"], json!({"<<": 1}));
    // This matches go-yaml.
    assert_eq!(value["before"], json!({"a": 1, "b": 1}));
    assert!(
        read("a: {<<: 1}").unwrap_err().contains("map merge requires map or sequence of maps as the value")
    );
}

#[test]
fn duplicate_keys_are_reported() {
    let text = "a: 1\nb: {c: 1,\n  c: 2}\na: 2\nbase: &x {k: 1}\nd: {<<: *x, k: 2}\n";
    let document = documents(text.as_bytes()).next().unwrap().unwrap();
    let (value, duplicates) = document.to_value().unwrap();
    assert_eq!((&value["a"], &value["b"]["c"], &value["d"]["k"]), (&json!(2), &json!(2), &json!(2)));
    let words: Vec<String> = duplicates.iter().map(ToString::to_string).collect();
    assert_eq!(words, ["line 3: key \"c\" already set in map", "line 4: key \"a\" already set in map"]);
}

#[test]
fn empty_documents_are_skipped() {
    let text = "\u{feff}a: 1\r\n---\r\n# nothing\r\n---\r\nb: |\r\n  x\r\n  y\r\n---\r\n~\r\n---\r\n";
    let all: Vec<Value> = documents(text.as_bytes()).map(|d| d.unwrap().to_value().unwrap().0).collect();
    assert_eq!(all, [json!({"a": 1}), json!({"b": "x\ny\n"})]);
    assert!(documents(b"").next().is_none());
    assert!(documents(b"# nothing\n---\n").next().is_none());
    let mut broken = documents(b"a: 1\n---\n}\n---\nb: 1");
    assert!(broken.next().unwrap().is_ok());
    assert!(broken.next().unwrap().is_err());
    assert!(broken.next().is_none());
}

#[test]
fn utf_16_is_read() {
    let text = "a: \u{1f980}\nb: \u{e4}\n".repeat(3000).replace("a:", "a?:").replacen("a?:", "a:", 1);
    let text = text.lines().take(2).collect::<Vec<_>>().join("\n") + "\n" + &"# \u{20ac}\n".repeat(9000);
    let units: Vec<u16> = text.encode_utf16().collect();
    let little: Vec<u8> =
        [0xff, 0xfe].into_iter().chain(units.iter().flat_map(|u| u.to_le_bytes())).collect();
    let big: Vec<u8> = [0xfe, 0xff].into_iter().chain(units.iter().flat_map(|u| u.to_be_bytes())).collect();
    for bytes in [&little, &big] {
        let (value, _) = documents(bytes).next().unwrap().unwrap().to_value().unwrap();
        assert_eq!(value, json!({"a": "\u{1f980}", "b": "\u{e4}"}));
    }
    assert!(documents(little.get(..little.len() - 1).unwrap()).next().unwrap().is_err());
    assert_eq!(
        documents(b"a: 1\nb: \xff").next().unwrap().unwrap_err().to_string(),
        "yaml: line 2: invalid UTF-8"
    );
}

/// Rejecting takes milliseconds, but the time limit allows for busy test machines.
#[track_caller]
fn rejected(text: &str, problem: &str) {
    let begun = Instant::now();
    let error = read(text).unwrap_err();
    assert!(error.contains(problem), "{error}");
    assert!(begun.elapsed() < Duration::from_secs(2), "{:?}", begun.elapsed());
}

#[test]
fn depth_is_bounded() {
    let nested = |depth: usize| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
    assert!(read(&nested(MAX_DEPTH)).is_ok());
    assert!(serde_json::from_str::<Value>(&nested(MAX_DEPTH)).is_ok());
    assert!(serde_json::from_str::<Value>(&nested(MAX_DEPTH + 1)).is_err());
    rejected(&nested(MAX_DEPTH + 1), "exceeded max depth");
    rejected(&"[".repeat(1_000_000), "exceeded max depth");
    rejected(&"{a: ".repeat(500_000), "exceeded max depth");
    rejected(&"- ".repeat(1_000_000), "exceeded max depth");
    rejected(&"? ".repeat(1_000_000), "exceeded max depth");
    let chain: String = (1..500).map(|i| format!("a{i}: &a{i} [*a{}]\n", i - 1)).collect();
    rejected(&format!("a0: &a0 []\n{chain}"), "exceeded max depth");
}

#[test]
fn aliases_are_bounded() {
    let bomb: String =
        (1..9).map(|i| format!("a{i}: &a{i} [{}]\n", vec![format!("*a{}", i - 1); 10].join(", "))).collect();
    rejected(&format!("a0: &a0 x\n{bomb}"), "excessive aliasing");
    let merges = format!("a: &a {{{}}}\nb:\n{}", "k: v, ".repeat(1000), "- {<<: *a}\n".repeat(10_000));
    rejected(&merges, "excessive aliasing");
    let long = format!("a: &a {}\nb: [{}]", "x".repeat(100_000), "*a, ".repeat(1000));
    rejected(&long, "excessive aliasing");
    // The limit does not apply to text without aliases, and a few aliases are always allowed.
    let large = format!("a: &a 1\nb: {}\nc: *a", "x".repeat(MAX_COPIED + 1));
    assert_eq!(read(&large).unwrap()["c"], 1);
}

#[derive(Debug, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Config {
    user: String,
    #[serde(default)]
    groups: Vec<String>,
    #[serde(default)]
    limit: Option<u32>,
    #[serde(default)]
    mode: Option<Mode>,
    #[serde(default)]
    rest: Value,
}

#[derive(Debug, Deserialize, PartialEq)]
enum Mode {
    On,
    Within(u8),
}

#[test]
fn configuration_is_deserialized() {
    let text = "user: 0100\ngroups: [on, yes, 1_0]\nlimit: 3.0\nmode: On\nrest: {a: yes}\n---\n";
    let config: Config = from_str(text).unwrap();
    let groups = ["on", "yes", "1_0"].map(str::to_owned).to_vec();
    let expected = Config {
        user: "0100".to_owned(),
        groups,
        limit: Some(3),
        mode: Some(Mode::On),
        rest: json!({"a": true}),
    };
    assert_eq!(config, expected);
    let within: Config = from_str("user: a\nmode: {Within: 0x10}\nlimit: ~").unwrap();
    assert_eq!((within.mode, within.limit), (Some(Mode::Within(16)), None));
    for (text, problem) in [
        ("user: a\nlimt: 1", "yaml: line 2: unknown field `limt`"),
        ("user: a\nlimit: x", "yaml: line 2: invalid type: string \"x\", expected u32"),
        ("user: a\nuser: b", "yaml: line 2: key \"user\" already set in map"),
        ("user: a\n---\nuser: b", "yaml: line 3: there is more than one document"),
        ("user: a\ngroups: b", "yaml: line 2: invalid type: string \"b\", expected a sequence"),
        ("", "yaml: invalid type: null"),
    ] {
        let error = from_str::<Config>(text).unwrap_err().to_string();
        assert!(error.starts_with(problem), "{text}: {error}");
    }
    assert_eq!(from_str::<Option<Config>>("# nothing").unwrap(), None);
}

#[test]
fn written_yaml_round_trips() {
    let texts = [
        "yes",
        "on",
        "n",
        "0400",
        "0x1f",
        "0b1",
        "1_000",
        "1:30",
        "2001-01-01",
        "2001-01-01T00:00:00Z",
        "~",
        "null",
        ".inf",
        "-.inf",
        ".nan",
        "",
        " a",
        "a ",
        "a: b",
        "a #b",
        "#a",
        "- a",
        "-",
        "?",
        "<<",
        "=",
        "3.0",
        "1e3",
        "true",
        "{a}",
        "[a]",
        "&a",
        "*a",
        "!a",
        "|",
        ">",
        "%a",
        "@a",
        "`a",
        "'a'",
        "\"a\"",
        "a\tb",
        "a\nb",
        "a\nb\n",
        "\na",
        " a\nb",
        "a\n\n",
        "a \nb",
        "a\r\nb",
        "\r",
        "\u{feff}",
        "\u{85}",
        "\u{2028}x",
        "\u{0}",
        "\u{7f}",
        "\u{1f980}",
        "\\",
        "a\\nb",
        "---",
        "...",
        "--- a",
        "a\n---\nb",
        "a:",
        ":a",
        "x\n  y\n z",
    ];
    for text in texts {
        let value = json!({text: text, "list": [text, {"inner": text}], "plain": 1});
        let yaml = to_string(&value);
        assert_eq!(read(&yaml), Ok(value), "{text:?} as\n{yaml}");
        assert_eq!(read(&to_string(&json!(text))), Ok(json!(text)), "{text:?}");
    }
    for number in [
        json!(0),
        json!(-1),
        json!(u64::MAX),
        json!(0.1),
        json!(-1.5e-9),
        json!(1.5e300),
        json!(1234567.8),
        json!(0.00012),
    ] {
        assert_eq!(read(&to_string(&json!([number]))), Ok(json!([number])));
    }
}

#[test]
fn yaml_is_laid_out_as_kubectl_does() {
    let value = json!({"data": {"a": "x\ny\n", "b": "yes", "c": "80:80", "d": "1:30", "e": "a: b"}, "list": [{"k": 1, "l": []}], "m": {}});
    let text = "data:\n  a: |\n    x\n    y\n  b: \"yes\"\n  c: 80:80\n  d: \"1:30\"\n  e: 'a: b'\nlist:\n- k: 1\n  l: []\nm: {}\n";
    assert_eq!(to_string(&value), text);
}

mod grammar;

#[test]
fn an_empty_section_has_no_entries_but_an_empty_scalar_is_an_error() {
    #[derive(Debug, Default, PartialEq, serde::Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct Section {
        list: Vec<String>,
        map: std::collections::BTreeMap<String, Section>,
        flag: bool,
    }

    assert_eq!(from_str("list:\n  # - a\nmap:\n"), Ok(Section::default()));
    assert_eq!(from_str::<Section>("map:\n  a:\n").unwrap().map["a"], Section::default());
    assert!(from_str::<Section>("flag:\n").is_err());
    assert!(from_str::<Section>("lits:\n").is_err());
}
