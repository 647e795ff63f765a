//! The export macros, and the items that they refer to. Those items are not a stable API.

#[cfg(target_family = "wasm")]
mod glue;

pub use crate::scheduler::serve::Batch;
#[cfg(target_family = "wasm")]
pub use glue::Glue;

use crate::Result;
use crate::scheduler::serve::Rules;
use crate::steps::{Input, Outcome};
use orlop_sdk::admission::Request;
use serde::Serialize;
use serde_json::Value;

pub type ServeController = Box<dyn Fn(Input) -> Result<Outcome>>;
pub type ServeAdmission = Box<dyn Fn(Phase, Request) -> Result<Verdict>>;
pub type ServeScheduler = Box<dyn Rules>;

/// The declarations of one kind of plugin.
pub trait Kind {
    /// The running plugin, without the type of its configuration.
    type Instance;

    fn empty() -> Self;
    fn manifest(&self) -> Result<Value>;
    fn start(self, config: &[u8]) -> Result<Self::Instance>;
}

/// Makes the author's function available as a type.
pub trait Export: 'static {
    type Instance: 'static;

    fn declare() -> impl Kind<Instance = Self::Instance>;
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    Mutate,
    Validate,
}

/// The outcomes of `orlop:admission` other than a failure, with their JSON.
pub enum Decision {
    Allow(Vec<u8>),
    Deny(Vec<u8>),
    Ask(Vec<u8>),
}

pub struct Verdict {
    pub decision: Decision,
    pub warnings: Vec<String>,
}

/// Exports a controller. Takes the name of a `fn(&mut Controller<C>)` that declares its handlers.
#[macro_export]
macro_rules! export_controller {
    ($declare:ident) => {
        $crate::export_kind!($declare, Controller, ServeController, steps, $crate::export::Glue<Declared>);
    };
}

/// Exports an admission plugin. Takes the name of a `fn(&mut Admission<C>)` that declares its handlers.
#[macro_export]
macro_rules! export_admission {
    ($declare:ident) => {
        $crate::export_kind!(
            $declare,
            Admission,
            ServeAdmission,
            sdk::admission,
            $crate::export::Glue<Declared>
        );
    };
}

/// Exports scheduling rules. Takes the name of a `fn(&mut Scheduler<C>)` that declares them.
#[macro_export]
macro_rules! export_scheduler {
    ($declare:ident) => {
        $crate::export_kind!(
            $declare,
            Scheduler,
            ServeScheduler,
            sdk::scheduler,
            $crate::sdk::scheduler::glue::Glue<$crate::export::Batch<Declared>>,
            evaluations
        );
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! export_kind {
    ($declare:ident, $kind:ident, $instance:ident, $($world:ident)::+, $glue:ty $(, $extension:ident)?) => {
        // Native builds have no exports, but still check and use the function.
        const _: fn() = || $declare(&mut <$crate::$kind<_> as $crate::export::Kind>::empty());

        #[cfg(target_family = "wasm")]
        #[allow(unsafe_code, clippy::allow_attributes_without_reason, reason = "generated export glue")]
        mod orlop_export {
            use $crate::export::{Export, Kind};

            struct Declared;

            impl Export for Declared {
                type Instance = $crate::export::$instance;

                fn declare() -> impl Kind<Instance = Self::Instance> {
                    let mut plugin = $crate::$kind::empty();
                    super::$declare(&mut plugin);
                    plugin
                }
            }

            type Exported = $glue;
            type Described = $crate::export::Glue<Declared>;
            $crate::$($world)::+::bindings::export!(Exported with_types_in $crate::$($world)::+::bindings);
            $crate::sdk::lifecycle::bindings::export!(Exported with_types_in $crate::sdk::lifecycle::bindings);
            $crate::extensions::bindings::export!(Described with_types_in $crate::extensions::bindings);
            $($crate::$extension::bindings::export!(Described with_types_in $crate::$extension::bindings);)?
        }
    };
}
