//! `quorate export`: writes a cluster's data to a Redis RDB file.

use std::path::PathBuf;

use clap::Args;
use quorate_migrate::Address;
use serde_json::json;

use crate::exit::Failure;
use crate::import::{Screen, failure, with_flags};
use crate::password::PasswordArgs;
use crate::tls::TlsArgs;

/// Arguments of `quorate export`.
#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// The RDB file to write, such as dump.rdb. An existing file is replaced.
    file: PathBuf,
    /// The Redis address of any node: HOST:PORT, redis://USER:PASSWORD@HOST:PORT, or rediss://... for TLS.
    #[arg(long, value_name = "ADDRESS")]
    from: String,
    #[command(flatten)]
    password: PasswordArgs,
    #[command(flatten)]
    tls: TlsArgs,
    /// Print one JSON object per event.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &ExportArgs) -> Result<(), Failure> {
    let mut screen = Screen::new(args.json);
    let result = export(args, &mut screen);
    screen.end(result)
}

fn export(args: &ExportArgs, screen: &mut Screen) -> Result<(), Failure> {
    let source = with_flags(Address::parse(&args.from).map_err(failure)?, &args.password, &args.tls)?;
    let exported = quorate_migrate::export(&source, &args.file, screen).map_err(failure)?;
    let event = json!({
        "event": "exported", "keys": exported.keys, "functions": exported.functions, "bytes": exported.bytes,
        "millis": crate::output::millis(screen.elapsed()),
    });
    let text = format!(
        "exported {} keys and {} function libraries ({} bytes) in {:.1} s",
        exported.keys,
        exported.functions,
        exported.bytes,
        screen.elapsed().as_secs_f64(),
    );
    screen.done(&text, &event);
    Ok(())
}
