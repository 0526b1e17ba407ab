//! Generates random requests from the argument descriptions in the command table.
//!
//! Options are omitted, repeated and reordered, and a few requests are corrupted afterwards. `values` supplies the
//! single arguments. No request takes seconds, needs gigabytes or blocks: see [`is_harmless`].

use quorate_commands::{Argument, ArgumentKind, BeginSearch, Command, Flag, Group, KeySpec, Route, commands};
use quorate_keyspace::Rng;

use super::draw::Draw;
use super::reference::{Known, Reference};
use super::setup;
use super::values::{self, Leaf, WORDS};

/// A command name and its arguments.
pub type Request = Vec<Vec<u8>>;

/// A request, with any others that are needed to keep the two servers' states equal.
pub type Step = Vec<Request>;

/// The command groups that operate on data.
const GROUPS: [Group; 10] = [
    Group::Generic,
    Group::String,
    Group::List,
    Group::Set,
    Group::SortedSet,
    Group::Hash,
    Group::Stream,
    Group::Bitmap,
    Group::HyperLogLog,
    Group::Geo,
];

/// Commands of those groups that are never generated, with the reason.
const EXCLUDED: &[(&str, &str)] = &[
    ("help", "prose; 7.2 says more than 7.0"),
    ("pfselftest", "no data, and seconds of work in Redis"),
    ("migrate", "needs a second server"),
    ("wait", "depends on replicas, which differ"),
    ("waitaof", "depends on replicas, which differ"),
];

/// Generates steps.
pub struct Generator<'a> {
    commands: Vec<&'static Command>,
    /// The commands and options of the reference server. No others are generated.
    known: &'a Known,
    rng: Rng,
    /// The number of keys in the latest key list of the current request.
    keys_len: usize,
    /// The position of a count argument that is still to be filled in.
    numkeys_at: Option<usize>,
}

impl<'a> Generator<'a> {
    /// Creates a generator of the commands whose full name begins with `only`. Half of the generators keep to one
    /// group, so that their commands operate on each other's values.
    pub fn new(mut rng: Rng, known: &'a Known, only: &str) -> Generator<'a> {
        let mut all: Vec<&'static Command> = Vec::new();
        for command in commands() {
            match command.route {
                Route::Container => all.extend(command.subcommands),
                _ => all.push(command),
            }
        }
        let commands = all.into_iter().filter(|command| {
            is_generated(command) && known.has_command(command) && command.full_name().starts_with(only)
        });
        let mut commands: Vec<_> = commands.collect();
        assert!(!commands.is_empty(), "no command is called {only}");
        let group = *rng.pick(&GROUPS);
        if rng.percent(50) && commands.iter().any(|command| command.group == group) {
            // Keep some of the generic commands.
            let stays = |command: &Command, rng: &mut Rng| match command.group {
                same if same == group => true,
                Group::Generic => rng.percent(30),
                _ => false,
            };
            commands.retain(|command| stays(command, &mut rng));
        }
        Generator { commands, known, rng, keys_len: 0, numkeys_at: None }
    }

    /// Returns the names of the commands that are generated.
    pub fn names(&self) -> impl Iterator<Item = String> {
        self.commands.iter().map(|command| command.full_name())
    }

    /// Generates the next step.
    pub fn step(&mut self) -> Step {
        if self.rng.index(400) == 0 {
            let request =
                self.rng.pick(&["SELECT 1", "SELECT 0", "SELECT 0", "DBSIZE", "FLUSHDB", "SWAPDB 0 1"]);
            return vec![request.split(' ').map(|word| word.as_bytes().to_vec()).collect()];
        }
        if self.rng.index(60) == 0 {
            let group = self.rng.pick(&self.commands).group;
            return setup::values(Some(group).filter(|group| *group != Group::Generic));
        }
        loop {
            let command = *self.rng.pick(&self.commands);
            let request = self.request(command);
            if !is_harmless(self.known.reference(), &request) {
                continue;
            }
            if self.rng.index(50) == 0 {
                let wrapper = self.rng.pick(&["GETKEYS", "GETKEYSANDFLAGS"]);
                return vec![[vec![b"COMMAND".to_vec(), wrapper.as_bytes().to_vec()], request].concat()];
            }
            let mut step = vec![request];
            prevent_divergence(command, &mut step);
            return step;
        }
    }

    /// Generates a request of any command of the table, also a blocking one. It may be invalid.
    pub fn request_of(&mut self, command: &'static Command) -> Request {
        loop {
            let request = self.request(command);
            if is_harmless(self.known.reference(), &request) {
                return request;
            }
        }
    }

    fn request(&mut self, command: &'static Command) -> Request {
        self.keys_len = 0;
        self.numkeys_at = None;
        let mut request: Request =
            command.parent.into_iter().map(|parent| parent.as_bytes().to_vec()).collect();
        request.push(command.name.to_ascii_uppercase().into_bytes());
        self.arguments(command, command.arguments, &mut request);
        if self.rng.percent(7) {
            self.corrupt(&mut request);
        }
        request
    }

    fn arguments(&mut self, command: &Command, arguments: &[Argument], out: &mut Request) {
        // Trailing options may come in any order, so shuffle them sometimes.
        let fixed = arguments.iter().rposition(|argument| !argument.optional).map_or(0, |last| last + 1);
        let (fixed, options) = arguments.split_at(fixed);
        for argument in fixed {
            self.argument(command, argument, out);
        }
        let mut options: Vec<&Argument> = options.iter().collect();
        if self.rng.percent(25) {
            self.rng.shuffle(&mut options);
        }
        for argument in options {
            self.argument(command, argument, out);
        }
    }

    fn argument(&mut self, command: &Command, argument: &Argument, out: &mut Request) {
        let waits = argument.token == Some("BLOCK");
        if waits
            || !self.known.has_option(command, argument)
            || argument.optional && self.rng.percent(if argument.token.is_some() { 65 } else { 50 })
        {
            return;
        }
        let times = self.times(command, argument);
        for i in 0..times {
            if let Some(token) = argument.token
                && (i == 0 || argument.multiple_token)
            {
                out.push(self.in_any_case(token));
            }
            match argument.kind {
                ArgumentKind::PureToken => {}
                ArgumentKind::OneOf(choices) => {
                    let is_known = |choice: &&Argument| self.known.has_option(command, choice);
                    let choices: Vec<&Argument> = choices.iter().filter(is_known).collect();
                    let choice = Argument { optional: false, ..**self.rng.pick(&choices) };
                    self.argument(command, &choice, out);
                }
                ArgumentKind::Block(parts) => self.arguments(command, parts, out),
                ArgumentKind::Key => {
                    let kind = values::family(command, &mut self.rng);
                    out.push(values::key(kind, &mut self.rng));
                }
                _ if matches!(argument.name, "numkeys" | "numids" | "numfields" | "num-vertices") => {
                    self.numkeys_at = Some(out.len());
                    out.push(Vec::new());
                }
                kind => {
                    let leaf =
                        Leaf { command: command.name, group: command.group, name: argument.name, kind };
                    out.push(values::value(leaf, &mut self.rng));
                }
            }
        }
        if matches!(argument.kind, ArgumentKind::Key) {
            self.keys_len = times;
        }
        if argument.multiple
            && let Some(at) = self.numkeys_at.take()
        {
            out[at] = match self.rng.index(20) {
                0 => values::integer(&mut self.rng),
                1 => (times + 1).to_string().into_bytes(),
                _ => times.to_string().into_bytes(),
            };
        }
    }

    fn times(&mut self, command: &Command, argument: &Argument) -> usize {
        let with_keys = argument.name == "weight" || argument.name == "ID" && is_after_keyword(command);
        if with_keys && self.keys_len > 0 && !self.rng.percent(5) {
            return self.keys_len;
        }
        match (argument.multiple, self.rng.index(60)) {
            (false, _) => 1,
            (true, 0) if !matches!(argument.kind, ArgumentKind::Key) => 5 + self.rng.index(130),
            (true, draw) => [1, 1, 1, 2, 2, 3, 4][draw % 7],
        }
    }

    fn in_any_case(&mut self, token: &str) -> Vec<u8> {
        match self.rng.index(8) {
            0 => token.to_ascii_lowercase().into_bytes(),
            _ => token.as_bytes().to_vec(),
        }
    }

    /// Mutates a request, which may make it invalid.
    fn corrupt(&mut self, request: &mut Request) {
        let rng = &mut self.rng;
        let at = 1 + rng.index(request.len());
        match rng.index(6) {
            0 if at < request.len() => {
                request.remove(at);
            }
            1 => request.insert(at, rng.pick(WORDS).to_vec()),
            2 if at < request.len() => request[at] = values::integer(rng),
            3 if at < request.len() => request[at] = rng.pick(WORDS).to_vec(),
            4 if at + 1 < request.len() => request.swap(at, at + 1),
            _ => {
                let again = request[at.min(request.len() - 1)].clone();
                request.push(again);
            }
        }
    }
}

/// Returns true for `XREAD` and `XREADGROUP`, which take as many ids as keys.
fn is_after_keyword(command: &Command) -> bool {
    matches!(command.keys, [KeySpec { begin: BeginSearch::Keyword(..), .. }])
}

/// Adds requests around one that would make the two servers' states diverge.
fn prevent_divergence(command: &Command, step: &mut Step) {
    let request = step[0].clone();
    let arg = |i: usize| request.get(i).cloned().unwrap_or_default();
    let words = |words: &[&[u8]]| words.iter().map(|word| word.to_vec()).collect::<Request>();
    let mut create = |key: &[u8], group: &[u8], consumer: &[u8]| {
        step.insert(0, words(&[b"XGROUP", b"CREATECONSUMER", key, group, consumer]));
    };
    // `SORT` in 7.0 sees a stale `errno` from an earlier command. This one parses numbers, which resets it.
    let reset_errno = || words(&[b"GEORADIUS_RO", b"missing", b"0", b"0", b"1", b"m"]);
    let zero_scores = |key: &[u8]| words(&[b"ZUNIONSTORE", key, b"1", key, b"WEIGHTS", b"0"]);
    let by_name = request.iter().any(|arg| arg.eq_ignore_ascii_case(b"bylex"));
    match command.name {
        // Since 7.2 any attempt creates the consumer; in 7.0 only a successful one does.
        "xclaim" | "xautoclaim" => create(&arg(1), &arg(2), &arg(3)),
        "xreadgroup" => {
            let streams = request.iter().position(|arg| arg.eq_ignore_ascii_case(b"streams"));
            for key in request.iter().skip(streams.unwrap_or(request.len())).skip(1) {
                create(key, &arg(2), &arg(3));
            }
        }
        // Redis caches the cardinality in the value. In Quorate a read never writes.
        "pfcount" if request.len() == 2 => {
            step.insert(0, words(&[b"COPY", &arg(1), b"copy", b"REPLACE"]));
            step.push(words(&[b"RENAME", b"copy", &arg(1)]));
        }
        // Redis 7.0 changes the encoding of a sorted set that it sorts.
        "sort" => {
            // The order of the stored list may be unspecified too.
            let stored =
                request.windows(2).filter(|pair| pair[0].eq_ignore_ascii_case(b"store")).map(|pair| &pair[1]);
            step.extend(stored.map(|key| words(&[b"DEL", key])));
            step.push(words(&[b"DEL", &arg(1)]));
            step.insert(0, reset_errno());
        }
        "sort_ro" => {
            step.push(words(&[b"DEL", &arg(1)]));
            step.insert(0, reset_errno());
        }
        // A lexicographic range is undefined unless all scores are equal.
        name if name.ends_with("bylex") || name == "zlexcount" => step.insert(0, zero_scores(&arg(1))),
        "zrange" if by_name => step.insert(0, zero_scores(&arg(1))),
        "zrangestore" if by_name => step.insert(0, zero_scores(&arg(2))),
        // The last digit of a distance depends on the C library.
        "georadius" | "georadiusbymember" | "geosearchstore" => {
            let stores = |word: &Vec<u8>| word.eq_ignore_ascii_case(b"storedist");
            if request.iter().any(stores) {
                step.extend(request[1..].iter().map(|key| words(&[b"DEL", key])));
            }
        }
        // Redis makes the string raw even when the command fails. In Quorate a failure changes nothing.
        "pfdebug" => step.insert(0, words(&[b"PFADD", &arg(2)])),
        "spop" => step.push(words(&[b"DEL", &arg(1)])),
        // The id depends on the clock.
        "xadd" if request.iter().any(|arg| arg == b"*") => step.push(words(&[b"DEL", &arg(1)])),
        _ => {}
    }
}

fn is_generated(command: &Command) -> bool {
    let runs = matches!(command.route, Route::Read(_) | Route::Write(_));
    // Blocking commands cannot be compared in a pipeline. `XREAD` and `XREADGROUP` are generated without `BLOCK`.
    let waits = command.flags.has(Flag::Blocking) && !command.name.starts_with("xread");
    let left_out = EXCLUDED.iter().any(|(name, _reason)| *name == command.name);
    runs && !waits && !left_out && GROUPS.contains(&command.group)
}

/// Returns whether the reference server stores a different value than Quorate, or none.
fn is_stored_differently(reference: Reference, request: &Request) -> bool {
    if reference == Reference::Redis70 {
        // Redis 7.0 forgets the largest deleted id of an empty stream.
        return request[0].eq_ignore_ascii_case(b"xsetid");
    }
    // Newer servers reject such numbers.
    if request.iter().any(|arg| is_odd_number(arg)) {
        return true;
    }
    let is = |i: usize, word: &str| request[i].eq_ignore_ascii_case(word.as_bytes());
    let has = |word: &str| (1..request.len()).any(|i| is(i, word));
    // Valkey does not parse an empty string as zero, and counts a negative offset from the end.
    let sorts = is(0, "sort") && has("store") && !has("alpha");
    let limit = (1..request.len()).find(|i| is(*i, "limit")).and_then(|i| request.get(i + 1));
    let skips = is(0, "zrangestore") && limit.is_some_and(|offset| offset.starts_with(b"-"));
    reference == Reference::Valkey91 && (sorts || skips)
}

/// Returns false if a request would take too long, use too much memory, or depend on the two servers' timing.
fn is_harmless(reference: Option<Reference>, request: &Request) -> bool {
    let name = request[0].to_ascii_lowercase();
    let numbers = || request[1..].iter().filter_map(|arg| std::str::from_utf8(arg).ok());
    if reference.is_some_and(|reference| is_stored_differently(reference, request)) {
        return false;
    }
    let has = |word: &str| request.iter().any(|arg| arg.eq_ignore_ascii_case(word.as_bytes()));
    // The servers run a request at slightly different times, so avoid short TTLs.
    let is_far = |time: i64| !(1..=60_000).contains(&time);
    let integers = || numbers().filter_map(|text| text.trim_start_matches('#').parse::<i64>().ok());
    match name.as_slice() {
        // A negative count returns that many elements.
        b"srandmember" | b"hrandfield" | b"zrandmember" => {
            integers().all(|count| count >= -1000 || count == i64::MIN)
        }
        // This far out of range, Redis saturates to the wrong limit.
        b"bitfield" if has("sat") && integers().any(|value| value.unsigned_abs() > 1 << 62) => false,
        // The string grows up to the offset. A `#` offset is multiplied by up to 64.
        b"setrange" | b"setbit" | b"bitfield" => {
            integers().all(|offset| !(5000..=4_294_967_296).contains(&offset))
                && numbers().all(|text| !text.starts_with('#') || text.len() < 4 || text.len() > 11)
        }
        // Redis 8.2 trims nothing with these options.
        b"xadd" | b"xtrim" if request.iter().any(|arg| arg == b"~") => {
            !["delref", "acked"].iter().any(|word| has(word))
        }
        // Valkey also stores keys that have expired already, and counts them until it removes them.
        b"msetex" => {
            let is_expiry = |word: &[u8]| {
                ["ex", "px", "exat", "pxat"].iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
            };
            let times = request.windows(2).filter(|pair| is_expiry(&pair[0]));
            times.filter_map(|pair| std::str::from_utf8(&pair[1]).ok()?.parse::<i64>().ok()).all(is_far)
        }
        // These would block.
        b"xread" | b"xreadgroup" => !has("block"),
        // Newer servers truncate the index, possibly to a valid one.
        b"lset" => integers().all(|index| i32::try_from(index).is_ok()),
        // Rejected since 7.2.
        b"lrem" => integers().all(|count| count != i64::MIN),
        // Adding the current time overflows in Redis.
        b"restore" if integers().any(|time| time > i64::MAX / 2) => false,
        b"expire" | b"setex" | b"pexpire" | b"psetex" | b"set" | b"getex" | b"restore" => {
            let first = if name == b"set" { 3 } else { 2 };
            let times = request.iter().skip(first).filter_map(|arg| std::str::from_utf8(arg).ok());
            times.filter_map(|text| text.parse::<i64>().ok()).all(is_far)
        }
        _ => true,
    }
}

/// Returns whether `arg` is a number or range bound that only C's `strtod` accepts: hexadecimal, or with a leading
/// space.
fn is_odd_number(arg: &[u8]) -> bool {
    let number = arg.strip_prefix(b"(").unwrap_or(arg);
    let digits = number.trim_ascii_start();
    let digits = digits.strip_prefix(b"-").or(digits.strip_prefix(b"+")).unwrap_or(digits);
    number.starts_with(b" ") || digits.starts_with(b"0x")
}
