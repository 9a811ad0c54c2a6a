//! The messages of the etcd v3 API and of the bundled store.
//!
//! The `.proto` files in `proto/` are our own, but the names and numbers of messages, fields and methods are those of
//! etcd v3.5 and later, which clients rely on. Byte fields are [`bytes::Bytes`], which share the buffer from which the
//! message was decoded. `store/proto/generate` generates the code in `generated/`.
//!
//! Not included: the options of etcd's HTTP gateway and of its version checks.
#![doc(hidden)]

pub mod error;
pub mod method;

/// Stored keys and changes to them (package `mvccpb`).
pub mod mvccpb {
    #![allow(
        missing_docs,
        clippy::all,
        clippy::allow_attributes_without_reason,
        reason = "generated"
    )]
    include!("generated/mvccpb.rs");
}

/// Stored users and roles (package `authpb`).
pub mod authpb {
    #![allow(
        missing_docs,
        clippy::all,
        clippy::allow_attributes_without_reason,
        reason = "generated"
    )]
    include!("generated/authpb.rs");
}

/// The etcd v3 API: messages, clients and server traits (package `etcdserverpb`).
pub mod etcdserverpb {
    #![allow(
        missing_docs,
        unused_qualifications,
        clippy::all,
        clippy::allow_attributes_without_reason,
        reason = "generated"
    )]
    include!("generated/etcdserverpb.rs");
}

/// etcd's lock service (package `v3lockpb`).
pub mod v3lockpb {
    #![allow(
        missing_docs,
        unused_qualifications,
        clippy::all,
        clippy::allow_attributes_without_reason,
        reason = "generated"
    )]
    include!("generated/v3lockpb.rs");
}

/// etcd's election service (package `v3electionpb`).
pub mod v3electionpb {
    #![allow(
        missing_docs,
        unused_qualifications,
        clippy::all,
        clippy::allow_attributes_without_reason,
        reason = "generated"
    )]
    include!("generated/v3electionpb.rs");
}

/// gRPC's health checking service (package `grpc.health.v1`).
pub mod health {
    #![allow(
        missing_docs,
        unused_qualifications,
        clippy::all,
        clippy::allow_attributes_without_reason,
        reason = "generated"
    )]
    include!("generated/grpc.health.v1.rs");
}

/// Tribunal's own packages, nested as the generated code expects.
pub mod tribunal {
    /// Messages between members, and contents of log entries (package `tribunal.peer`).
    pub mod peer {
        #![allow(
            missing_docs,
            unused_qualifications,
            clippy::all,
            clippy::allow_attributes_without_reason,
            reason = "generated"
        )]
        include!("generated/tribunal.peer.rs");
    }

    /// Snapshots of the bundled store's state machine (package `tribunal.checkpoint`).
    pub mod checkpoint {
        #![allow(
            missing_docs,
            clippy::all,
            clippy::allow_attributes_without_reason,
            reason = "generated"
        )]
        include!("generated/tribunal.checkpoint.rs");
    }
}

/// The descriptors of all packages, as an encoded `google.protobuf.FileDescriptorSet`, for translating messages by
/// name.
pub const DESCRIPTORS: &[u8] = include_bytes!("generated/descriptors.binpb");

pub use tribunal::{checkpoint, peer};
