//! The libFuzzer entry point for `checks::queue`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| checks::queue::check(data));
