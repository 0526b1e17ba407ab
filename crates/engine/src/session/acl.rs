//! ACL checks of a session, and `ACL CAT|GENPASS|LOG`.
//!
//! Rules and users are in `quorate-commands`. An unrestricted user costs one comparison per request.

use bytes::Bytes;
use quorate_commands::{AclDenied, Args, Category, Command, DenialReason, Error};
use quorate_resp::Request;

use super::Session;
use super::acl_log::Context;
use super::backend::Backend;
use super::execute::ArgList;

const PASSWORD_BITS_MAX: i64 = 4096;
/// The default count of `ACL LOG`.
const DEFAULT_LOG_COUNT: i64 = 10;

impl<B: Backend> Session<B> {
    /// Checks that the connection's user may run a request.
    pub(super) fn check_permission(&self, command: &'static Command, args: Args<'_>) -> Result<(), Error> {
        self.login.user().check(command, args).map_err(|denied| self.deny(denied, command, args))
    }

    /// Records a denial, and returns its error.
    pub(super) fn deny(&self, denied: AclDenied, command: &'static Command, args: Args<'_>) -> Error {
        let context = if self.multi.is_open() { Context::Multi } else { Context::Toplevel };
        self.record_denial(context, self.login.user().name(), denied, command, args);
        Error::text(format!("NOPERM {}", denied.message(self.login.user(), command, args, false)))
    }

    /// Returns whether the connection's user may run a request, without recording a denial.
    pub(super) fn is_permitted(&self, command: &Command, request: &Request) -> bool {
        !self.login.is_restricted() || {
            let args: ArgList<'_> = request.args().collect();
            self.login.user().check(command, Args::new(&args)).is_ok()
        }
    }

    /// Checks a queued command again at `EXEC`.
    pub(super) fn check_queued(&self, command: &'static Command, args: Args<'_>) -> Result<(), Error> {
        let Err(denied) = self.login.user().check(command, args) else { return Ok(()) };
        self.record_denial(Context::Multi, self.login.user().name(), denied, command, args);
        let reason = match denied.reason {
            DenialReason::Command => "no permission to execute the command or subcommand",
            DenialReason::Key => "no permission to touch the specified keys",
            DenialReason::Channel => {
                "no permission to access one of the channels used as arguments to the command"
            }
            DenialReason::Auth => "no permission",
        };
        Err(Error::text(format!(
            "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This \
             command is no longer allowed for the following reason: {reason}"
        )))
    }

    pub(super) fn record_denial(
        &self,
        context: Context,
        user: &Bytes,
        denied: AclDenied,
        command: &'static Command,
        args: Args<'_>,
    ) {
        let server = self.backend.context();
        server.record_denial(
            context,
            user,
            denied,
            command,
            args,
            self.client.line(&server.stats).to_string(),
        );
    }

    /// `ACL CAT [category]`
    pub(super) fn acl_cat(&mut self, args: Args<'_>) -> Result<(), Error> {
        let names: Vec<String> = match args.get(2) {
            None => Category::ALL.iter().map(|category| category.name().to_owned()).collect(),
            Some(name) if args.len() == 3 => {
                let found =
                    Category::ALL.iter().find(|known| name.eq_ignore_ascii_case(known.name().as_bytes()));
                let category = *found.ok_or_else(|| {
                    Error::text(format!("ERR Unknown category '{}'", String::from_utf8_lossy(name)))
                })?;
                let of_category =
                    |command: &&Command| command.is_supported() && command.acl_categories().has(category);
                let all = quorate_commands::commands();
                let all = all.flat_map(|command| std::iter::once(command).chain(command.subcommands));
                all.filter(of_category).map(Command::full_name).collect()
            }
            Some(_) => return Err(wrong_subcommand(args)),
        };
        self.output.reply.array(names.len());
        names.iter().for_each(|name| self.output.reply.bulk(name.as_bytes()));
        Ok(())
    }

    /// `ACL GENPASS [bits]`
    pub(super) fn acl_genpass(&mut self, args: Args<'_>) -> Result<(), Error> {
        let bits = match args.len() {
            2 => 256,
            3 => args.integer(2)?,
            _ => return Err(wrong_subcommand(args)),
        };
        if !(1..=PASSWORD_BITS_MAX).contains(&bits) {
            return Err(Error::text(format!(
                "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up \
                 to {PASSWORD_BITS_MAX}"
            )));
        }
        let digits = usize::try_from(bits).unwrap_or(0).div_ceil(4);
        let mut bytes = vec![0; digits.div_ceil(2)];
        getrandom::fill(&mut bytes)
            .map_err(|error| Error::text(format!("ERR cannot generate random bytes: {error}")))?;
        let text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        self.output.reply.bulk(&text.as_bytes()[..digits]);
        Ok(())
    }

    /// `ACL LOG [count|RESET]`
    pub(super) fn acl_log(&mut self, args: Args<'_>) -> Result<(), Error> {
        let log = &self.backend.context().denials.log;
        match args.len() {
            2 | 3 if !args.is(2, "RESET") => {
                let count = if args.len() == 3 { args.integer(2)? } else { DEFAULT_LOG_COUNT };
                log.write(usize::try_from(count).unwrap_or(0), &mut self.output.reply);
            }
            3 => {
                log.reset();
                self.output.reply.ok();
            }
            _ => return Err(wrong_subcommand(args)),
        }
        Ok(())
    }
}

fn wrong_subcommand(args: Args<'_>) -> Error {
    let sub = String::from_utf8_lossy(args.at(1));
    Error::text(format!("ERR unknown subcommand or wrong number of arguments for '{sub}'. Try ACL HELP."))
}
