//! The libFuzzer entry point for `checks::sentinel`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| checks::sentinel::check(data));
