//! The modules of plugin revisions, for replays and simulations.

use crate::{Options, UserRequest, internal, status};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_apimachinery::{Gvr, Reason, Status};
use orlop_client::ResourceRef;
use orlop_client::authorization::Attributes;
use orlop_plugin_set::chunks::ChunkError;
use orlop_plugin_set::object::{EmbeddedModule, FetchError, embed_module, unpack_text};
use orlop_responses::plugins::PluginModule;
use serde_json::Value;
use std::path::PathBuf;

static REVISIONS: Gvr = Gvr::new("orlop.dev", "v1", "pluginrevisions");

/// Where this master keeps the modules that the API does not store.
#[derive(Clone)]
pub(crate) struct Modules {
    builtins: orlop_plugin_set::object::Builtins,
    directory: PathBuf,
}

impl Modules {
    pub(crate) fn of(options: &Options) -> Self {
        Self { builtins: options.builtins, directory: options.modules.clone() }
    }

    /// Returns a revision's module, which is inline, built in or on disk. Blocks.
    pub(crate) fn of_revision(&self, spec: &Value) -> Result<Vec<u8>, Status> {
        let module = match spec["module"].as_str().filter(|text| !text.is_empty()) {
            Some(text) => unpack_text(text).ok(),
            None => spec["digest"].as_str().and_then(|digest| self.find(digest)),
        };
        module.ok_or_else(|| {
            Status::failure(Reason::NotFound, "this master no longer has the revision's module")
        })
    }

    /// Blocks.
    pub(crate) fn find(&self, digest: &str) -> Option<Vec<u8>> {
        let digest =
            digest.strip_prefix("sha256:").filter(|digest| digest.bytes().all(|b| b.is_ascii_hexdigit()))?;
        let has_digest = |module: &EmbeddedModule| {
            module.load().is_ok_and(|module| module.digest().is_ok_and(|found| found.hex() == digest))
        };

        let fetched = std::fs::read(self.directory.join(format!("{digest}.wasm"))).ok();
        fetched.or_else(|| self.builtins.iter().map(|(_, module)| *module).find(has_digest)?.unpack().ok())
    }
}

/// Returns the PluginRevision in `?revision=NAME`, if the user may run it on this master.
pub(crate) async fn runnable_revision(user_request: &UserRequest<'_>) -> Result<Value, Status> {
    let revision =
        user_request.client().get(ResourceRef::new(&REVISIONS, "", user_request.text("revision"))).await;
    let mut revision = revision.map_err(status)?.to_value();
    let recording = Attributes {
        verb: "create",
        group: "orlop.dev",
        version: "v1",
        resource: "plugins",
        subresource: "recording",
        name: revision["spec"]["plugin"].as_str().unwrap_or_default(),
        ..Attributes::default()
    };
    if !user_request.may(recording).await {
        return Err(Status::failure(
            Reason::Forbidden,
            "a replay requires the permission to create plugins/recording",
        ));
    }
    if revision["status"]["stage"] == "Refused" {
        return Err(Status::bad_request("the revision was rejected, so it cannot run on a master"));
    }

    match embed_module(user_request.client().as_ref(), &mut revision["spec"]).await {
        Ok(()) => Ok(revision),
        Err(FetchError::Chunks(ChunkError::Api(_, error))) => Err(status(*error)),
        Err(error) => Err(Status::failure(Reason::NotFound, error.to_string())),
    }
}

/// `?digest=sha256:HEX`. Whoever may list revisions can already read the modules that they hold inline.
pub(crate) async fn answer(
    user_request: &UserRequest<'_>,
    options: &Options,
) -> Result<PluginModule, Status> {
    if !user_request.may_list(&REVISIONS, "").await {
        return Err(Status::failure(
            Reason::Forbidden,
            "reading a module requires the permission to list pluginrevisions",
        ));
    }
    let (modules, digest) = (Modules::of(options), user_request.text("digest").to_owned());
    let module =
        tokio::task::spawn_blocking(move || modules.find(&digest).map(|module| STANDARD.encode(module)));
    let module = module.await.map_err(internal)?;
    let module = module.ok_or_else(|| Status::failure(Reason::NotFound, "this master has no such module"))?;
    Ok(PluginModule { module })
}
