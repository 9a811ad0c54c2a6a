//! Generates `store/proto/src/generated/` from `store/proto/proto/`, without protoc: protox parses the `.proto` files, and
//! tonic-prost-build writes the Rust code. Run it after each change to them, from anywhere in the repository: `cargo
//! run --manifest-path store/proto/generate/Cargo.toml`.

use std::error::Error;
use std::path::Path;

use prost::Message as _;

fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().ok_or("no folder above")?;
    let sources = [
        "etcd/auth.proto",
        "etcd/kv.proto",
        "etcd/rpc.proto",
        "etcd/lock.proto",
        "etcd/election.proto",
        "grpc/health.proto",
        "tribunal/peer.proto",
        "tribunal/checkpoint.proto",
    ];
    let generated = root.join("src/generated");
    std::fs::create_dir_all(&generated)?;
    let files = protox::compile(sources, [root.join("proto")])?;
    std::fs::write(generated.join("descriptors.binpb"), files.encode_to_vec())?;
    // Byte fields share the buffer that they arrived in. `BTreeMap`s iterate in the same order on all members.
    let packages = [".authpb", ".mvccpb", ".etcdserverpb", ".v3lockpb", ".v3electionpb", ".tribunal"];
    let builder = packages
        .iter()
        .fold(tonic_prost_build::configure(), |builder, package| {
            builder.bytes(package)
        });
    builder
        .btree_map(".")
        .emit_rerun_if_changed(false)
        .out_dir(generated)
        .compile_fds(files)?;
    Ok(())
}
