//! Turns the isolations of placed pods and watched objects into Events.

use super::Engine;
use crate::action::Action;
use crate::isolation::Subject;
use orlop_apimachinery::{Object, raw};
use orlop_client::write::Reference;

/// The number of identical pods that get an Event.
const MAX_PODS: usize = 10;

impl Engine {
    pub(super) fn report_isolated(&mut self) {
        for profile in &mut self.profiles {
            for (plugin, notice) in profile.take_notices() {
                let mut objects: Vec<&Object> = match &notice.subject {
                    Subject::Object(object) => vec![object],
                    Subject::Pods(serial) => {
                        let pods = self.pods.values().filter(|pod| {
                            pod.footprint.placed.as_ref().is_some_and(|placed| placed.serial() == *serial)
                        });
                        pods.map(|pod| &*pod.object).collect()
                    }
                };
                objects.sort_by_key(|object| object.name());

                self.actions.extend(objects.into_iter().take(MAX_PODS).map(|object| Action::Isolated {
                    object: Box::new(reference(object)),
                    scheduler: profile.name().into(),
                    message: notice.message(&plugin).into(),
                }));
            }
        }
    }
}

fn reference(object: &Object) -> Reference {
    let text = |field| object.part(field).as_deref().and_then(raw::string).unwrap_or_default().to_owned();
    Reference {
        api_version: text("apiVersion"),
        kind: text("kind"),
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        uid: object.uid().to_owned(),
        resource_version: String::new(),
    }
}
