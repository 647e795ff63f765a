//! Writes `plugins/{sdk/rust-raw,sdk/rust,lib/bundle}/src/*/bindings.rs`, one file for each part of a plugin's world.
//!
//! The SDK contains the generated code instead of calling the equivalent macro. The macro depends on parsers for
//! WebAssembly and WIT, which every plugin author and every plugin build would have to compile.
//! `cargo xtask bindings` runs this tool and records a digest of the interfaces; `cargo xtask verify` detects changes.

mod golang;
mod rego;

use anyhow::{Context, Result, bail};
use std::fs;
use std::path::Path;
use wit_bindgen_core::{Files, WorldGenerator, wit_parser::Resolve};

/// A part of a world: a module with its own bindings.
struct Part {
    /// The module of the SDK that holds the bindings, and their file.
    module: &'static str,
    /// The directory under `wit/`.
    package: &'static str,
    /// What the part exports or imports. The parts are merged into one world when the module becomes a component.
    items: &'static [&'static str],
}

const SDK: &[Part] = &[
    Part { module: "log", package: "types", items: &["import orlop:types/log@1.0.0"] },
    Part { module: "lifecycle", package: "types", items: &["export orlop:types/lifecycle@1.0.0"] },
    Part {
        module: "controller",
        package: "controller",
        items: &["export orlop:controller/reconciler@1.0.0"],
    },
    Part { module: "admission", package: "admission", items: &["export orlop:admission/plugin@2.0.0"] },
    Part { module: "planner", package: "planner", items: &["export orlop:planner/passes@1.0.0"] },
    Part {
        module: "cloud",
        package: "cloud",
        items: &["import orlop:cloud/https@1.0.0", "export orlop:cloud/provider@1.0.0"],
    },
    Part {
        module: "scheduler",
        package: "scheduler",
        items: &[
            "export orlop:scheduler/plugin@2.0.0",
            "export orlop:scheduler/overlay@2.0.0",
            "export orlop:scheduler/objects@2.0.0",
            "export orlop:scheduler/queue@2.0.0",
            "export orlop:scheduler/placing@2.0.0",
            "export orlop:scheduler/preemption@2.0.0",
            "export orlop:scheduler/rebalancing@2.0.0",
            "export orlop:scheduler/devices@2.0.0",
        ],
    },
];

const HANDLERS: &[Part] = &[
    Part {
        module: "extensions",
        package: "extensions",
        items: &[
            "import orlop:extensions/metrics@1.0.0",
            "export orlop:extensions/description@1.0.0",
            "export orlop:extensions/reads@1.0.0",
        ],
    },
    Part {
        module: "evaluations",
        package: "extensions",
        items: &["export orlop:extensions/evaluations@1.0.0"],
    },
    Part {
        module: "steps",
        package: "handler",
        items: &["import orlop:handler/steps@1.0.0", "export orlop:handler/handler@1.0.0"],
    },
];

const BUNDLE: &[Part] = &[Part {
    module: "interpreter",
    package: "extensions",
    items: &["export orlop:extensions/interpreter@1.0.0"],
}];

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [wit, out] = arguments.as_slice() else { bail!("usage: bindings WIT_DIRECTORY PLUGINS_DIRECTORY") };
    let libraries =
        [("sdk", "sdk/rust-raw", SDK), ("handlers", "sdk/rust", HANDLERS), ("bundle", "lib/bundle", BUNDLE)];
    for (library, directory, parts) in libraries {
        for part in parts {
            let text = part
                .generate(Path::new(wit), library)
                .with_context(|| format!("cannot bind {}", part.module))?;
            let file = Path::new(out).join(directory).join("src").join(part.module).join("bindings.rs");
            fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
        }
    }
    golang::write(Path::new(wit))?;
    rego::write(Path::new(wit))
}

impl Part {
    fn generate(&self, wit: &Path, library: &str) -> Result<String> {
        let mut resolve = Resolve::default();
        resolve.push_path(wit.join(self.package))?;
        let items: String = self.items.iter().map(|item| format!("{item}; ")).collect();
        let world = format!("package orlop:sdk-{0}; world {0} {{ {items}}}", self.module);
        let package = resolve.push_str("world.wit", &world)?;
        let world = resolve.select_world(&[package], None)?;
        let options = wit_bindgen_rust::Opts {
            generate_all: true,
            pub_export_macro: true,
            default_bindings_module: Some(format!("orlop_{library}::{}::bindings", self.module)),
            ..Default::default()
        };
        let mut files = Files::default();
        options.build().generate(&mut resolve, world, &mut files)?;
        let (_, source) = files.iter().next().context("the generator wrote nothing")?;
        let source = syn::parse_file(std::str::from_utf8(source)?)?;
        Ok(format!(
            "//! Generated from `wit/{}` by `cargo xtask bindings`; not to be edited.\n\n{}",
            self.package,
            prettyplease::unparse(&source)
        ))
    }
}
