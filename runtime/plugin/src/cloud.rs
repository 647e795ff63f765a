//! Bindings of `orlop:cloud@1`.

use crate::error::PluginError;
use crate::instance::{HostState, Instance, Store, World};
use crate::manifest::{Kind, Manifest};
use crate::reserved_key;
use std::time::Instant;
use wasmtime::StoreContextMut;
use wasmtime::component::Linker;

mod bindings {
    #![allow(missing_docs, unreachable_pub, reason = "generated")]
    wasmtime::component::bindgen!({ path: "../../wit/cloud", world: "cloud" });
}

pub use bindings::orlop::cloud::https::{Request, Response};

/// The host's implementation of `orlop:cloud/https`.
pub trait Https: Send + 'static {
    /// Blocks until the response arrives. The implementation must limit the total time of its calls, because the
    /// plugin's deadline does not cover them.
    ///
    /// # Errors
    /// Returns the text that WIT passes to the plugin to explain why there is no response.
    fn send(&mut self, request: Request) -> Result<Response, String>;
}

/// World of cloud plugins.
pub struct CloudWorld(bindings::Cloud);

impl World for CloudWorld {
    const KIND: Kind = Kind::Cloud;

    fn offer(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
        let send = |mut store: StoreContextMut<'_, HostState>, (request,): (Request,)| {
            let state = store.data_mut();
            state.check_deadline()?;
            let Some(https) = &mut state.https else {
                return Ok((Err("HTTPS requests are only allowed during an operation".to_owned()),));
            };
            let begun = Instant::now();
            let response = https.send(request);
            state.exclude_wait(begun.elapsed());
            Ok((response,))
        };
        linker.instance("orlop:cloud/https@1.0.0")?.func_wrap("send", send)
    }

    fn new(
        store: &mut Store,
        instance: &wasmtime::component::Instance,
        _manifest: &Manifest,
    ) -> wasmtime::Result<Self> {
        bindings::Cloud::new(store, instance).map(Self)
    }
}

impl Instance<CloudWorld> {
    /// Calls `perform` with a JSON request. The caller must validate the JSON response. The plugin can use `https`
    /// during this call only.
    ///
    /// # Errors
    /// See [`Instance::call`]. Returns [`PluginError::BadOutput`] if the plugin returns an error.
    pub fn perform(&mut self, request: &[u8], https: Box<dyn Https>) -> Result<Vec<u8>, PluginError> {
        let call = |world: &CloudWorld, store: &mut Store| {
            store.data_mut().https = Some(https);
            let answer =
                world.0.orlop_cloud_provider().call_perform(&mut *store, &reserved_key::rename(request));
            store.data_mut().https = None;
            answer
        };
        self.call_checked(call, |_, answer| answer.map_err(PluginError::bad_output))
    }
}
