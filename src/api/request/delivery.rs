//! The checks on a result at the moment when its caller receives it.
//!
//! The engine checks a lock's validity when the nodes reply. The caller can get the result much
//! later, because its future was not polled or its thread was descheduled.

use std::time::Duration;

use crate::{
    error::{ExtendError, LostReason},
    io::driver::clock,
    redlock::request::Spec,
};

/// Returns `true` if a lock that has `validity` left satisfies the request `spec`.
pub(crate) fn is_acceptable(spec: &Spec<'_>, validity: Duration) -> bool {
    !validity.is_zero() && validity >= spec.min_validity
}

/// Returns `true` if the request `spec` waits for its lock and has time left to acquire it again.
pub(crate) fn may_retry(spec: &Spec<'_>) -> bool {
    spec.deadline.is_some_and(|deadline| clock::now() < deadline)
}

/// Returns the `result` of an extension for a lock that has `validity` left by now. If none is
/// left, `reason` is called to find out why.
pub(crate) fn extension_result<T>(
    result: Result<T, ExtendError>,
    validity: Duration,
    reason: impl FnOnce() -> LostReason,
) -> Result<Duration, ExtendError> {
    let failed = match result {
        Ok(_) => None,
        Err(ExtendError::NoQuorum { attempt, .. }) => Some(attempt),
        Err(error) => return Err(error),
    };
    match (failed, validity.is_zero().then(reason)) {
        (None, None) => Ok(validity),
        (Some(attempt), None) => Err(ExtendError::NoQuorum { attempt, validity }),
        (Some(attempt), Some(LostReason::Refused)) => Err(ExtendError::Lost(attempt)),
        (_, Some(LostReason::Closed)) => Err(ExtendError::Closed),
        (_, Some(_)) => Err(ExtendError::Expired),
    }
}
