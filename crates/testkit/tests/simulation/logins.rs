//! Clients that log in as a user, while an operator changes that user amid the other faults.
//!
//! Right after each change, every node gets a request from a connection that has logged in before, and a login with an old or
//! the new password. `quorate-history` judges them.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::join_all;
use quorate_chaos::{RequestError, execute};
use quorate_history::{Action, Outcome, UserChange};
use tokio::time::timeout;

use crate::clients::{Clients, REPLY_TIMEOUT, SimConnection, connect};

/// The longest pause between two changes around a fault, in milliseconds.
const PAUSE_BUSY: u64 = 150;

struct Client {
    line: SimConnection,
    number: u32,
    connection: u32,
    node: u32,
}

impl Client {
    async fn open(load: &Clients, node: u32) -> Option<Client> {
        let mut line = connect(node).await.ok()?;
        if load.has_leases
            && load.seeds.below(2) == 0
            && !line.succeeds(&["CLIENT", "READMODE", "LEASE"]).await
        {
            return None;
        }
        let (number, connection) =
            (load.next_client.fetch_add(1, Relaxed), load.next_connection.fetch_add(1, Relaxed));
        Some(Client { line, number, connection, node })
    }

    /// Performs and records an operation. Returns whether it has succeeded, or `None` if the connection is lost.
    async fn perform(&mut self, load: &Clients, action: Action) -> Option<bool> {
        let number = load.record.lock().called(self.number, self.connection, self.node - 1, action.clone());
        let result = timeout(REPLY_TIMEOUT, execute(&mut self.line, &action)).await;
        let has_succeeded = match &result {
            Ok(Ok(_)) => Some(true),
            Ok(Err(RequestError::Rejected(_))) => Some(false),
            Ok(Err(RequestError::Lost(_))) | Err(_) => None,
        };
        load.record.lock().ended(number, |at| match result {
            Ok(Ok(reply)) => Outcome::Answered(at, reply),
            Ok(Err(RequestError::Rejected(text))) => Outcome::Refused(at, text),
            Ok(Err(RequestError::Lost(_))) | Err(_) => Outcome::Unknown(at),
        });
        has_succeeded
    }

    /// Returns the client if it keeps its connection.
    async fn access(mut self, load: &Clients, user: &str) -> Option<Client> {
        let action = Action::Access { user: user.to_owned(), writes: load.seeds.below(2) == 0 };
        self.perform(load, action).await.map(|_| self)
    }

    async fn log_in(load: &Clients, node: u32, user: &str, password: u64) -> Option<Client> {
        let mut client = Client::open(load, node).await?;
        let action = Action::LogIn { user: user.to_owned(), password: password.to_string() };
        client.perform(load, action).await?.then_some(client)
    }
}

pub(crate) async fn run(load: Arc<Clients>) {
    // Beside an older node, requests are judged as that version does.
    while !load.judges_requests.load(Relaxed) {
        if load.should_stop.load(Relaxed) {
            return;
        }
        load.pause(PAUSE_BUSY).await;
    }
    // A change of unknown outcome excuses anything afterwards, so the next one begins another user.
    for number in 1.. {
        if load.should_stop.load(Relaxed) {
            return;
        }
        change_until_unknown(&load, &format!("user{number}")).await;
        load.pause(PAUSE_BUSY).await;
    }
}

async fn change_until_unknown(load: &Clients, user: &str) {
    let mut logged_in: Vec<Client> = Vec::new();
    let (mut password, mut exists) = (0, false);
    while !load.should_stop.load(Relaxed) {
        let Some(mut operator) = Client::open(load, load.seeds.node(load.nodes)).await else { return };
        let change = match load.seeds.below(6) {
            0 if exists => UserChange::EndLogins,
            1 if exists => UserChange::Delete,
            choice => {
                password += load.seeds.below(2);
                UserChange::Define { password: password.to_string(), is_permitted: choice != 2 }
            }
        };
        exists = change != UserChange::Delete;
        if operator.perform(load, Action::ChangeUser { user: user.to_owned(), change }).await.is_none() {
            return;
        }
        let access = |client: Client| client.access(load, user);
        let log_in = |node| {
            let password = password.saturating_sub(load.seeds.below(2));
            async move { Client::log_in(load, node, user, password).await?.access(load, user).await }
        };
        let logins = join_all((1..=load.nodes).map(log_in));
        let (old, new) = tokio::join!(join_all(logged_in.drain(..).map(access)), logins);
        // One connection to each node stays, the oldest one.
        logged_in = old.into_iter().chain(new).flatten().collect();
        logged_in.sort_by_key(|client| client.node);
        logged_in.dedup_by_key(|client| client.node);
        load.pause(PAUSE_BUSY).await;
    }
}
