//! The split of a module into its compiled code and its interpreted program.

use anyhow::{Result, ensure};
use orlop_plugin::{ModuleParts, SOURCE_SECTION};
use orlop_plugin_fixtures::{admission, interpreter, section};

pub(crate) fn seeds() -> Result<Vec<Vec<u8>>> {
    let mut component = b"\0asm\x0d\0\x01\0".to_vec();
    section(&mut component, SOURCE_SECTION, b"");
    let program = admission::manifest("Seed").replace('\n', " ") + "\n[]";
    Ok(vec![component, interpreter::code(""), interpreter::module(&program, "")])
}

/// The code identifies the cached native code, so it must be a prefix of the module that no program can change.
pub(crate) fn run(input: &[u8]) -> Result<()> {
    let Ok(ModuleParts { code, source }) = ModuleParts::split(input) else {
        ensure!(orlop_plugin::inspect(input).is_err(), "a module that cannot be compiled passes inspection");
        return Ok(());
    };
    ensure!(input.starts_with(code), "the code is not a prefix");
    ensure!(source.is_some() || code == input, "a module without a program was cut");

    let mut edited = code.to_vec();
    section(&mut edited, SOURCE_SECTION, input);
    ensure!(
        ModuleParts::split(&edited)? == ModuleParts { code, source: Some(input) },
        "another program changed the code"
    );
    Ok(())
}
