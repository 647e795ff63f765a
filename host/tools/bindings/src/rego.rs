//! Writes the bindings of the Rego interpreter, which does not depend on the SDK.

use anyhow::{Context, Result};
use std::fs;
use std::path::Path;
use wit_bindgen_core::{Files, WorldGenerator, wit_parser::Resolve};

const WORLD: &str = "package orlop:rego; world rego {
    include orlop:admission/admission@2.0.0;
    export orlop:extensions/interpreter@1.0.0;
    export orlop:extensions/description@1.0.0;
    export orlop:extensions/request-reads@1.0.0;
}";

pub(crate) fn write(wit: &Path) -> Result<()> {
    let mut resolve = Resolve::default();
    resolve.push_path(wit.join("admission"))?;
    resolve.push_path(wit.join("extensions"))?;
    let package = resolve.push_str("world.wit", WORLD)?;
    let world = resolve.select_world(&[package], None)?;

    let options = wit_bindgen_rust::Opts { generate_all: true, ..Default::default() };
    let mut files = Files::default();
    options.build().generate(&mut resolve, world, &mut files)?;
    let (_, source) = files.iter().next().context("the generator wrote nothing")?;
    let source = prettyplease::unparse(&syn::parse_file(std::str::from_utf8(source)?)?);

    let file = wit.join("../plugins/interpreters/rego/src/bindings.rs");
    fs::write(
        &file,
        format!("//! Generated from `wit/` by `cargo xtask bindings`; not to be edited.\n\n{source}"),
    )
    .with_context(|| format!("cannot write {}", file.display()))
}
