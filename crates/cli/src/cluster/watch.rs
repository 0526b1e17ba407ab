//! `quorate cluster status --watch`: refreshes the status until Ctrl-C.

use std::io::IsTerminal;
use std::time::Duration;

use super::{ClusterError, print_json, table};
use crate::exit::Failure;
use crate::http::AdminClient;
use crate::output;

/// Shows the status every `interval`. An error is shown in its place and does not end the loop.
pub(super) fn run(client: &AdminClient, interval: Duration, json: bool) -> Result<(), ClusterError> {
    let terminal = std::io::stdout().is_terminal();
    loop {
        let status = client.full_status();
        match status {
            Ok(status) if json => print_json(&status),
            Err(error) if json => {
                output::line(&serde_json::json!({ "detail": Failure::from(error).to_string() }).to_string());
            }
            status => {
                let text = match status {
                    Ok(status) => table::render_full(&status),
                    Err(error) => format!("{}\n", Failure::from(error)),
                };
                // Overwrite from the top left and clear the rest afterwards, to avoid flicker.
                let text = quorate_settings::printable(&text);
                let lines = text.replace('\n', "\x1b[K\n");
                let screen = if terminal { format!("\x1b[H{lines}\x1b[J") } else { format!("{text}\n") };
                output::bytes(screen.as_bytes());
            }
        }
        std::thread::sleep(interval);
    }
}
