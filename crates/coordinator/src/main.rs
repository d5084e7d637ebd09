//! The coordinator binary: a thin `main` over the library.

use std::process::ExitCode;

fn main() -> ExitCode {
    ottla_sys::avoid_nss_modules();
    ottla_sys::release_freed_memory();
    ottla_process::release::set_commit(option_env!("OTTLA_COMMIT"));
    ottla_coordinator::process::main()
}
