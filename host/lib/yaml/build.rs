//! Says what `cargo install` would miss a quarter of an hour later. Cargo begins with the crates that most others wait for,
//! such as this one, and runs the program's own build script among the last.

fn main() {
    orlop_preflight::check_build();
}
