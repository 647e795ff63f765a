//! The built-in controllers that are handlers, one in each module. They are compiled into [one bundle](orlop_bundle).

mod certificatesigningrequest_cleaner;
mod serviceaccount;

orlop_bundle::export_handlers!(certificatesigningrequest_cleaner, serviceaccount);
