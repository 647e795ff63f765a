//! Generates the dashboard's TypeScript types, and checks that the committed file is current.

use crate::{decisions, devices, overview, plugins, queues, search, sessions, simulation};
use std::collections::BTreeMap;
use std::path::Path;
use ts_rs::{Config, TS, TypeVisitor};

/// Makes the test write the file.
const WRITE: &str = "ORLOP_WRITE_TYPESCRIPT";
const HEADER: &str = "// Generated from host/api/responses by `cargo xtask dashboard`. Do not edit.\n";

/// The declarations of the visited types and of all types that they contain, by name.
#[derive(Default)]
struct Declarations(BTreeMap<String, String>);

impl TypeVisitor for Declarations {
    fn visit<T: TS + 'static + ?Sized>(&mut self) {
        // Primitives and collections have no declaration.
        if T::output_path().is_none() {
            return;
        }

        let config = Config::new().with_large_int("number");
        let declaration = format!("\n{}export {}\n", T::docs().unwrap_or_default(), T::decl(&config));
        match self.0.insert(T::ident(&config), declaration.clone()) {
            Some(earlier) => assert_eq!(earlier, declaration, "two types have the same name"),
            None => T::visit_dependencies(self),
        }
    }
}

fn generate() -> String {
    let mut declarations = Declarations::default();
    declarations.visit::<decisions::PodDecisions>();
    declarations.visit::<devices::DeviceInventory>();
    declarations.visit::<overview::Allocation>();
    declarations.visit::<overview::ObjectCounts>();
    declarations.visit::<plugins::ReplayResult>();
    declarations.visit::<queues::QueuePlan>();
    declarations.visit::<search::SearchResults>();
    declarations.visit::<sessions::Issuer>();
    declarations.visit::<sessions::Link>();
    declarations.visit::<sessions::Session>();
    declarations.visit::<sessions::User>();
    declarations.visit::<simulation::SimulationReport<()>>();
    declarations.visit::<orlop_telemetry::history::MetricsHistory>();

    let lines = declarations.0.values().flat_map(|declaration| declaration.lines());
    lines.fold(HEADER.to_owned(), |text, line| text + line.trim_end() + "\n")
}

#[test]
fn the_typescript_types_are_up_to_date() {
    let generated = generate();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../ops/dashboard/web/src/responses.ts");
    if std::env::var_os(WRITE).is_some() {
        std::fs::write(&path, &generated).unwrap();
    }

    let is_current = std::fs::read_to_string(&path).unwrap() == generated;
    assert!(is_current, "{} is out of date; run `cargo xtask dashboard`", path.display());
}
