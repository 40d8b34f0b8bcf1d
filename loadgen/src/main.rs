//! The binary `loadgen`: its allocator and version.

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> std::process::ExitCode {
    loadgen::main(build_version::version!())
}
