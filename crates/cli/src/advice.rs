//! Hints for rejected command lines. clap suggests similar spellings; this module suggests what the user meant.
//!
//! Invariant: a hint names only commands and flags that exist in the clap model.

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use clap::{Command, Parser};
use quorate_settings::printable;

/// Subcommands that users may expect, with the hint for each.
const COMMANDS: &[(&[&str], &str)] = &[
    (
        &["start", "run", "server", "node"],
        "'quorate serve' runs a node; 'quorate dev' runs a local test cluster",
    ),
    (&["cli", "client", "shell", "get", "set"], "use any Redis client, such as redis-cli"),
    (
        &["info", "nodes", "members", "list", "ls", "show", "leader"],
        "'quorate cluster status' shows the nodes and the leader",
    ),
    (&["join"], "'quorate serve --join HOST:PORT' starts a node that joins a cluster"),
    (
        &["stop", "shutdown"],
        "send SIGTERM for a graceful shutdown; 'quorate cluster drain' prepares a node for it",
    ),
    (&["config"], "'quorate serve --print-config' shows node settings; CONFIG GET shows cluster settings"),
    (&["ping", "ready"], "'quorate health' checks whether a node is ready to serve clients"),
    (
        &["save", "dump"],
        "'quorate backup' writes a backup for 'quorate restore'; 'quorate export' writes an RDB file for \
         Redis",
    ),
    (&["load"], "'quorate import' loads Redis files; 'quorate restore' loads a backup"),
];

/// Flags that users may expect, with their equivalents. The hint names the first one that the command has.
const FLAGS: &[(&[&str], &[&str])] = &[
    (&["port"], &["resp-bind", "url"]),
    (&["bind"], &["resp-bind"]),
    (&["host", "hostname", "address", "addr", "server", "node", "nodes", "admin"], &["url", "to", "from"]),
    (&["dir", "data", "data-dir"], &["data-dir", "dir"]),
    (&["token"], &["token-file", "admin-token-file"]),
    (&["secret"], &["secret-file"]),
    (&["requirepass", "password"], &["requirepass-file"]),
    (&["ca", "cafile", "ca-cert"], &["cacert", "tls-ca-cert-file"]),
];

/// Parses the command line, or exits with a usage error.
pub(crate) fn parse<P: Parser>() -> P {
    P::try_parse().unwrap_or_else(|mut error| {
        let line: Vec<_> =
            std::env::args_os().skip(1).map(|arg| arg.to_string_lossy().into_owned()).collect();
        advise(P::command(), &line, &mut error);
        // To a monitoring system, clap's status 2 would mean that the cluster is in a critical state.
        let is_doctor = error.exit_code() != 0 && line.first().is_some_and(|command| command == "doctor");
        let code = if is_doctor { crate::doctor::UNKNOWN.into() } else { error.exit_code() };
        // clap quotes an invalid value verbatim.
        let is_unprintable =
            |value: &ContextValue| matches!(value, ContextValue::String(text) if printable(text) != *text);
        if is_doctor || error.context().any(|(_, value)| is_unprintable(value)) {
            crate::output::note(&error.render().to_string());
            std::process::exit(code);
        }
        error.exit()
    })
}

/// Adds a hint to `error`.
fn advise(mut program: Command, line: &[String], error: &mut Error) {
    program.build();
    match (error.kind(), error.get(ContextKind::InvalidSubcommand), error.get(ContextKind::InvalidArg)) {
        (ErrorKind::InvalidSubcommand, Some(ContextValue::String(name)), _) => {
            if let Some(advice) = for_command(&program, name) {
                error.remove(ContextKind::SuggestedSubcommand);
                suggest(error, advice);
            }
        }
        (ErrorKind::UnknownArgument, _, Some(ContextValue::String(flag))) => {
            let Some(flag) = flag.strip_prefix("--").map(str::to_owned) else { return };
            let command = selected_command(&program, line);
            if let Some(advice) = for_flag(command, &flag) {
                error.remove(ContextKind::SuggestedArg);
                suggest(error, advice);
            } else if !is_passed_to_serve(&program, command, &flag) {
                // "Use '-- --flag'" is misleading if only addresses and files may follow the dashes.
                error.remove(ContextKind::Suggested);
            }
        }
        _ => {}
    }
}

fn suggest(error: &mut Error, advice: String) {
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![StyledStr::from(advice)]));
}

fn for_command(program: &Command, name: &str) -> Option<String> {
    // The subcommand may exist at another level.
    for command in program.get_subcommands() {
        let nested = command.find_subcommand(name).filter(|_| command.get_name() != "help");
        if let Some(found) = nested.filter(|found| found.get_name() != "help") {
            return Some(format!("use 'quorate {} {}'", command.get_name(), found.get_name()));
        }
        if command.get_name() == name {
            return Some(format!("'quorate {name}' is a top-level command"));
        }
    }
    let expected = COMMANDS.iter().find(|(names, _)| names.contains(&name));
    expected.map(|(_, advice)| (*advice).to_owned())
}

fn for_flag(command: &Command, flag: &str) -> Option<String> {
    let (_, known) = FLAGS.iter().find(|(names, _)| names.contains(&flag))?;
    let known = known.iter().find(|long| has_flag(command, long))?;
    Some(format!("use '--{known}'"))
}

fn has_flag(command: &Command, long: &str) -> bool {
    command.get_arguments().any(|arg| arg.get_long() == Some(long))
}

/// Returns the subcommand that `line` selects.
fn selected_command<'a>(program: &'a Command, line: &[String]) -> &'a Command {
    line.iter().fold(program, |command, word| command.find_subcommand(word).unwrap_or(command))
}

/// Whether `flag` belongs to `quorate serve`, to which `quorate dev` passes the arguments after `--`.
fn is_passed_to_serve(program: &Command, command: &Command, flag: &str) -> bool {
    command.get_name() == "dev" && program.find_subcommand("serve").is_some_and(|serve| has_flag(serve, flag))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    fn error_text(line: &str) -> String {
        let words: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        let all = std::iter::once("quorate".to_owned()).chain(words.iter().cloned());
        let mut error = Cli::try_parse_from(all).expect_err(line);
        advise(Cli::command(), &words, &mut error);
        assert_eq!(error.exit_code(), 2, "{line}");
        error.to_string()
    }

    #[test]
    fn hints_name_the_intended_command_or_flag() {
        for (line, advice) in [
            ("status", "tip: use 'quorate cluster status'"),
            ("promote 4", "tip: use 'quorate cluster promote'"),
            ("cluster backup", "tip: 'quorate backup' is a top-level command"),
            ("cluster nodes", "'quorate cluster status'"),
            ("start", "'quorate serve'"),
            ("server", "'quorate dev'"),
            ("cli", "redis-cli"),
            ("serv", "'serve'"),
            ("serve --port 6380", "tip: use '--resp-bind'"),
            ("cluster status --port 8001", "tip: use '--url'"),
            ("dev --log-engine sled", "'-- --log-engine'"),
            ("dev --base-prt 7101", "'--base-port'"),
        ] {
            let text = error_text(line);
            assert!(text.contains(advice), "{line}: {text}");
        }
        for line in ["dev --nonsense", "bench --nonsense", "import dump.rdb --nonsense"] {
            let text = error_text(line);
            assert!(!text.contains("-- --"), "{line}: {text}");
        }
    }

    #[test]
    fn hints_name_only_existing_commands_and_flags() {
        let mut program = Cli::command();
        program.build();
        for (names, advice) in COMMANDS {
            for quoted in advice.split('\'').skip(1).step_by(2) {
                let words: Vec<_> = quoted.split_whitespace().skip(1).map(str::to_owned).collect();
                let command = selected_command(&program, &words);
                assert_ne!(command.get_name(), "quorate", "{names:?}: {quoted}");
                let flags = words.iter().filter_map(|word| word.strip_prefix("--"));
                flags.for_each(|flag| assert!(has_flag(command, flag), "{quoted}"));
            }
        }
        let everywhere = || program.get_subcommands();
        for long in FLAGS.iter().flat_map(|(_, known)| *known) {
            assert!(everywhere().any(|command| has_flag(command, long)), "--{long}");
        }
    }
}
