//! Stand-ins for the TLS types when the `tls` feature is off. They have the same methods but cannot
//! be constructed.
#![allow(clippy::needless_pass_by_ref_mut)] // matches the real signatures

use std::{io, sync::Arc};

use mio::Registry;

use crate::{
    config::{Address, Tls},
    error::{ConfigError, NodeError},
    io::driver::socket::Socket,
    types::Encryption,
};

#[derive(Clone, Debug)]
pub(crate) enum Client {}

impl Client {
    pub(crate) fn new(tls: &Tls, _: &Address) -> Result<Self, ConfigError> {
        match *tls {}
    }

    pub(crate) fn set_address(&mut self, _: &Address) -> Result<(), ConfigError> {
        match *self {}
    }

    pub(crate) fn channel(&self) -> io::Result<Channel> {
        match *self {}
    }

    pub(crate) fn stream<S>(&self, _: S) -> Result<S, NodeError> {
        match *self {}
    }

    pub(crate) fn has_files(&self) -> bool {
        match *self {}
    }

    pub(crate) fn reload(&mut self) {
        match *self {}
    }

    pub(crate) fn stale(&self) -> Option<&Arc<str>> {
        match *self {}
    }
}

#[derive(Debug)]
pub(crate) enum Channel {}

impl Channel {
    pub(crate) fn handshake(&mut self, _: &mut Socket, _: &Registry) -> io::Result<bool> {
        match *self {}
    }

    pub(crate) fn timeout_error(&self) -> Option<NodeError> {
        match *self {}
    }

    pub(crate) fn read(&mut self, _: &mut Socket, _: &mut [u8]) -> io::Result<(usize, bool)> {
        match *self {}
    }

    pub(crate) fn write(
        &mut self,
        _: &mut Socket,
        _: &[u8],
        _: &Registry,
    ) -> (usize, io::Result<()>) {
        match *self {}
    }

    pub(crate) fn flush(&mut self, _: &mut Socket, _: &Registry) -> io::Result<()> {
        match *self {}
    }
}

pub(crate) fn encryption<S>(_: &S) -> Option<Encryption> {
    None
}

pub(crate) fn explained(error: io::Error) -> NodeError {
    error.into()
}
