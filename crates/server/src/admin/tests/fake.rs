//! The fake node behind the API in these tests.

use super::*;
use crate::ArchiveStatus;
use crate::admin::{
    BugReport, ClientFilter, ClientList, ClusterHotKeys, ClusterStats, CommandTable, History, KeyBrowser,
};

/// Records calls and succeeds, unless configured to reject, hang or be unhealthy.
#[derive(Default)]
pub(super) struct Fake {
    pub(super) calls: Mutex<Vec<Value>>,
    pub(super) reject: Option<RefusalKind>,
    pub(super) hang: bool,
    pub(super) unhealthy: bool,
    /// `None` while the node starts.
    pub(super) users: Option<Users>,
    pub(super) key_browser: OnceLock<KeyBrowser>,
}

impl Fake {
    fn done(&self, call: Value) -> BoxFuture<'_, Result<Done, Refusal>> {
        self.calls.lock().expect("no panic holds it").push(call);
        async move {
            if self.hang {
                std::future::pending::<()>().await;
            }
            match self.reject {
                Some(kind) => Err(Refusal { kind, detail: "because".into() }),
                None => Ok(Done { changed: true, message: "done".into(), nodes: vec![4] }),
            }
        }
        .boxed()
    }
}

impl AdminBackend for Fake {
    fn status(&self) -> BoxFuture<'_, StatusResponse> {
        async { status().into() }.boxed()
    }
    fn accept_loss(&self) -> Result<bool, Refusal> {
        Ok(false)
    }
    fn doctor(&self) -> BoxFuture<'_, crate::doctor::Report> {
        async { crate::doctor::examine_status(&status()) }.boxed()
    }
    fn call(&self, call: Call) -> BoxFuture<'_, Result<Done, Refusal>> {
        self.done(serde_json::to_value(call).expect("JSON"))
    }
    fn backup(&self) -> BoxFuture<'_, Result<Backup, Refusal>> {
        async { Ok(Backup { id: "00-aa".into(), index: 9, time_ms: 8, bytes: 7 }) }.boxed()
    }
    fn stream_backup(
        &self,
    ) -> BoxFuture<'_, Result<futures_util::stream::BoxStream<'static, std::io::Result<bytes::Bytes>>, Refusal>>
    {
        async { undo::backup_part("00-aa", 0).map(|part| part.chunks) }.boxed()
    }
    fn read_backup(&self, id: String, offset: u64) -> BoxFuture<'_, Result<BackupPart, Refusal>> {
        async move { undo::backup_part(&id, offset) }.boxed()
    }
    fn log_range(&self) -> BoxFuture<'_, Result<quorate_engine::cluster_log::LogRange, Refusal>> {
        async { Ok(undo::log_range()) }.boxed()
    }
    fn log_entries(&self, from: u64) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        async move { Ok(format!("from {from}").into()) }.boxed()
    }
    fn restore_keys(&self, keys: Vec<KeyRestore>) -> BoxFuture<'_, Result<RestoreOutcome, Refusal>> {
        self.done(json!(keys.len())).map(|done| done.map(|_| RestoreOutcome::default())).boxed()
    }
    fn report(&self) -> BoxFuture<'_, NodeReport> {
        async { report() }.boxed()
    }
    fn slow_requests(&self) -> BoxFuture<'_, quorate_engine::metrics::SlowRequests> {
        let slow =
            json!({"requests": [{}], "missing": {"3": {"reason": "unreachable", "detail": "refused"}}});
        async { serde_json::from_value(slow).expect("slow requests") }.boxed()
    }
    fn metrics_text(&self) -> String {
        "# EOF\n".into()
    }
    fn archive(&self) -> BoxFuture<'_, ArchiveStatus> {
        empty()
    }
    fn stats(&self) -> BoxFuture<'_, ClusterStats> {
        empty()
    }
    fn clients(&self, _: ClientFilter) -> BoxFuture<'_, ClientList> {
        empty()
    }
    fn commands(&self) -> BoxFuture<'_, CommandTable> {
        empty()
    }
    fn hot_keys(&self) -> BoxFuture<'_, ClusterHotKeys> {
        empty()
    }
    fn history(&self, _: Option<u16>) -> BoxFuture<'_, History> {
        empty()
    }
    fn bug_report(&self) -> BoxFuture<'_, BugReport> {
        empty()
    }
    fn key_browser(&self) -> &KeyBrowser {
        self.key_browser
            .get_or_init(|| KeyBrowser::new(Arc::<quorate_engine::session::InMemoryBackend>::default()))
    }
    fn live(&self) -> bool {
        !self.unhealthy
    }
    fn ready(&self) -> Result<(), quorate_engine::NotReady> {
        if self.unhealthy { Err(quorate_engine::NotReady::Starting("catching up".into())) } else { Ok(()) }
    }
    fn settings(&self) -> BoxFuture<'_, Result<BTreeMap<String, String>, Refusal>> {
        let settings = BTreeMap::from([("maxmemory".to_owned(), "0".to_owned())]);
        async { self.reject.map_or(Ok(settings), |kind| Err(Refusal { kind, detail: "because".into() })) }
            .boxed()
    }
    fn set_settings(&self, changes: BTreeMap<String, String>) -> BoxFuture<'_, Result<Done, Refusal>> {
        self.done(serde_json::to_value(changes).expect("JSON"))
    }
    fn reset_default_user(&self, _: quorate_commands::PasswordHash) -> BoxFuture<'_, Result<Done, Refusal>> {
        self.done(json!("reset"))
    }
    fn users(&self) -> BoxFuture<'_, Result<Users, Refusal>> {
        let starting = Refusal { kind: RefusalKind::Unavailable, detail: "starting".into() };
        async { self.users.clone().ok_or(starting) }.boxed()
    }
}

fn empty<T: Default + Send + 'static>() -> BoxFuture<'static, T> {
    async { T::default() }.boxed()
}
