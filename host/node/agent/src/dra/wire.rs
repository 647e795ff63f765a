//! The messages of the DRA plugin API (`v1` and `v1beta1`) and of its health service.

orlop_grpc::messages! {
    /// The request to prepare or unprepare.
    Request { claims: Vec<Claim> = 1 }
    Claim { namespace: String = 1, uid: String = 2, name: String = 3 }

    /// A map is encoded as a list of entries.
    PrepareResponse { claims: Vec<PrepareEntry> = 1 }
    PrepareEntry { uid: String = 1, result: Option<PrepareResult> = 2 }
    PrepareResult { devices: Vec<Device> = 1, error: String = 2 }
    Device {
        request_names: Vec<String> = 1, pool_name: String = 2, device_name: String = 3,
        cdi_device_ids: Vec<String> = 4, share_id: String = 5,
    }

    UnprepareResponse { claims: Vec<UnprepareEntry> = 1 }
    UnprepareEntry { uid: String = 1, result: Option<UnprepareResult> = 2 }
    UnprepareResult { error: String = 1 }

    HealthResponse { devices: Vec<DeviceHealth> = 1 }
    DeviceHealth {
        device: Option<DeviceIdentifier> = 1, health: i32 = 2, health_check_timeout_seconds: i64 = 4,
        message: String = 5,
    }
    DeviceIdentifier { pool_name: String = 1, device_name: String = 2 }
}
