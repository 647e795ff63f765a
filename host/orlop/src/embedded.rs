//! The built-in plugins, their native code and the shim, which `cargo xtask` builds and `build.rs` embeds.

use orlop_plugin::Precompiled;
use orlop_plugin_manager::Builtins;
use orlop_plugin_manager::object::EmbeddedModule;
use orlop_roles::embedded::Embedded;

include!(concat!(env!("OUT_DIR"), "/embedded.rs"));

pub(crate) fn contents() -> Embedded {
    let rego = include!(concat!(env!("OUT_DIR"), "/rego.rs"));

    Embedded {
        plugins: PLUGINS,
        precompiled: precompiled(),
        rego_interpreter: EmbeddedModule::Compressed { frame: rego, dictionary: &[] },
        shim: SHIM,
        git_commit: env!("ORLOP_GIT_COMMIT"),
        git_tree_state: env!("ORLOP_GIT_TREE_STATE"),
        build_time: env!("ORLOP_BUILD_TIME"),
        on_thread_start: crate::allocator::use_shared_arena,
    }
}

/// Returns the native code of the built-in plugins, unless the binary was built without it.
#[expect(unsafe_code, reason = "native code must come from a trusted source")]
fn precompiled() -> Option<Precompiled> {
    // SAFETY: `build.rs` embeds the output of `orlop-precompile` with `include_bytes!`.
    (!PRECOMPILED.is_empty()).then(|| unsafe { Precompiled::new(PRECOMPILED) })
}

#[cfg(test)]
mod tests {
    use orlop_plugin::{Runtime, RuntimeOptions};
    use std::path::Path;

    /// Options whose compiler always fails.
    fn without_compiler(cache: &Path) -> RuntimeOptions {
        RuntimeOptions {
            cache: Some(cache.to_owned()),
            compiler: Some(vec!["false".into()]),
            precompiled: super::precompiled(),
            ..RuntimeOptions::default()
        }
    }

    #[test]
    fn only_unchanged_built_in_plugins_load_without_a_compiler() {
        let directory = tempfile::tempdir().unwrap();
        let cache = directory.path().join("cache");
        let runtime = Runtime::new(&without_compiler(&cache)).unwrap();
        for (name, module) in orlop_plugin_fixtures::built_in() {
            assert!(runtime.compile(module).is_ok(), "{name}");
        }

        let (_, module) = orlop_plugin_fixtures::built_in()[0];
        let with_custom_section = [module, b"\0\x02\x01x"].concat();
        let error = runtime.compile(&with_custom_section).err().unwrap();
        assert!(error.to_string().contains("the compiler failed"), "{error}");

        std::fs::remove_dir_all(&cache).unwrap();
        assert!(runtime.compile(module).is_ok(), "an unusable cache must not cause a compilation");
    }

    #[test]
    fn another_engine_compiles_built_in_plugins() {
        let metered = RuntimeOptions {
            precompiled: super::precompiled(),
            fuel_per_millisecond: Some(1000),
            ..RuntimeOptions::default()
        };
        let modules = orlop_plugin_fixtures::built_in().iter().map(|(_, module)| module);
        let smallest = modules.min_by_key(|module| module.len()).unwrap();

        assert!(Runtime::new(&metered).unwrap().compile(smallest).is_ok());
    }

    #[test]
    fn the_embedded_modules_are_the_built_ones() {
        let embedded = super::PLUGINS;
        let built = orlop_plugin_fixtures::built_in();
        assert_eq!(embedded.len(), built.len());
        for (name, module) in embedded {
            assert!(built.contains(&(name, &module.unpack().unwrap())), "{name}");
        }
    }
}
