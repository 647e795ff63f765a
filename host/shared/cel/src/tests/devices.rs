//! Device selectors.

use crate::Env;
use crate::device::{Attribute, Input, MAX_COST, Selector};
use orlop_apimachinery::Quantity;
use serde_json::json;
use std::collections::BTreeMap;

fn run(expression: &str) -> String {
    let attributes = json!({"model": {"string": "a100"}, "b.io/numa": {"int": 1}, "ecc": {"bool": true},
        "firmware": {"version": "1.2.3"}, "future": {"ints": [1]}});
    let attributes: BTreeMap<String, Attribute> = serde_json::from_value(attributes).unwrap();
    let attributes = attributes.iter().map(|(name, value)| (name.as_str(), value));
    let capacity = [("memory", Quantity::parse("40Gi").unwrap())];
    let device = Input::new("a.io", false, attributes, capacity.into_iter());
    match Selector::compile(expression).map(|selector| selector.matches(&device, MAX_COST).0) {
        Ok(Ok(matches)) => matches.to_string(),
        Ok(Err(failure)) => failure.to_string(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn selectors_see_attributes_and_capacities_by_domain() {
    for (expression, expected) in [
        ("device.driver == 'a.io' && !device.allowMultipleAllocations", "true"),
        ("device.attributes['a.io'].ecc", "true"),
        ("device.attributes['b.io'].numa > 1", "false"),
        ("device.attributes['a.io'].firmware.isGreaterThan(semver('1.2.0'))", "true"),
        ("device.capacity['a.io'].memory.compareTo(quantity('40Gi')) == 0", "true"),
        ("'c.io' in device.attributes || has(device.attributes['c.io'].model)", "false"),
        ("has(device.attributes['a.io'].future)", "false"),
        ("device.attributes['c.io'].model == ''", "no such key: model"),
        ("device.attributes['b.io'].numa", "CEL result of type int could not be converted to bool"),
        ("1", "must evaluate to bool or the unknown type, not int"),
        ("cel.bind(a, device.attributes['a.io'], cel.bind(m, a.model, a.ecc && m == 'a100'))", "true"),
        ("cel.bind(x, device.attributes['c.io'].x, device.driver == 'c.io' && x)", "false"),
        ("cel.bind(x, device.attributes['c.io'].x, x)", "no such key: x"),
    ] {
        assert_eq!(run(expression), expected, "{expression}");
    }
    assert!(Env::default().compile("cel.bind(x, true, x)").is_err(), "only selectors have cel.bind");
}

#[test]
fn estimates_are_bounded_by_the_limits_of_a_device() {
    let estimate = |expression: &str| Selector::compile(expression).unwrap().estimate();
    assert_eq!(estimate("device.attributes['a.io'].model == 'a100'"), 5);
    assert_eq!(estimate("cel.bind(a, device.attributes['a.io'], a.ecc)"), 15);
    assert!(estimate("cel.bind(a, device.attributes['a.io'], a.model.lowerAscii().matches('^a.*'))") < 100);
    let nested = (0..4).fold("true".to_owned(), |body, _| format!("device.attributes.all(d, {body})"));
    assert!(estimate(&nested) > MAX_COST);
}

#[test]
fn attributes_keep_their_json_form() {
    let all = json!([{"int": 1}, {"bool": false}, {"string": ""}, {"version": "1.0.0"}, {}]);
    assert_eq!(json!(serde_json::from_value::<Vec<Attribute>>(all.clone()).unwrap()), all);
}
