//! Clusters built, changed and upgraded machine by machine.
