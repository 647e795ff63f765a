//! Handlers that perform the same steps for every object, ignore their results, and return the same outcome.

use crate::{module, repository};
use serde_json::Value;
use std::fmt::Write as _;
use wit_parser::Resolve;

const WORLD: &str = "package test:handler;
    world script {
        include orlop:handler/controller@1.0.0;
        import orlop:extensions/metrics@1.0.0;
    }";
/// The cases of `verb` in `orlop:handler/steps`.
const VERBS: [&str; 5] = ["create", "apply", "merge-patch", "strategic-merge-patch", "json-patch"];

/// The address of the constants. Below it are zeros, which mean success, and the space for the result of a step.
const DATA: usize = 1024;
const RESULT: u32 = 512;
const HEAP: u32 = 1 << 18;

/// Builds a handler from a script with the optional fields `steps`, `error`, `children`, `status` and `conditions`.
///
/// A step is an object with one of these keys, whose value has the following fields:
/// - `get`: `apiVersion`, `resource`, `namespace` and `name`.
/// - `list`: `apiVersion`, `resource`, `namespace`, `labelSelector`, and `index` with `path` and `value`.
/// - `write`: those of `get`, `verb` as the interface spells it, `subresource` and `body`.
/// - `https`: `endpoint`, `method`, `url`, and `body` as text.
/// - `image`: `reference`.
/// - `count`: `metric`, and the value of its only `label`.
///
/// # Panics
/// If a step is unknown.
pub fn handler(manifest: &str, script: &Value) -> Vec<u8> {
    let mut data = Data::default();
    let steps: String = items(&script["steps"]).iter().map(|step| data.step(step)).collect();
    let outcome = data.outcome(script);
    let bytes = data.0.iter().fold(String::new(), |mut text, byte| {
        write!(text, "\\{byte:02x}").unwrap();
        text
    });

    let import = |name: &str, parameters: usize| {
        let parameters = "i32 ".repeat(parameters);
        format!(r#"(import "orlop:handler/steps@1.0.0" "{name}" (func ${name} (param {parameters})))"#)
    };
    let imports = [
        import("get-object", 9),
        import("list-objects", 14),
        import("write-object", 16),
        import("send-request", 11),
        import("look-up-image", 5),
    ];
    let imports = imports.concat();

    let text = format!(
        r#"(module
            {imports}
            (import "orlop:extensions/metrics@1.0.0" "observe" (func $observe (param i32 i32 i32 i32 f64)))
            (memory (export "memory") 20)
            (data (i32.const {DATA}) "{bytes}")
            (global $free (mut i32) (i32.const {HEAP}))
            (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
                (global.get $free)
                (global.set $free (i32.and (i32.add (i32.add (global.get $free) (local.get 3)) (i32.const 7)) (i32.const -8))))
            (func (export "orlop:types/lifecycle@1.0.0#init") (param i32 i32) (result i32) (i32.const 32))
            (func (export "orlop:types/lifecycle@1.0.0#self-test") (result i32) (i32.const 32))
            (func (export "orlop:handler/handler@1.0.0#reconcile") (param i32) (result i32)
                {steps}
                (global.set $free (i32.const {HEAP}))
                (i32.const {outcome})))"#
    );

    let mut resolve = Resolve::default();
    for file in ["types/types", "handler/handler", "extensions/extensions"] {
        resolve.push_file(repository().join(format!("wit/{file}.wit"))).unwrap();
    }
    let package = resolve.push_str("script.wit", WORLD).unwrap();
    let world = resolve.select_world(&[package], None).unwrap();
    module(&text, &(resolve, world), manifest)
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The constants of a module, in the layout of the canonical ABI.
#[derive(Default)]
struct Data(Vec<u8>);

impl Data {
    /// Returns the address.
    fn bytes(&mut self, bytes: &[u8]) -> u32 {
        self.0.resize(self.0.len().next_multiple_of(8), 0);
        let address = DATA + self.0.len();
        self.0.extend_from_slice(bytes);
        address.try_into().unwrap()
    }

    fn words(&mut self, words: &[u32]) -> u32 {
        self.bytes(&words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<_>>())
    }

    /// Returns the address and the length.
    fn text(&mut self, text: &str) -> Vec<u32> {
        vec![self.bytes(text.as_bytes()), text.len().try_into().unwrap()]
    }

    /// An absent field is an empty string.
    fn fields(&mut self, object: &Value, names: &[&str]) -> Vec<u32> {
        names.iter().flat_map(|name| self.text(object[name].as_str().unwrap_or_default())).collect()
    }

    fn list(&mut self, list: &Value, mut item: impl FnMut(&mut Self, &Value) -> Vec<u32>) -> Vec<u32> {
        let words: Vec<u32> = items(list).iter().flat_map(|value| item(self, value)).collect();
        vec![self.words(&words), items(list).len().try_into().unwrap()]
    }

    /// Returns the code of a step.
    fn step(&mut self, step: &Value) -> String {
        let (kind, step) = step.as_object().unwrap().iter().next().unwrap();
        let target = ["apiVersion", "resource", "namespace", "name"];
        let empty_list = vec![0, 0];

        let (function, arguments) = match kind.as_str() {
            "get" => ("get-object", vec![self.fields(step, &target)]),
            "list" => {
                let selection = self.fields(step, &["apiVersion", "resource", "namespace", "labelSelector"]);
                let index = optional(&step["index"], self.fields(&step["index"], &["path", "value"]));
                ("list-objects", vec![selection, index])
            }
            "write" => {
                let verb = VERBS.iter().position(|verb| step["verb"] == *verb).unwrap().try_into().unwrap();
                let target = self.fields(step, &[&target[..], &["subresource", "uid"]].concat());
                ("write-object", vec![vec![verb], target, self.text(&step["body"].to_string())])
            }
            "https" => {
                let request = self.fields(step, &["endpoint", "method", "url"]);
                ("send-request", vec![request, empty_list, self.fields(step, &["body"])])
            }
            "image" => ("look-up-image", vec![self.fields(step, &["reference"]), empty_list]),
            "count" => {
                let metric = constants(&self.fields(step, &["metric"]));
                let label = self.fields(step, &["label"]);
                let labels = constants(&[self.words(&label), 1]);
                return format!("(call $observe {metric} {labels} (f64.const 1))");
            }
            other => panic!("unknown step {other}"),
        };
        format!("(call ${function} {} (i32.const {RESULT}))", constants(&arguments.concat()))
    }

    /// Returns the address of the outcome.
    fn outcome(&mut self, script: &Value) -> u32 {
        let children = self.list(&script["children"], |data, child| data.text(&child.to_string()));
        let conditions = self.list(&script["conditions"], |data, condition| {
            // The two bytes of `option<bool>`.
            let status = if condition["status"] == "True" { 0x101 } else { 0x001 };
            [data.fields(condition, &["type"]), vec![status], data.fields(condition, &["reason", "message"])]
                .concat()
        });

        let fields = [
            optional(&script["error"], self.fields(script, &["error"])),
            optional(&script["children"], children),
            optional(&script["status"], self.text(&script["status"].to_string())),
            conditions,
            // No `requeue-after` and no `memo`.
            vec![0; 9],
        ];
        self.words(&fields.concat())
    }
}

fn optional(value: &Value, words: Vec<u32>) -> Vec<u32> {
    [vec![u32::from(!value.is_null())], words].concat()
}

fn constants(words: &[u32]) -> String {
    words.iter().map(|word| format!("(i32.const {word})")).collect::<Vec<_>>().join(" ")
}
