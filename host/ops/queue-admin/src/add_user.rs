//! Gives a user a namespace whose pods run with that user's IDs and home directory.
//!
//! Every step can be repeated. Permissions come last, after a dry run has shown that admission enforces the identity.

mod account;
mod credentials;
mod enforcement;
mod objects;
mod user;
mod volumes;

use crate::records;
use account::Account;
use anyhow::{Context, Result};
pub use credentials::{IssuedCertificate, write_kubeconfig};
use orlop_client::{Api, HttpsClient};
use orlop_types::core::v1::Namespace;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
pub use user::User;

/// The settings of a user. One that is `None` keeps its value, or gets its default.
#[derive(Debug, Default)]
pub struct Options {
    /// The login name.
    pub name: String,
    pub queue: Option<String>,
    pub namespace: Option<String>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub groups: Option<Vec<u32>>,
    pub home: Option<String>,
    pub projects: Option<Vec<String>>,
    /// The Kubernetes username of a user who already has credentials.
    pub subject: Option<String>,
    /// The kubeconfig that the caller is going to write. A user with a subject gets none.
    pub output: Option<PathBuf>,
    /// The URL of the API server in that kubeconfig.
    pub server: Option<String>,
}

/// Creates or updates a user's objects. [`write_kubeconfig`] then gives the user credentials.
pub async fn add(client: &HttpsClient, options: &Options) -> Result<User> {
    let namespaces = Api::<Namespace>::all(client).undecoded().list().await;
    let namespaces =
        namespaces.context("cannot list namespaces; adding a user needs the role cluster-admin")?;
    let user = User::resolve(options, &namespaces, &records::tree(client).await?, Account::look_up)?;
    if user.existing.is_none() && user.subject.is_none() {
        credentials::check_name_is_unused(client, &user.name).await?;
    }

    enforcement::enable(client).await?;
    // The user's jobs mount a project as soon as the Namespace lists it.
    if let Some(existing) = &user.existing {
        volumes::create_all(client, &user, existing).await?;
    }
    let namespace = objects::write_namespace(client, &user).await?;
    volumes::create_all(client, &user, &namespace).await?;
    volumes::delete_other_projects(client, &user, &namespace).await?;
    objects::create_default_requests(client, &user).await?;

    enforcement::verify(client, &user).await?;
    objects::grant_edit(client, &user).await?;
    Ok(user)
}

/// Returns what is wrong with the home on this host. That is no error, because this host need not mount the homes.
pub fn home_warning(user: &User) -> Option<String> {
    let home = &user.home;
    match std::fs::metadata(home) {
        Ok(found) if found.uid() == user.account.uid => None,
        Ok(found) => Some(format!("on this host, {home} belongs to UID {}", found.uid())),
        Err(error) => Some(format!("{home} on this host: {error}; pods start only on nodes that have it")),
    }
}
