//! Revokes certificates whose owner is gone: a user whose Namespace is deleted, or a host whose name another has taken.
//!
//! Every master does this, and a repetition changes nothing.

use crate::manager::{Keys, KeysError, PERIOD, RETRY_DELAY};
use orlop_apimachinery::{ErrorChain, Gvr, Object};
use orlop_client::{Informer, ListOptions};
use orlop_pki::{ChangeError, ID_LENGTH, Revoked, Signer, describe, issued_at};
use orlop_types::prelude::*;
use orlop_types::resources::{CERTIFICATE_SIGNING_REQUESTS, NAMESPACES};
use orlop_types::{ByteString, DecodeError, Kind, kind};
use serde::Deserialize;
use std::collections::BTreeMap;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// A Namespace lists its user's certificates in annotations with this prefix and the ID. Each value is the expiry date.
pub const CERTIFICATE_ANNOTATION_PREFIX: &str = "certificate.orlop.dev/";

// These views have no times, so that nothing that a client writes can keep a certificate valid by being unreadable.

#[derive(Deserialize)]
struct AnnotatedNamespace {
    metadata: Annotations,
}

kind!(AnnotatedNamespace, NAMESPACES);

#[derive(Default, Deserialize)]
#[serde(default)]
struct Annotations {
    annotations: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SignedRequest {
    spec: Requester,
    status: Issued,
}

kind!(SignedRequest, CERTIFICATE_SIGNING_REQUESTS);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Requester {
    groups: Vec<String>,
    signer_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Issued {
    certificate: Option<ByteString>,
}

fn decoded<K: Kind>(object: &Object) -> Option<K> {
    let report =
        |error: &DecodeError| tracing::error!(error = %ErrorChain(error), "certificates may stay valid");
    K::decode(object).inspect_err(report).ok()
}

#[derive(Debug)]
pub(crate) enum Event {
    NamespaceDeleted(Vec<Revoked>),
    NodeJoined { node: String, time: i64 },
}

impl Event {
    /// A Namespace is terminating for a while before it disappears.
    pub(crate) fn of_namespace(namespace: &Object) -> Option<Self> {
        namespace.meta().deletion_timestamp.as_ref()?;

        let annotations = decoded::<AnnotatedNamespace>(namespace)?.metadata.annotations;
        let certificate = |(key, expiry): (&String, &String)| {
            let id = key.strip_prefix(CERTIFICATE_ANNOTATION_PREFIX).filter(|id| id.len() == ID_LENGTH)?;
            let until: jiff::Timestamp = format!("{expiry}T23:59:59Z").parse().ok()?;
            let subject = format!("the user of namespace {}", namespace.name());
            Some(Revoked { id: id.to_owned(), subject, until: until.as_second() })
        };
        let certificates: Vec<Revoked> = annotations.iter().filter_map(certificate).collect();
        (!certificates.is_empty()).then_some(Self::NamespaceDeleted(certificates))
    }

    /// A host has joined when a request that was made with a token has got a node's client certificate.
    pub(crate) fn of_request(request: &Object) -> Option<Self> {
        let SignedRequest { spec, status } = decoded(request)?;
        let has_token = spec.groups.iter().any(|group| group == "system:bootstrappers");
        if !has_token || spec.signer_name != Signer::KubeletClient.name() {
            return None;
        }

        let ByteString(pem) = status.certificate?;
        let certificate = describe(std::str::from_utf8(&pem).ok()?)?;
        let node = certificate.subject.strip_prefix("system:node:")?.to_owned();
        Some(Self::NodeJoined { node, time: issued_at(certificate.from, certificate.until) })
    }
}

impl Keys {
    pub(crate) async fn revoke_what_has_ended(&self, cancel: &CancellationToken) {
        // Unbounded, because a lost event would leave a certificate valid. Events are as rare as joins.
        let (sender, mut events) = mpsc::unbounded_channel();
        let watch = |resource: &Gvr, event_of: fn(&Object) -> Option<Event>| {
            let sender = sender.clone();
            let informer = Informer::new(self.client.clone(), resource.clone(), ListOptions::default());
            let informer = informer.with_handler(Box::new(move |delta| {
                if let Some(event) = delta.new.as_deref().and_then(event_of) {
                    let _ = sender.send(event);
                }
            }));
            informer.start(cancel.clone())
        };
        let (_namespaces, follow_namespaces) = watch(&NAMESPACES, Event::of_namespace);
        let (_requests, follow_requests) = watch(&CERTIFICATE_SIGNING_REQUESTS, Event::of_request);

        let handle = async {
            while let Some(event) = events.recv().await {
                self.handle_until_done(&event).await;
            }
        };
        let refresh = async {
            loop {
                let refreshed = self.refresh_node_names(jiff::Timestamp::now().as_second()).await;
                tokio::time::sleep(if refreshed.is_ok() { PERIOD } else { RETRY_DELAY }).await;
            }
        };
        tokio::join!(follow_namespaces, follow_requests, handle, refresh);
    }

    async fn handle_until_done(&self, event: &Event) {
        while let Err(error) = self.handle(event).await {
            let is_final = matches!(error, KeysError::Change(ChangeError::Full));
            let error = ErrorChain(&error).to_string();
            if is_final {
                return tracing::error!(error, ?event, "certificates of a removed user or host stay valid");
            }

            tracing::warn!(error, "could not revoke the certificates of a removed user or host; retrying");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    pub(crate) async fn handle(&self, event: &Event) -> Result<(), KeysError> {
        match event {
            Event::NodeJoined { node, time } => self.node_joined(node, *time).await,
            Event::NamespaceDeleted(certificates) => {
                // An entry that the keyring would forget at once must not be added again and again.
                let now = jiff::Timestamp::now().as_second();
                self.change(|keyring| {
                    for certificate in certificates.iter().filter(|it| it.until > now) {
                        match keyring.revoke(certificate.clone()) {
                            Ok(()) | Err(ChangeError::Authority) => {}
                            Err(error) => return Err(error),
                        }
                    }
                    Ok(())
                })
                .await
            }
        }
    }
}
