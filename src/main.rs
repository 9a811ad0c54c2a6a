//! The `tribunal` command.

/// A simulation allocates constantly, and the system's allocator takes a fifth of its time. `Cargo.toml` turns off
/// huge pages, for which the kernel would clear 2 MB for each buffer of a starting node.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    tribunal::cli::main()
}
