//! `rbac.authorization.k8s.io/v1`

mod roles;

use crate::row::Resource;
use roles::{Bindings, Roles};

pub(crate) fn rows() -> Vec<Resource> {
    const GROUP: &str = "rbac.authorization.k8s.io";
    let (cluster, namespaced) = (false, true);
    vec![
        Resource::new(GROUP, "clusterrolebindings", "ClusterRoleBinding", Bindings { namespaced: cluster })
            .cluster(),
        Resource::new(GROUP, "clusterroles", "ClusterRole", Roles { namespaced: cluster }).cluster(),
        Resource::new(GROUP, "rolebindings", "RoleBinding", Bindings { namespaced }),
        Resource::new(GROUP, "roles", "Role", Roles { namespaced }),
    ]
}
