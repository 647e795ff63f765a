//! Adapts [`Cloud`] to the generated imports and exports.

use super::bindings::exports::orlop::cloud::provider as wit;
use super::bindings::orlop::cloud::https;
use super::{Cloud, Request, Response};
use crate::lifecycle::bindings::exports::orlop::types::lifecycle;
use std::cell::RefCell;
use std::marker::PhantomData;

thread_local! {
    static PLUGIN: RefCell<Option<Box<dyn Cloud>>> = const { RefCell::new(None) };
}

/// Implements the generated traits for a plugin type.
pub struct Glue<P>(PhantomData<P>);

impl<P: Cloud> lifecycle::Guest for Glue<P> {
    fn init(config: Vec<u8>) -> Result<(), String> {
        crate::log::install_panic_hook();
        let plugin = P::new(&config)?;
        PLUGIN.with_borrow_mut(|slot| *slot = Some(Box::new(plugin)));
        Ok(())
    }

    fn self_test() -> Result<(), String> {
        Ok(())
    }
}

impl<P: Cloud> wit::Guest for Glue<P> {
    fn perform(request: Vec<u8>) -> Result<Vec<u8>, String> {
        let send = |Request { method, url, headers, body }| {
            let https::Response { status, headers, body } =
                https::send(&https::Request { method, url, headers, body })?;
            Ok(Response { status, headers, body })
        };
        PLUGIN.with_borrow(|plugin| {
            super::serve(plugin.as_deref().ok_or("called before init")?, &request, &send)
        })
    }
}
