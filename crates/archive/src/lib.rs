//! The archive of continuous backups.
