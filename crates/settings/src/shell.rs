//! Quoting for the commands that Quorate prints for pasting.

use std::ffi::OsStr;

/// Returns a path or a text as one word of a shell command.
pub fn shell_word(word: impl AsRef<OsStr>) -> String {
    // No argument can hold a NUL, which is the only character without a quoted form.
    let text = word.as_ref().to_string_lossy().replace('\0', "\u{fffd}");
    shlex::try_quote(&text).expect("the text has no NUL").into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_the_word_as_it_was() {
        for word in
            ["/var/lib/quorate", "/srv/app data", "it's", "$(id)", "`id`", "a\"b\\", "*", "~", "a;b", "ü", ""]
        {
            let script = format!("printf '[%s]' {}", shell_word(word));
            let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), format!("[{word}]"));
        }
        assert_eq!(shell_word("s3://bucket/quorate-1"), "s3://bucket/quorate-1");
    }
}
