//! The value of [`DEPENDENCIES_ANNOTATION`](crate::DEPENDENCIES_ANNOTATION), such as `afterok:a:b,afterany:c`.

use orlop_apimachinery::names;

/// The most Jobs that one Job can depend on.
pub const MAX_DEPENDENCIES: usize = 256;

/// How the other Job must finish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum After {
    /// `afterok`
    Success,
    /// `afternotok`
    Failure,
    /// `afterany`
    Any,
}

/// A Job of the same namespace that must finish first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dependency {
    /// How it must finish.
    pub after: After,
    /// Its name.
    pub job: String,
}

/// Why a list of dependencies is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DependencyError {
    /// An entry has no supported type.
    #[error("each entry must be afterok:JOB, afternotok:JOB or afterany:JOB, separated by commas")]
    Syntax,
    /// An entry has an invalid name.
    #[error("{0:?} is not the name of a Job")]
    Name(String),
    /// See [`MAX_DEPENDENCIES`].
    #[error("a Job can depend on at most {MAX_DEPENDENCIES} Jobs")]
    TooMany,
}

impl Dependency {
    /// Parses a list, of which all entries must be satisfied.
    ///
    /// # Errors
    /// The list is empty, invalid or too long.
    pub fn parse_list(list: &str) -> Result<Vec<Self>, DependencyError> {
        let mut dependencies = Vec::new();
        for entry in list.split(',') {
            let (after, jobs) = match entry.trim().split_once(':') {
                Some(("afterok", jobs)) => (After::Success, jobs),
                Some(("afternotok", jobs)) => (After::Failure, jobs),
                Some(("afterany", jobs)) => (After::Any, jobs),
                _ => return Err(DependencyError::Syntax),
            };

            for job in jobs.split(':') {
                if dependencies.len() == MAX_DEPENDENCIES {
                    return Err(DependencyError::TooMany);
                }
                if !names::dns1123_subdomain(job).is_empty() {
                    return Err(DependencyError::Name(job.chars().take(names::LABEL_MAX).collect()));
                }
                dependencies.push(Self { after, job: job.to_owned() });
            }
        }
        Ok(dependencies)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_names_several_jobs() {
        let parsed = Dependency::parse_list("afterok:a:b, afterany:c,afternotok:d").unwrap();
        let parsed: Vec<_> = parsed.iter().map(|it| (it.after, &*it.job)).collect();
        assert_eq!(
            parsed,
            [(After::Success, "a"), (After::Success, "b"), (After::Any, "c"), (After::Failure, "d")]
        );
    }

    #[test]
    fn invalid_lists_are_rejected() {
        for list in ["", "a", "after:a", "afterok:a,"] {
            assert_eq!(Dependency::parse_list(list), Err(DependencyError::Syntax), "{list}");
        }
        assert_eq!(Dependency::parse_list("afterok:a_1"), Err(DependencyError::Name("a_1".to_owned())));

        let long = format!("afterok{}", ":a".repeat(MAX_DEPENDENCIES + 1));
        assert_eq!(Dependency::parse_list(&long), Err(DependencyError::TooMany));
    }
}
