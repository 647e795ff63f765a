//! Fuzzes CEL rules and device selectors, which anyone who may create a CRD, a policy or a ResourceClaim can write.

use anyhow::{Context, Result, ensure};
use orlop_cel::device::{Attribute, Input, Selector};
use orlop_cel::{Activation, Decl, Env, Type, Value, Variable};
use serde_json::json;

/// The cost limit of one evaluation.
const BUDGET: u64 = 100_000;

/// Expressions that cover all language features.
///
/// # Errors
/// Never; the signature matches the other seed functions.
pub fn seeds() -> Result<Vec<Vec<u8>>> {
    let sources = [
        "self.replicas > 1 && self.names.all(n, n.startsWith('a') || n.matches('^[a-z]+$'))",
        "self.names.map(n, n + '-x').filter(n, n.size() > 2).exists_one(n, n == 'ab-x') ? 'yes' : \"no\"",
        "any.?a.b[?0].orValue(1) == 1 && has(any.a) && !has(any.x.y)",
        "{'a': [1, 2], 'b': []}.transformMap(k, v, v.size() > 0, v.sum()) == {'a': 3}",
        "timestamp('2024-01-01T00:00:00Z') + duration('1h30m') > timestamp('2024-01-01T01:00:00Z')",
        "quantity('1Gi').isGreaterThan(quantity('1G')) || ip('10.0.0.1').family() == 4",
        "'%s %d %.2f %x'.format(['a', 1, 1.5, b'\\xff']).split(' ').sortBy(x, x.size())[0]",
        "lists.range(100).map(x, lists.range(100)).flatten().sort().distinct().size()",
        "optional.of(5).optMap(x, -x * 2 % 3 / 1).value() - 0x1F + 1u.size()",
        "self.names.join(',').replace('a', r'\\d').find('[0-9]{1,3}').upperAscii()",
        "url('https://a.b:80/c?d=e').getQuery()['d'] == ['e'] && cidr('10.0.0.0/8').containsIP('10.1.1.1')",
        "semver('1.2.3-rc.1').isLessThan(semver('1.2.3')) && format.dns1123Label().validate('a').hasValue()",
        "cel.bind(a, device.attributes['d'], cel.bind(x, a.none, a.v.major() == 1 || x))",
        "device.attributes.exists(d, d == device.driver) && !has(device.capacity['x'].memory)",
    ];
    Ok(sources.iter().map(|source| source.as_bytes().to_vec()).collect())
}

/// Checks that a rejected expression gets a message with a position, and that an accepted one evaluates
/// deterministically within its cost limit.
pub(crate) fn run(input: &[u8]) -> Result<()> {
    let Ok(source) = std::str::from_utf8(input) else { return Ok(()) };
    device_selector(source)?;
    let schema = json!({"type": "object", "properties": {
        "replicas": {"type": "integer"},
        "names": {"type": "array", "maxItems": 10, "items": {"type": "string", "maxLength": 10}}}});
    let decl = Decl::of_schema(&schema, "self", false).context("a schema without a type")?;
    let any = Decl::plain(Type::Dyn);
    let env =
        Env::new(vec![Variable { name: "self", decl }, Variable { name: "any", decl: any }]).making_objects();
    let program = match env.compile(source) {
        Ok(program) => program,
        Err(issues) => {
            ensure!(issues.to_string().starts_with("ERROR: <input>:"), "the compile error has no position");
            return Ok(());
        }
    };
    let _ = program.estimate();
    let data = json!({"replicas": 3, "names": ["ab", "c", ""], "a": {"b": [1, null, 2.5]}});
    let run = || -> Result<(String, u64)> {
        let decl = env.variables().first().map(|variable| &variable.decl);
        let values = vec![Some(Value::of_json(&data, decl)?), Some(Value::of_json(&data, None)?)];
        let (value, cost) = Activation::new(values).run(&program, BUDGET);
        let shown = match value {
            Ok(value) => format!("{:?}", value.to_json()),
            Err(failure) => failure.to_string(),
        };
        Ok((shown, cost))
    };
    let (value, cost) = run()?;
    ensure!(cost <= BUDGET + 1, "the cost {cost} exceeds the limit");
    ensure!(run()? == (value, cost), "evaluation is not deterministic");
    Ok(())
}

fn device_selector(source: &str) -> Result<()> {
    let Ok(selector) = Selector::compile(source) else { return Ok(()) };
    let _ = selector.estimate();
    let version = Attribute::Version("1.2.3".into());
    let device = Input::new("d", false, [("v", &version)].into_iter(), std::iter::empty());
    let (result, cost) = selector.matches(&device, BUDGET);
    ensure!(cost <= BUDGET + 1, "the cost {cost} exceeds the limit");
    ensure!(selector.matches(&device, BUDGET) == (result, cost), "evaluation is not deterministic");
    Ok(())
}
