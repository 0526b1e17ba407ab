//! `quorate version`.

use std::collections::BTreeMap;

use serde_json::json;

use crate::output;

/// Prints the version of the program and of its formats.
pub(crate) fn print(json: bool) {
    let version = env!("CARGO_PKG_VERSION");
    let platform = format!("{}-{}", std::env::consts::ARCH, std::env::consts::OS);
    let formats = quorate_engine::FORMATS.into_iter().chain([("archive", quorate_archive::FORMAT_VERSION)]);
    if json {
        let formats: BTreeMap<_, _> = formats.collect();
        let object = json!({ "version": version, "platform": platform, "formats": formats });
        output::line(&object.to_string());
    } else {
        output::line(&format!("quorate {version} ({platform})"));
        output::line("storage and peer protocol format versions:");
        for (name, version) in formats {
            output::line(&format!("  {name} {version}"));
        }
    }
}
