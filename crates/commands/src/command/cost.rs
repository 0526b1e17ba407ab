//! The cost model of a command: it chooses the apply thread, prices calls from scripts, and feeds `COMMAND DOCS`.
//!
//! The complexity text is derived from the model, and no decision depends on it. Nodes of different versions must agree
//! on a script's cost, so a command's [`Work`] must never change.

use quorate_keyspace::DbIndex;

use crate::{Args, State};

/// Whether one request is short.
pub type IsShortFn = fn(&State, DbIndex, Args<'_>) -> bool;

/// The cost of a command.
#[derive(Debug, Clone, Copy)]
pub struct Cost {
    /// The time complexity.
    pub growth: Growth,
    /// Whether the time is bounded by the number of arguments and the logarithm of the values' sizes, so that no value
    /// can make the command slow.
    pub is_bounded: bool,
    /// The work that a script pays for in addition to the arguments and the reply.
    pub work: Work,
    /// Overrides `is_bounded` per request, for commands that are only rarely slow.
    pub short_if: Option<IsShortFn>,
}

/// A time complexity. The strings are plurals that name the variable, such as "members of the set".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Growth {
    /// O(1).
    Constant,
    /// Linear in a number of arguments.
    Given(&'static str),
    /// Linear in a number that stays small however much is stored.
    Few(&'static str),
    /// Linear in a number that the arguments do not bound.
    Found(&'static str),
    /// Logarithmic.
    Log(&'static str),
    /// The sum of the parts.
    Sum(&'static [Growth]),
    /// The product of the parts.
    Product(&'static [Growth]),
    /// Depends on a user's script.
    Program(&'static str),
}

/// The data that a command scans.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    /// Nothing beyond its arguments, its reply and the data that it removes.
    Accounted,
    /// The values of all its keys, regardless of the reply.
    Values,
    /// The smallest of its values, once for each of them.
    SmallestValue,
    /// The values of its keys, to sort them.
    Sorting,
    /// Every pair of bytes from two values.
    Pairs,
    /// `COUNT` elements.
    Iteration,
    /// All keys of the database.
    Database,
    /// A large constant amount.
    Constant,
}

impl Cost {
    /// Creates a cost with this complexity and [`Work::Accounted`].
    pub const fn of(growth: Growth) -> Cost {
        Cost { growth, is_bounded: growth.is_bounded(), work: Work::Accounted, short_if: None }
    }

    /// Sets the work that the arguments and the reply do not account for.
    pub const fn with(self, work: Work) -> Cost {
        Cost { work, ..self }
    }

    /// Sets the function that decides whether a request is short.
    pub const fn short_if(self, is_short: IsShortFn) -> Cost {
        Cost { short_if: Some(is_short), ..self }
    }

    /// Formats the complexity in big-O notation.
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

/// The variable names in formulas.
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

    /// Formats the formula, and appends its variables to `counted`.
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
