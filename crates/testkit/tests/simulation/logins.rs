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
use crate::sim::{self, network};
use crate::world::between;

/// The longest pause between two changes around a fault, in milliseconds.
const PAUSE_BUSY: u64 = 150;
const HELD_CHANGES: usize = 24;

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
        let mut user = User::new(format!("user{number}"));
        while !load.should_stop.load(Relaxed)
            && user.change(&load, load.seeds.node(load.nodes)).await.is_some()
        {
            load.pause(PAUSE_BUSY).await;
        }
        load.pause(PAUSE_BUSY).await;
    }
}

/// Changes a user through the leader, each time while the entries for a follower are held. Random faults rarely meet a change.
pub(crate) async fn change_behind(load: Arc<Clients>, leader: u32, follower: u32) {
    let mut user = User::new("lagging-user".to_owned());
    for _ in 0..HELD_CHANGES {
        let until = sim::now() + between(&load.seeds, 50, 100);
        network::with(|network| network.link(leader, follower).appends_held_until = until);
        if user.change(&load, leader).await.is_none() {
            return;
        }
    }
}

/// A user as the operator has last defined it, and its connections.
struct User {
    name: String,
    password: u64,
    exists: bool,
    logged_in: Vec<Client>,
}

impl User {
    fn new(name: String) -> User {
        User { name, password: 0, exists: false, logged_in: Vec::new() }
    }

    /// Makes one change through a node, and then uses the user on all nodes. `None` if the outcome is unknown.
    async fn change(&mut self, load: &Clients, through: u32) -> Option<()> {
        let change = match load.seeds.below(6) {
            0 if self.exists => UserChange::EndLogins,
            1 if self.exists => UserChange::Delete,
            choice => {
                self.password += load.seeds.below(2);
                UserChange::Define { password: self.password.to_string(), is_permitted: choice != 2 }
            }
        };
        self.exists = change != UserChange::Delete;
        let (user, newest) = (self.name.as_str(), self.password);
        let mut operator = Client::open(load, through).await?;
        operator.perform(load, Action::ChangeUser { user: user.to_owned(), change }).await?;

        let log_in = |node| {
            let password = newest.saturating_sub(load.seeds.below(2));
            async move { Client::log_in(load, node, user, password).await?.access(load, user).await }
        };
        let accesses = join_all(self.logged_in.drain(..).map(|client| client.access(load, user)));
        let (old, new) = tokio::join!(biased; accesses, join_all((1..=load.nodes).map(log_in)));
        // One connection to each node stays, the oldest one.
        self.logged_in = old.into_iter().chain(new).flatten().collect();
        self.logged_in.sort_by_key(|client| client.node);
        self.logged_in.dedup_by_key(|client| client.node);
        Some(())
    }
}
