//! The libFuzzer entry point for `checks::status`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| checks::status::check(data));
