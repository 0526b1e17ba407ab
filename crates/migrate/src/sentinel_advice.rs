//! Reports what the clients of a source's Sentinels need from the cluster: their master name, and their login.
//!
//! An import can copy neither. The name is a node setting, and a Sentinel's users are not those of its master.
//!
//! Invariant: this check changes nothing, and never fails an import.

use std::time::Duration;

use crate::live::sentinels::Sentinels;
use crate::rejection::Rejection;
use crate::{Address, Connection, Error, Event, Observer};

/// A Sentinel sends a hello every two seconds, but none arrives while the source's writes are paused.
const HELLO_TIMEOUT: Duration = Duration::from_secs(3);
/// A firewall may hide the Sentinels from the importing host.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const PROBES_MAX: usize = 3;

const NO_SENTINEL: &str = "found no Sentinel that monitors the source. If no client uses one, the cluster needs no \
                           Sentinel port: `quorate init --set sentinel-bind=` closes it";
const LOGIN_ADVICE: &str = "Quorate's Sentinel port accepts only the cluster's users, and by default needs no login. \
                            If the clients' Sentinel password differs from their Redis password, remove it from \
                            them at the cutover, or add it to the cluster: see \"Sentinel\" in migration.md";

/// Reports what to change for the clients of the Sentinels of `source`. A dry run also reports that there are none.
pub fn advise_on_sentinels(source: &Address, is_dry_run: bool, observer: &mut dyn Observer) {
    match Connection::open(source)
        .and_then(|mut control| Sentinels::discover_within(source, &mut control, HELLO_TIMEOUT))
    {
        Ok(Some(sentinels)) => {
            let names = Vec::from_iter(sentinels.master_names()).join(",");
            observer.event(Event::Note(format!(
                "Sentinel clients know the source as {names}. Every node needs a Sentinel port (sentinel-bind), and \
                 that name in sentinel-names"
            )));
            if let Some(problem) = login_problem(&sentinels) {
                observer.event(Event::Warning(format!("{problem}. {LOGIN_ADVICE}")));
            }
        }
        Ok(None) if is_dry_run => observer.event(Event::Note(NO_SENTINEL.into())),
        Ok(None) => {}
        Err(Error::Diverged(_)) => observer.event(Event::Warning(format!(
            "cannot check for a Sentinel's master name and password: a Sentinel has sent no hello within \
             {HELLO_TIMEOUT:?}; it may be down, or the source's writes paused"
        ))),
        Err(error) => observer.event(Event::Warning(format!(
            "cannot check for a Sentinel's master name and password: {error}"
        ))),
    }
}

/// Clients use one password for all Sentinels, so the first that replies decides.
fn login_problem(sentinels: &Sentinels) -> Option<String> {
    for address in sentinels.addresses().take(PROBES_MAX) {
        match Connection::open_with_timeout(&address, PROBE_TIMEOUT) {
            Ok(_) => return None,
            Err(error) if error.rejection() == Some(Rejection::NoLogin) => {
                return Some(format!(
                    "the Sentinel {} requires a password, which is not imported",
                    address.name()
                ));
            }
            Err(_) => {}
        }
    }
    Some("cannot reach a Sentinel to check whether it requires a password".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::{Fake, Recorder, bulk, bulks};

    fn advice(source: &Fake, is_dry_run: bool) -> Vec<String> {
        let mut events = Recorder(Vec::new());
        let source = Address { password: Some("private".into()), ..source.address.clone() };
        advise_on_sentinels(&source, is_dry_run, &mut events);
        events.0
    }

    #[test]
    fn the_master_name_and_a_required_password_are_reported() {
        for (reply, warning) in [
            ("+PONG\r\n", None),
            ("-NOAUTH Authentication required.\r\n", Some("which is not imported")),
            ("", Some("cannot reach a Sentinel")),
        ] {
            let sentinel = Fake::start(move |_| reply.into());
            let hello = format!("127.0.0.1,{},1111111122,0,orders,127.0.0.1,6379,3", sentinel.address.port);
            let source = Fake::start(move |request| match request {
                "CLIENT LIST" => bulk("id=1 name=sentinel-11111111-cmd flags=N\n"),
                "SUBSCRIBE __sentinel__:hello" => format!("+OK\r\n{}", bulks(&["message", "", &hello])),
                _ => "+OK\r\n".into(),
            });
            let events = advice(&source, false);
            assert!(events[0].contains("as orders."), "{events:?}");
            assert_eq!(events.len(), 1 + usize::from(warning.is_some()), "{events:?}");
            assert!(warning.is_none_or(|text| events[1].contains(text)), "{events:?}");
            assert!(sentinel.changes().is_empty(), "the Sentinel gets no password");
        }
    }

    #[test]
    fn a_paused_source_gets_a_warning_after_a_short_wait() {
        let source = Fake::start(|request| match request {
            "CLIENT LIST" => bulk("id=1 name=sentinel-11111111-cmd flags=b\n"),
            _ => "+OK\r\n".into(),
        });
        let events = advice(&source, false);
        assert!(events[0].contains("no hello within 3s"), "{events:?}");
    }

    #[test]
    fn only_a_dry_run_reports_that_there_is_no_sentinel() {
        let source = Fake::start(|_| "+OK\r\n".into());
        assert_eq!(advice(&source, true), [NO_SENTINEL]);
        assert!(advice(&source, false).is_empty());
    }
}
