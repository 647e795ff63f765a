//! Adapts [`Planner`] to the generated exports.

use super::bindings::exports::orlop::planner::passes as wit;
use super::{Driver, Planner};
use crate::lifecycle::bindings::exports::orlop::types::lifecycle;
use std::cell::RefCell;
use std::marker::PhantomData;

type Serve = Box<dyn FnMut(&[u8]) -> Result<Vec<u8>, String>>;

thread_local! {
    static PLUGIN: RefCell<Option<Serve>> = const { RefCell::new(None) };
}

/// Implements the generated traits for a plugin type.
pub struct Glue<P>(PhantomData<P>);

impl<P: Planner> lifecycle::Guest for Glue<P> {
    fn init(config: Vec<u8>) -> Result<(), String> {
        crate::log::install_panic_hook();
        let mut driver = Driver::new(P::new(&config)?);
        PLUGIN.set(Some(Box::new(move |request| driver.serve(request))));
        Ok(())
    }

    fn self_test() -> Result<(), String> {
        Ok(())
    }
}

impl<P: Planner> wit::Guest for Glue<P> {
    fn exchange(request: Vec<u8>) -> Result<Vec<u8>, String> {
        PLUGIN.with_borrow_mut(|serve| serve.as_mut().ok_or("called before init")?(&request))
    }
}
