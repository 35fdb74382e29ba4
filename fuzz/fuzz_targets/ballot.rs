//! The libFuzzer entry point for `checks::ballot`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| checks::ballot::check(data));
