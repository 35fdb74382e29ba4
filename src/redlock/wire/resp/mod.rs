//! Encoding and decoding of RESP2 and RESP3, the wire protocol of Redis and Valkey.

pub mod decode;
pub mod encode;
