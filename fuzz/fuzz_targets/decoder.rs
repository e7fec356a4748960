#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let Err(error) = redlock_proof::fuzz::decoder(bytes) {
        panic!("{error}");
    }
});
