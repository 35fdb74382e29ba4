//! User names and passwords, which are redacted in `Debug` output.

use std::{fmt, path::Path};

use crate::error::ConfigError;

/// The user and password for authenticating to a server.
///
/// After validation, neither is empty, and a user comes with a password or a password file.
#[derive(Clone, Debug, Default)]
#[allow(clippy::exhaustive_structs)] // internal
pub struct Credentials {
    /// The ACL user, or `None` for the server's default user.
    pub user: Option<Secret>,
    /// The password. `None` if there is no authentication, or if the password has yet to be read
    /// from a file.
    pub password: Option<Secret>,
}

impl Credentials {
    /// Validates credentials that replace the configured ones at run time.
    pub(crate) fn parse(user: Vec<u8>, password: Vec<u8>) -> Result<Self, ConfigError> {
        if password.is_empty() {
            return Err(ConfigError::setting("password", "must not be empty".into()));
        }
        Ok(Self { user: Self::user(user), password: Some(Secret::new(password)) })
    }

    /// Returns `true` if there is a user, but neither a password nor a `password_file`.
    pub(super) fn lacks_password(&self, password_file: Option<&Path>) -> bool {
        self.user.is_some() && self.password.is_none() && password_file.is_none()
    }

    /// Treats an empty password as none. A URL template yields one if its variable is unset.
    ///
    /// Without a `password_file`, the user `default` is removed too, because a connection starts as
    /// that user. Any other user stays, so that it cannot silently turn into the default one.
    pub(super) fn drop_empty_password(&mut self, password_file: Option<&Path>) {
        if self.password.take_if(|password| password.is_empty()).is_some()
            && password_file.is_none()
        {
            self.user.take_if(|user| user.as_bytes() == b"default");
        }
    }

    /// Converts a user name to a `Secret`. An empty name means the default user and yields `None`.
    pub(super) fn user(user: Vec<u8>) -> Option<Secret> {
        Some(Secret::new(user)).filter(|user| !user.is_empty())
    }
}

/// Confidential bytes, which `Debug` prints as `***`.
#[derive(Clone, Eq, PartialEq)]
pub struct Secret(Box<[u8]>);

impl Secret {
    /// Wraps `bytes` without validating them.
    pub fn new(bytes: Vec<u8>) -> Self {
        Self(bytes.into_boxed_slice())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the unredacted bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}
