//! Machines, load balancers, routes and volumes of a provider.
