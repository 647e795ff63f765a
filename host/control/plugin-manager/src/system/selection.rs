//! Selects the versions of `plugins.yaml` and of the PluginPolicy object that take effect together.
//!
//! Pure. A version is used whole or not at all, and none is left out because the other part does not fit it.

use orlop_plugin_set::policy::{PluginPolicy, PolicyError};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// One version of each part that users write.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Versions {
    /// The text of the file.
    pub(super) file: String,
    /// The spec of the object.
    pub(super) object: Option<Value>,
}

/// The versions to select from, newest first.
pub(super) struct Candidates {
    /// `None` if the file is unreadable.
    pub(super) file: Option<String>,
    /// The file that is in effect.
    pub(super) previous_file: Option<String>,
    /// The object's spec, and what replaces that if it is refused. `None` stands for no object.
    pub(super) objects: Vec<Option<Value>>,
}

#[derive(Default)]
pub(super) struct Selection {
    /// `None` if no candidates are valid together.
    pub(super) valid: Option<(Versions, PluginPolicy)>,
    /// Why the current file is not used.
    pub(super) file_error: Option<PolicyError>,
    /// Why the first of the objects is not used.
    pub(super) object_error: Option<String>,
}

impl Candidates {
    /// Returns the newest versions that `make` accepts. The object comes first, because it is the same on all masters.
    pub(super) fn select(self, make: impl Fn(&Versions) -> Result<PluginPolicy, PolicyError>) -> Selection {
        let previous_file = self.previous_file.filter(|previous| Some(previous) != self.file.as_ref());
        let mut selection = Selection::default();

        for (index, object) in self.objects.into_iter().enumerate() {
            let mut refusal = None;
            for file in self.file.iter().chain(&previous_file) {
                let is_current = Some(file) == self.file.as_ref();
                let versions = Versions { file: file.clone(), object: object.clone() };

                match make(&versions) {
                    Ok(policy) => {
                        selection.file_error.take_if(|_| is_current);
                        selection.valid = Some((versions, policy));
                        return selection;
                    }
                    Err(error) => {
                        refusal = Some(error.to_string());
                        if is_current {
                            selection.file_error = Some(error);
                        }
                    }
                }
            }
            if index == 0 {
                selection.object_error = refusal;
            }
        }
        selection
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine as _;
    use orlop_plugin_set::policy::{Owners, Parts};
    use serde_json::json;

    /// A file that defines one signing key.
    fn file(key: &str) -> String {
        let public = ed25519_dalek::SigningKey::from_bytes(&[1; 32]).verifying_key();
        let public = base64::engine::general_purpose::STANDARD.encode(public.as_bytes());
        let signatures = json!({"keys": [{"name": key, "publicKey": public}]});
        format!("apiVersion: orlop.dev/v1\nkind: PluginPolicy\nprecedence: object\nsignatures: {signatures}")
    }

    /// A spec that needs one signing key.
    fn spec(key: &str) -> Value {
        json!({"signatures": {"rules": [{"requireSignature": true, "keys": [key]}]}})
    }

    /// Returns the selected versions, and whether the file and the object are refused.
    fn select(current: &str, previous: &str, objects: &[&str]) -> (Option<Versions>, bool, bool) {
        let candidates = Candidates {
            file: Some(current.to_owned()),
            previous_file: Some(previous.to_owned()),
            objects: objects.iter().map(|key| Some(spec(key))).collect(),
        };
        let selection = candidates.select(|Versions { file, object }| {
            PluginPolicy::new(Parts {
                file,
                object: object.as_ref(),
                host_config: &[],
                owners: &Owners::default(),
            })
        });
        let versions = selection.valid.map(|(versions, _)| versions);
        (versions, selection.file_error.is_some(), selection.object_error.is_some())
    }

    fn both(key: &str) -> Option<Versions> {
        Some(Versions { file: file(key), object: Some(spec(key)) })
    }

    #[test]
    fn parts_that_need_each_other_are_edited_in_either_order() {
        assert_eq!(select(&file("new"), &file("old"), &["old"]), (both("old"), true, false));
        assert_eq!(select(&file("old"), &file("old"), &["new", "old"]), (both("old"), false, true));
        assert_eq!(select(&file("new"), &file("old"), &["new", "old"]), (both("new"), false, false));
    }

    #[test]
    fn a_broken_part_does_not_hold_back_the_other() {
        assert_eq!(select("typo: [", &file("old"), &["old"]), (both("old"), true, false));
        assert_eq!(select(&file("new"), &file("old"), &["typo", "new"]), (both("new"), false, true));
    }

    #[test]
    fn an_object_that_fits_no_file_is_not_dropped() {
        assert_eq!(select(&file("new"), &file("old"), &["other"]), (None, true, true));
    }
}
