//! Describes the command line from clap's model, and the settings of `serve` from their table.

use clap::{Arg, ArgAction, Command, CommandFactory, Parser};
use quorate_testkit::compat::{keep_all, lines};

use crate::Cli;
use crate::exit::Code;
use crate::settings::{Field, SETTINGS, set};

#[test]
fn released_subcommands_and_flags_still_exist() {
    let mut program = Cli::command();
    program.build();
    let mut lines = Vec::new();
    describe(program.get_name(), &program, &mut lines);
    for code in [Code::Failed, Code::Usage, Code::Refused, Code::Unavailable, Code::Unknown] {
        lines.push(format!("quorate: ends with {} for {code:?}", code as u8));
    }
    keep_all("command-line.txt", "a script", &lines);
}

/// Describes a command and its subcommands, under each of their aliases.
fn describe(path: &str, command: &Command, lines: &mut Vec<String>) {
    lines.push(format!("{path}: a command"));
    if command.is_subcommand_required_set() {
        lines.push(format!("{path}: needs a subcommand"));
    }
    if command.is_args_override_self() {
        lines.push(format!("{path}: of a flag given twice the last counts"));
    }
    for arg in command.get_arguments() {
        let names = names(arg);
        if arg.is_required_set() {
            lines.push(format!("{path}: needs {}", names.last().expect("each argument has a name")));
        }
        let facts = facts(arg);
        let of_each =
            names.iter().flat_map(|name| facts.iter().map(move |fact| format!("{path} {name}: {fact}")));
        lines.extend(of_each);
    }
    // Each `help` subcommand repeats the whole tree.
    for sub in command.get_subcommands().filter(|sub| sub.get_name() != "help") {
        for name in std::iter::once(sub.get_name()).chain(sub.get_all_aliases()) {
            describe(&format!("{path} {name}"), sub, lines);
        }
    }
}

/// Returns an argument's spellings: its position, or all its flags with the long ones last.
fn names(arg: &Arg) -> Vec<String> {
    if let Some(index) = arg.get_index() {
        return vec![format!("<{index}>")];
    }
    let short = arg.get_short().into_iter().chain(arg.get_all_short_aliases().unwrap_or_default());
    let long = arg.get_all_aliases().unwrap_or_default().into_iter().chain(arg.get_long());
    short.map(|name| format!("-{name}")).chain(long.map(|name| format!("--{name}"))).collect()
}

fn facts(arg: &Arg) -> Vec<String> {
    let values = arg.get_num_args().expect("the model is built");
    let max =
        if values.max_values() == usize::MAX { "any".to_owned() } else { values.max_values().to_string() };
    let mut facts = vec![format!("at most {max} values")];
    if values.min_values() > 0 {
        facts.push("needs a value".to_owned());
    }
    if matches!(arg.get_action(), ArgAction::Append | ArgAction::Count) {
        facts.push("can be repeated".to_owned());
    }
    if arg.is_require_equals_set() {
        facts.push("needs = before its value".to_owned());
    }
    if arg.is_last_set() {
        facts.push("needs -- before it".to_owned());
    }
    if !arg.get_action().takes_values() {
        return facts;
    }
    facts.extend(arg.get_value_delimiter().map(|delimiter| format!("several with {delimiter} between")));
    facts.extend(arg.get_env().map(|name| format!("in the environment {}", name.display())));
    facts.extend(arg.get_possible_values().iter().map(|value| format!("can be {}", value.get_name())));
    // The defaults of settings are tested below. The default of `--url` may depend on the clusters that run locally.
    let is_setting =
        |setting: &Field| arg.get_id() == setting.name && arg.get_help_heading() == Some(setting.group);
    if arg.get_long() != Some("url") && !SETTINGS.iter().any(is_setting) {
        let defaults: Vec<_> = arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
        facts.push(format!("default {:?}", defaults.join(" ")));
    }
    facts
}

/// Sample values of every kind. How a setting displays those that it accepts shows how it interprets them.
const VALUES: [&str; 18] = [
    "?!",
    "",
    "7",
    "65536",
    "64kb",
    "1gb",
    "250ms",
    "5m",
    "1h",
    "yes",
    "off",
    "7001",
    "a:1",
    "a:1,b:2",
    "1=a:1,2=b:2",
    "10.0.0.1",
    "a.example",
    "debug",
];

#[test]
fn released_node_settings_still_exist() {
    let mut lines = Vec::new();
    for setting in SETTINGS {
        let name = setting.name;
        let default = setting.default().map_or_else(|| "unset".to_owned(), |text| format!("{text:?}"));
        lines.push(format!("{name}: default {default}"));
        lines.push(format!("{name}: in the environment {}", setting.env()));
        let shown = |text: &str| {
            let mut settings = quorate_server::ServeOptions::default();
            set(setting, &mut settings, text).ok()?;
            Some((setting.show)(&settings).map_or_else(|| "unset".to_owned(), |shown| format!("{shown:?}")))
        };
        if shown(VALUES[0]).is_some() {
            lines.push(format!("{name}: any text"));
            continue;
        }
        let words = (setting.placeholder)().split('|').filter(|word| word.chars().all(char::is_lowercase));
        for text in VALUES.into_iter().chain(words.filter(|word| !VALUES.contains(word))) {
            lines.extend(shown(text).map(|shown| format!("{name}: can be {text:?}, which is {shown}")));
        }
    }
    keep_all("settings.txt", "a settings file", &lines);
}

/// The model does not show which flags can be combined, so these lines combine as many as possible.
const COMMAND_LINES: &[&str] = &[
    "serve --config f --node 1 --peers 1=a:1,2=b:1,3=c:1 --secret-file s --metrics-open --threads 2 --metrics-open=no",
    "serve --join a:1 --log-format json --print-config",
    "dev --nodes 5 --base-port 7100 --dir d --kill-leader-every 10s --json --start-max 2m -- --log-engine sled",
    "cluster --url https://a:1,http://b:1 --token-file f --tls --cacert f --cert f --key f --timeout 1s --json status",
    "cluster status --watch --url https://a:1 --token-file f --tls --cacert f --cert f --key f --timeout 1s --json",
    "cluster status --watch=500ms",
    "cluster add --peer a:1 --resp a:2 --admin a:3 --number 4 --promote --force --wait 5m",
    "cluster promote 4 5 --force --wait 5m",
    "cluster demote 4 5 --force --wait 5m",
    "cluster remove 4 5 --force --wait 5m",
    "cluster replace 1 4 --force --wait 5m",
    "cluster transfer",
    "cluster transfer 2",
    "cluster drain 1",
    "cluster undrain 1",
    "cluster snapshot",
    "cluster snapshot 1",
    "bench",
    "bench a:1 b:2,c:3 --profile P2 --verify --scale 0.5 --duration 1m --json --tls --cacert f --cert f --key f",
    "bench --mix set=1,get=10 -c 10 -t 2 -p 16 -n 1000 --rate 1e4 --size 10-20:1,500:2 --warm-up 1s --keys 10 --prefill",
    "bench --command 3=GET __key__ --command PING -d 1s --user u --password p --db 1 --resp3 --seed 2 --histogram f",
    "import dump.rdb --to a:1,b:2 --password-file f --on-conflict replace --db 1 --db 2=3 --no-verify --json --tls",
    "import dump.rdb --dry-run --db 1 --json",
    "import --from redis://:p@a:1 --to b:1 --source-password-file f --cut-over-when-lag-below 1000 --no-fence --db 1",
    "export dump.rdb --from rediss://:p@a:1 --password-file f --tls --cacert f --cert f --key f --json",
    "backup f --url https://a:1,http://b:1 --token-file f --tls --cacert f --cert f --key f --force --json",
    "restore f --cluster 00000000000000000000000000000001 --without-users --without-settings --json --node 1 --peers 1=a:1",
    "verify f --checksums-only --json",
    "health --live --url http://a:1 --tls --cacert f --cert f --key f --timeout 1s",
    "completions bash",
    "completions zsh",
    "version --json",
];

#[test]
fn released_command_lines_still_parse() {
    let read = |line: &String| Cli::try_parse_from(line.split_whitespace()).is_ok();
    let now = COMMAND_LINES.iter().map(|line| format!("quorate {line}"));
    let now: std::collections::BTreeSet<_> = now.chain(lines("command-lines.txt")).filter(read).collect();
    keep_all("command-lines.txt", "a script", &now.into_iter().collect::<Vec<_>>());
}
