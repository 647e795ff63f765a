//! Uploads a release to GitHub as a draft. It never changes an existing release or creates a tag.

use crate::package::{VERSION, write};
use crate::prerequisites;
use crate::shell::{git, output, run, step, target};
use anyhow::{Context, Result, ensure};
use std::path::PathBuf;
use std::process::Command;

pub(super) const TAG: &str = concat!("v", env!("CARGO_PKG_VERSION"));

pub(super) struct Repository {
    host: String,
    /// `OWNER/NAME`.
    path: String,
}

impl Repository {
    /// The remote `origin`. On its own, `gh` would prefer a fork's upstream.
    pub(super) fn origin() -> Result<Self> {
        let url = output(git().args(["remote", "get-url", "origin"]))
            .context("--publish needs the remote `origin`")?;
        let host = std::env::var("GH_HOST").unwrap_or_else(|_| "github.com".to_owned());

        // The URL can contain a token, so it is not printed.
        Self::parse(url.trim(), &host).with_context(|| {
            format!("the remote `origin` is not a repository on {host}; for GitHub Enterprise, set GH_HOST")
        })
    }

    fn parse(url: &str, host: &str) -> Option<Self> {
        let (authority, path) = match url.split_once("://") {
            Some((_, rest)) => rest.split_once('/')?,
            None => url.split_once(':')?,
        };
        let url_host = authority.rsplit('@').next()?.split(':').next()?;
        let path = path.trim_matches('/').trim_end_matches(".git");
        (url_host == host && path.split('/').count() == 2)
            .then(|| Self { host: host.to_owned(), path: path.to_owned() })
    }

    /// Fails unless GitHub has the tag at `commit`, and no release for it.
    pub(super) fn check(&self, commit: &str) -> Result<()> {
        prerequisites::programs(&[("gh".to_owned(), "gh".to_owned())])?;

        let releases = output(self.api("releases").args(["--paginate", "--jq=.[].tag_name"]))
            .context("cannot list the releases; run `gh auth login`, or set GH_TOKEN")?;
        ensure!(
            !releases.lines().any(|tag| tag == TAG),
            "{} already has a release {TAG}; delete it if it is a draft, or increase the version",
            self.path
        );

        let tagged = output(self.api(&format!("commits/tags/{TAG}")).arg("--jq=.sha"))
            .with_context(|| format!("cannot find the tag on GitHub; run `git push origin {TAG}`"))?;
        ensure!(tagged.trim() == commit, "on GitHub, {TAG} is at {}, but HEAD is {commit}", tagged.trim());
        Ok(())
    }

    pub(super) fn publish(&self, notes: &str, files: &[PathBuf]) -> Result<()> {
        step(&format!("uploading a draft release to {}", self.path));
        let body = target().join("release-body.md");
        write(&body, &self.with_absolute_links(notes))?;

        let mut gh = Command::new("gh");
        gh.args(["release", "create", TAG, "--draft", "--verify-tag"]);
        if VERSION.contains('-') {
            gh.arg("--prerelease");
        }
        gh.arg(format!("--repo={}/{}", self.host, self.path)).arg(format!("--title=Orlop {VERSION}"));
        run(gh.arg("--notes-file").arg(body).args(files))
            .context("the upload failed; delete the incomplete draft on GitHub, and run the command again")
    }

    fn api(&self, resource: &str) -> Command {
        let mut gh = Command::new("gh");
        gh.args(["api", "--hostname", &self.host, &format!("repos/{}/{resource}", self.path)]);
        gh
    }

    /// The changelog's links are relative to its own file.
    fn with_absolute_links(&self, notes: &str) -> String {
        let base = format!("https://{}/{}/blob/{TAG}/", self.host, self.path);
        let mut pieces = notes.split("](");
        let mut text = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            text += &match piece.split(')').next() {
                Some(link) if link.contains(':') => format!("]({piece}"),
                Some(link) if link.starts_with('#') => format!("]({base}CHANGELOG.md{piece}"),
                _ => format!("]({base}{piece}"),
            };
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_remotes_on_the_host_are_accepted() {
        let path = |url| Repository::parse(url, "git.example").map(|repository| repository.path);
        for url in ["git@git.example:a/b.git", "https://x:y@git.example/a/b/", "ssh://git@git.example:22/a/b"]
        {
            assert_eq!(path(url).as_deref(), Some("a/b"), "{url}");
        }
        for url in ["/srv/a/b", "https://other.example/a/b", "https://git.example/a"] {
            assert_eq!(path(url), None, "{url}");
        }
    }

    #[test]
    fn relative_links_point_to_the_tag() {
        let repository = Repository::parse("git.example:a/b", "git.example").unwrap();
        assert_eq!(
            repository.with_absolute_links("[x](docs/x.md): [y](https://y.example)"),
            format!("[x](https://git.example/a/b/blob/{TAG}/docs/x.md): [y](https://y.example)")
        );
    }
}
