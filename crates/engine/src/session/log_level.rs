//! `CONFIG SET loglevel`, which changes only this node and does not go through the log.

use quorate_commands::{Args, Error, Settings};

use super::Session;
use super::backend::Backend;
use crate::clients::audit;

impl<B: Backend> Session<B> {
    /// `CONFIG SET loglevel level`
    pub(super) fn set_log_level(&mut self, args: Args<'_>) -> Result<(), Error> {
        let failed = |why: &str| {
            Error::text(format!("ERR CONFIG SET failed (possibly related to argument 'loglevel') - {why}"))
        };
        if args.len() != 4 {
            return Err(failed("loglevel is a per-node setting; set it in a separate CONFIG SET"));
        }
        let mut wanted = Settings::default();
        wanted.set_node(&[(args.at(2), args.at(3))])?;
        let Some(log) = self.backend.context().log() else {
            return Err(failed("logging is controlled by the application that embeds this node"));
        };
        // Either the old or the new level may hide the audit trail.
        let (action, is_audited) =
            (format!("CONFIG SET loglevel {}", wanted.loglevel()), audit::is_enabled());
        if is_audited {
            audit::accepted(&self.client, &action);
        }
        log.set_level(wanted.loglevel()).map_err(|why| failed(&why))?;
        if !is_audited {
            audit::accepted(&self.client, &action);
        }
        self.output.reply.ok();
        Ok(())
    }
}
