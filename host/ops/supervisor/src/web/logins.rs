//! Authentication, sessions and credentials. Access is granted only after the login is recorded in the journal.

use crate::journal::{Entry, Outcome};
use crate::oidc::{Attempt, Issuer};
use crate::tickets::Tickets;
use crate::users::{self, Verdict};
use crate::{ADMINS, Supervisor, SupervisorError, random, revocations};
use jiff::Timestamp;
use orlop_apimachinery::ErrorChain;
use orlop_keys::wire::CredentialsRequest;
use orlop_polling::backoff;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

/// The number of failures after which further attempts are delayed.
const FREE_ATTEMPTS: u32 = 5;
/// The initial delay, which doubles with each further failure.
const FIRST_WAIT: Duration = Duration::from_secs(30);
const MAX_WAIT: Duration = Duration::from_mins(32);
const FORGET_AFTER: Duration = Duration::from_secs(3600);

/// An HTTP status and the message for the client.
pub(super) struct Refusal(pub(super) u16, pub(super) String);

/// An authenticated user.
#[derive(Clone)]
pub(super) struct Identity {
    pub(super) name: String,
    pub(super) groups: Vec<String>,
    /// See [`users::stamp`]; `None` for a user of the issuer.
    stamp: Option<String>,
}

/// An `orlop login` command that is waiting on the browser's host.
#[derive(Clone)]
pub(super) struct WaitingCli {
    pub(super) port: u16,
    pub(super) challenge: String,
}

/// Failed attempts, by address and by user.
#[derive(Default)]
struct Failures(HashMap<String, (u32, Instant)>);

impl Failures {
    fn must_wait(&self, who: &str, now: Instant) -> bool {
        let Some((count, last)) = self.0.get(who) else { return false };
        count
            .checked_sub(FREE_ATTEMPTS)
            .is_some_and(|more| now < *last + backoff::delay(FIRST_WAIT, MAX_WAIT, more))
    }

    fn add(&mut self, who: &str, now: Instant) {
        self.0.retain(|_, (_, last)| now < *last + FORGET_AFTER);
        let count = self.0.get(who).map_or(0, |(count, _)| *count);
        self.0.insert(who.to_owned(), (count + 1, now));
    }
}

#[derive(Default)]
pub(crate) struct Logins {
    /// Held for a whole attempt, so that concurrent attempts cannot bypass the limit.
    failures: tokio::sync::Mutex<Failures>,
    pub(super) sessions: Tickets<Identity>,
    attempts: Tickets<(Attempt, Option<WaitingCli>)>,
    /// Completed browser logins, each with the challenge of the command that will fetch the credentials.
    pub(super) tickets: Tickets<(Identity, String)>,
}

/// Groups IPv6 addresses by /64, because one client controls a whole network.
fn rate_limit_key(from: Option<IpAddr>) -> String {
    match from {
        Some(IpAddr::V6(ip)) => format!("from {}", Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64)),
        other => format!("from {other:?}"),
    }
}

fn failed(what: &str, error: &dyn std::error::Error) -> Refusal {
    tracing::error!(error = ErrorChain(error).to_string(), "{what}");
    Refusal(503, format!("{what}; the supervisor's log says why"))
}

fn expired() -> Refusal {
    Refusal(401, "this login has expired; log in again".to_owned())
}

impl Supervisor {
    fn record(
        &self,
        user: &str,
        by_password: bool,
        from: Option<IpAddr>,
        outcome: Outcome,
    ) -> Result<(), Refusal> {
        let entry = Entry {
            time: Timestamp::now(),
            user: user.to_owned(),
            method: if by_password { "password" } else { "oidc" }.to_owned(),
            address: from.map(|ip| ip.to_string()).unwrap_or_default(),
            outcome,
        };
        entry.write(&self.config.directory).map_err(|error| failed("the login cannot be recorded", &error))
    }

    async fn check_rate_limit(
        &self,
        from: Option<IpAddr>,
    ) -> Result<tokio::sync::MutexGuard<'_, Failures>, Refusal> {
        let failures = self.logins.failures.lock().await;
        if failures.must_wait(&rate_limit_key(from), Instant::now()) {
            return Err(Refusal(
                429,
                "too many logins from your address have failed; try again later".to_owned(),
            ));
        }
        Ok(failures)
    }

    pub(super) async fn by_password(
        &self,
        name: &str,
        password: &str,
        code: &str,
        from: Option<IpAddr>,
    ) -> Result<Identity, Refusal> {
        let mut failures = self.check_rate_limit(from).await?;
        let (data, entered) = (self.config.directory.clone(), [name, password, code].map(str::to_owned));
        let stamp = users::stamp(&data, name);
        let verify =
            move || users::verify(&data, &entered[0], &entered[1], &entered[2], Timestamp::now().as_second());
        let verdict = tokio::task::spawn_blocking(verify).await.unwrap_or_else(|error| Err(error.into()));
        let (now, own) = (Instant::now(), format!("user {name}"));
        // Only someone who knows the password can lock a user out, and the client is not told which factor was wrong.
        let (user, why) = match verdict.map_err(|error| failed("the users cannot be read", &error))? {
            Verdict::Unknown => ("", "no such user"),
            Verdict::WrongPassword => (name, "wrong password"),
            _ if failures.must_wait(&own, now) => (name, "right password, but too many wrong codes before"),
            Verdict::WrongCode => {
                failures.add(&own, now);
                (name, "right password, but a wrong or used code")
            }
            Verdict::Right(groups) => {
                failures.0.remove(&own);
                return Ok(Identity {
                    name: name.to_owned(),
                    groups,
                    stamp: Some(stamp.unwrap_or_default()),
                });
            }
        };
        failures.add(&rate_limit_key(from), now);
        self.record(user, true, from, Outcome::Refused { why: why.to_owned() })?;
        Err(Refusal(401, "the user name, password or code is wrong; each code works only once".to_owned()))
    }

    fn issuer(&self) -> Result<&Issuer, Refusal> {
        self.config
            .issuer
            .as_ref()
            .ok_or_else(|| Refusal(404, "this supervisor has no OIDC issuer; use a password".to_owned()))
    }

    /// Starts an OIDC login. Returns the redirect URL and the state that the browser will return with.
    pub(super) async fn begin_oidc(
        &self,
        back: &str,
        waiting: Option<WaitingCli>,
    ) -> Result<(String, String), Refusal> {
        let (issuer, attempt) = (self.issuer()?, Attempt::new());
        let state =
            self.logins.attempts.issue((attempt.clone(), waiting.filter(|it| it.challenge.len() <= 64)));
        let url = issuer.begin(&attempt, back, &state).await;
        Ok((url.map_err(|error| failed("the issuer cannot be used", &error))?, state))
    }

    pub(super) async fn by_oidc(
        &self,
        back: &str,
        state: &str,
        code: &str,
        from: Option<IpAddr>,
    ) -> Result<(Identity, Option<WaitingCli>), Refusal> {
        let (attempt, waiting) = self.logins.attempts.take(state).ok_or_else(expired)?;
        drop(self.check_rate_limit(from).await?);
        let (user, why) = match self.issuer()?.finish(&attempt, back, code).await {
            Ok((name, true)) => {
                return Ok((Identity { name, groups: vec![ADMINS.to_owned()], stamp: None }, waiting));
            }
            Ok((name, false)) => (name, "not an administrator".to_owned()),
            Err(error) => (String::new(), ErrorChain(&error).to_string().chars().take(300).collect()),
        };
        self.logins.failures.lock().await.add(&rate_limit_key(from), Instant::now());
        self.record(&user, false, from, Outcome::Refused { why })?;
        Err(Refusal(
            403,
            "access denied; the operator can see the reason with `orlop supervisor logins`".to_owned(),
        ))
    }

    pub(super) fn by_ticket(&self, ticket: &str, verifier: &str) -> Result<Identity, Refusal> {
        let found = self
            .logins
            .tickets
            .take(ticket)
            .filter(|(_, challenge)| *challenge == random::challenge(verifier));
        found.map(|(identity, _)| identity).ok_or_else(expired)
    }

    pub(super) fn begin_session(&self, identity: Identity, from: Option<IpAddr>) -> Result<String, Refusal> {
        self.record(&identity.name, identity.stamp.is_some(), from, Outcome::Page)?;
        Ok(self.logins.sessions.issue(identity))
    }

    /// Looks up a session. A session ends when its user is removed or reset.
    pub(super) fn session(&self, secret: &str) -> Result<Identity, Refusal> {
        let stands =
            |it: &Identity| it.stamp.is_none() || it.stamp == users::stamp(&self.config.directory, &it.name);
        self.logins.sessions.get(secret).filter(stands).ok_or_else(expired)
    }

    pub(super) async fn kubeconfig(
        &self,
        identity: &Identity,
        from: Option<IpAddr>,
    ) -> Result<String, Refusal> {
        let Identity { name, groups, stamp } = identity.clone();
        let request =
            CredentialsRequest { name, groups, hosts: Vec::new(), seconds: self.config.life.as_secs() };
        let issue = async {
            revocations::carry_out(&self.config.directory, &self.link).await?;
            let pair = self.link.issue(&request).await?;
            let described = orlop_pki::describe(&pair.certificate).ok_or(SupervisorError::Response)?;
            let until = Timestamp::from_second(described.until).map_err(|_| SupervisorError::Response)?;
            Ok::<_, SupervisorError>((pair, described.id, until))
        };
        let (pair, id, until) =
            issue.await.map_err(|error| failed("the masters did not issue credentials", &error))?;
        self.record(
            &request.name,
            stamp.is_some(),
            from,
            Outcome::Credentials { id, groups: request.groups, until },
        )?;

        // A removal during this login may have missed the certificate.
        if stamp.is_some() && stamp != users::stamp(&self.config.directory, &request.name) {
            return Err(expired());
        }
        Ok(self.link.kubeconfig(&request.name, &pair))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_attempts_are_rate_limited() {
        let (mut failures, start) = (Failures::default(), Instant::now());
        let mut tries = 0;
        for minute in 0..365 * 24 * 60 {
            let now = start + Duration::from_secs(60 * minute);
            while !failures.must_wait("ada", now) {
                failures.add("ada", now);
                tries += 1;
            }
        }
        assert!(tries < 20_000 && !failures.must_wait("bob", start), "{tries}");
    }
}
