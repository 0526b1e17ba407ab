//! The values that generated requests find. As in the generator, the first letter of a key decides its type.

use quorate_commands::{Command, Group};
use quorate_conformance::measured::Measured;

/// The generator's commonest words. Every collection holds them, padded to the length of its elements.
pub(crate) const NAMES: [&str; 8] = ["a", "b", "c", "d", "f1", "f2", "foo", "bar"];

/// The size of a value: its number of elements, and the length of each.
#[derive(Debug)]
pub(crate) struct Shape {
    elements: usize,
    bytes: usize,
}

/// The smallest values, nearly the largest packed ones, many short elements, and long elements.
pub(crate) const SHAPES: [Shape; 4] = [
    Shape { elements: 12, bytes: 0 },
    Shape { elements: 100, bytes: 40 },
    Shape { elements: 600, bytes: 30 },
    Shape { elements: 120, bytes: 2000 },
];

/// Returns whether a write concerns only scripts and libraries, whose sizes are those of their code.
pub(crate) fn changes_no_key(command: &Command) -> bool {
    command.group == Group::Scripting
}

impl Shape {
    /// Pads a word to the length of this shape's elements.
    pub(crate) fn element(&self, word: &[u8]) -> Vec<u8> {
        [word, &vec![b'.'; self.bytes.saturating_sub(word.len())]].concat()
    }

    /// The elements. The generator's words are spread among them, and in a list they recur.
    fn elements(&self, is_list: bool) -> impl Iterator<Item = Vec<u8>> {
        let stride = self.elements / if is_list { self.elements.min(40) } else { NAMES.len() };
        (0..self.elements).map(move |n| match n / stride {
            nth if n % stride == 0 && (is_list || nth < NAMES.len()) => {
                self.element(NAMES[nth % NAMES.len()].as_bytes())
            }
            _ => self.element(format!("e{n}").as_bytes()),
        })
    }

    /// Creates a key's value. Keys that end in 3 or more stay missing, and those that end in 1 expire.
    pub(crate) fn fill(&self, node: &mut Measured, key: &[u8]) {
        let &[family, number @ (b'1' | b'2')] = key else { return };
        let text = |text: String| text.into_bytes();
        let mut run = |name: &str, args: Vec<Vec<u8>>| {
            let request = [name.as_bytes(), key].into_iter().chain(args.iter().map(Vec::as_slice));
            node.run(&request.collect::<Vec<_>>());
        };
        let members = || self.elements(false);
        match (family, number) {
            (b't', b'2') if self.bytes == 0 => run("SET", vec![text("10".into())]),
            (b't' | b'b', b'1') => run("SET", vec![members().flatten().collect()]),
            (b't' | b'b', _) => members().for_each(|element| run("APPEND", vec![element])),
            (b'l', _) => run("RPUSH", self.elements(true).collect()),
            (b's', b'1') => run("SADD", members().collect()),
            (b's', _) => run("SADD", (0..self.elements).map(|n| text(n.to_string())).collect()),
            (b'z', _) => {
                let scored =
                    members().enumerate().flat_map(|(n, member)| [text((n % 5).to_string()), member]);
                run("ZADD", scored.collect());
            }
            (b'g', _) => {
                let place = |(n, member)| [text(format!("13.{n:04}")), text(format!("38.{n:04}")), member];
                run("GEOADD", members().enumerate().flat_map(place).collect());
            }
            (b'p', _) => run("PFADD", (0..3 * self.elements).map(|n| text(n.to_string())).collect()),
            (b'h', _) => {
                let pairs = members().flat_map(|field| [field.clone(), field]);
                if number == b'1' {
                    run("HSET", pairs.collect());
                } else {
                    let options = ["EX".into(), "9000000".into(), "FIELDS".into(), self.elements.to_string()];
                    run("HSETEX", options.map(text).into_iter().chain(pairs).collect());
                }
            }
            (b'x', _) => self.fill_stream(node, &String::from_utf8_lossy(key)),
            _ => return,
        }
        if number == b'1' {
            node.run(&[b"EXPIRE", key, b"9000000"]);
        }
    }

    /// A stream whose first group has read all entries, with two consumers, and whose second group has read none.
    fn fill_stream(&self, node: &mut Measured, key: &str) {
        for (n, element) in self.elements(false).enumerate() {
            node.run(&[b"XADD", key.as_bytes(), format!("{}-1", n + 1).as_bytes(), b"field", &element]);
        }
        for line in [
            format!("XGROUP CREATE {key} one 0"),
            format!("XGROUP CREATE {key} two 0"),
            format!("XREADGROUP GROUP one alice COUNT {} STREAMS {key} >", self.elements / 2),
            format!("XREADGROUP GROUP one bob STREAMS {key} >"),
        ] {
            node.run_line(&line);
        }
    }
}
