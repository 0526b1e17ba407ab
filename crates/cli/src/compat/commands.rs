//! Describes the RESP commands and the `CONFIG` settings from their tables.

use quorate_commands::settings::{Kind, Scope, settings};
use quorate_commands::{Argument, ArgumentKind, Command, Flag, commands};
use quorate_testkit::compat::keep_all;

/// Flags that restrict a command. A release may remove them, but not add them.
const RESTRICTIONS: [(Flag, &str); 3] = [
    (Flag::NoScript, "needs to be called outside scripts"),
    (Flag::NoMulti, "needs to be called outside transactions"),
    (Flag::DenyOom, "needs room below the memory limit"),
];

#[test]
fn released_commands_still_exist() {
    let mut lines = Vec::new();
    for command in commands().flat_map(|command| std::iter::once(command).chain(command.subcommands)) {
        if command.is_supported() {
            describe(command, &mut lines);
        }
    }
    keep_all("commands.txt", "a program", &lines);
}

fn describe(command: &Command, lines: &mut Vec<String>) {
    let name = command.full_name().replace('|', " ");
    let words = command.arity.unsigned_abs() as usize;
    let words_max = if command.arity < 0 { "any".to_owned() } else { words.to_string() };
    let mut facts = vec![format!("at least {words} words"), format!("at most {words_max} words")];
    for flag in command.flags.iter() {
        let limit = RESTRICTIONS.iter().find(|(limit, _)| *limit == flag);
        facts.push(limit.map_or_else(|| format!("flag {}", flag.name()), |(_, what)| (*what).to_owned()));
    }
    let categories: Vec<_> = command.acl_categories().iter().map(|category| category.name()).collect();
    facts.push(format!("for users who may @{}", categories.join(" @")));
    for keys in command.keys {
        let flags: Vec<_> = keys.flags.iter().map(|flag| flag.name()).collect();
        facts.push(format!("keys {:?} {:?}, {}", keys.begin, keys.find, flags.join(" ")));
    }
    lines.extend(facts.into_iter().map(|fact| format!("{name}: {fact}")));
    describe_arguments(&name, command.arguments, lines);
}

fn describe_arguments(of: &str, arguments: &[Argument], lines: &mut Vec<String>) {
    let positional: Vec<_> =
        arguments.iter().filter(|argument| argument.token.is_none()).map(|argument| argument.name).collect();
    if positional.len() > 1 {
        lines.push(format!("{of}: in order {}", positional.join(", ")));
    }
    let needed = arguments.iter().filter(|argument| !argument.optional);
    lines.extend(needed.map(|argument| format!("{of}: needs {}", argument.name)));
    for argument in arguments {
        describe_argument(of, argument, lines);
    }
}

fn describe_argument(of: &str, argument: &Argument, lines: &mut Vec<String>) {
    let name = format!("{of} {}", argument.name);
    let after = argument.token.map(|token| format!(" after {token:?}")).unwrap_or_default();
    let kind = match argument.kind {
        ArgumentKind::OneOf(_) => "one of several",
        ArgumentKind::Block(_) => "several",
        ArgumentKind::String => "string",
        ArgumentKind::Integer => "integer",
        ArgumentKind::Double => "double",
        ArgumentKind::Key => "key",
        ArgumentKind::Pattern => "pattern",
        ArgumentKind::UnixTime => "unix-time",
        ArgumentKind::PureToken => "word",
    };
    lines.push(match argument.kind {
        ArgumentKind::PureToken => format!("{name}: {}", argument.token.unwrap_or(argument.name)),
        _ => format!("{name}: {kind}{after}"),
    });
    if argument.multiple {
        lines.push(format!(
            "{name}: many times{}",
            if argument.multiple_token { ", each with its word" } else { "" }
        ));
    }
    match argument.kind {
        ArgumentKind::OneOf(choices) => {
            choices.iter().for_each(|choice| describe_argument(&name, choice, lines));
        }
        ArgumentKind::Block(parts) => describe_arguments(&name, parts, lines),
        _ => {}
    }
}

#[test]
fn released_cluster_settings_still_exist() {
    let mut lines = Vec::new();
    for setting in settings() {
        for name in [Some(setting.name), setting.alias].into_iter().flatten() {
            let mut facts = vec![setting.kind.unit().to_owned(), format!("default {:?}", setting.default)];
            if setting.scope == Scope::Cluster {
                facts.push("can be set".to_owned());
            }
            if setting.used {
                facts.push("has an effect".to_owned());
            }
            match setting.kind {
                Kind::Integer(min, max) | Kind::Memory(min, max) => {
                    facts.extend([format!("at least {min}"), format!("at most {max}")]);
                }
                Kind::Choice(words) => facts.extend(words.iter().map(|word| format!("can be {word}"))),
                _ => {}
            }
            lines.extend(facts.iter().map(|fact| format!("{name}: {fact}")));
        }
    }
    keep_all("config.txt", "a program", &lines);
}
