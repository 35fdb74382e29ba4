//! How resources are called where people watch, which is for their owner to say: names may be secret, or too many.

#[cfg(any(feature = "metrics", feature = "tracing"))]
use std::{
    fmt,
    panic::{RefUnwindSafe, UnwindSafe},
    sync::Arc,
};

#[derive(Clone, Debug, Default)]
pub(crate) struct Naming {
    #[cfg(feature = "tracing")]
    pub(crate) in_traces: Option<Names>,
    #[cfg(feature = "metrics")]
    pub(crate) in_metrics: Option<Names>,
}

/// What somebody calls a resource, if anything.
#[cfg(any(feature = "metrics", feature = "tracing"))]
#[derive(Clone)]
pub(crate) struct Names(Arc<Name>);

// The callback only names resources in telemetry, so a panic in it cannot corrupt a lock.
#[cfg(any(feature = "metrics", feature = "tracing"))]
impl RefUnwindSafe for Names {}
#[cfg(any(feature = "metrics", feature = "tracing"))]
impl UnwindSafe for Names {}

#[cfg(any(feature = "metrics", feature = "tracing"))]
type Name = dyn Fn(&[u8]) -> Option<String> + Send + Sync;

#[cfg(any(feature = "metrics", feature = "tracing"))]
impl Names {
    pub(crate) fn new(names: impl Fn(&[u8]) -> Option<String> + Send + Sync + 'static) -> Self {
        Self(Arc::new(names))
    }

    pub(crate) fn of(&self, resource: &[u8]) -> Option<String> {
        (self.0)(resource)
    }
}

#[cfg(any(feature = "metrics", feature = "tracing"))]
impl fmt::Debug for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Names")
    }
}
