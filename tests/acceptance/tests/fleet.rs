//! Clusters that are built, changed and upgraded as an administrator would: over SSH, from another machine.

mod apply;
mod hosts;
mod load;
mod tenants;
mod upgrade;
mod users;
