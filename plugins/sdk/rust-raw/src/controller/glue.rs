//! Adapts [`Controller`] to the generated exports.

use super::Controller;
use super::bindings::exports::orlop::controller::reconciler as wit;
use crate::lifecycle::bindings::exports::orlop::types::lifecycle;
use std::cell::RefCell;
use std::marker::PhantomData;

thread_local! {
    static PLUGIN: RefCell<Option<Box<dyn Controller>>> = const { RefCell::new(None) };
}

/// Creates the plugin of an instance. A module with several plugins implements this to choose one.
pub trait Factory {
    /// See [`Controller::new`].
    fn create(config: &[u8]) -> Result<Box<dyn Controller>, String>;
}

impl<P: Controller> Factory for P {
    fn create(config: &[u8]) -> Result<Box<dyn Controller>, String> {
        Ok(Box::new(P::new(config)?))
    }
}

/// Implements the generated traits for a plugin type.
pub struct Glue<P>(PhantomData<P>);

impl<P: Factory> lifecycle::Guest for Glue<P> {
    fn init(config: Vec<u8>) -> Result<(), String> {
        crate::log::install_panic_hook();
        let plugin = P::create(&config)?;
        PLUGIN.with_borrow_mut(|slot| *slot = Some(plugin));
        Ok(())
    }

    fn self_test() -> Result<(), String> {
        with(|plugin| plugin.self_test())
    }
}

impl<P: Factory> wit::Guest for Glue<P> {
    fn reconcile(request: Vec<u8>) -> Result<Vec<u8>, String> {
        with(|plugin| super::serve(plugin, &request))
    }
}

#[expect(clippy::panic, reason = "traps if the host calls out of order")]
fn with<R>(f: impl FnOnce(&dyn Controller) -> R) -> R {
    PLUGIN.with_borrow(|plugin| match plugin {
        Some(plugin) => f(plugin.as_ref()),
        None => panic!("called before init"),
    })
}
