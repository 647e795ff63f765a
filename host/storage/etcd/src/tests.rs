//! Tests the server and the client against Debian's etcd and etcdctl.

mod differential;
mod etcdctl;
mod external;
mod servers;
mod streams;
