//! The `vmemkv-bench` program; everything is in the library.

#[global_allocator]
static ALLOCATOR: vmemkv_engine::SplitAllocator = vmemkv_engine::SplitAllocator;

fn main() -> std::process::ExitCode {
    vmemkv_bench::main()
}
