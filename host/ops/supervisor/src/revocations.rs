//! Revokes the certificates of a user who was removed or reset.
//!
//! The command that changes the user leaves a file in `revocations/`. The running supervisor then revokes the
//! certificates that its journal lists, as soon as it reaches the masters.

use crate::directory;
use crate::error::{Result, SupervisorError};
use crate::journal::{self, Outcome};
use crate::link::Link;
use jiff::Timestamp;
use orlop_pki::Revoked;
use std::io::ErrorKind;
use std::path::Path;

const DIRECTORY: &str = "revocations";

/// `user` must be a valid name.
pub(crate) fn request(data: &Path, user: &str) -> Result<()> {
    directory::append(&data.join(DIRECTORY).join(user), b"")
}

/// Carries out the requests. This must precede a login, or its certificate would be revoked too.
pub(crate) async fn carry_out(data: &Path, link: &Link) -> Result<()> {
    let path = data.join(DIRECTORY);
    let requests = match std::fs::read_dir(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        requests => requests.map_err(SupervisorError::file("read", &path))?,
    };

    for request in requests {
        let request = request.map_err(SupervisorError::file("read", &path))?;
        for certificate in valid_certificates(data, &request.file_name().to_string_lossy())? {
            link.revoke(certificate).await?;
        }

        match std::fs::remove_file(request.path()) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed.map_err(SupervisorError::file("remove", &request.path()))?,
        }
    }
    Ok(())
}

fn valid_certificates(data: &Path, user: &str) -> Result<Vec<Revoked>> {
    let now = Timestamp::now();
    let logins = journal::read(data, u64::MAX)?.filter(|login| login.user == user);
    let certificates = logins.filter_map(|login| match login.outcome {
        Outcome::Credentials { id, until, .. } if until > now => {
            Some(Revoked { id, subject: login.user, until: until.as_second() })
        }
        _ => None,
    });
    Ok(certificates.collect())
}
