//! The modules of plugin revisions, for replays and simulations.

use crate::{Options, UserRequest, internal, status};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_apimachinery::{Reason, Status};
use orlop_client::Api;
use orlop_client::authorization::Attributes;
use orlop_plugin_api::{PluginRevision, RevisionSpec, Stage};
use orlop_plugin_set::chunks::ChunkError;
use orlop_plugin_set::object::{EmbeddedModule, FetchError, embed_module, unpack_text};
use orlop_responses::plugins::PluginModule;
use orlop_types::prelude::*;
use orlop_types::resources::PLUGIN_REVISIONS;
use serde::Deserialize;
use std::path::PathBuf;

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
    pub(crate) fn of_revision(&self, spec: &RevisionSpec) -> Result<Vec<u8>, Status> {
        let module = match spec.module.as_str() {
            "" => self.find(&spec.digest),
            text => unpack_text(text).ok(),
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

/// Returns the spec of the PluginRevision in `?revision=NAME`, if the user may run it on this master.
pub(crate) async fn runnable_revision(user_request: &UserRequest<'_>) -> Result<RevisionSpec, Status> {
    let client = user_request.client();
    let object = Api::<PluginRevision>::all(&*client)
        .undecoded()
        .get(user_request.text("revision"))
        .await
        .map_err(status)?;
    let revision = PluginRevision::decode(&object).map_err(|error| status(error.into()))?;

    let recording = Attributes {
        verb: "create",
        group: "orlop.dev",
        version: "v1",
        resource: "plugins",
        subresource: "recording",
        name: &revision.spec.plugin,
        ..Attributes::default()
    };
    if !user_request.may(recording).await {
        return Err(Status::failure(
            Reason::Forbidden,
            "a replay requires the permission to create plugins/recording",
        ));
    }
    if revision.status.stage == Some(Stage::Refused) {
        return Err(Status::bad_request("the revision was rejected, so it cannot run on a master"));
    }

    let mut spec = object.value_at("spec");
    match embed_module(&*client, &mut spec).await {
        Ok(()) => RevisionSpec::deserialize(spec).map_err(internal),
        Err(FetchError::Chunks(ChunkError::Api(_, error))) => Err(status(*error)),
        Err(error) => Err(Status::failure(Reason::NotFound, error.to_string())),
    }
}

/// `?digest=sha256:HEX`. Whoever may list revisions can already read the modules that they hold inline.
pub(crate) async fn answer(
    user_request: &UserRequest<'_>,
    options: &Options,
) -> Result<PluginModule, Status> {
    if !user_request.may_list(&PLUGIN_REVISIONS, "").await {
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
