//! A stand-in for the TLS settings in builds without the `tls` feature. The type has the same
//! internal methods but no values.
#![allow(clippy::needless_pass_by_ref_mut)] // signatures match the real type

use crate::error::ConfigError;

#[derive(Clone, Debug)]
pub(crate) enum Tls {}

impl Tls {
    pub(crate) fn for_url() -> Result<Self, &'static str> {
        Err(NO_TLS)
    }

    pub(crate) fn has_files(&self) -> bool {
        match *self {}
    }

    pub(crate) fn has_pins(&self) -> bool {
        match *self {}
    }

    pub(crate) fn parameters(&self) -> Vec<(&'static str, Option<&[u8]>)> {
        match *self {}
    }

    pub(crate) fn set(&mut self, _: &str, _: Vec<u8>) -> Result<(), &'static str> {
        match *self {}
    }

    pub(crate) fn parse(self, _: Option<&Self>) -> Result<Self, ConfigError> {
        match self {}
    }
}

const NO_TLS: &str = "this build has no TLS support; enable the `tls-ring` feature";
