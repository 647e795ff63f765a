//! The master runs the code that its compiler process produces.

use anyhow::{Result, ensure};
use orlop_plugin::{Runtime, RuntimeOptions};
use orlop_plugin_fixtures::admission;
use orlop_tests::binary;

#[test]
fn a_plugin_is_not_compiled_again_in_the_parent_process() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let cache = dir.path().join("cache");
    let compiler = Some(vec![binary()?.into(), "compile-plugin".into()]);
    let runtime =
        Runtime::new(&RuntimeOptions { cache: Some(cache.clone()), compiler, ..Default::default() })?;
    runtime.compile(&admission::plugin("Door", admission::ALLOW))?;
    let files = std::fs::read_dir(cache)?.flatten().map(|entry| entry.path());
    let compiled: Vec<_> = files.filter(|path| path.extension().is_some_and(|it| it == "cwasm")).collect();
    ensure!(compiled.len() == 1, "the two processes use different engine settings: {compiled:?}");
    Ok(())
}
