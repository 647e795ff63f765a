//! etcd's messages, and the paths of the methods that Orlop calls.

/// gRPC method paths.
pub mod method {
    pub const RANGE: &str = "/etcdserverpb.KV/Range";
    pub const PUT: &str = "/etcdserverpb.KV/Put";
    pub const TXN: &str = "/etcdserverpb.KV/Txn";
    pub const COMPACT: &str = "/etcdserverpb.KV/Compact";
    pub const WATCH: &str = "/etcdserverpb.Watch/Watch";
    pub const SNAPSHOT: &str = "/etcdserverpb.Maintenance/Snapshot";
}

/// [`Event::kind`] of a deletion, and the filter that omits deletions. 0 is a put.
pub const DELETE: i32 = 1;
/// [`AlarmMember::alarm`] of a member that is out of disk space.
pub const NOSPACE: i32 = 1;
/// [`AlarmMember::alarm`] of a member whose data is damaged.
pub const CORRUPT: i32 = 2;

orlop_grpc::messages! { pub:
    /// Any request without fields.
    Empty {}
    /// Any response that has only a header.
    Done { header: Option<Header> = 1 }
    Header { cluster_id: u64 = 1, member_id: u64 = 2, revision: i64 = 3, raft_term: u64 = 4 }
    KeyValue { key: Bytes = 1, create_revision: i64 = 2, mod_revision: i64 = 3, version: i64 = 4, value: Bytes = 5, lease: i64 = 6 }
    Event { kind: i32 = 1, kv: Option<KeyValue> = 2, prev_kv: Option<KeyValue> = 3 }

    /// `sort_order` is none, ascending or descending; `sort_target` is key, version, create, mod or value.
    RangeRequest {
        key: Bytes = 1, range_end: Bytes = 2, limit: i64 = 3, revision: i64 = 4, sort_order: i32 = 5, sort_target: i32 = 6,
        serializable: bool = 7, keys_only: bool = 8, count_only: bool = 9, min_mod_revision: i64 = 10,
        max_mod_revision: i64 = 11, min_create_revision: i64 = 12, max_create_revision: i64 = 13,
    }
    RangeResponse { header: Option<Header> = 1, kvs: Vec<KeyValue> = 2, more: bool = 3, count: i64 = 4 }
    PutRequest { key: Bytes = 1, value: Bytes = 2, lease: i64 = 3, prev_kv: bool = 4, ignore_value: bool = 5, ignore_lease: bool = 6 }
    PutResponse { header: Option<Header> = 1, prev_kv: Option<KeyValue> = 2 }
    DeleteRangeRequest { key: Bytes = 1, range_end: Bytes = 2, prev_kv: bool = 3 }
    DeleteRangeResponse { header: Option<Header> = 1, deleted: i64 = 2, prev_kvs: Vec<KeyValue> = 3 }
    RequestOp {
        range: Option<Box<RangeRequest>> = 1, put: Option<Box<PutRequest>> = 2,
        delete_range: Option<Box<DeleteRangeRequest>> = 3, txn: Option<Box<TxnRequest>> = 4,
    }
    ResponseOp {
        range: Option<Box<RangeResponse>> = 1, put: Option<Box<PutResponse>> = 2,
        delete_range: Option<Box<DeleteRangeResponse>> = 3, txn: Option<Box<TxnResponse>> = 4,
    }
    /// `target` is version, create, mod, value or lease.
    Compare {
        result: i32 = 1, target: i32 = 2, key: Bytes = 3, version: Option<i64> = 4, create_revision: Option<i64> = 5,
        mod_revision: Option<i64> = 6, value: Option<Bytes> = 7, lease: Option<i64> = 8, range_end: Bytes = 64,
    }
    TxnRequest { compare: Vec<Compare> = 1, success: Vec<RequestOp> = 2, failure: Vec<RequestOp> = 3 }
    TxnResponse { header: Option<Header> = 1, succeeded: bool = 2, responses: Vec<ResponseOp> = 3 }
    /// The request of `Compact` and `HashKV`.
    AtRevision { revision: i64 = 1 }

    WatchRequest { create: Option<WatchCreateRequest> = 1, cancel: Option<Id> = 2, progress: Option<Empty> = 3 }
    WatchCreateRequest {
        key: Bytes = 1, range_end: Bytes = 2, start_revision: i64 = 3, progress_notify: bool = 4, filters: Vec<i32> = 5,
        prev_kv: bool = 6, watch_id: i64 = 7, fragment: bool = 8,
    }
    WatchResponse {
        header: Option<Header> = 1, watch_id: i64 = 2, created: bool = 3, canceled: bool = 4, compact_revision: i64 = 5,
        cancel_reason: String = 6, fragment: bool = 7, events: Vec<Event> = 11,
    }

    /// The ID of a watch, a lease or a member.
    Id { id: i64 = 1 }
    LeaseGrantRequest { ttl: i64 = 1, id: i64 = 2 }
    LeaseTimeToLiveRequest { id: i64 = 1, keys: bool = 2 }
    /// The response to a time-to-live request. Grants and renewals use only the first three fields.
    LeaseResponse { header: Option<Header> = 1, id: i64 = 2, ttl: i64 = 3, granted_ttl: i64 = 4, keys: Vec<Bytes> = 5 }
    LeaseLeasesResponse { header: Option<Header> = 1, leases: Vec<Id> = 2 }

    Member { id: u64 = 1, name: String = 2, peer_urls: Vec<String> = 3, client_urls: Vec<String> = 4, is_learner: bool = 5 }
    MemberListResponse { header: Option<Header> = 1, members: Vec<Member> = 2 }

    /// `action` is get, activate or deactivate.
    AlarmRequest { action: i32 = 1, member_id: u64 = 2, alarm: i32 = 3 }
    AlarmMember { member_id: u64 = 1, alarm: i32 = 2 }
    AlarmResponse { header: Option<Header> = 1, alarms: Vec<AlarmMember> = 2 }
    StatusResponse {
        header: Option<Header> = 1, version: String = 2, db_size: i64 = 3, leader: u64 = 4, raft_index: u64 = 5,
        raft_term: u64 = 6, raft_applied_index: u64 = 7, errors: Vec<String> = 8, db_size_in_use: i64 = 9, is_learner: bool = 10,
    }
    HashResponse { header: Option<Header> = 1, hash: u32 = 2, compact_revision: i64 = 3, hash_revision: i64 = 4 }
    SnapshotResponse { header: Option<Header> = 1, blob: Bytes = 3 }

    /// The name of a user or a role.
    Named { name: String = 1 }
    /// A list of users or roles.
    Names { header: Option<Header> = 1, names: Vec<String> = 2 }
    AuthStatusResponse { header: Option<Header> = 1, enabled: bool = 2 }
    /// `kind` is read, write or both.
    Permission { kind: i32 = 1, key: Bytes = 2, range_end: Bytes = 3 }
    AuthRoleGetResponse { header: Option<Header> = 1, permissions: Vec<Permission> = 2 }

    /// The request of `Campaign`. `Lock`, `Leader` and `Observe` use fewer fields; `Unlock` passes the key as `name`.
    CampaignRequest { name: Bytes = 1, lease: i64 = 2, value: Bytes = 3 }
    LockResponse { header: Option<Header> = 1, key: Bytes = 2 }
    LeaderKey { name: Bytes = 1, key: Bytes = 2, revision: i64 = 3, lease: i64 = 4 }
    CampaignResponse { header: Option<Header> = 1, leader: Option<LeaderKey> = 2 }
    /// The request of `Proclaim` and `Resign`.
    ProclaimRequest { leader: Option<LeaderKey> = 1, value: Bytes = 2 }
    LeaderResponse { header: Option<Header> = 1, kv: Option<KeyValue> = 2 }
}
