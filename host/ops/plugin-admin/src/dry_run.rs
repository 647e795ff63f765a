//! Builds a plugin's objects for git and kubectl, without a cluster.
//!
//! They depend only on the module and the settings.

use crate::Progress;
use crate::draft::{Draft, DraftSpec};
use crate::spec::{ApplySettings, ResolvedSource, revise};
use orlop_plugin::Inspection;
use orlop_plugin_api::Unchecked;
use orlop_plugin_set::chunks::Chunk;
use serde_json::{Value, json};

/// Client-side `kubectl apply` copies an object into an annotation, which has this limit.
const MAX_ANNOTATION_BYTES: usize = 256 << 10;

pub struct Objects {
    /// These are applied first, so that the plugin finds them.
    pub chunks: Vec<Value>,
    pub plugin: Value,
}

pub(crate) fn objects(
    name: &str,
    found: &Inspection,
    located: &ResolvedSource,
    settings: &ApplySettings,
    progress: &dyn Progress,
) -> Objects {
    let mut draft = Draft::new(name);
    revise(&mut draft, found, located, settings);
    state_empty_fields(&mut draft.spec, located);

    // A signature covers the bytes of one build of the interpreter.
    if let Some(source) = located.portable().filter(|_| settings.signature.is_none()) {
        draft.spec.source = Some(json!(source));
        if settings.shadow {
            draft.spec.shadow_digest = located.portable_digest();
        }
    } else if let Some(interpreter) = &located.interpreter {
        progress.note(&format!(
            "the object needs the exact build of the interpreter that is in the {} module; keep the output of \
             `orlop plugin interpreters export {}` beside it",
            if settings.signature.is_some() { "signed" } else { "given" },
            interpreter.digest
        ));
    }

    let plugin = draft.to_manifest();
    let chunks: Vec<Value> = located.chunks.iter().map(chunk_object).collect();
    if !chunks.is_empty() {
        progress.note(&format!(
            "the output includes {} PluginChunk object(s) that the plugin needs",
            chunks.len()
        ));
    }
    if chunks.iter().chain([&plugin]).any(|object| object.to_string().len() > MAX_ANNOTATION_BYTES) {
        progress.note("objects of this size need `kubectl apply --server-side`");
    }

    Objects { chunks, plugin }
}

/// Resets permissions and the shadow also for appliers that ignore the last-applied configuration, such as the manifests
/// directory, and if they were set with a patch.
///
/// `enabled` and `revision` are left out, because a sync of the unchanged file would end a rollback.
fn state_empty_fields(spec: &mut DraftSpec, located: &ResolvedSource) {
    spec.grants.get_or_insert_with(|| json!([]));
    spec.endpoints.get_or_insert(Unchecked::Valid(Vec::new()));
    spec.signature.get_or_insert_default();

    // The pause of a module ends with its digest, so only a program needs the field.
    if located.source.program.is_some() {
        spec.shadow_digest.get_or_insert_default();
    }
}

/// Earlier revisions and other plugins may need a chunk that git has dropped, so only the collector may delete it.
fn chunk_object(chunk: &Chunk) -> Value {
    let mut object = chunk.to_object();
    object["metadata"]["annotations"] = json!({
        "argocd.argoproj.io/compare-options": "IgnoreExtraneous",
        "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
        "kustomize.toolkit.fluxcd.io/prune": "disabled",
    });
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn argo_cd_and_flux_leave_chunks_to_the_collector() {
        let chunk = Chunk::from_data(vec![1]);

        let object = chunk_object(&chunk);

        let annotations = &object["metadata"]["annotations"];
        assert_eq!(annotations["argocd.argoproj.io/sync-options"], "Prune=false,Delete=false");
        assert_eq!(annotations["argocd.argoproj.io/compare-options"], "IgnoreExtraneous");
        assert_eq!(annotations["kustomize.toolkit.fluxcd.io/prune"], "disabled");
        assert_eq!(object["metadata"]["name"], chunk.name);
    }
}
