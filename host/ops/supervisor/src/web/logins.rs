//! Who is let in, and with what. Nobody is let in whom the journal does not have.

use crate::journal::{Entry, Outcome};
use crate::oidc::{Attempt, Issuer};
use crate::tickets::Tickets;
use crate::users::{self, Verdict};
use crate::{ADMINS, Supervisor, random};
use jiff::Timestamp;
use orlop_keys::wire::Wish;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

/// Failures after which the next try must wait.
const FREE: u32 = 5;
/// That wait doubles up to half an hour.
const FIRST_WAIT: Duration = Duration::from_secs(30);
const FORGOTTEN: Duration = Duration::from_secs(3600);

/// A status, and what the client is told.
pub(super) struct Refusal(pub(super) u16, pub(super) String);

/// Somebody who has shown who he is.
#[derive(Clone)]
pub(super) struct Person {
    pub(super) name: String,
    pub(super) groups: Vec<String>,
    /// See [`users::stamp`]; `None` for a user of the issuer.
    stamp: Option<String>,
}

/// An `orlop login` that waits on the machine of the browser.
#[derive(Clone)]
pub(super) struct Waiting {
    pub(super) port: u16,
    pub(super) challenge: String,
}

/// Failed tries, by address and by user.
#[derive(Default)]
struct Failures(HashMap<String, (u32, Instant)>);

impl Failures {
    fn must_wait(&self, who: &str, now: Instant) -> bool {
        let Some((count, last)) = self.0.get(who) else { return false };
        count.checked_sub(FREE).is_some_and(|more| now < *last + FIRST_WAIT * (1 << more.min(6)))
    }

    fn add(&mut self, who: &str, now: Instant) {
        self.0.retain(|_, (_, last)| now < *last + FORGOTTEN);
        let count = self.0.get(who).map_or(0, |(count, _)| *count);
        self.0.insert(who.to_owned(), (count + 1, now));
    }
}

#[derive(Default)]
pub(crate) struct Logins {
    /// Held for a whole try, so that tries at the same time are not more.
    failures: tokio::sync::Mutex<Failures>,
    pub(super) sessions: Tickets<Person>,
    attempts: Tickets<(Attempt, Option<Waiting>)>,
    /// With the challenge of the command that is to fetch his credentials.
    pub(super) tickets: Tickets<(Person, String)>,
}

/// One client of IPv6 has a whole network.
fn neighbourhood(from: Option<IpAddr>) -> String {
    match from {
        Some(IpAddr::V6(ip)) => format!("from {}", Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64)),
        other => format!("from {other:?}"),
    }
}

fn failed(what: &str, error: &anyhow::Error) -> Refusal {
    tracing::error!(error = format!("{error:#}"), "{what}");
    Refusal(503, format!("{what}; the supervisor's log says why"))
}

fn again() -> Refusal {
    Refusal(401, "this login has ended; begin again".to_owned())
}

impl Supervisor {
    fn note(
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
        entry.write(&self.config.directory).map_err(|error| failed("logins cannot be written down", &error))
    }

    async fn patient(&self, from: Option<IpAddr>) -> Result<tokio::sync::MutexGuard<'_, Failures>, Refusal> {
        let failures = self.logins.failures.lock().await;
        if failures.must_wait(&neighbourhood(from), Instant::now()) {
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
    ) -> Result<Person, Refusal> {
        let mut failures = self.patient(from).await?;
        let (data, said) = (self.config.directory.clone(), [name, password, code].map(str::to_owned));
        let stamp = users::stamp(&data, name);
        let judge = move || users::judge(&data, &said[0], &said[1], &said[2], Timestamp::now().as_second());
        let verdict = tokio::task::spawn_blocking(judge).await.unwrap_or_else(|error| Err(error.into()));
        let (now, own) = (Instant::now(), format!("user {name}"));
        // Only who knows the password can make a user wait, and nobody is told which part was wrong.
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
                return Ok(Person { name: name.to_owned(), groups, stamp: Some(stamp.unwrap_or_default()) });
            }
        };
        failures.add(&neighbourhood(from), now);
        self.note(user, true, from, Outcome::Refused { why: why.to_owned() })?;
        Err(Refusal(401, "the name, the password or the code is wrong; a code counts once".to_owned()))
    }

    fn issuer(&self) -> Result<&Issuer, Refusal> {
        self.config
            .issuer
            .as_ref()
            .ok_or_else(|| Refusal(404, "this supervisor knows no issuer; use a password".to_owned()))
    }

    /// Where the browser goes, and the state that it comes back with.
    pub(super) async fn begin_oidc(
        &self,
        back: &str,
        waiting: Option<Waiting>,
    ) -> Result<(String, String), Refusal> {
        let (issuer, attempt) = (self.issuer()?, Attempt::new());
        let state =
            self.logins.attempts.give((attempt.clone(), waiting.filter(|it| it.challenge.len() <= 64)));
        let url = issuer.begin(&attempt, back, &state).await;
        Ok((url.map_err(|error| failed("the issuer cannot be used", &error))?, state))
    }

    pub(super) async fn by_oidc(
        &self,
        back: &str,
        state: &str,
        code: &str,
        from: Option<IpAddr>,
    ) -> Result<(Person, Option<Waiting>), Refusal> {
        let (attempt, waiting) = self.logins.attempts.take(state).ok_or_else(again)?;
        drop(self.patient(from).await?);
        let (user, why) = match self.issuer()?.finish(&attempt, back, code).await {
            Ok((name, true)) => {
                return Ok((Person { name, groups: vec![ADMINS.to_owned()], stamp: None }, waiting));
            }
            Ok((name, false)) => (name, "none of the administrators".to_owned()),
            Err(error) => (String::new(), format!("{error:#}").chars().take(300).collect()),
        };
        self.logins.failures.lock().await.add(&neighbourhood(from), Instant::now());
        self.note(&user, false, from, Outcome::Refused { why })?;
        Err(Refusal(
            403,
            "you are not let in here; `orlop supervisor logins` tells its operator why".to_owned(),
        ))
    }

    pub(super) fn by_ticket(&self, ticket: &str, verifier: &str) -> Result<Person, Refusal> {
        let found = self
            .logins
            .tickets
            .take(ticket)
            .filter(|(_, challenge)| *challenge == random::challenge(verifier));
        found.map(|(person, _)| person).ok_or_else(again)
    }

    pub(super) fn begin_session(&self, person: Person, from: Option<IpAddr>) -> Result<String, Refusal> {
        self.note(&person.name, person.stamp.is_some(), from, Outcome::Page)?;
        Ok(self.logins.sessions.give(person))
    }

    /// It ends with its user.
    pub(super) fn session(&self, word: &str) -> Result<Person, Refusal> {
        let stands =
            |it: &Person| it.stamp.is_none() || it.stamp == users::stamp(&self.config.directory, &it.name);
        self.logins.sessions.look(word).filter(stands).ok_or_else(again)
    }

    pub(super) async fn kubeconfig(&self, person: &Person, from: Option<IpAddr>) -> Result<String, Refusal> {
        let Person { name, groups, stamp } = person.clone();
        let wish = Wish { name, groups, hosts: Vec::new(), seconds: self.config.life.as_secs() };
        let issue = async {
            let pair = self.link.issue(&wish).await?;
            let described = orlop_pki::describe(&pair.certificate)
                .ok_or_else(|| anyhow::anyhow!("it is no certificate"))?;
            anyhow::Ok((pair, described.id, Timestamp::from_second(described.until)?))
        };
        let (pair, id, until) =
            issue.await.map_err(|error| failed("the masters give no credentials", &error))?;
        self.note(
            &wish.name,
            stamp.is_some(),
            from,
            Outcome::Credentials { id, groups: wish.groups, until },
        )?;
        Ok(self.link.kubeconfig(&wish.name, &pair))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tries_that_fail_become_rare() {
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
