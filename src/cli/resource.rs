//! The resources and the lock mode that a subcommand operates on.

use std::{ffi::OsString, os::unix::ffi::OsStrExt};

use clap::builder::{OsStringValueParser, TypedValueParser};

use crate::{
    InvalidRequest, LockRequest, Locker, cli::escape::quoted,
    redlock::wire::reserved::is_helper_key,
};

/// The resources to lock and the mode to lock them in.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Target {
    pub(crate) resources: Vec<OsString>,
    pub(crate) mode: Mode,
}

/// The kind of lock, which determines how many clients can hold it at once.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Mode {
    Exclusive,
    /// A read lock, which other readers can hold at the same time.
    Shared,
    /// One permit of a semaphore that has this many permits in total.
    Permits(u32),
}

impl Target {
    /// Returns the request for this target. A target with several resources is always exclusive.
    pub(crate) fn request<'a>(&'a self, locker: &Locker) -> LockRequest<'a, Locker> {
        match (&self.resources[..], self.mode) {
            ([one], Mode::Exclusive) => locker.lock(one.as_bytes()),
            ([one], Mode::Permits(permits)) => locker.semaphore(one.as_bytes(), permits),
            ([one], Mode::Shared) => locker.lock(one.as_bytes()).shared(),
            (several, _) => locker.lock_all(several.iter().map(|resource| resource.as_bytes())),
        }
    }

    /// Returns the resource names for use in messages: quoted and separated by commas.
    pub(crate) fn quoted(&self) -> String {
        let names: Vec<_> =
            self.resources.iter().map(|resource| quoted(resource.as_bytes())).collect();
        names.join(", ")
    }
}

/// Returns the clap parser for an argument that names a resource.
pub(crate) fn parser() -> impl TypedValueParser<Value = OsString> {
    OsStringValueParser::new().try_map(parse)
}

/// Validates a resource name. This repeats most of the library's checks, so that an invalid name is
/// usually reported before connecting to the nodes.
pub(crate) fn parse(resource: OsString) -> Result<OsString, String> {
    const LEN_MAX: usize = 4096;
    match resource.len() {
        0 => Err(String::from("a resource cannot be empty")),
        _ if is_helper_key(resource.as_bytes()) => {
            Err(InvalidRequest::ResourceReserved.to_string())
        }
        1..=LEN_MAX => Ok(resource),
        len => Err(format!("a resource of {len} bytes is too long (at most {LEN_MAX})")),
    }
}
