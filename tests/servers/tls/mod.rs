//! Locks over TLS, on real servers with generated certificates.

mod certificates;
mod failures;
mod faults;
mod locks;
mod mock;
mod openssl;
mod pins;
mod renewal;
