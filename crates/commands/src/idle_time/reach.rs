//! Finds the functions of a library that cannot reach its `OBJECT IDLETIME`, so that their calls need no preparation.
//!
//! The source is split into top-level statements. One *asks* if it has the string `'idletime'`, or uses a name that an asking
//! statement has outside its function bodies. A registration without other calls affects no other statement, because each
//! `FCALL` reloads the library.
//!
//! Invariant: in doubt, a function asks. That costs only latency.

use std::collections::{BTreeMap, BTreeSet};

use memchr::{memchr, memmem};

/// The keywords that neither open nor close a block.
const KEYWORDS: [&str; 15] = [
    "and", "break", "else", "elseif", "false", "for", "in", "local", "nil", "not", "or", "return", "then",
    "true", "while",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Token<'a> {
    Word(&'a [u8]),
    /// The contents of a string literal.
    Text(&'a [u8]),
    Symbol(u8),
}

/// A registration, or the top-level code up to the next declaration or registration.
#[derive(Debug, Default)]
struct Statement<'a> {
    is_registration: bool,
    asks: bool,
    names: BTreeSet<&'a [u8]>,
    /// The names, calls and strings outside function bodies.
    outer_names: Vec<&'a [u8]>,
    outer_calls: Vec<&'a [u8]>,
    outer_texts: Vec<&'a [u8]>,
}

/// Returns the names under which a library registers functions that never ask for an idle time. It may have other strings too.
pub(crate) fn unaffected_functions(code: &[u8]) -> BTreeSet<&[u8]> {
    let mut statements = statements(&tokens(skip_line(code)));
    let mut users: BTreeMap<&[u8], Vec<usize>> = BTreeMap::new();
    for (position, statement) in statements.iter().enumerate() {
        statement.names.iter().for_each(|name| users.entry(name).or_default().push(position));
    }
    let mut pending: Vec<usize> = (0..statements.len()).filter(|at| statements[*at].asks).collect();
    while let Some(position) = pending.pop() {
        // Another call among a registration's arguments may store the function.
        if statements[position].is_registration && statements[position].outer_calls.len() == 1 {
            continue;
        }
        for name in std::mem::take(&mut statements[position].outer_names) {
            for user in users.remove(name).unwrap_or_default() {
                statements[user].asks = true;
                pending.push(user);
            }
        }
    }
    // Asking code that runs while the library loads can store itself anywhere.
    if statements.iter().flat_map(|statement| &statement.outer_calls).any(|name| !users.contains_key(name)) {
        return BTreeSet::new();
    }
    let registered = |asks: bool| -> BTreeSet<&[u8]> {
        let alike = statements.iter().filter(|statement| statement.is_registration && statement.asks == asks);
        alike.flat_map(|statement| statement.outer_texts.iter().copied()).collect()
    };
    &registered(false) - &registered(true)
}

fn statements<'a>(tokens: &[Token<'a>]) -> Vec<Statement<'a>> {
    use Token::{Symbol, Text, Word};
    let (mut all, mut current) = (Vec::new(), Statement::default());
    // The open blocks and brackets, and their number outside the outermost open function.
    let (mut depth, mut function_depth) = (0_usize, None);
    let mut is_function_name = false;
    for (position, token) in tokens.iter().enumerate() {
        let rest = &tokens[position..];
        let is_registration =
            matches!(rest, [Word(_), Symbol(b'.'), Word(b"register_function"), Symbol(b'(' | b'{'), ..]);
        let is_declaration = matches!(rest, [Word(b"local"), ..] | [Word(b"function"), Word(_), ..]);
        if depth == 0 && (is_registration || is_declaration) {
            all.push(std::mem::replace(&mut current, Statement { is_registration, ..Statement::default() }));
        }
        let is_outer = function_depth.is_none() || is_function_name;
        match *token {
            Word(b"function") => {
                is_function_name = is_outer;
                function_depth.get_or_insert(depth);
                depth += 1;
            }
            Word(b"do" | b"if" | b"repeat") | Symbol(b'(' | b'{' | b'[') => {
                is_function_name = false;
                depth += 1;
            }
            Word(b"end" | b"until") | Symbol(b')' | b'}' | b']') => {
                depth = depth.saturating_sub(1);
                function_depth = function_depth.filter(|outside| *outside < depth);
                if depth == 0 && current.is_registration {
                    all.push(std::mem::take(&mut current));
                }
            }
            Word(word) if word[0].is_ascii_digit() || KEYWORDS.iter().any(|key| key.as_bytes() == word) => {}
            Word(name) => {
                current.names.insert(name);
                current.outer_names.extend(is_outer.then_some(name));
                let is_called = matches!(rest, [_, Symbol(b'(' | b'{') | Text(_), ..]);
                current.outer_calls.extend((is_called && function_depth.is_none()).then_some(name));
            }
            Text(text) => {
                current.asks |= text.eq_ignore_ascii_case(b"idletime");
                current.outer_texts.extend(is_outer.then_some(text));
            }
            Symbol(_) => {}
        }
    }
    all.push(current);
    all
}

/// Splits Lua code into tokens, without its comments.
fn tokens(mut code: &[u8]) -> Vec<Token<'_>> {
    let is_in_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let mut tokens = Vec::new();
    while let [first, rest @ ..] = code {
        let (token, behind) = if let Some(comment) = code.strip_prefix(b"--") {
            (None, split_long_string(comment).map_or_else(|| skip_line(comment), |(_, behind)| behind))
        } else if let Some((text, behind)) = split_long_string(code).or_else(|| split_quoted(code)) {
            (Some(Token::Text(text)), behind)
        } else if is_in_word(first) {
            let (word, behind) = code.split_at(code.iter().take_while(|byte| is_in_word(byte)).count());
            (Some(Token::Word(word)), behind)
        } else {
            ((!first.is_ascii_whitespace()).then_some(Token::Symbol(*first)), rest)
        };
        tokens.extend(token);
        code = behind;
    }
    tokens
}

/// Returns the code behind its first line.
fn skip_line(code: &[u8]) -> &[u8] {
    &code[memchr(b'\n', code).unwrap_or(code.len())..]
}

/// Splits off a leading string such as `[==[text]==]`.
fn split_long_string(code: &[u8]) -> Option<(&[u8], &[u8])> {
    let opened = code.strip_prefix(b"[")?;
    let (level, rest) = opened.split_at(opened.iter().take_while(|byte| **byte == b'=').count());
    let (rest, end) = (rest.strip_prefix(b"[")?, [b"]", level, b"]"].concat());
    Some(memmem::find(rest, &end).map_or((rest, &[]), |at| (&rest[..at], &rest[at + end.len()..])))
}

/// Splits off a leading string in quotes.
fn split_quoted(code: &[u8]) -> Option<(&[u8], &[u8])> {
    let (quote, rest) = code.split_first().filter(|(quote, _)| b"'\"".contains(quote))?;
    let mut is_escaped = false;
    let end = rest.iter().position(|byte| {
        let is_end = byte == quote && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_end
    });
    Some(end.map_or((rest, &[]), |at| (&rest[..at], &rest[at + 1..])))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `ASK` stands for the call, and `REG` for `redis.register_function`.
    fn asking(code: &str) -> String {
        let code = format!("#!lua name=app\n{code}")
            .replace("ASK", "redis.call('OBJECT', 'IDLETIME', key)")
            .replace("REG", "redis.register_function");
        let unaffected = unaffected_functions(code.as_bytes());
        ["a", "b"].into_iter().filter(|name| !unaffected.contains(name.as_bytes())).collect()
    }

    #[test]
    fn a_function_beside_a_clean_up_function_does_not_ask() {
        for code in [
            "REG('a', function(keys) return redis.call('GET', keys[1]) end) REG('b', function() ASK end)",
            "REG('b', function(keys) for _, key in ipairs(keys) do if ASK then end end end) REG('a', function(keys) end)",
            "local function x(key) end local function y(key) x() ASK end REG('a', x) REG('b', y)",
            "local idle = function(key) return ASK end local function y() idle() end REG('b', y) REG('a', function() end)",
            "REG{function_name='b', callback=function() ASK end, flags={}} REG{function_name='a', callback=function() end}",
            "local WORD = 'idletime' REG('a', function() end) REG('b', function() f('object', WORD) end)",
            "REG('a', function() --[=[ ]] end) ASK ]=]\n f('end)\\'', [[ end) ]]) -- ASK\n end) REG('b', function() ASK end)",
            "REG('b', function() repeat f(function() end) until ASK end) REG('a', function() end)",
        ] {
            assert_eq!(asking(code), "b", "{code}");
        }
    }

    #[test]
    fn a_function_asks_through_helpers_and_in_doubt() {
        for code in [
            "local function x() ASK end local function y() x() end REG('a', function() y() end) REG('b', x)",
            "local y local function x() y() end local other = 1 y = function() ASK end REG('a', x) REG('b', y)",
            "local M = {} local N = M function N.x() ASK end REG('a', function() M[name]() end) REG('b', N.x)",
            "local M = {} REG('a', function() M[1]() end) M[1] = function() ASK end REG('b', M[1])",
            "local M = {} local function x() M[1] = function() ASK end end x() REG('a', M[1]) REG('b', x)",
            "local M = {} local function keep(f) M[1] = f return f end REG('b', keep(function() ASK end)) REG('a', M[1])",
            "local M = {} local alias = REG M.x = function() ASK end REG('a', function() M.x() end) alias('b', M.x)",
            "for name, f in pairs{a = function() end, b = function() ASK end} do REG(name, f) end",
            "REG('a', function() ASK end) REG{function_name='c', description='a'} REG(name, function() end)",
        ] {
            assert_eq!(asking(code), "ab", "{code}");
        }
    }
}
