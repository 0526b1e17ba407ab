//! The commands of a workload: weighted templates.
//!
//! A template is encoded once. Each request fills in only the key number and the value.

use bytes::BytesMut;
use rand::RngExt;
use rand_xoshiro::SplitMix64;

use crate::encode::{bulk, decimal, header};
use crate::keys::{KEY_DIGITS, Keys, Sizes};

/// Placeholders for the key and the value in a template.
const KEY: &str = "__key__";
const DATA: &str = "__data__";
/// The maximum number of arguments of a template.
const ARGS_MAX: usize = 1024;

/// The templates that `--mix` can name.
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

/// Why the commands of a workload are invalid.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
#[non_exhaustive]
pub enum MixError {
    #[error("empty command: expected a command such as \"GET __key__\"")]
    EmptyCommand,
    #[error("too many arguments in a command: the limit is {ARGS_MAX}")]
    TooManyArguments,
    #[error("{KEY} and {DATA} must be whole arguments; use --key-prefix to prefix keys")]
    PartialPlaceholder,
    #[error("invalid weight '{0}': expected a positive integer")]
    Weight(String),
    #[error("unknown command '{0}': expected one of {names}; use --command for other commands", names = known_names())]
    UnknownCommand(String),
    #[error("no command to send: use --profile, --mix or --command")]
    NoCommand,
}

fn known_names() -> String {
    KNOWN.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
}

/// The data type that a command operates on.
#[derive(Debug, PartialEq, Eq)]
struct KeyType {
    /// Prefixes of the type's command names.
    commands: &'static [&'static str],
    /// Inserted after the default key prefix. Otherwise a run would find keys of another type, left by an earlier run,
    /// and measure error replies.
    infix: &'static str,
    /// The template that creates a key of this type.
    create: &'static str,
}

/// The first match wins, and the last entry matches every command.
const KEY_TYPES: &[KeyType] = &[
    KeyType { commands: &["h"], infix: "hash:", create: "HSET __key__ field __data__" },
    KeyType {
        commands: &["lp", "ll", "lr", "li", "ls", "lt", "lm", "rp", "blm", "blp", "brp"],
        infix: "list:",
        create: "LPUSH __key__ __data__",
    },
    KeyType {
        commands: &["sa", "sc", "sd", "si", "sm", "sp", "sr", "ss", "su"],
        infix: "set:",
        create: "SADD __key__ __data__",
    },
    KeyType { commands: &["z", "bz", "geo"], infix: "zset:", create: "ZADD __key__ 1 __data__" },
    KeyType { commands: &["x"], infix: "stream:", create: "XADD __key__ * field __data__" },
    KeyType { commands: &["pf"], infix: "hll:", create: "PFADD __key__ __data__" },
    KeyType { commands: &["incr", "decr"], infix: "counter:", create: "SET __key__ 0" },
    KeyType { commands: &[""], infix: "", create: "SET __key__ __data__" },
];

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    /// Literal bytes.
    Text(BytesMut),
    Key,
    Data,
}

/// A pre-encoded command with placeholders.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Template {
    pub(crate) name: String,
    parts: Vec<Part>,
    weight: u64,
    /// The command's index in [`KEY_TYPES`].
    key_type: usize,
    infix: &'static str,
}

/// Weighted command templates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mix {
    pub(crate) templates: Vec<Template>,
    weights: u64,
    /// A command that follows each request.
    then: Option<Template>,
    /// Whether key names include their type.
    typed_names: bool,
}

/// The keys and values that templates are filled with.
#[derive(Debug, Clone)]
pub(crate) struct Dataset {
    pub(crate) keys: Keys,
    pub(crate) sizes: Sizes,
    /// At least twice the longest value.
    pub(crate) filler: Vec<u8>,
}

impl Template {
    fn parse(line: &str, weight: u64, typed_names: bool) -> Result<Self, MixError> {
        let args: Vec<&str> = line.split_whitespace().collect();
        let name = args.first().ok_or(MixError::EmptyCommand)?.to_lowercase();
        if args.len() > ARGS_MAX {
            return Err(MixError::TooManyArguments);
        }
        let mut parts = Vec::new();
        let mut text = BytesMut::new();
        header(&mut text, b'*', args.len());
        for arg in args {
            let part = match arg {
                KEY => Part::Key,
                DATA => Part::Data,
                _ if arg.contains(KEY) || arg.contains(DATA) => return Err(MixError::PartialPlaceholder),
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
        let fits = |holds: &KeyType| holds.commands.iter().any(|begins| name.starts_with(begins));
        let key_type = KEY_TYPES.iter().position(fits).expect("the last one fits all");
        let infix = if typed_names { KEY_TYPES[key_type].infix } else { "" };
        Ok(Self { name, parts, weight, key_type, infix })
    }

    /// Appends the command for key number `key`.
    pub(crate) fn write(&self, out: &mut BytesMut, key: u64, dataset: &Dataset, rng: &mut SplitMix64) {
        for part in &self.parts {
            match part {
                Part::Text(text) => out.extend_from_slice(text),
                Part::Key => {
                    let prefix = dataset.keys.prefix.as_bytes();
                    header(out, b'$', prefix.len() + self.infix.len() + KEY_DIGITS);
                    out.extend_from_slice(prefix);
                    out.extend_from_slice(self.infix.as_bytes());
                    decimal(out, key, KEY_DIGITS);
                    out.extend_from_slice(b"\r\n");
                }
                Part::Data => {
                    let size = dataset.sizes.pick(rng);
                    let from = rng.random_range(0..=dataset.filler.len() - size);
                    bulk(out, &dataset.filler[from..from + size]);
                }
            }
        }
    }
}

impl Mix {
    /// Parses a list such as `set=1,get=10`, and lines such as `SET __key__ __data__` or `3=INCR __key__`. With
    /// `typed_names`, keys of different types have different names.
    pub(crate) fn parse(names: Option<&str>, lines: &[String], typed_names: bool) -> Result<Self, MixError> {
        let mut templates = Vec::new();
        let weight = |text: &str| match text.parse::<u32>() {
            Ok(weight) if weight > 0 => Ok(u64::from(weight)),
            _ => Err(MixError::Weight(text.to_owned())),
        };
        for part in names.into_iter().flat_map(|names| names.split(',')).map(str::trim) {
            let (name, share) = part.split_once('=').unwrap_or((part, "1"));
            let known = KNOWN.iter().find(|(known, _)| *known == name);
            let (_, line) = known.ok_or_else(|| MixError::UnknownCommand(name.to_owned()))?;
            templates.push(Template::parse(line, weight(share)?, typed_names)?);
        }
        for line in lines {
            let (share, line) = match line.split_once('=') {
                Some((share, rest)) if share.bytes().all(|byte| byte.is_ascii_digit()) => (share, rest),
                _ => ("1", line.as_str()),
            };
            templates.push(Template::parse(line, weight(share)?, typed_names)?);
        }
        let weights = templates.iter().map(|template| template.weight).sum();
        if weights == 0 {
            return Err(MixError::NoCommand);
        }
        Ok(Self { templates, weights, then: None, typed_names })
    }

    /// Appends one more command, for the same key, to each request.
    pub(crate) fn follow_with(&mut self, line: &str) -> Result<(), MixError> {
        self.then = Some(Template::parse(line, 1, self.typed_names)?);
        Ok(())
    }

    /// Returns the number of replies per request.
    pub(crate) fn replies(&self) -> usize {
        1 + usize::from(self.then.is_some())
    }

    /// Appends a request of template `kind` for key number `key`.
    pub(crate) fn write(
        &self,
        kind: usize,
        out: &mut BytesMut,
        key: u64,
        dataset: &Dataset,
        rng: &mut SplitMix64,
    ) {
        for template in [&self.templates[kind]].into_iter().chain(&self.then) {
            template.write(out, key, dataset, rng);
        }
    }

    /// Picks the index of a template, by weight.
    pub(crate) fn pick(&self, rng: &mut SplitMix64) -> usize {
        if self.templates.len() == 1 {
            return 0;
        }
        let mut at = rng.random_range(0..self.weights);
        for (number, template) in self.templates.iter().enumerate() {
            if at < template.weight {
                return number;
            }
            at -= template.weight;
        }
        self.templates.len() - 1
    }

    /// Returns the templates that create the data that this mix reads, for one key number.
    pub(crate) fn prefill_templates(&self) -> Result<Vec<Template>, MixError> {
        let mut kinds: Vec<_> = self.templates.iter().map(|template| template.key_type).collect();
        kinds.sort_unstable();
        kinds.dedup();
        // Without typed names, a key can have only one type.
        kinds.truncate(if self.typed_names { kinds.len() } else { 1 });
        kinds.into_iter().map(|kind| Template::parse(KEY_TYPES[kind].create, 1, self.typed_names)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::{Pattern, filler, seeded};

    fn dataset() -> Dataset {
        let sizes: Sizes = "3".parse().expect("a size");
        Dataset { keys: Keys::new("k:".into(), 10, Pattern::Random), sizes, filler: filler(64, 1) }
    }

    #[test]
    fn templates_are_filled_in() {
        let mix = Mix::parse(Some("set"), &["2=HSET __key__ f=1 __data__".into()], false).expect("a mix");
        let (mut out, mut rng) = (BytesMut::new(), seeded(1, 1));
        mix.templates[0].write(&mut out, 7, &dataset(), &mut rng);
        let text = String::from_utf8(out.into()).expect("text");
        assert!(text.starts_with("*3\r\n$3\r\nSET\r\n$14\r\nk:000000000007\r\n$3\r\n"), "{text}");
        assert_eq!(text.len(), "*3\r\n$3\r\nSET\r\n$14\r\nk:000000000007\r\n$3\r\nabc\r\n".len());
        let picked = (0..3000).filter(|_| mix.pick(&mut rng) == 1).count();
        assert!((1800..2200).contains(&picked), "two of three are HSET: {picked}");
    }

    #[test]
    fn follow_up_is_sent_with_each_request() {
        let mut mix = Mix::parse(Some("get,del"), &[], false).expect("a mix");
        assert_eq!(mix.replies(), 1);
        mix.follow_with("WAIT 1 0").expect("a command");
        assert_eq!(mix.replies(), 2);
        let (mut out, mut rng) = (BytesMut::new(), seeded(1, 1));
        mix.write(1, &mut out, 7, &dataset(), &mut rng);
        let text = String::from_utf8(out.into()).expect("text");
        assert_eq!(
            text,
            "*2\r\n$3\r\nDEL\r\n$14\r\nk:000000000007\r\n*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n"
        );
        assert!(mix.follow_with(" ").is_err());
    }

    #[test]
    fn invalid_commands_are_rejected() {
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
    fn keys_of_different_types_have_different_names() {
        let names = |lines: &[&str], typed_names: bool| {
            let lines: Vec<_> = lines.iter().map(|line| (*line).to_owned()).collect();
            let mix = Mix::parse(None, &lines, typed_names).expect("a mix");
            let mut rng = seeded(1, 1);
            let name = |template: &Template| {
                let mut out = BytesMut::new();
                template.write(&mut out, 7, &dataset(), &mut rng);
                let text = String::from_utf8(out.into()).expect("text");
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

        let fills = |typed_names| {
            let mix = Mix::parse(Some("get,hget,hgetall"), &[], typed_names).expect("a mix");
            let filling = mix.prefill_templates().expect("commands");
            filling.into_iter().map(|template| template.name).collect::<Vec<_>>()
        };
        assert_eq!((fills(true), fills(false)), (vec!["hset".into(), "set".into()], vec!["hset".to_owned()]));
    }
}
