//! `orlop plugin push` and `search`.

use super::{Output, Verdict, module, show};
use anyhow::Result;
use orlop_plugin_admin::registry::{self, DESCRIPTION, KIND, VERSION};
use orlop_plugin_set::object::SIGNATURE;
use std::collections::BTreeMap;
use std::path::PathBuf;

#[derive(clap::Args, Debug)]
pub(crate) struct PushArgs {
    /// Source file, directory or module to push
    file: PathBuf,
    /// Destination, such as oci://registry.example.org/team/quota:1.2
    reference: String,
    /// Sign the module with this ed25519 private key (PEM), from `openssl genpkey -algorithm ed25519`
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
}

pub(super) async fn push(args: PushArgs) -> Result<Verdict> {
    println!(
        "{}",
        registry::push(&args.reference, args.key.as_deref(), module::load_local(&args.file)).await?
    );
    Ok(Verdict::Success)
}

pub(super) async fn search(place: &str, output: Output) -> Result<Verdict> {
    let found = registry::search(place).await?;
    if found.is_empty() {
        eprintln!("there are no plugins at {place}");
        return Ok(Verdict::Failure);
    }
    let row = |(reference, annotations): (&String, &BTreeMap<String, String>)| {
        let annotation = |key| annotations.get(key).map_or("", String::as_str);
        let signed = if annotation(SIGNATURE).is_empty() { "no" } else { "yes" };
        [reference, annotation(KIND), annotation(VERSION), signed, annotation(DESCRIPTION)]
            .map(|cell| cell.replace(char::is_control, " "))
    };
    let items = found.iter().map(
        |(reference, annotations)| serde_json::json!({"reference": reference, "annotations": annotations}),
    );
    output.print(&serde_json::json!({"items": Vec::from_iter(items)}), || {
        show::table(
            ["REFERENCE", "KIND", "VERSION", "SIGNED", "DESCRIPTION"],
            &Vec::from_iter(found.iter().map(row)),
        )
    })?;
    Ok(Verdict::Success)
}
