//! Tests of the HTTPS client against one server, several servers, and misbehaving servers.

mod behaviour;
mod cluster;
mod failover;
mod misbehaviour;
mod mock;
