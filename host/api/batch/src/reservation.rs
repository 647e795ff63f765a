//! AdvanceReservation, which is cluster-scoped and has no status.

use jiff::Timestamp;
use orlop_types::kind;
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::resources::ADVANCE_RESERVATIONS;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A reservation of nodes for some periods.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AdvanceReservation {
    /// Standard metadata. It is only read: a writer sends the metadata that it owns.
    #[serde(skip_serializing)]
    pub metadata: ObjectMeta,
    /// Written by administrators.
    pub spec: ReservationSpec,
}

kind!(AdvanceReservation, ADVANCE_RESERVATIONS, metadata);

/// Keeps whole nodes for some users during some windows. Without queues and namespaces, it is for maintenance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReservationSpec {
    /// A LabelSelector for the nodes. An empty one selects all.
    pub node_selector: Value,
    /// When the nodes are reserved.
    pub windows: Vec<Window>,
    /// The queues that may use the nodes, with their descendants.
    pub queues: Vec<String>,
    /// The namespaces whose pods may use the nodes, with or without a queue.
    pub namespaces: Vec<String>,
}

/// A period of time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ts_rs::TS)]
pub struct Window {
    /// When it begins.
    pub start: Timestamp,
    /// When it ends.
    pub end: Timestamp,
}
