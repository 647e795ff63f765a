//! Maps the error with which a node exits to the [`Code`] that `orlop doctor` reports. The mapping uses only error
//! types, never messages.

use orlop_apimachinery::status::{Cause, Details};
use orlop_apimachinery::{Reason, Status};
use orlop_apiserver::StartError;
use orlop_client::ApiError;
use orlop_container::RuntimeError;
use orlop_doctor::{Code, Failure};
use orlop_join::master::MasterError;
use orlop_join::node::CertificateError;
use orlop_join::{TokenError, TrustError};
use orlop_machines::version::IncompatibleData;
use orlop_pki::PkiError;
use orlop_raft::{OpenError, SnapshotError};
use orlop_record::RecordError;
use orlop_store::StoreError;
use std::error::Error;
use std::io::{self, ErrorKind};

/// The code of the outermost error that has one.
pub(crate) fn of(error: &anyhow::Error) -> Code {
    let explicit = error.downcast_ref::<Failure>().map(|failure| failure.code);
    explicit.or_else(|| error.chain().find_map(of_one)).unwrap_or(Code::NodeFailed)
}

/// Returns whether a start has failed because the store had no leader.
pub(crate) fn is_store_unavailable(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| match cause.downcast_ref() {
        Some(StartError::Bootstrap(status)) => status.code == Reason::ServiceUnavailable.code(),
        _ => matches!(cause.downcast_ref(), Some(StoreError::Unavailable)),
    })
}

/// Rejects a master's request to join, with a code that reaches the joining host.
pub(crate) fn rejection(code: Code, message: String) -> Status {
    let causes = vec![Cause { reason: code.name(), ..Cause::default() }];
    Status {
        details: Some(Box::new(Details { causes, ..Details::default() })),
        ..Status::bad_request(message)
    }
}

/// Transparent variants do not appear in the chain of sources, so they are unwrapped here.
fn of_one(error: &(dyn Error + 'static)) -> Option<Code> {
    if let Some(error) = error.downcast_ref::<io::Error>() {
        return of_io(error);
    }
    if let Some(errno) = error.downcast_ref::<nix::errno::Errno>() {
        return of_io(&io::Error::from(*errno));
    }
    if let Some(error) = error.downcast_ref() {
        return of_open(error);
    }
    if let Some(error) = error.downcast_ref() {
        return of_join(error);
    }
    if let Some(error) = error.downcast_ref() {
        return of_certificate(error);
    }
    match error.downcast_ref() {
        Some(SnapshotError::Directory(error)) => return of_open(error),
        Some(SnapshotError::Table(_) | SnapshotError::Corrupt(_)) => return Some(Code::StoreDamaged),
        _ => {}
    }
    match error.downcast_ref() {
        Some(StoreError::Undecryptable { .. }) => return Some(Code::EncryptionKeyMissing),
        Some(StoreError::NoSpace) => return Some(Code::DiskFull),
        Some(StoreError::Poisoned { .. }) => return Some(Code::StoreFailed),
        _ => {}
    }
    match error.downcast_ref() {
        Some(PkiError::Half { .. } | PkiError::Damaged { .. } | PkiError::Keyring { .. }) => {
            return Some(Code::FileDamaged);
        }
        Some(PkiError::Record(error)) => return of_one(error),
        _ => {}
    }
    match error.downcast_ref() {
        Some(RecordError::Damaged { .. }) => return Some(Code::FileDamaged),
        Some(RecordError::NewerFormat { .. }) => return Some(Code::DataVersion),
        _ => {}
    }
    match error.downcast_ref() {
        Some(TrustError::Unreachable { .. } | TrustError::NoClusterInfo { .. }) => {
            return Some(Code::ApiUnreachable);
        }
        Some(TrustError::OtherCluster { .. }) => return Some(Code::JoinToken),
        Some(TrustError::Pki(error)) => return of_one(error),
        _ => {}
    }
    match error.downcast_ref() {
        Some(ApiError::Transport { .. }) => Some(Code::ApiUnreachable),
        Some(ApiError::Status(status)) => of_status(status),
        Some(ApiError::Decode(_)) => None,
        None if error.is::<TokenError>() => Some(Code::JoinToken),
        None if error.is::<IncompatibleData>() => Some(Code::DataVersion),
        // Opening the runtime fails in this way only if its lock is held.
        None => matches!(error.downcast_ref(), Some(RuntimeError::FailedPrecondition(_)))
            .then_some(Code::DataInUse),
    }
}

fn of_io(error: &io::Error) -> Option<Code> {
    match error.kind() {
        ErrorKind::AddrInUse => Some(Code::PortTaken),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Some(Code::DiskFull),
        ErrorKind::ReadOnlyFilesystem => Some(Code::DiskFailing),
        _ => (error.raw_os_error() == Some(nix::libc::EIO)).then_some(Code::DiskFailing),
    }
}

const fn of_open(error: &OpenError) -> Option<Code> {
    match error {
        OpenError::Locked { .. } => Some(Code::DataInUse),
        OpenError::Version { .. } => Some(Code::DataVersion),
        OpenError::Foreign { .. } | OpenError::Taken { .. } => Some(Code::DataForeign),
        OpenError::Corrupt { .. } => Some(Code::StoreDamaged),
        OpenError::NoSpace { .. } => Some(Code::DiskFull),
        OpenError::Removed { .. } => Some(Code::MasterRemoved),
        OpenError::NoPeers { .. } => Some(Code::PortTaken),
        OpenError::Io { .. } | OpenError::Raft { .. } => None,
    }
}

fn of_status(status: &Status) -> Option<Code> {
    (status.code == 507).then_some(Code::DiskFull)
}

fn of_join(error: &MasterError) -> Option<Code> {
    match error {
        MasterError::Token | MasterError::WorkersToken => Some(Code::JoinToken),
        MasterError::Refused(status) if status.is(Reason::AlreadyExists) => Some(Code::JoinNameTaken),
        MasterError::Refused(status) => {
            Some(Code::from_name(&status.details.as_ref()?.causes.first()?.reason))
        }
        MasterError::Api(_) => Some(Code::ApiUnreachable),
        MasterError::Answer(_) => None,
    }
}

fn of_certificate(error: &CertificateError) -> Option<Code> {
    match error {
        CertificateError::Token => Some(Code::JoinToken),
        CertificateError::Denied { reason, .. } => (reason == "NodeExists").then_some(Code::JoinNameTaken),
        CertificateError::Clock { .. } => Some(Code::ClockSkew),
        CertificateError::Trust(error) => of_one(error),
        CertificateError::Pki(error) => of_one(error),
        CertificateError::Api(error) => of_one(&**error),
        CertificateError::Waiting { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::{Error, anyhow};

    #[test]
    fn codes_survive_context_wrappers_and_the_network() {
        let newer = RecordError::NewerFormat { path: "x".into(), found: 2, supported: 1 };
        let full =
            RecordError::Io { action: "write", path: "x".into(), source: ErrorKind::StorageFull.into() };
        let sent = rejection(Code::ClockSkew, "wrong clock".to_owned()).to_json();
        let received = ApiError::Status(serde_json::from_slice(&sent).unwrap());
        for (error, code) in [
            (Error::new(Code::StoreMissing.error("gone")), Code::StoreMissing),
            (anyhow!("refused").context(Code::RuntimeUnreachable.error("no CRI")), Code::RuntimeUnreachable),
            (CertificateError::Pki(PkiError::Record(newer)).into(), Code::DataVersion),
            (PkiError::Record(full).into(), Code::DiskFull),
            (SnapshotError::Directory(OpenError::Foreign { path: "x".into() }).into(), Code::DataForeign),
            (MasterError::from(received).into(), Code::ClockSkew),
            (io::Error::from(ErrorKind::AddrInUse).into(), Code::PortTaken),
            (anyhow!("/srv/another cluster is corrupt: No space left"), Code::NodeFailed),
        ] {
            let error = error.context("cannot start");
            assert_eq!(of(&error), code, "{error:#}");
        }
    }
}
