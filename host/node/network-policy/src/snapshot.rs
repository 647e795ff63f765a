//! Evaluates a cluster's policies for the ingress controller from outside its nodes.

use crate::ingress::{Access, IngressHost, NAMESPACE};
use crate::model::{self, Labels};
use crate::state::State;
use crate::watches::key;
use orlop_client::{Api, ApiClient, ApiError};
use orlop_netfilter::AddressMapping;
use orlop_types::core::v1::{Namespace, Pod};
use orlop_types::networking::v1::NetworkPolicy;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// Where a Service sends requests.
#[derive(Clone, Copy)]
pub enum Target<'a> {
    /// An endpoint.
    Endpoint(SocketAddr),
    /// A future pod with the labels of the Service's selector, and the port's number unless the Service names it.
    Labels(&'a BTreeMap<String, String>, Option<u16>),
}

fn labels(selector: &BTreeMap<String, String>) -> Labels {
    selector.iter().map(|(key, value)| (key.as_str().into(), value.as_str().into())).collect()
}

/// The NetworkPolicies of a cluster, and the pods that they may select, at one moment.
pub struct Snapshot(State);

impl Snapshot {
    /// Reads the cluster. Returns `None` if no policy restricts incoming traffic.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn read(client: &dyn ApiClient) -> Result<Option<Self>, ApiError> {
        let mut state = State::new(AddressMapping::default());
        let mut namespaces = BTreeSet::new();
        for object in Api::<NetworkPolicy>::all(client).undecoded().list().await? {
            let policy = model::policy(&object);
            if policy.ingress.is_some() {
                namespaces.insert(object.namespace().to_owned());
                state.set_policy(key(&object), Some(policy));
            }
        }
        if namespaces.is_empty() {
            return Ok(None);
        }

        let system = Api::<Namespace>::all(client).undecoded().get(NAMESPACE).await?;
        state.set_namespace(NAMESPACE, Some(system.meta().labels.clone()));
        for namespace in namespaces {
            for pod in Api::<Pod>::namespaced(client, &namespace).undecoded().list().await? {
                state.set_pod(key(&pod), model::pod(&pod));
            }
        }
        Ok(Some(Self(state)))
    }

    /// Returns whether the ingress on `host` is kept from a target of a Service in `namespace`.
    #[must_use]
    pub fn is_closed(&self, host: IngressHost, namespace: &str, target: Target<'_>) -> bool {
        match target {
            Target::Endpoint(at) => {
                self.0.ingress_access(Some(host), namespace, at, || None) == Access::Closed
            }
            Target::Labels(selector, port) => self.0.closes_labels(host, namespace, &labels(selector), port),
        }
    }

    /// Returns the policies that isolate that target, as `NAMESPACE/NAME`.
    #[must_use]
    pub fn policies_of(&self, namespace: &str, target: Target<'_>) -> Vec<String> {
        match target {
            Target::Endpoint(at) => self.0.policies_of(namespace, at),
            Target::Labels(selector, _) => self.0.policies_of_labels(namespace, &labels(selector)),
        }
    }
}
