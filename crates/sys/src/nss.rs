//! Keeps a statically linked glibc from loading the host's NSS modules.
//!
//! Such a glibc still reads `/etc/nsswitch.conf`, and loads what that names (`myhostname`, `mdns4_minimal`, `resolve`, `sss`) together with
//! the host's C library, which then crashes. The sources `files` and `dns` are part of glibc from 2.34 on, and need no module. Choosing them
//! in glibc, not in our own code, covers the lookups of every library, too.

/// Makes a static program look up hosts only in `/etc/hosts` and the DNS, and users and ports only in their files. A program that is linked
/// dynamically keeps the host's configuration. To be called first in `main`.
///
/// # Panics
/// If there is no memory left.
pub fn avoid_nss_modules() {
    #[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
    {
        use std::ffi::{c_char, c_int};

        unsafe extern "C" {
            /// Declared in `<nss.h>`.
            fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
        }

        // `passwd` has the home directory where HOME is not set, and `services` is asked with a reverse lookup.
        for (database, sources) in
            [(c"hosts", c"files dns"), (c"passwd", c"files"), (c"group", c"files"), (c"services", c"files")]
        {
            // SAFETY: both strings end with NUL and are static. glibc changes its tables under its own lock.
            let status = unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
            assert_eq!(status, 0, "glibc does not take the sources {sources:?} for {database:?}");
        }
    }
}
