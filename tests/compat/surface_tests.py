"""Shows that surface.py finds each kind of break, on rustdoc's real output for a small library."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from reachable import Api, Fact, Reachable
from surface import breaks, read_released, render, undocumented

LIBRARY = """
pub use quorate_inner::Open;
pub struct Node(quorate_inner::Target);
impl std::ops::Deref for Node {
    type Target = quorate_inner::Target;
    fn deref(&self) -> &Self::Target { &self.0 }
}
"""
INNER = """
pub struct Target;
impl Target {
    pub fn reach(&self, _: State, _: Mode, _: Open, _: Closed, _: &dyn Hook) -> private::Unnamed { todo!() }
    pub fn resize(&self, length: u32) {}
    #[doc(hidden)] pub fn once_documented(&self) {}
    #[doc(hidden)] pub fn internal(&self) {}
}
mod private { pub struct Unnamed(bool); impl Unnamed { pub fn recent(&self) {} } }
#[derive(Clone)] pub struct State { pub hand_overs: u8 }
pub struct Closed { pub all: u8 }
pub enum Mode { Fast, Slow { delay: u8 } }
#[non_exhaustive] pub enum Open { First }
pub trait Hook { fn provided(&self) {} }
pub struct Unreachable;
"""
PROGRAM = "fn call_inner_target_once_documented() { once_documented }"


def describe(*edits: tuple[str, str]) -> Api:
    source = INNER
    for old, new in edits:
        assert old in source, f"the source lacks {old!r}"
        source = source.replace(old, new)
    rustdoc = "rustdoc -Zunstable-options --output-format=json --document-hidden-items --document-private-items -o ."
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "quorate_core.rs").write_text(source)
        Path(directory, "quorate_inner.rs").write_text("pub use quorate_core::*;")
        Path(directory, "quorate.rs").write_text(LIBRARY)
        for command in (
            "rustc --emit=metadata quorate_core.rs",
            f"{rustdoc} quorate_core.rs",
            f"{rustdoc} --extern=quorate_core=libquorate_core.rmeta quorate_inner.rs",
            f"{rustdoc} --extern=quorate_inner=libquorate_core.rmeta quorate.rs",
        ):
            arguments = [*command.split(), "--edition=2024", "--crate-type=lib", "-Awarnings"]
            subprocess.check_call(arguments, cwd=directory, env=os.environ | {"RUSTC_BOOTSTRAP": "1"})
        return Api(Path(directory))


def before_and_after(*edits: tuple[str, str]) -> tuple[dict[Fact, str], set[Fact], Api]:
    listed = render(dict.fromkeys(Reachable(describe(), PROGRAM).facts, "1.0.0"), set())
    api = describe(*edits)
    return read_released(listed, api), Reachable(api, PROGRAM).facts, api


def messages(*edits: tuple[str, str]) -> str:
    released, current, _ = before_and_after(*edits)
    return "\n".join(breaks(released, current))


class Changes(unittest.TestCase):
    def test_each_break_is_named(self) -> None:
        expected = {
            ("hand_overs", "deliveries"): "quorate_inner::State::hand_overs: released in 1.0.0",
            ("fn recent", "fn latest"): "Unnamed::recent: released",
            ("once_documented", "other"): "Target::once_documented: released",
            ("u32", "u64"): "Target::resize: has lost `fn(&self, u32)`",
            ("#[derive(Clone)]", ""): "State: has lost `impl Clone`",
            ("(bool)", "(std::rc::Rc<u8>)"): "Unnamed: has lost `impl Send`",
            ("all: u8", "all: u8, secret: u8"): "Closed: has lost `exhaustive`",
            ("Fast,", "Fast, Idle,"): "Mode::Idle: a new variant",
            ("delay: u8", "delay: u8, jitter: u8"): "Mode::Slow::jitter: a new field",
            ("provided(&self) {}", "provided(&self);"): "Hook::provided: a new required item",
        }
        found = messages(*expected)
        for message in expected.values():
            self.assertIn(message, found)

    def test_compatible_changes_pass(self) -> None:
        found = messages(
            ("First", "First, Second"),
            ("length", "size"),
            ("pub fn resize", "pub fn added() {} pub const fn resize"),
            ("fn provided", "fn added(&self) {} fn provided"),
            ("fn internal", "fn other"),
            ("Unreachable", "Other"),
            ("pub enum Mode", "pub use self::Gear as Mode; pub enum Gear"),
        )
        self.assertEqual(found, "")

    def test_only_the_documented_api_may_grow(self) -> None:
        found = undocumented(
            *before_and_after(
                ("{ First }", "{ First, Second } impl Open { pub fn added(&self) -> Unreachable { todo!() } }"),
                ("pub fn resize", "pub const LEVEL: u32 = 9; #[doc(hidden)] pub fn hidden() {} pub fn resize"),
                ("pub struct Closed", "#[doc(hidden)] impl State { pub const NEW: u32 = 9; } pub struct Closed"),
                ("pub enum Mode", "#[derive(Debug)] pub enum Mode"),
            )
        )
        self.assertEqual(found, ["quorate_inner::Target::LEVEL", "quorate_inner::Unreachable"])


if __name__ == "__main__":
    unittest.main()
