//! A program that uses every released item of the library, as strictly as an application can.
//!
//! `library.py` generates one line per check, and `VERSION/library.rs` has the lines that VERSION added. If a line does
//! not compile, applications would break too: restore the item, and do not edit the line. See `docs/compatibility.md`.

#![allow(unused, clippy::all, reason = "generated code that only has to compile")]

#[path = "next/library.rs"] mod next;
#[path = "0.1.0/library.rs"] mod v0_1_0;
#[path = "0.2.0/library.rs"] mod v0_2_0;
#[path = "0.3.0/library.rs"] mod v0_3_0;
#[path = "0.4.0/library.rs"] mod v0_4_0;
#[path = "0.4.0/deref.rs"] mod v0_4_0_deref;
#[path = "0.5.0/library.rs"] mod v0_5_0;
#[path = "0.6.0/library.rs"] mod v0_6_0;
#[path = "0.7.0/library.rs"] mod v0_7_0;
