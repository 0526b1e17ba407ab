//! The former names of released methods. They are hidden from the documentation and keep compiling.

use std::sync::Arc;

use bytes::Bytes;

use crate::session::{Backend, ConnectedClient, Log, ServerContext, Session, Targets};
use crate::{LogStats, Node};

impl Node {
    #[doc(hidden)]
    pub fn log_figures(&self) -> LogStats {
        self.log_stats()
    }
}

#[doc(hidden)]
impl ConnectedClient {
    pub fn take_early_mail(&self) -> Vec<Bytes> {
        self.take_early_pushes()
    }

    pub fn go_deaf(&self) {
        self.close_push_queue();
    }

    pub fn has_mail(&self) -> bool {
        self.has_pushes()
    }

    pub async fn mail(&self) {
        self.pushes_ready().await;
    }

    pub async fn early_mail(&self) {
        self.early_pushes_ready().await;
    }

    pub fn may_be_let_go(&self) -> bool {
        self.is_blocked_locally()
    }
}

#[doc(hidden)]
impl ServerContext {
    pub async fn carry_messages(&self) {
        self.deliver_pushes().await;
    }

    pub fn reach_others_by(&self, targets: Arc<dyn Targets>) {
        self.set_migrate_targets(targets);
    }

    pub fn log_by(&self, log: Arc<dyn Log>) {
        self.set_log(log);
    }
}

#[doc(hidden)]
impl<B: Backend> Session<B> {
    pub fn take_mail(&mut self) {
        self.take_pushes();
    }
}
