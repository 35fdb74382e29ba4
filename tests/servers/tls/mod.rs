//! Locks over TLS, on real servers with generated certificates.

mod certificates;
mod deployment;
mod failures;
mod faults;
mod locks;
mod mock;
mod nudges;
mod openssl;
mod pins;
mod renewal;
mod slow_handshakes;
#[cfg(target_os = "linux")]
mod storms;
mod tunnel;
