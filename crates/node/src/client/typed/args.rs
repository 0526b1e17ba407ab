//! Rust values as the arguments of a command.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt::{self, Display};
use std::io::Write as _;

use bytes::Bytes;
use serde::Serialize;
use smallvec::SmallVec;

use super::Json;
use super::finite::Finite;
use crate::client::{CallError, CallErrorKind};

/// A command, or a part of one. Applications cannot implement it.
///
/// | type | arguments |
/// |---|---|
/// | `&str`, `String`, `&[u8]`, `Vec<u8>`, `[u8; N]`, `Bytes` | one |
/// | integers except `u8`, and floats | one, in decimal |
/// | `bool` | `1` or `0` |
/// | [`Json<T>`](Json) | one, for any type that implements `Serialize` |
/// | tuples of up to 12, arrays, slices, `Vec` and sets | those of each element |
/// | `HashMap`, `BTreeMap` | those of each key and its value |
/// | [`Command`] | all that it has |
///
/// So `("HSET", key, &fields)` sets all fields of a map. To store a collection as one value, wrap it in `Json`. A
/// command without arguments is just its name. An `Option` is no
/// argument, because Redis has no null value: add an optional part to a [`Command`], or store `Json(&option)`.
///
/// ```compile_fail,E0277
/// # async fn run(client: quorate::Client, email: Option<String>) -> Result<(), quorate::CallError> {
/// client.call(("HSET", "user:7", "email", email)).await
/// # }
/// ```
#[diagnostic::on_unimplemented(
    note = "for a type of your own, use `quorate::Json(&value)` or `value.to_string()`",
    note = "for a `Duration`, pass the number that the command expects, such as `ttl.as_secs()`",
    note = "an `Option` is no argument: build a `quorate::Command`, and add the value only if there is one"
)]
pub trait ToArgs {
    #[doc(hidden)]
    fn add_to(&self, args: &mut Arguments);
}

/// The commands of a transaction: a tuple of up to 12 commands, or an array, slice or `Vec` of commands of one type.
///
/// Each command is a tuple, as for [`Client::call`](crate::Client::call), a [`Command`], or an array or `Vec` of arguments.
/// For a single command, write `[command]`. Applications cannot implement it.
#[diagnostic::on_unimplemented(note = "expected a tuple or a list of commands, such as `[(\"INCR\", key)]`")]
pub trait ToCommands {
    #[doc(hidden)]
    fn add_to(&self, commands: &mut Vec<Arguments>) -> Result<(), CallError>;
}

/// A sequence of arguments. Without this bound, `("SET", key, value)` would pass for three commands.
#[doc(hidden)]
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a command",
    note = "a transaction is a tuple or a list of commands; for a single one, write `[(\"INCR\", key)]`"
)]
pub trait Sequence: ToArgs {}

/// A command whose arguments are known only at run time. All commands have this one type, so a `Vec` can mix them.
///
/// ```no_run
/// use quorate::Command;
///
/// # async fn run(client: quorate::Client, ttl: Option<u64>, email: Option<&str>) -> Result<(), quorate::CallError> {
/// let mut set = Command::new(("SET", "session:7", "ada"));
/// if let Some(seconds) = ttl {
///     set = set.arg(("EX", seconds));
/// }
/// let mut commands = vec![set, Command::new(("INCR", "logins"))];
/// commands.extend(email.map(|email| Command::new(("HSET", "user:7", "email", email))));
/// let () = client.atomic(commands).await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[must_use = "a command does nothing until it is passed to a client"]
pub struct Command(Arguments);

impl Command {
    /// Starts a command with its name, or with a tuple of its name and its first arguments.
    pub fn new(start: impl ToArgs) -> Command {
        Command(Arguments::default()).arg(start)
    }

    /// Appends the arguments of a value. If it is a [`Json`] that cannot be written, the call of the command fails.
    pub fn arg(mut self, value: impl ToArgs) -> Command {
        value.add_to(&mut self.0);
        self
    }
}

/// Omits the arguments, which may be secret.
impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = String::from_utf8_lossy(self.0.slices().first().copied().unwrap_or_default());
        f.debug_tuple("Command").field(&name).finish_non_exhaustive()
    }
}

impl ToArgs for Command {
    fn add_to(&self, args: &mut Arguments) {
        self.0.slices().into_iter().for_each(|arg| args.add(arg));
        args.error = args.error.take().or_else(|| self.0.error.clone());
    }
}

/// The arguments of one command. A short one allocates nothing.
#[doc(hidden)]
#[derive(Debug, Clone, Default)]
pub struct Arguments {
    bytes: SmallVec<u8, 128>,
    ends: SmallVec<usize, 8>,
    /// Why an argument could not be written.
    error: Option<String>,
}

impl Arguments {
    #[inline]
    pub(super) fn of(command: &(impl ToArgs + ?Sized)) -> Result<Arguments, CallError> {
        let mut args = Arguments::default();
        command.add_to(&mut args);
        let problem = match &args.error {
            Some(error) => format!("cannot write an argument as JSON: {error}"),
            None if u32::try_from(args.bytes.len()).is_err() => "the arguments exceed 4 GiB".to_owned(),
            None => return Ok(args),
        };
        Err(CallError::new(CallErrorKind::Rejected, problem).in_command(args.slices().first().copied()))
    }

    #[inline]
    pub(super) fn slices(&self) -> SmallVec<&[u8], 8> {
        let mut start = 0;
        self.ends.iter().map(|end| &self.bytes[std::mem::replace(&mut start, *end)..*end]).collect()
    }

    #[inline]
    fn add(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice_copy(bytes);
        self.ends.push(self.bytes.len());
    }

    fn add_number(&mut self, number: impl Display) {
        write!(Appender(&mut self.bytes), "{number}").expect("memory accepts every write");
        self.ends.push(self.bytes.len());
    }
}

struct Appender<'a>(&'a mut SmallVec<u8, 128>);

impl std::io::Write for Appender<'_> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.extend_from_slice_copy(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

macro_rules! to_args {
    ($(impl[$($generics:tt)*] $type:ty: |$value:ident, $args:ident| $body:expr;)+) => {$(
        impl<$($generics)*> ToArgs for $type {
            #[inline]
            fn add_to(&self, $args: &mut Arguments) {
                let $value = self;
                $body;
            }
        }
    )+};
}

to_args! {
    impl[] str: |text, args| args.add(text.as_bytes());
    impl[] String: |text, args| args.add(text.as_bytes());
    impl[] [u8]: |bytes, args| args.add(bytes);
    impl[] Vec<u8>: |bytes, args| args.add(bytes);
    impl[const N: usize] [u8; N]: |bytes, args| args.add(bytes);
    impl[] Bytes: |bytes, args| args.add(bytes);
    impl[] bool: |flag, args| args.add(if *flag { b"1" } else { b"0" });
    impl[T: ToArgs + ?Sized] &T: |value, args| T::add_to(value, args);
    impl[T: ToArgs] [T]: |items, args| items.iter().for_each(|item| item.add_to(args));
    impl[T: ToArgs] Vec<T>: |items, args| items.iter().for_each(|item| item.add_to(args));
    impl[T: ToArgs, const N: usize] [T; N]: |items, args| items.iter().for_each(|item| item.add_to(args));
    impl[T: ToArgs, S] HashSet<T, S>: |items, args| items.iter().for_each(|item| item.add_to(args));
    impl[T: ToArgs] BTreeSet<T>: |items, args| items.iter().for_each(|item| item.add_to(args));
    impl[K: ToArgs, V: ToArgs, S] HashMap<K, V, S>: |map, args| map.iter().for_each(|pair| ToArgs::add_to(&pair, args));
    impl[K: ToArgs, V: ToArgs] BTreeMap<K, V>: |map, args| map.iter().for_each(|pair| ToArgs::add_to(&pair, args));
}

macro_rules! numbers {
    ($($type:ty)+) => { to_args! { $(impl[] $type: |number, args| args.add_number(number);)+ } };
}

// A `u8` would make `Vec<u8>` a list of numbers.
numbers!(i8 i16 i32 i64 i128 isize u16 u32 u64 u128 usize f32 f64);

impl<T: Serialize> ToArgs for Json<T> {
    fn add_to(&self, args: &mut Arguments) {
        if let Err(error) = serde_json::to_writer(Appender(&mut args.bytes), &Finite(&self.0)) {
            args.error = Some(error.to_string());
        }
        args.ends.push(args.bytes.len());
    }
}

impl Sequence for Command {}
impl<T: Sequence + ?Sized> Sequence for &T {}
impl<T: ToArgs> Sequence for [T] {}
impl<T: ToArgs> Sequence for Vec<T> {}
impl<T: ToArgs, const N: usize> Sequence for [T; N] {}

impl<T: ToCommands + ?Sized> ToCommands for &T {
    fn add_to(&self, commands: &mut Vec<Arguments>) -> Result<(), CallError> {
        T::add_to(self, commands)
    }
}

macro_rules! lists {
    ($([$($generics:tt)*] $type:ty;)+) => {$(
        impl<C: Sequence, $($generics)*> ToCommands for $type {
            fn add_to(&self, commands: &mut Vec<Arguments>) -> Result<(), CallError> {
                self.iter().try_for_each(|command| Arguments::of(command).map(|args| commands.push(args)))
            }
        }
    )+};
}

lists! {
    [] [C];
    [] Vec<C>;
    [const N: usize] [C; N];
}

macro_rules! tuples {
    () => {};
    ($first:ident $($name:ident)*) => {
        #[allow(non_snake_case, reason = "the elements are named after their types")]
        impl<$first: ToArgs, $($name: ToArgs),*> ToArgs for ($first, $($name,)*) {
            #[inline]
            fn add_to(&self, args: &mut Arguments) {
                let ($first, $($name,)*) = self;
                $first.add_to(args);
                $($name.add_to(args);)*
            }
        }

        impl<$first: ToArgs, $($name: ToArgs),*> Sequence for ($first, $($name,)*) {}

        #[allow(non_snake_case, reason = "the elements are named after their types")]
        impl<$first: Sequence, $($name: Sequence),*> ToCommands for ($first, $($name,)*) {
            fn add_to(&self, commands: &mut Vec<Arguments>) -> Result<(), CallError> {
                let ($first, $($name,)*) = self;
                commands.extend([Arguments::of($first)?, $(Arguments::of($name)?),*]);
                Ok(())
            }
        }

        tuples!($($name)*);
    };
}

tuples!(A B C D E F G H I J K L);
