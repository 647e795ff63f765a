//! Clusters that are built, changed, upgraded and cured as an administrator would: over SSH, from another machine.

mod apply;
mod doctor;
mod hosts;
mod load;
mod upgrade;
