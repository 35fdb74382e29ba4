//! Short labels for errors. Traces and metrics share this fixed set, which bounds the number of
//! metric series.

use crate::error::{AcquireError, ConnectError, ExtendError, LostReason, NodeError, ReleaseError};

/// An error, or a reason for losing a lock, that has a short fixed name for use in traces and
/// metrics.
pub(crate) trait ErrorLabel {
    fn label(&self) -> &'static str;
}

impl ErrorLabel for AcquireError {
    fn label(&self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Contended(_) => "contended",
            Self::DeadlineExceeded(_) if self.is_unavailable() => "no_quorum",
            Self::DeadlineExceeded(_) => "timed_out",
            Self::Expired(_) => "expired",
            Self::InvalidRequest(_) => "invalid",
            Self::NoQuorum(_) => "no_quorum",
            Self::NotHeld(_) => "not_held",
            Self::Resigned => "resigned",
        }
    }
}

impl ErrorLabel for ConnectError {
    fn label(&self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Config(_) => "config",
            Self::Group { error, .. } => error.label(),
            Self::Io(_) => "io",
            Self::NoQuorum(_) => "no_quorum",
        }
    }
}

impl ErrorLabel for ExtendError {
    fn label(&self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Expired => "expired",
            Self::InvalidRequest(_) => "invalid",
            Self::Lost(_) => "lost",
            Self::NoQuorum { .. } => "no_quorum",
        }
    }
}

impl ErrorLabel for LostReason {
    fn label(&self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Expired => "expired",
            Self::Forced => "forced",
            Self::NotExtended => "not_extended",
            Self::Refused => "refused",
            Self::Released => "released",
        }
    }
}

impl ErrorLabel for NodeError {
    fn label(&self) -> &'static str {
        match self {
            Self::Auth(_) => "auth",
            Self::Backlog => "backlog",
            Self::Closed => "closed",
            Self::Config(_) => "config",
            Self::Connecting => "connecting",
            Self::Io(_) => "io",
            Self::Joining => "joining",
            Self::Flushed => "flushed",
            Self::LeftOut => "left_out",
            Self::Protocol(_) => "protocol",
            Self::Restarted { .. } => "restarted",
            Self::Server(_) => "server",
            Self::Timeout => "timeout",
        }
    }
}

impl ErrorLabel for ReleaseError {
    fn label(&self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::InvalidRequest(_) => "invalid",
            Self::NoQuorum(_) => "no_quorum",
            Self::NotHeld(_) => "not_held",
        }
    }
}
