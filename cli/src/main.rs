//! The `vmemkv` binary: everything is in the library, so that tests start the same code.

#[global_allocator]
static ALLOCATOR: vmemkv_engine::SplitAllocator = vmemkv_engine::SplitAllocator;

fn main() -> std::process::ExitCode {
    vmemkv_cli::main_entry()
}
