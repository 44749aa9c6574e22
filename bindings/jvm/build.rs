//! Keeps the library mapped after the JVM unloads it with its class loader. The background thread
//! never ends, and a thread in unmapped code would crash the process.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // macOS never unloads a library that has thread-local variables. `lib.rs` handles Windows.
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|it| it != "macos" && it != "windows") {
        println!("cargo::rustc-link-arg-cdylib=-Wl,-z,nodelete");
    }
}
