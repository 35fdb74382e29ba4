//! The libFuzzer entry point for `checks::duration`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| checks::duration::check(data));
