//! The AppArmor and SELinux settings of a pod.

use crate::pod::model::spec_of;
use orlop_container::cri::{SeLinuxOption, SecurityProfile};
use orlop_types::core::v1::{AppArmorProfile, Container, Pod, PodSpec};

/// The prefix of the per-container annotation that predates the `appArmorProfile` field.
const ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Returns the container's profile, or else that of its annotation, or else the pod's.
pub(crate) fn app_armor(pod: &Pod, container: &Container) -> Option<SecurityProfile> {
    let field = |profile: &AppArmorProfile| match profile.type_.as_str() {
        "Unconfined" => SecurityProfile::Unconfined,
        "Localhost" => {
            SecurityProfile::Localhost(profile.localhost_profile.clone().unwrap_or_default().into())
        }
        _ => SecurityProfile::RuntimeDefault,
    };
    let annotated = || {
        let value = pod.metadata.annotations.as_ref()?.get(&format!("{ANNOTATION}{}", container.name))?;
        Some(match value.strip_prefix("localhost/") {
            Some(name) => SecurityProfile::Localhost(name.into()),
            None if value == "unconfined" => SecurityProfile::Unconfined,
            None => SecurityProfile::RuntimeDefault,
        })
    };
    let own = container.security_context.as_ref().and_then(|c| c.app_armor_profile.as_ref()).map(field);
    own.or_else(annotated)
        .or_else(|| spec_of(pod).security_context.as_ref()?.app_armor_profile.as_ref().map(field))
}

/// Returns the container's options, or else the pod's.
pub(crate) fn se_linux(pod: &PodSpec, container: Option<&Container>) -> Option<SeLinuxOption> {
    let own = container.and_then(|c| c.security_context.as_ref()?.se_linux_options.clone());
    let o = own.or_else(|| pod.security_context.as_ref()?.se_linux_options.clone())?;
    let [user, role, r#type, level] = [o.user, o.role, o.type_, o.level].map(Option::unwrap_or_default);
    Some(SeLinuxOption { user, role, r#type, level }).filter(|options| *options != SeLinuxOption::default())
}
