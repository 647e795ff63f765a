//! Handles the requests of [`crate::wire`].

use crate::manager::{Keys, KeysError};
use crate::wire::{
    CREDENTIALS_PATH, Change, CredentialsRequest, Listing, Machine, PATH, Shared, State, names,
};
use http::Method;
use orlop_apimachinery::{ErrorChain, Reason, Status};
use orlop_join::follow::{Report, TRUST_PATH};
use orlop_pki::{ChangeError, ID_LENGTH, Key, Keyring, Kind, Pair, SignError, describe};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::time::{Duration, SystemTime};

/// Nodes replace the tokens of their pods within this many seconds.
const TOKEN_REFRESH_SECONDS: i64 = 24 * 3600;
/// Maximum number of groups or hosts in a certificate, and maximum length of a name.
const MAX_NAMES: usize = 253;

fn refusal(error: KeysError) -> Status {
    let reason = match &error {
        KeysError::Change(ChangeError::Busy(_)) => Reason::Conflict,
        KeysError::Change(ChangeError::Pki(_)) | KeysError::Pki(_) | KeysError::Sealed(_) => {
            Reason::InternalError
        }
        KeysError::Change(_) => Reason::BadRequest,
        KeysError::Store(_) | KeysError::Api(_) => Reason::ServiceUnavailable,
    };
    Status::failure(reason, ErrorChain(&error).to_string())
}

/// Parses a request. The error gives only a position, because the body may contain a private key.
fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Status> {
    serde_json::from_slice(body).map_err(|error| {
        Status::bad_request(format!("invalid request at line {}, column {}", error.line(), error.column()))
    })
}

fn shared(keyring: &Keyring) -> Vec<Shared> {
    let mut all = Vec::new();
    for kind in Kind::ALL {
        let slot = keyring.slot(kind);
        let mut add = |state, key: &Key| {
            let root = key.root.as_deref().and_then(describe).map(|root| root.id);
            all.push(Shared { kind, state, id: key.id(), subject: key.subject(), until: key.until, root });
        };
        slot.next.iter().for_each(|key| add(State::Next, key));
        add(State::Signing, &slot.signing);
        slot.former.iter().for_each(|former| add(State::Former, &former.key));
    }
    all
}

impl Keys {
    /// Handles an authorized request. Returns `None` if the path or method is not handled here.
    pub async fn answer(&self, method: &Method, path: &str, body: &[u8]) -> Option<Result<Value, Status>> {
        Some(match (method.as_str(), path) {
            ("GET", TRUST_PATH) => Ok(json!(self.pki.lock().await.keyring().trust())),
            ("GET", PATH) => self.listing().await.map(|listing| json!(listing)),
            ("POST", PATH) => {
                async { self.apply_change(parse(body)?).await }.await.map(|listing| json!(listing))
            }
            ("POST", CREDENTIALS_PATH) => {
                async { self.issue(&parse(body)?).await }.await.map(|pair| json!(pair))
            }
            _ => return None,
        })
    }

    async fn listing(&self) -> Result<Listing, Status> {
        let keyring = self.current().await.map_err(refusal)?;
        let mut machines = self.masters().await.map_err(refusal)?;
        let masters: Vec<String> = machines.iter().map(|master| master.name.clone()).collect();
        let nodes = self.nodes_api().list().await;
        for node in nodes.map_err(|error| refusal(Box::new(error).into()))? {
            if !masters.iter().any(|master| master == node.name()) {
                machines.push(Machine {
                    name: node.name().to_owned(),
                    master: false,
                    report: Report::of(&node),
                });
            }
        }
        Ok(Listing {
            generation: keyring.generation,
            shared: shared(&keyring),
            machines,
            revoked: keyring.revoked,
        })
    }

    async fn apply_change(&self, change: Change) -> Result<Listing, Status> {
        let now = SystemTime::now();
        let mut judged = None;
        match &change {
            Change::Retire { kind, force: false } => judged = Some(self.may_retire(*kind).await?),
            Change::Revoke(revoked) => {
                let is_id = |id: &str| {
                    id.len() == ID_LENGTH && id.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
                };
                if !is_id(&revoked.id) || revoked.subject.len() > MAX_NAMES {
                    return Err(Status::bad_request(format!(
                        "a key ID must have {ID_LENGTH} hexadecimal digits"
                    )));
                }
            }
            Change::RevokeUser(user) if user.is_empty() || user.len() > 2 * MAX_NAMES => {
                return Err(Status::bad_request(format!(
                    "a username must have 1 to {} bytes",
                    2 * MAX_NAMES
                )));
            }
            _ => {}
        }
        let second = jiff::Timestamp::now().as_second();
        let how = |keyring: &mut Keyring| {
            match &change {
                Change::Rotate { kind, key } => keyring.rotate(*kind, key.clone(), now)?,
                Change::Retire { kind, .. }
                    if judged.as_ref().is_some_and(|id| *id != keyring.slot(*kind).signing.id()) =>
                {
                    return Err(ChangeError::Busy(kind.name()));
                }
                Change::Retire { kind, .. } => {
                    if keyring.retire(*kind) > 0 {
                        keyring.last_revocation = Some(second);
                    }
                }
                Change::RevokeUser(user) => keyring.revoke_user(user, second)?,
                Change::Revoke(revoked) => keyring.revoke(revoked.clone())?,
                Change::Renew => keyring.renew(),
            }
            Ok(())
        };
        self.change(how).await.map_err(refusal)?;
        if matches!(change, Change::RevokeUser(_)) {
            // Certificates have whole seconds, and the caller may request a new one next.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        tracing::info!(?change, "the keys were changed by an administrator");
        self.listing().await
    }

    /// Checks that nothing known to the cluster depends on the former keys. Returns the ID of the signing key.
    async fn may_retire(&self, kind: Kind) -> Result<String, Status> {
        let keyring = self.current().await.map_err(refusal)?;
        let slot = keyring.slot(kind);
        let refuse = |why: String| Err(Status::failure(Reason::Conflict, why));
        let Some(former) = slot.former.first() else {
            return refuse(format!(
                "there is no former {0}; run `orlop certs rotate {0}` first",
                kind.name()
            ));
        };
        let listing = self.listing().await?;
        let behind = names(listing.behind(former.generation).filter(|it| it.master || kind == Kind::Ca));
        if !behind.is_empty() {
            return refuse(format!(
                "{behind} may still depend on the former {}; wait, remove them, or pass --force to lock them out",
                kind.name()
            ));
        }
        let left = former.since + TOKEN_REFRESH_SECONDS - jiff::Timestamp::now().as_second();
        if kind == Kind::TokenKey && left > 0 {
            return refuse(format!(
                "pods may have tokens of the former key for {} more hours; wait, or pass --force and restart the pods that use the API",
                (left + 3599) / 3600
            ));
        }
        Ok(slot.signing.id())
    }

    /// Issues a new key and its certificate.
    ///
    /// # Errors
    /// Status 400 if the names are not valid in a certificate.
    pub async fn issue(&self, request: &CredentialsRequest) -> Result<Pair, Status> {
        let mut texts = [&request.name].into_iter().chain(&request.groups).chain(&request.hosts);
        if request.groups.len() + request.hosts.len() > MAX_NAMES
            || texts.any(|text| text.is_empty() || text.len() > MAX_NAMES)
        {
            return Err(Status::bad_request(format!(
                "a certificate can have at most {MAX_NAMES} names, each of 1 to {MAX_NAMES} bytes"
            )));
        }
        let (signing, life) = (self.pki.lock().await.signing(), Duration::from_secs(request.seconds));
        let pair = signing.issue(&request.name, &request.groups, &request.hosts, life, SystemTime::now());
        let pair = pair.map_err(|error| match error {
            SignError::Pki(error) => refusal(error.into()),
            error => Status::bad_request(error.to_string()),
        })?;
        let id = describe(&pair.certificate).map(|it| it.id);
        tracing::info!(name = request.name, groups = ?request.groups, hosts = ?request.hosts, id, "a certificate was issued");
        Ok(pair)
    }
}
