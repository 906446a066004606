//! Links `src/entropy.c` into the programs of this crate only.

fn main() {
    println!("cargo::rerun-if-changed=src/entropy.c");
    for object in cc::Build::new().file("src/entropy.c").compile_intermediates() {
        // Link the object file directly. The linker would drop it from a library, because no symbol
        // in it is referenced.
        println!("cargo::rustc-link-arg={}", object.display());
    }
    // Some crates look up the function at runtime.
    println!("cargo::rustc-link-arg=-Wl,--export-dynamic-symbol=getrandom");
}
