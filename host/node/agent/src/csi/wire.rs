//! The messages of `csi.v1.Node`, with the fields that a node uses.

orlop_grpc::messages! {
    NodeInfo { node_id: String = 1, max_volumes_per_node: i64 = 2, accessible_topology: Option<Topology> = 3 }
    Topology { segments: Map = 1 }
    Capabilities { capabilities: Vec<Capability> = 1 }
    Capability { rpc: Option<Number> = 1 }
    /// An RPC capability type, an access mode or a size in bytes.
    Number { value: i64 = 1 }
    VolumeCapability { block: Option<Block> = 1, mount: Option<Mount> = 2, access_mode: Option<Number> = 3 }
    Block {}
    Mount { fs_type: String = 1, mount_flags: Vec<String> = 2, volume_mount_group: String = 3 }
    Stage {
        volume_id: String = 1, publish_context: Map = 2, staging_target_path: String = 3,
        volume_capability: Option<VolumeCapability> = 4, secrets: Map = 5, volume_context: Map = 6,
    }
    Publish {
        volume_id: String = 1, publish_context: Map = 2, staging_target_path: String = 3, target_path: String = 4,
        volume_capability: Option<VolumeCapability> = 5, readonly: bool = 6, secrets: Map = 7,
        volume_context: Map = 8,
    }
    /// The request of both `NodeUnpublishVolume` and `NodeUnstageVolume`.
    Undo { volume_id: String = 1, path: String = 2 }
    Expand {
        volume_id: String = 1, volume_path: String = 2, capacity_range: Option<Number> = 3,
        staging_target_path: String = 4, volume_capability: Option<VolumeCapability> = 5, secrets: Map = 6,
    }
}

pub(crate) const STAGE_UNSTAGE_VOLUME: i64 = 1;
pub(crate) const EXPAND_VOLUME: i64 = 3;
pub(crate) const SINGLE_NODE_MULTI_WRITER: i64 = 5;
pub(crate) const VOLUME_MOUNT_GROUP: i64 = 6;
