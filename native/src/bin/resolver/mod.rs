//! Name resolution in the statically linked binaries of `cargo xtask dist`.
//!
//! glibc loads the modules that `/etc/nsswitch.conf` names, such as `myhostname` or `resolve`. They
//! need the machine's own glibc, and can crash a program that contains another. `files` and `dns`
//! are built into glibc since 2.34, so a static binary uses only those, as Go's resolver does.

/// Restricts a static binary to `/etc/hosts` and DNS. Call it before any thread is started.
pub(crate) fn configure() {
    #[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
    #[allow(unsafe_code)]
    {
        use std::ffi::{c_char, c_int};

        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
        }
        // SAFETY: this is the signature in nss.h, and both strings are terminated and static.
        unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    }
}
