//! The acceptance tier, with a module for each part. They are one executable, because linking one takes seconds.

mod arm64;
mod attach;
mod dev;
mod differential;
mod fleet;
mod guest;
mod guides;
mod handlers;
mod images;
mod ingress;
mod install;
mod languages;
mod package;
mod research;
mod slurm;
mod software;
