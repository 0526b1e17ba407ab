//! Generates the flags of `quorate serve` from the settings table.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches};

use super::SETTINGS;

/// The command line of `quorate serve`.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServeArgs {
    /// The settings file.
    pub(crate) config: Option<PathBuf>,
    /// Settings by name, as given.
    pub(crate) given: BTreeMap<&'static str, String>,
    /// Show the settings and where they come from, and do not start.
    pub(crate) print_config: bool,
    /// Stop when standard input ends: the parent process has died.
    pub(crate) stop_with_stdin: bool,
}

impl clap::Args for ServeArgs {
    fn augment_args(command: Command) -> Command {
        let config = Arg::new("config")
            .long("config")
            .value_name("FILE")
            .value_parser(clap::value_parser!(PathBuf))
            .help("TOML configuration file [env: QUORATE_CONFIG]");
        let print = Arg::new("print-config")
            .long("print-config")
            .action(ArgAction::SetTrue)
            .help("Print every setting and its source, then exit");
        let stop_with_stdin =
            Arg::new("stop-with-stdin").long("stop-with-stdin").action(ArgAction::SetTrue).hide(true);
        let settings = SETTINGS.iter().map(|setting| {
            let default =
                setting.default().map_or_else(String::new, |d| format!(" [default: {d:?}]").replace('"', ""));
            let bounds = Some(setting.bounds()).filter(|text| !text.is_empty());
            let bounds = bounds.map_or_else(String::new, |text| format!(" [{text}]"));
            let help = format!("{}{default}{bounds} [env: {}]", setting.doc, setting.env());
            let placeholder = (setting.placeholder)();
            let flag = Arg::new(setting.name).long(setting.name).value_name(placeholder).help(help);
            let flag = flag.help_heading(setting.group);
            // A boolean flag without a value means yes, even if another flag follows.
            if placeholder == "yes|no" {
                flag.num_args(0..=1).default_missing_value("yes")
            } else {
                flag.allow_hyphen_values(true)
            }
        });
        // The last occurrence wins, so that a script can override a flag by appending to a command line.
        command.args_override_self(true).arg(config).arg(print).arg(stop_with_stdin).args(settings)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ServeArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut args = Self::default();
        args.update_from_arg_matches(matches)?;
        Ok(args)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.config = matches.get_one::<PathBuf>("config").cloned();
        self.print_config = matches.get_flag("print-config");
        self.stop_with_stdin = matches.get_flag("stop-with-stdin");
        for setting in SETTINGS {
            if let Some(text) = matches.get_one::<String>(setting.name) {
                self.given.insert(setting.name, text.clone());
            }
        }
        Ok(())
    }
}
