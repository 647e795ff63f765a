//! The steps of the request pipeline that have no module of their own. `pipeline` calls them in order.

pub(crate) mod audit;
pub(crate) mod authentication;
pub(crate) mod dashboard;
pub(crate) mod headers;
pub(crate) mod request_info;
pub(crate) mod timeout;
