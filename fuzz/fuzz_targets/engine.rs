//! The libFuzzer entry point for `checks::engine`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| checks::engine::check(data));
