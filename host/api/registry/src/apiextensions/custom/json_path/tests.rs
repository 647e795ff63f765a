use super::*;
use serde_json::json;

fn first(path: &str, value: &Value) -> Value {
    let parsed = JsonPath::parse(path).expect(path);
    parsed.first(value, &mut Budget::default()).cloned().unwrap_or_default()
}

fn object() -> Value {
    json!({
        "spec": {"a.b": 1, "c": {"d": 2}, "empty": [], "list": [
            {"n": 1, "max": 2, "on": false},
            {"n": 2, "max": 2, "on": true, "note": "it's (a)"},
            {"n": 3, "max": 2, "on": true, "share": 0.5, "tags": ["x", "y"]},
        ]},
        "status": {"conditions": [{"type": "X", "status": "no"}, {"type": "Ready", "status": "True"}]},
    })
}

#[test]
fn paths_select_what_client_go_selects() {
    for (path, expected) in [
        (r".spec.a\.b", json!(1)),
        (r".spec['a\.b']", json!(1)),
        (".spec['c.d']", json!(2)),
        (".spec.none", Value::Null),
        (".spec.c.*", json!(2)),
        (".spec.c.d}/{.spec.none", json!(2)),
        (".spec.list[*].n", json!(1)),
        (".spec.list[-1].n", json!(3)),
        (".spec.list[3].n", Value::Null),
        (".spec.list[-1:].n", json!(3)),
        (".spec.list[1:].n", json!(2)),
        (".spec.list[:-1].share", Value::Null),
        (".spec.list[::2].note", Value::Null),
        (".spec.list[::2].share", json!(0.5)),
        (".spec.list[:9].n", Value::Null),
        (".spec.list[2:1].n", Value::Null),
        (".spec.empty[-1:]", Value::Null),
        (".spec.list[2, 0].n", json!(3)),
        (".spec.list[*]['share','n']", json!(0.5)),
        ("..share", json!(0.5)),
        (".spec..tags[1]", json!("y")),
        (r#".status.conditions[?(@.type=="Ready")].status"#, json!("True")),
        (".status.conditions[?(@.type == 'Ready')].status", json!("True")),
        (".status.conditions[?(@.type != 'X')].status", json!("True")),
        (".status.conditions[?(@.type < 'X')].status", json!("True")),
        (".spec.list[?(@.note)].n", json!(2)),
        (r".spec.list[?(@.note=='it\'s (a)')].n", json!(2)),
        (".spec.list[?(@.on==true)].n", json!(2)),
        (".spec.list[?(@.n>2)].n", json!(3)),
        (".spec.list[?(@.n>=@.max)].n", json!(2)),
        (".spec.list[?(@.n<=-1)].n", Value::Null),
        (".spec.list[?(@.share<0.75)].n", json!(3)),
        (".spec.list[?(@.tags[0]=='x')].n", json!(3)),
        (".spec.list[?(@['n']==2)].on", json!(true)),
        (".spec.list[2].tags[?(@!='x')]", json!("y")),
    ] {
        assert_eq!(first(path, &object()), expected, "{path}");
    }
}

#[test]
fn some_paths_that_client_go_rejects_select_values() {
    for (path, expected) in [
        (".spec['a.b']", json!(1)),
        (r#".spec["a.b"]"#, json!(1)),
        (".spec.list.[0].n", json!(1)),
        (".status.conditions[?(@.type==Ready)].status", json!("True")),
    ] {
        assert_eq!(first(path, &object()), expected, "{path}");
    }
}

#[test]
fn invalid_paths_are_rejected() {
    for path in [
        "",
        "spec",
        ".a.",
        ".a[",
        ".a['b",
        ".a[x]",
        ".a[::0]",
        ".a[1:2:3:4]",
        ".a, .b",
        ".a[?(@.b=1)]",
        ".a[?(@.b[?(@.c)])]",
    ] {
        assert_eq!(JsonPath::parse(path), None, "{path}");
    }
}

#[test]
fn a_path_that_multiplies_its_results_exhausts_the_budget() {
    let nested = (0..64).fold(json!(1), |inner, _| json!([inner]));
    let value = json!({"a": nested});

    assert_eq!(first(&format!(".a{}", "[0]".repeat(64)), &value), json!(1));
    assert_eq!(first(&format!(".a{}", "[0,0]".repeat(64)), &value), Value::Null);
    assert_eq!(first(&format!(".a{}", "..[0]".repeat(32)), &value), Value::Null);
}
