//! The libFuzzer entry point for `checks::cluster`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| checks::cluster::check(data));
