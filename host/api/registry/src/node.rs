//! `node.k8s.io/v1`

mod runtimeclasses;

use crate::row::Resource;

pub(crate) fn rows() -> Vec<Resource> {
    let strategy = runtimeclasses::RuntimeClasses;
    vec![Resource::new("node.k8s.io", "runtimeclasses", "RuntimeClass", strategy).cluster()]
}
