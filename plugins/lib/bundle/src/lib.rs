//! Exports several built-in plugins of one kind from one WebAssembly module, a *bundle*.
//!
//! A plugin's module is the bundle, followed by a source section with the name of the plugin's Rust module, and by its
//! manifest. The host treats the bundle like any interpreter: it compiles the code once, and gives each plugin its own
//! instances and limits.

#[cfg(target_family = "wasm")]
#[doc(hidden)]
pub mod interpreter;

use std::cell::Cell;

thread_local! {
    static SELECTED: Cell<&'static str> = const { Cell::new("") };
}

/// Makes this instance run the plugin that `source` names.
///
/// # Errors
/// Fails if that is not one of `plugins`.
pub fn select(source: &[u8], plugins: &[&'static str]) -> Result<(), String> {
    let Some(plugin) = plugins.iter().find(|plugin| plugin.as_bytes() == source) else {
        return Err(format!("the bundle has no plugin `{}`", String::from_utf8_lossy(source)));
    };

    SELECTED.set(plugin);
    Ok(())
}

/// The name of the plugin that this instance runs. It is empty if the module has no source section.
#[must_use]
pub fn selected() -> &'static str {
    SELECTED.get()
}

/// Exports plugins that implement a trait of `orlop_sdk`. Takes the trait, and each plugin's module and type.
#[macro_export]
macro_rules! export {
    ($kind:ident::$trait:ident; $($module:ident: $plugin:ty,)+) => {
        $crate::export_selection!($($module),+);

        #[cfg(target_family = "wasm")]
        #[allow(unsafe_code, clippy::allow_attributes_without_reason, reason = "generated export glue")]
        mod orlop_export {
            use super::*;
            use orlop_sdk::$kind::glue::{Factory, Glue};
            use orlop_sdk::$kind::$trait;

            struct Bundle;

            impl Factory for Bundle {
                fn create(config: &[u8]) -> Result<Box<dyn $trait>, String> {
                    match $crate::selected() {
                        $(stringify!($module) => <$plugin>::create(config),)+
                        _ => Err("the module does not select a plugin of its bundle".to_owned()),
                    }
                }
            }

            type Exported = Glue<Bundle>;
            orlop_sdk::$kind::bindings::export!(Exported with_types_in orlop_sdk::$kind::bindings);
            orlop_sdk::lifecycle::bindings::export!(Exported with_types_in orlop_sdk::lifecycle::bindings);
        }
    };
}

/// Exports controllers that use `orlop_handlers`. Takes their modules, each of which has a function `declare`.
#[macro_export]
macro_rules! export_handlers {
    ($($module:ident),+) => {
        $crate::export_selection!($($module),+);
        orlop_handlers::export_controller!(declare);

        fn declare(plugin: &mut orlop_handlers::Controller) {
            $(if $crate::selected() == stringify!($module) {
                $module::declare(plugin);
            })+
        }
    };
}

/// Exports `orlop:extensions/interpreter`, whose `load` selects one of the modules.
#[doc(hidden)]
#[macro_export]
macro_rules! export_selection {
    ($($module:ident),+) => {
        #[cfg(target_family = "wasm")]
        #[allow(unsafe_code, clippy::allow_attributes_without_reason, reason = "generated export glue")]
        mod orlop_selection {
            use $crate::interpreter::bindings::exports::orlop::extensions::interpreter::Guest;

            struct Selection;

            impl Guest for Selection {
                fn load(source: Vec<u8>) -> Result<(), String> {
                    $crate::select(&source, &[$(stringify!($module)),+])
                }
            }

            $crate::interpreter::bindings::export!(Selection with_types_in $crate::interpreter::bindings);
        }
    };
}
