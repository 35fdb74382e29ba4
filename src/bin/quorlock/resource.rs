//! What is to be locked, as it is typed: one resource or several, alone or with others.

use std::{ffi::OsString, os::unix::ffi::OsStrExt};

use quorlock::{LockRequest, Locker};

use crate::say::quoted;

/// What a command is about.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Wanted {
    pub(crate) resources: Vec<OsString>,
    pub(crate) with: With,
}

/// Who else may have it at a time.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum With {
    Nobody,
    /// All who want it for reading.
    Readers,
    /// So many, with ourselves.
    Permits(u32),
}

impl Wanted {
    pub(crate) fn request<'a>(&'a self, locker: &Locker) -> LockRequest<'a, Locker> {
        match (&self.resources[..], self.with) {
            ([one], With::Nobody) => locker.lock(one.as_bytes()),
            ([one], With::Permits(permits)) => locker.semaphore(one.as_bytes(), permits),
            ([one], With::Readers) => locker.lock(one.as_bytes()).shared(),
            (several, _) => locker.lock_all(several.iter().map(|resource| resource.as_bytes())),
        }
    }

    /// As it is shown.
    pub(crate) fn quoted(&self) -> String {
        let names: Vec<_> =
            self.resources.iter().map(|resource| quoted(resource.as_bytes())).collect();
        names.join(", ")
    }
}

/// The library's own limits, found before we connect: nobody should wait for nodes to be told of a mistake.
pub(crate) fn parse(resource: OsString) -> Result<OsString, String> {
    const LEN_MAX: usize = 4096;
    match resource.len() {
        0 => Err(String::from("a resource cannot be empty")),
        _ if RESERVED.iter().any(|end| resource.as_bytes().ends_with(end)) => Err(String::from(
            "a resource cannot end in \":fencing-counter\" or \":somebody-waits\", as keys beside locks do",
        )),
        1..=LEN_MAX => Ok(resource),
        len => Err(format!("a resource of {len} bytes is too long (at most {LEN_MAX})")),
    }
}

/// The library also refuses `quorlock:run`, but only on nodes that fail over.
const RESERVED: [&[u8]; 2] = [b":fencing-counter", b":somebody-waits"];
