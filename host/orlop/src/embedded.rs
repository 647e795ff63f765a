//! The built-in plugins, their native code, the interpreters and the shim, which `cargo xtask` builds and `build.rs` embeds.

use orlop_plugin::Precompiled;
use orlop_plugin_set::object::{Builtins, EmbeddedModule};
use orlop_roles::embedded::Embedded;

include!(concat!(env!("OUT_DIR"), "/embedded.rs"));

pub(crate) fn contents() -> Embedded {
    Embedded {
        plugins: PLUGINS,
        precompiled: precompiled(),
        interpreters: &INTERPRETERS,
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
    use orlop_plugin::admission::AdmissionWorld;
    use orlop_plugin::{
        Digest, ModuleParts, PluginOptions, Runtime, RuntimeOptions, SOURCE_SECTION, manifest_of,
    };
    use orlop_plugin_fixtures::section;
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
        for (name, module) in super::PLUGINS {
            let module = module.load().unwrap();
            assert!(module.compile(&runtime, module.digest().unwrap()).is_ok(), "{name}");
        }

        let (_, module) = orlop_plugin_fixtures::built_in()[0];
        let (header, sections) = module.split_at(8);
        let with_custom_section = [header, b"\0\x02\x01x", sections].concat();
        let error = runtime.compile(&with_custom_section).err().unwrap();
        assert!(error.to_string().contains("the compiler failed"), "{error}");

        std::fs::remove_dir_all(&cache).unwrap();
        assert!(runtime.compile(module).is_ok(), "an unusable cache must not cause a compilation");
    }

    #[test]
    fn a_bundle_runs_only_a_plugin_that_it_has() {
        let options = RuntimeOptions { precompiled: super::precompiled(), ..RuntimeOptions::default() };
        let runtime = Runtime::new(&options).unwrap();
        let (_, priority) = super::PLUGINS.iter().find(|(name, _)| *name == "priority").unwrap();
        let priority = priority.unpack().unwrap();
        let manifest = serde_json::to_vec(&manifest_of(&priority).unwrap()).unwrap();

        let start = |source: &str| {
            let mut module = ModuleParts::split(&priority).unwrap().code.to_vec();
            section(&mut module, SOURCE_SECTION, source.as_bytes());
            section(&mut module, "orlop:manifest", &manifest);

            let compiled = runtime.compile(&module).unwrap();
            let options = PluginOptions::from_manifest(compiled.manifest());
            let plugin = runtime.link::<AdmissionWorld>(&compiled, options).unwrap();
            plugin.self_test().map(drop).map_err(|error| error.to_string())
        };

        assert_eq!(start("priority"), Ok(()));
        assert!(start("other").unwrap_err().contains("has no plugin `other`"));
        assert!(start("").unwrap_err().contains("does not select a plugin"));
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
            let bytes = module.unpack().unwrap();
            assert!(built.contains(&(name, &bytes)), "{name}");

            let module = module.load().unwrap();
            assert_eq!(module.digest().unwrap(), Digest::of(&bytes), "{name}");
            assert_eq!(module.manifest().unwrap(), manifest_of(&bytes).unwrap(), "{name}");
        }
    }
}
