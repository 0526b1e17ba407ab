//! What running a command costs.
//!
//! For: where a batch is applied (`quorate-node`), what scripts pay (`scripting::cost`), `COMMAND DOCS`.
//! Invariants: the sentence for people follows from the facts, and no decision goes by it. Nodes of two versions run the
//! same scripts and have to agree on their cost, so the [`Work`] of a command does not change for as long as there is the
//! command.

use quorate_keyspace::DbIndex;

use crate::{Args, State};

/// Whether one request is short.
pub type IsShortFn = fn(&State, DbIndex, Args<'_>) -> bool;

/// What a command costs.
#[derive(Debug, Clone, Copy)]
pub struct Cost {
    /// How the time that it takes grows.
    pub growth: Growth,
    /// Whether the number of its arguments and the logarithm of what they name bound it, so that no value, however
    /// large, makes it take long.
    pub is_bounded: bool,
    /// What a script that calls it pays beyond its arguments and its reply.
    pub work: Work,
    /// Decides in place of `is_bounded`, for a command of which only rare requests take long.
    pub short_if: Option<IsShortFn>,
}

/// How the time that a command takes grows, and with what. Names are plurals, such as "members of the set".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Growth {
    /// With nothing.
    Constant,
    /// With the number of these among the arguments.
    Given(&'static str),
    /// With the number of these, of which there are few however much is stored.
    Few(&'static str),
    /// With the number of these, which the number of arguments does not bound.
    Found(&'static str),
    /// With the logarithm of the number of these.
    Log(&'static str),
    /// With each of these.
    Sum(&'static [Growth]),
    /// With each of these for each of the others.
    Product(&'static [Growth]),
    /// As a program of the user's does.
    Program(&'static str),
}

/// What a command passes over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    /// No more than its arguments, its reply, and what it removes account for.
    Accounted,
    /// The values of its keys, whatever it answers.
    Values,
    /// The smallest of its values, once for each of them.
    SmallestValue,
    /// The values of its keys, to sort them.
    Sorting,
    /// Each byte of one value with each of another.
    Pairs,
    /// As many elements as its `COUNT` says.
    Iteration,
    /// All keys of the database.
    Database,
    /// Always the same, and much.
    Constant,
}

impl Cost {
    /// Of a command whose time grows so, and that passes over no more than it accounts for.
    pub const fn of(growth: Growth) -> Cost {
        Cost { growth, is_bounded: growth.is_bounded(), work: Work::Accounted, short_if: None }
    }

    /// The same, with work that does not show.
    pub const fn with(self, work: Work) -> Cost {
        Cost { work, ..self }
    }

    /// The same, of a command whose requests are short exactly if this function says so.
    pub const fn short_if(self, is_short: IsShortFn) -> Cost {
        Cost { short_if: Some(is_short), ..self }
    }

    /// The same for people: big-O notation and a few words.
    pub fn complexity(&self) -> String {
        if let Growth::Program(program) = self.growth {
            return format!("Depends on the {program}");
        }
        let mut counted = Vec::new();
        let formula = self.growth.formula(&mut counted);
        let constant = if self.work == Work::Constant { ", with a large constant" } else { "" };
        let of_what = match &counted[..] {
            [] => String::new(),
            [only] => format!(" for N {only}"),
            [first @ .., last] => {
                let first: Vec<String> =
                    first.iter().zip(LETTERS).map(|(what, n)| format!("{n} {what}")).collect();
                format!(" for {} and {} {last}", first.join(", "), LETTERS[first.len()])
            }
        };
        format!("O({formula}){of_what}{constant}")
    }
}

/// What formulas call the first, the second and so on.
const LETTERS: [char; 4] = ['N', 'M', 'K', 'L'];

impl Growth {
    const fn is_bounded(self) -> bool {
        match self {
            Growth::Constant | Growth::Given(_) | Growth::Few(_) | Growth::Log(_) => true,
            Growth::Found(_) | Growth::Program(_) => false,
            Growth::Sum(parts) | Growth::Product(parts) => {
                let mut i = 0;
                while i < parts.len() {
                    if !parts[i].is_bounded() {
                        return false;
                    }
                    i += 1;
                }
                true
            }
        }
    }

    /// The formula, with a letter for each thing that it counts.
    fn formula(self, counted: &mut Vec<&'static str>) -> String {
        let mut letter = |what| {
            let known = counted.iter().position(|known| *known == what);
            LETTERS[known.unwrap_or_else(|| {
                counted.push(what);
                counted.len() - 1
            })]
        };
        match self {
            Growth::Constant => "1".to_owned(),
            Growth::Given(what) | Growth::Few(what) | Growth::Found(what) => letter(what).to_string(),
            Growth::Log(what) => format!("log({})", letter(what)),
            Growth::Sum(parts) => {
                parts.iter().map(|part| part.formula(counted)).collect::<Vec<_>>().join("+")
            }
            Growth::Product(parts) => {
                parts.iter().map(|part| part.formula(counted)).collect::<Vec<_>>().join("*")
            }
            Growth::Program(program) => (*program).to_owned(),
        }
    }
}
