//! Reports missing build prerequisites that `cargo install` would otherwise hit 15 minutes later. Cargo builds widely
//! used crates such as this one first, and runs the binary's own build script near the end.

fn main() {
    orlop_preflight::check_build();
}
