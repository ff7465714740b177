//! Intercepts this process's file operations in chosen directories.
//!
//! The test binary defines the C library's functions itself, and the linker prefers these
//! definitions. The node's code is therefore tested as it ships, and a file operation that is added
//! to it is intercepted without any change here. Only `fallocate` and `statvfs` are missed, because
//! rustix calls the kernel directly. `tests/node/full_disk.rs` covers those.

#![allow(unsafe_code, reason = "it defines and calls functions of the C library")]

use libc::{c_char, c_int, c_uint, c_void, mode_t, off64_t, size_t, ssize_t};
use std::cell::Cell;
use std::ffi::{CStr, OsStr};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, RwLock};

/// A kind of file operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Call {
    /// Opens an existing file or lists a directory.
    Open,
    Stat,
    Read,
    /// Creates a file or a directory.
    Create,
    Write,
    Truncate,
    /// `fsync` or `fdatasync`.
    Sync,
    Rename,
    Remove,
}

/// Decides the result of the file operations in a directory.
pub(crate) trait Interceptor: Send + Sync {
    /// Handles one operation on `path`. `execute` performs it, and returns whether it succeeded.
    /// Returning an `errno` makes the operation fail, and doing neither makes it succeed.
    fn intercept(
        &self,
        call: Call,
        path: &Path,
        execute: &mut dyn FnMut() -> bool,
    ) -> Result<(), c_int>;
}

/// A directory and its interceptor.
type Registration = (PathBuf, Arc<dyn Interceptor>);

static INTERCEPTORS: RwLock<Vec<Registration>> = RwLock::new(Vec::new());

thread_local! {
    static IS_BYPASSING: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work`, while `interceptor` handles the operations of all threads below `root`. That path
/// must be absolute and contain no symbolic link.
pub(crate) fn intercepting<T>(
    root: &Path,
    interceptor: Arc<dyn Interceptor>,
    work: impl FnOnce() -> T,
) -> T {
    INTERCEPTORS.write().unwrap().push((root.to_owned(), interceptor));
    let result = work();
    INTERCEPTORS.write().unwrap().retain(|(other, _)| other != root);
    result
}

/// Runs `work` without intercepting the operations of this thread.
pub(crate) fn bypassing<T>(work: impl FnOnce() -> T) -> T {
    let was_bypassing = IS_BYPASSING.replace(true);
    let result = work();
    IS_BYPASSING.set(was_bypassing);
    result
}

/// What an operation refers to.
enum Target {
    Path(*const c_char),
    Descriptor(c_int),
}

impl Target {
    /// The target of a function that takes a descriptor and a path, which is empty if the
    /// descriptor itself is meant.
    fn at(descriptor: c_int, path: *const c_char) -> Self {
        // SAFETY: the C library requires a path that is not null to be a C string.
        let is_empty = path.is_null() || unsafe { *path } == 0;
        if is_empty { Self::Descriptor(descriptor) } else { Self::Path(path) }
    }

    fn interceptor(&self) -> Option<(PathBuf, Arc<dyn Interceptor>)> {
        let interceptors = INTERCEPTORS.read().unwrap();
        if IS_BYPASSING.get() || interceptors.is_empty() {
            return None;
        }
        let path = match *self {
            // SAFETY: the C library requires the path to be a C string.
            Self::Path(path) => {
                OsStr::from_bytes(unsafe { CStr::from_ptr(path) }.to_bytes()).into()
            }
            Self::Descriptor(number) => {
                std::fs::read_link(format!("/proc/self/fd/{number}")).ok()?
            }
        };
        let (_, interceptor) = interceptors.iter().find(|(root, _)| path.starts_with(root))?;
        Some((path, interceptor.clone()))
    }
}

/// Passes an operation to its interceptor, if it has one. `real` is the C library's function, and
/// `failed` is what that returns after an error.
fn dispatch<T: Copy + Default + PartialEq>(
    call: Call,
    target: &Target,
    failed: T,
    real: impl Fn() -> T,
) -> T {
    let Some((path, interceptor)) = target.interceptor() else { return real() };
    let mut result = T::default();
    let mut errno = 0;
    let mut execute = || {
        result = real();
        errno = std::io::Error::last_os_error().raw_os_error().unwrap_or_default();
        result != failed
    };
    if let Err(injected) = bypassing(|| interceptor.intercept(call, &path, &mut execute)) {
        result = failed;
        errno = injected;
    }
    // SAFETY: the pointer refers to this thread's `errno`.
    unsafe { *libc::__errno_location() = errno };
    result
}

/// Defines functions of the C library, each as `signature => call, target, result of a failure;`.
macro_rules! interpose {
    ($(
        fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty
            => $call:expr, $target:expr, $failed:expr;
    )*) => {$(
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $result {
            type Function = unsafe extern "C" fn($($type),*) -> $result;
            static REAL: OnceLock<Function> = OnceLock::new();
            // SAFETY: the next definition of this name is the C library's, with this signature.
            let real = REAL.get_or_init(|| unsafe {
                let name = concat!(stringify!($name), "\0");
                let address = libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast());
                std::mem::transmute::<*mut c_void, Function>(address)
            });
            // SAFETY: the arguments are the caller's, unchanged.
            dispatch($call, &$target, $failed, || unsafe { real($($argument),*) })
        }
    )*};
}

interpose! {
    // C declares `mode` as variadic. Linux passes it as it does any other argument.
    fn open64(path: *const c_char, flags: c_int, mode: mode_t) -> c_int
        => if flags & libc::O_CREAT == 0 { Call::Open } else { Call::Create },
            Target::Path(path), -1;
    fn opendir(path: *const c_char) -> *mut libc::DIR
        => Call::Open, Target::Path(path), std::ptr::null_mut();
    fn statx(at: c_int, path: *const c_char, flags: c_int, mask: c_uint, out: *mut c_void) -> c_int
        => Call::Stat, Target::at(at, path), -1;
    fn read(file: c_int, buffer: *mut c_void, length: size_t) -> ssize_t
        => Call::Read, Target::Descriptor(file), -1;
    fn pread64(file: c_int, buffer: *mut c_void, length: size_t, offset: off64_t) -> ssize_t
        => Call::Read, Target::Descriptor(file), -1;
    fn mkdir(path: *const c_char, mode: mode_t) -> c_int
        => Call::Create, Target::Path(path), -1;
    fn write(file: c_int, buffer: *const c_void, length: size_t) -> ssize_t
        => Call::Write, Target::Descriptor(file), -1;
    fn pwrite64(file: c_int, buffer: *const c_void, length: size_t, offset: off64_t) -> ssize_t
        => Call::Write, Target::Descriptor(file), -1;
    fn ftruncate64(file: c_int, length: off64_t) -> c_int
        => Call::Truncate, Target::Descriptor(file), -1;
    fn fsync(file: c_int) -> c_int
        => Call::Sync, Target::Descriptor(file), -1;
    fn fdatasync(file: c_int) -> c_int
        => Call::Sync, Target::Descriptor(file), -1;
    fn rename(from: *const c_char, to: *const c_char) -> c_int
        => Call::Rename, Target::Path(from), -1;
    fn unlink(path: *const c_char) -> c_int
        => Call::Remove, Target::Path(path), -1;
}
