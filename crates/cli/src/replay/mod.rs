//! [`quorate_replay`], with the sources that the command line adds to it.

mod archive;
mod cluster;
mod joined;

pub(crate) use quorate_replay::*;

pub(crate) use self::archive::{ArchiveArgs, is_archive};
pub(crate) use self::cluster::ClusterSource;
pub(crate) use self::joined::JoinedSource;
