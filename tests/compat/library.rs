//! What programs use that embed Quorate, by release.

#[path = "0.1.0/library.rs"] mod v0_1_0;
#[path = "0.2.0/library.rs"] mod v0_2_0;
#[path = "next/library.rs"] mod vnext;
