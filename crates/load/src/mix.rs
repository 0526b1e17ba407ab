//! The commands of a plain load: templates, and how often each is sent.
//!
//! A template is encoded once; per request only the key's number and the value are filled in.

use crate::encode::{bulk, decimal, header};
use crate::keys::{Chance, KEY_DIGITS, Keys, Sizes};

/// What stands for a key and for a value in a template.
const KEY: &str = "__key__";
const DATA: &str = "__data__";
/// The most arguments of a template.
const ARGS_MAX: usize = 1024;

/// Commands that are known by a short name.
const KNOWN: &[(&str, &str)] = &[
    ("set", "SET __key__ __data__"),
    ("get", "GET __key__"),
    ("incr", "INCR __key__"),
    ("hset", "HSET __key__ field __data__"),
    ("hget", "HGET __key__ field"),
    ("hgetall", "HGETALL __key__"),
    ("lpush", "LPUSH __key__ __data__"),
    ("rpop", "RPOP __key__"),
    ("sadd", "SADD __key__ __data__"),
    ("zadd", "ZADD __key__ 1 __data__"),
    ("del", "DEL __key__"),
    ("ping", "PING"),
];

/// What keys hold.
#[derive(Debug, PartialEq, Eq)]
struct Holds {
    /// How the names of its commands begin.
    commands: &'static [&'static str],
    /// What stands in a key's name behind the prefix, unless the prefix was given: a load that finds keys of another
    /// kind, left by the one before, measures error replies.
    infix: &'static str,
    /// The command that makes one.
    make: &'static str,
}

/// The first that fits counts, the last fits all.
const HOLDS: &[Holds] = &[
    Holds { commands: &["h"], infix: "hash:", make: "HSET __key__ field __data__" },
    Holds {
        commands: &["lp", "ll", "lr", "li", "ls", "lt", "lm", "rp", "blm", "blp", "brp"],
        infix: "list:",
        make: "LPUSH __key__ __data__",
    },
    Holds {
        commands: &["sa", "sc", "sd", "si", "sm", "sp", "sr", "ss", "su"],
        infix: "set:",
        make: "SADD __key__ __data__",
    },
    Holds { commands: &["z", "bz", "geo"], infix: "zset:", make: "ZADD __key__ 1 __data__" },
    Holds { commands: &["x"], infix: "stream:", make: "XADD __key__ * field __data__" },
    Holds { commands: &["pf"], infix: "hll:", make: "PFADD __key__ __data__" },
    Holds { commands: &["incr", "decr"], infix: "counter:", make: "SET __key__ 0" },
    Holds { commands: &[""], infix: "", make: "SET __key__ __data__" },
];

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    /// Bytes as they are sent.
    Text(Vec<u8>),
    Key,
    Data,
}

/// One command, as it is sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Template {
    pub(crate) name: String,
    parts: Vec<Part>,
    weight: u64,
    /// What the keys of the command hold, as a place in [`HOLDS`].
    holds: usize,
    infix: &'static str,
}

/// Commands by weight.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mix {
    pub(crate) templates: Vec<Template>,
    weights: u64,
    /// What each request ends with.
    then: Option<Template>,
    /// Whether what a key holds is part of its name.
    names_tell: bool,
}

/// Keys and values to fill in.
#[derive(Debug, Clone)]
pub(crate) struct Material {
    pub(crate) keys: Keys,
    pub(crate) sizes: Sizes,
    /// At least twice the longest value.
    pub(crate) filler: Vec<u8>,
}

impl Template {
    fn parse(line: &str, weight: u64, names_tell: bool) -> Result<Self, String> {
        let args: Vec<&str> = line.split_whitespace().collect();
        let name =
            args.first().ok_or("empty command: expected a command such as \"GET __key__\"")?.to_lowercase();
        if args.len() > ARGS_MAX {
            return Err(format!("too many arguments in a command: the limit is {ARGS_MAX}"));
        }
        let mut parts = Vec::new();
        let mut text = Vec::new();
        header(&mut text, b'*', args.len());
        for arg in args {
            let part = match arg {
                KEY => Part::Key,
                DATA => Part::Data,
                _ if arg.contains(KEY) || arg.contains(DATA) => {
                    return Err(format!(
                        "{KEY} and {DATA} must be whole arguments; use --key-prefix to prefix keys"
                    ));
                }
                _ => {
                    bulk(&mut text, arg.as_bytes());
                    continue;
                }
            };
            if !text.is_empty() {
                parts.push(Part::Text(std::mem::take(&mut text)));
            }
            parts.push(part);
        }
        if !text.is_empty() {
            parts.push(Part::Text(text));
        }
        let fits = |holds: &Holds| holds.commands.iter().any(|begins| name.starts_with(begins));
        let holds = HOLDS.iter().position(fits).expect("the last one fits all");
        let infix = if names_tell { HOLDS[holds].infix } else { "" };
        Ok(Self { name, parts, weight, holds, infix })
    }

    /// Appends the command, with the key of that number.
    pub(crate) fn write(&self, out: &mut Vec<u8>, key: u64, material: &Material, chance: &mut Chance) {
        for part in &self.parts {
            match part {
                Part::Text(text) => out.extend_from_slice(text),
                Part::Key => {
                    let prefix = material.keys.prefix.as_bytes();
                    header(out, b'$', prefix.len() + self.infix.len() + KEY_DIGITS);
                    out.extend_from_slice(prefix);
                    out.extend_from_slice(self.infix.as_bytes());
                    decimal(out, key, KEY_DIGITS);
                    out.extend_from_slice(b"\r\n");
                }
                Part::Data => {
                    let size = material.sizes.pick(chance);
                    let from = chance.below((material.filler.len() - size) as u64 + 1) as usize;
                    bulk(out, &material.filler[from..from + size]);
                }
            }
        }
    }
}

impl Mix {
    /// Of `set=1,get=10` and of lines such as `SET __key__ __data__` or `3=INCR __key__`. With `names_tell` keys that hold
    /// something else have other names.
    pub(crate) fn parse(names: Option<&str>, lines: &[String], names_tell: bool) -> Result<Self, String> {
        let mut templates = Vec::new();
        let weight = |text: &str| match text.parse::<u32>() {
            Ok(weight) if weight > 0 => Ok(u64::from(weight)),
            _ => Err(format!("invalid weight '{text}': expected a positive integer")),
        };
        for part in names.into_iter().flat_map(|names| names.split(',')).map(str::trim) {
            let (name, share) = part.split_once('=').unwrap_or((part, "1"));
            let known = KNOWN.iter().find(|(known, _)| *known == name);
            let Some((_, line)) = known else {
                let known: Vec<_> = KNOWN.iter().map(|(name, _)| *name).collect();
                return Err(format!(
                    "unknown command '{name}': expected one of {}; use --command for other commands",
                    known.join(", ")
                ));
            };
            templates.push(Template::parse(line, weight(share)?, names_tell)?);
        }
        for line in lines {
            let (share, line) = match line.split_once('=') {
                Some((share, rest)) if share.bytes().all(|byte| byte.is_ascii_digit()) => (share, rest),
                _ => ("1", line.as_str()),
            };
            templates.push(Template::parse(line, weight(share)?, names_tell)?);
        }
        let weights = templates.iter().map(|template| template.weight).sum();
        if weights == 0 {
            return Err("no command to send: use --profile, --mix or --command".into());
        }
        Ok(Self { templates, weights, then: None, names_tell })
    }

    /// Has each request end with one more command, for the same key.
    pub(crate) fn follow(&mut self, line: &str) -> Result<(), String> {
        self.then = Some(Template::parse(line, 1, self.names_tell)?);
        Ok(())
    }

    /// The replies that a request gets.
    pub(crate) fn replies(&self) -> usize {
        1 + usize::from(self.then.is_some())
    }

    /// Appends a request of this kind, with the key of that number.
    pub(crate) fn write(
        &self,
        kind: usize,
        out: &mut Vec<u8>,
        key: u64,
        material: &Material,
        chance: &mut Chance,
    ) {
        for template in [&self.templates[kind]].into_iter().chain(&self.then) {
            template.write(out, key, material, chance);
        }
    }

    /// The number of the next command.
    pub(crate) fn pick(&self, chance: &mut Chance) -> usize {
        if self.templates.len() == 1 {
            return 0;
        }
        let mut at = chance.below(self.weights);
        for (number, template) in self.templates.iter().enumerate() {
            if at < template.weight {
                return number;
            }
            at -= template.weight;
        }
        self.templates.len() - 1
    }

    /// The commands that make what this load reads, for one key.
    pub(crate) fn filling(&self) -> Result<Vec<Template>, String> {
        let mut kinds: Vec<_> = self.templates.iter().map(|template| template.holds).collect();
        kinds.sort_unstable();
        kinds.dedup();
        // One name is one key, which holds one thing.
        kinds.truncate(if self.names_tell { kinds.len() } else { 1 });
        kinds.into_iter().map(|kind| Template::parse(HOLDS[kind].make, 1, self.names_tell)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::{Pattern, filler};

    fn material() -> Material {
        let sizes: Sizes = "3".parse().expect("a size");
        Material { keys: Keys::new("k:".into(), 10, Pattern::Random), sizes, filler: filler(64, 1) }
    }

    #[test]
    fn templates_are_filled_in() {
        let mix = Mix::parse(Some("set"), &["2=HSET __key__ f=1 __data__".into()], false).expect("a mix");
        let (mut out, mut chance) = (Vec::new(), Chance::new(1, 1));
        mix.templates[0].write(&mut out, 7, &material(), &mut chance);
        let text = String::from_utf8(out).expect("text");
        assert!(text.starts_with("*3\r\n$3\r\nSET\r\n$14\r\nk:000000000007\r\n$3\r\n"), "{text}");
        assert_eq!(text.len(), "*3\r\n$3\r\nSET\r\n$14\r\nk:000000000007\r\n$3\r\nabc\r\n".len());
        let picked = (0..3000).filter(|_| mix.pick(&mut chance) == 1).count();
        assert!((1800..2200).contains(&picked), "two of three are HSET: {picked}");
    }

    #[test]
    fn what_follows_is_sent_with_each_request() {
        let mut mix = Mix::parse(Some("get,del"), &[], false).expect("a mix");
        assert_eq!(mix.replies(), 1);
        mix.follow("WAIT 1 0").expect("a command");
        assert_eq!(mix.replies(), 2);
        let (mut out, mut chance) = (Vec::new(), Chance::new(1, 1));
        mix.write(1, &mut out, 7, &material(), &mut chance);
        let text = String::from_utf8(out).expect("text");
        assert_eq!(
            text,
            "*2\r\n$3\r\nDEL\r\n$14\r\nk:000000000007\r\n*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n"
        );
        assert!(mix.follow(" ").is_err());
    }

    #[test]
    fn what_is_no_command_is_refused() {
        for (names, lines) in [
            (Some("nonsense"), vec![]),
            (Some("set=0"), vec![]),
            (None, vec![]),
            (None, vec![String::new()]),
            (None, vec!["SET user:__key__ 1".to_owned()]),
        ] {
            assert!(Mix::parse(names, &lines, true).is_err(), "{names:?} {lines:?}");
        }
        let both = Mix::parse(Some("set=1,get=9"), &["SET a b=c".into()], true).expect("a mix");
        assert_eq!(both.templates.iter().map(|t| t.name.as_str()).collect::<Vec<_>>(), ["set", "get", "set"]);
    }
    #[test]
    fn keys_that_hold_something_else_have_other_names() {
        let names = |lines: &[&str], names_tell: bool| {
            let lines: Vec<_> = lines.iter().map(|line| (*line).to_owned()).collect();
            let mix = Mix::parse(None, &lines, names_tell).expect("a mix");
            let mut chance = Chance::new(1, 1);
            let name = |template: &Template| {
                let mut out = Vec::new();
                template.write(&mut out, 7, &material(), &mut chance);
                let text = String::from_utf8(out).expect("text");
                text.split("\r\n").find(|part| part.starts_with("k:")).unwrap_or_default().to_owned()
            };
            mix.templates.iter().map(name).collect::<Vec<_>>()
        };
        let lines =
            ["SET __key__ 1", "GET __key__", "ZADD __key__ 1 a", "ZRANGE __key__ 0 9", "INCR __key__"];
        let expected = [
            "k:000000000007",
            "k:000000000007",
            "k:zset:000000000007",
            "k:zset:000000000007",
            "k:counter:000000000007",
        ];
        assert_eq!(names(&lines, true), expected);
        assert_eq!(names(&lines, false), ["k:000000000007"; 5]);

        let fills = |names_tell| {
            let mix = Mix::parse(Some("get,hget,hgetall"), &[], names_tell).expect("a mix");
            let filling = mix.filling().expect("commands");
            filling.into_iter().map(|template| template.name).collect::<Vec<_>>()
        };
        assert_eq!((fills(true), fills(false)), (vec!["hset".into(), "set".into()], vec!["hset".to_owned()]));
    }
}
