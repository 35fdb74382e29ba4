//! The libFuzzer entry point for `checks::nodes`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| checks::nodes::check(data));
