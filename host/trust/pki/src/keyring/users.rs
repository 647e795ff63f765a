//! Revokes all client certificates that a user has got so far, because nobody has a list of them: a node, for example,
//! can request as many as it likes.
//!
//! Such a revocation is an entry `user:NAME@TIME` among the IDs of revoked keys, so it is stored, distributed and
//! enforced like them.

use super::{ChangeError, Keyring, MAX_REVOKED, Revoked};
use crate::issue::LEAF_LIFETIME;
use crate::{ADMIN, FRONT_PROXY_CLIENT, KUBELET_CLIENT};
use std::collections::BTreeSet;

const PREFIX: &str = "user:";

fn prefix(user: &str) -> String {
    format!("{PREFIX}{user}@")
}

/// Returns the time up to which the certificates issued to `user` are revoked.
pub(crate) fn revoked_until(ids: &BTreeSet<String>, user: &str) -> Option<i64> {
    let prefix = prefix(user);
    let times = ids.range(prefix.clone()..).map_while(|id| id.strip_prefix(&prefix));
    times.filter_map(|time| time.parse().ok()).max()
}

impl Revoked {
    /// Whether this revokes a user's certificates instead of one key.
    #[must_use]
    pub fn is_of_user(&self) -> bool {
        self.id.starts_with(PREFIX)
    }
}

impl Keyring {
    /// Revokes the client certificates that were issued to `user` up to `time`, in seconds since the Unix epoch.
    ///
    /// # Errors
    /// [`ChangeError`]
    pub fn revoke_user(&mut self, user: &str, time: i64) -> Result<(), ChangeError> {
        if [ADMIN, KUBELET_CLIENT, FRONT_PROXY_CLIENT].contains(&user) {
            return Err(ChangeError::OwnUser(user.to_owned()));
        }

        let earlier = revoked_until(&self.revoked_ids(), user);
        match earlier {
            Some(earlier) if earlier >= time => return Ok(()),
            Some(_) => self.revoked.retain(|it| !it.is_of_user() || it.subject != user),
            None if self.revoked.iter().filter(|it| it.is_of_user()).count() >= MAX_REVOKED => {
                return Err(ChangeError::Full);
            }
            None => {}
        }

        self.revoked.push(Revoked {
            id: format!("{}{time}", prefix(user)),
            subject: user.to_owned(),
            until: time.saturating_add_unsigned(LEAF_LIFETIME.as_secs()),
        });
        self.generation += 1;
        Ok(())
    }
}
