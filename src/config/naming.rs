//! User callbacks that choose how resources are named in traces and metrics. Real resource names
//! may be confidential, or too numerous to use as metric labels.
#![cfg_attr(not(any(feature = "metrics", feature = "tracing")), allow(dead_code))]

use std::{
    fmt,
    panic::{RefUnwindSafe, UnwindSafe},
    sync::Arc,
};

/// A locker's callbacks for naming resources in traces and metrics. A field that is `None` selects
/// the default names.
#[derive(Clone, Debug, Default)]
pub(crate) struct Naming {
    #[cfg(feature = "tracing")]
    pub(crate) in_traces: Option<Namer>,
    #[cfg(feature = "metrics")]
    pub(crate) in_metrics: Option<Namer>,
}

/// A callback that maps a resource to its name in telemetry, or to `None` to omit the name.
#[derive(Clone)]
pub(crate) struct Namer(Arc<NameFn>);

// The callback only names resources in telemetry, so a panic in it cannot corrupt a lock.
impl RefUnwindSafe for Namer {}
impl UnwindSafe for Namer {}

type NameFn = dyn Fn(&[u8]) -> Option<String> + Send + Sync;

impl Namer {
    pub(crate) fn new(callback: impl Fn(&[u8]) -> Option<String> + Send + Sync + 'static) -> Self {
        Self(Arc::new(callback))
    }

    pub(crate) fn name(&self, resource: &[u8]) -> Option<String> {
        (self.0)(resource)
    }
}

impl fmt::Debug for Namer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Namer")
    }
}
