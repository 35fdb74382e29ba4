//! Locks over TLS, on real servers with generated certificates.

mod certificates;
mod failures;
mod faults;
mod locks;
mod mock;
mod nudges;
mod openssl;
mod pins;
mod renewal;
mod tunnel;
