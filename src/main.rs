//! The `tribunal` command.

/// A simulation allocates constantly, and the system's allocator takes a fifth of its time. `Cargo.toml` selects
/// mimalloc 2 without huge pages. With version 3 or huge pages, the kernel clears 2 MB for each buffer of a starting
/// node, which is slower.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    tribunal::cli::main()
}
