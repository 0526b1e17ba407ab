//! One connection: its bytes in, its replies out.
//!
//! ```text
//!   ┌► write what the socket takes ──► decode ──► execute (reading ahead, writing on) ─┐
//!   └────────────────◄──────────────── nothing to do: wait ◄──────────────────────────┘
//! ```
//!
//! Mail that comes in between is written behind the replies, when no request is under way; or at once while one waits
//! (`BLPOP`), as all replies before its own have been written then.
//!
//! A client that sends much without reading replies must not be waited for, as it may be waiting for us: while
//! its socket takes no replies, requests are still read and executed, up to [`OUTPUT_BYTES_MAX`] of replies.
//!
//! Leaves to others: who may connect (`listener`), what requests mean (`Session`).

use std::collections::VecDeque;
use std::future::{self, poll_fn};
use std::io;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Poll, ready};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use quorate::session::{
    Backend, ConnectedClient, Flow, GROUP_REQUESTS_MAX, OUTPUT_BYTES_UNCOUNTED, ServerContext, Session,
    Tunables,
};
use quorate_resp::{Decoder, ProtocolError, Request};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf};
use tokio::time::Sleep;
use tokio_util::sync::CancellationToken;

use super::input::Input;
use super::latch::Latch;
use super::output::{Output, Writer};

/// Bytes of unwritten replies and mail beyond which a connection reads and executes nothing more, and takes no more
/// mail. Large, because clients send whole pipelines before they read: Redis has no bound at all.
pub const OUTPUT_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Bytes of unwritten replies of all connections together beyond which those whose clients do not read stop.
const OUTPUT_BYTES_TOTAL_MAX: usize = 1024 * 1024 * 1024;

/// Bytes that are read while requests are executed. While one waits more is read, up to what one request may have, so
/// that a client's end is noticed behind whatever it has sent.
pub const READ_AHEAD_BYTES_MAX: usize = 64 * 1024;

/// Bytes of replies, beyond those that are never counted, that a client that has to authenticate may leave unread.
const UNAUTHENTICATED_OUTPUT_BYTES_MAX: usize = 1024;

/// How long a client that has to authenticate may take.
pub const AUTH_TIMEOUT: Duration = Duration::from_secs(60);

/// Bytes that are read at a time while a request waits.
const BLOCKED_READ_BYTES: usize = 4096;

/// How often an active connection looks at its timeouts, and an idle one.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How long the last replies of a connection may take to be written.
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a closed connection is read on, so that unread input does not make the system drop our last words.
const LINGER_TIMEOUT: Duration = Duration::from_millis(300);

/// When connections end by themselves.
#[derive(Debug, Clone)]
pub(super) struct Stop {
    /// Finish what has been asked, then close.
    pub(super) drain: CancellationToken,
    /// Close at once.
    pub(super) now: CancellationToken,
}

/// Serves a client until one side ends.
pub(super) async fn serve<B: Backend>(
    session: Session<B>,
    reader: impl AsyncRead + Unpin,
    writer: impl Writer,
    stop: Stop,
) {
    let mut connection = Connection::new(session, reader, writer);
    if connection.run(stop).await {
        // Boxed, so that a connection at work has no room for it.
        Box::pin(connection.linger()).await;
    }
}

/// A connection at work.
struct Connection<B: Backend, R, W> {
    session: Session<B>,
    client: Arc<ConnectedClient>,
    reader: R,
    writer: W,
    decoder: Decoder,
    input: Input,
    output: Output,
    requests: VecDeque<Request>,
    /// The client has sent its last byte.
    input_ended: bool,
    /// Reads that have not been finished for want of room.
    unfinished: bool,
    /// Since when the output exceeds the soft limit.
    over_soft_limit: Option<Instant>,
    /// When something was last read, written or executed.
    active: Instant,
    connected: Instant,
}

/// Why a connection ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// The client has closed it, or the socket failed: there is nobody to talk to.
    Disconnected,
    /// Somebody wants it closed at once.
    Killed,
    /// All replies are to be written first.
    AfterReplies,
}

/// What the wait was for.
enum Event {
    Progress,
    Tick,
    End(End),
}

impl<B: Backend, R: AsyncRead + Unpin, W: Writer> Connection<B, R, W> {
    fn new(session: Session<B>, reader: R, writer: W) -> Connection<B, R, W> {
        let now = Instant::now();
        Connection {
            client: session.client_handle(),
            decoder: Decoder::new(session.limits()),
            session,
            reader,
            writer,
            input: Input::new(),
            output: Output::default(),
            requests: VecDeque::new(),
            input_ended: false,
            unfinished: false,
            over_soft_limit: None,
            active: now,
            connected: now,
        }
    }

    /// Serves the client until one side ends; whether it may still send what nobody reads.
    async fn run(&mut self, stop: Stop) -> bool {
        let client = Arc::clone(&self.client);
        let killed = pin!(async move {
            tokio::select! {
                () = client.killed() => {}
                () = stop.now.cancelled() => {}
            }
        });
        let drain = pin!(stop.drain.cancelled());
        let (mut killed, mut drain) = (Latch::new(killed), Latch::new(drain));
        let mut tick = pin!(tokio::time::sleep(CHECK_INTERVAL));
        let end = loop {
            if let Err(end) = self.take_pushes().and_then(|()| self.write_ready()) {
                break end;
            }
            match self.process_input(&mut killed, &mut drain).await {
                Ok(true) => continue,
                Ok(false) => {}
                Err(end) => break end,
            }
            let draining = drain.is_set();
            if self.output.is_empty() && (self.input_ended || draining) {
                break End::AfterReplies;
            }
            let event = tokio::select! {
                biased;
                () = &mut killed => Event::End(End::Killed),
                event = self.wait(tick.as_mut()) => event,
                () = &mut drain, if !draining => Event::Progress,
            };
            match event {
                Event::Progress => {}
                Event::End(end) => break end,
                Event::Tick => match self.check_timeouts() {
                    Some(end) => break end,
                    None => {
                        let is_idle = self.input.is_released() && self.output.is_empty();
                        let pause = if is_idle { IDLE_CHECK_INTERVAL } else { CHECK_INTERVAL };
                        let pause = self.session.tunables().idle_max.map_or(pause, |idle| idle.min(pause));
                        tick.as_mut().reset(tokio::time::Instant::now() + pause);
                    }
                },
            }
        };
        // Those who want to tell it something are to know that nobody listens.
        self.client.close_push_queue();
        let mut flushed = false;
        if end == End::AfterReplies {
            self.session.leave();
            tokio::select! {
                () = killed => {}
                written = self.flush_and_shutdown() => flushed = written,
            }
        }
        self.output = Output::default();
        self.publish_output_size();
        flushed && !self.input_ended
    }

    /// Queues what has come for the client besides replies, while there is room. What it does not read stays in its
    /// mailbox then, whose bound ends it.
    fn take_pushes(&mut self) -> Result<(), End> {
        if !self.client.has_pushes() || !self.has_output_space() {
            return Ok(());
        }
        self.session.take_pushes();
        self.take_output()
    }

    /// Writes what the socket takes without waiting. A client that has to authenticate gets replies when all that it
    /// has sent is answered, as from Redis: the bound on what it leaves unread holds however much the system takes.
    fn write_ready(&mut self) -> Result<(), End> {
        if !self.input.bytes.is_empty() && self.session.must_authenticate() {
            return Ok(());
        }
        if self.client.has_waited_for_unwritten() && self.writer.is_closed() {
            return Err(End::Disconnected);
        }
        while !self.output.is_empty() {
            match self.output.write_some(&mut self.writer).now_or_never() {
                Some(written) => self.on_write(written)?,
                None => break,
            }
        }
        // A client that wants no replies has got its elements when there are none left to write.
        ack_deliveries(&self.client, &**self.session.backend(), &self.output, &self.writer)
    }

    /// Decodes and executes what has arrived; false if there was nothing to do, or no room for replies.
    async fn process_input(&mut self, killed: &mut Latch<'_>, drain: &mut Latch<'_>) -> Result<bool, End> {
        if !self.has_output_space() {
            return Ok(false);
        }
        let error = self.decode();
        if self.requests.is_empty() && !self.unfinished {
            let Some(error) = error else { return Ok(false) };
            self.session.protocol_error(&error);
            self.take_output()?;
            return Err(End::AfterReplies);
        }
        self.publish_buffer_sizes();
        let backend = Arc::clone(self.session.backend());
        let flow = {
            let Connection { session, requests, input, output, reader, writer, input_ended, .. } = self;
            let (client, over_soft_limit) = (&*self.client, &mut self.over_soft_limit);
            let context = backend.front();
            let stats = &context.stats;
            let mut execute = pin!(session.execute(requests));
            loop {
                let tunables = context.tunables();
                let too_slow = soft_limit_expired(*over_soft_limit, client, &tunables);
                tokio::select! {
                    biased;
                    flow = execute.as_mut() => break flow,
                    () = &mut *killed => return Err(End::Killed),
                    () = drained_while_blocked(client, drain) => return Err(End::AfterReplies),
                    written = output.write_some(writer), if !output.is_empty() => {
                        let written = written.map_err(|_| End::Disconnected)?;
                        stats.writes.fetch_add(u64::from(written > 0), Relaxed);
                        stats.output_bytes.fetch_add(written as u64, Relaxed);
                        publish_output_size(client, context, output);
                        track_soft_limit(over_soft_limit, client, &tunables, output);
                        ack_deliveries(client, &*backend, output, writer)?;
                    }
                    () = client.early_pushes_ready(), if has_output_space(output, context) => {
                        // What the wait has ended with may have come first.
                        if let Some(flow) = execute.as_mut().now_or_never() {
                            break flow;
                        }
                        if client.is_between_replies() {
                            client.take_early_pushes().into_iter().for_each(|piece| output.push(piece));
                            publish_output_size(client, context, output);
                            check_output(client, &tunables, output)?;
                            track_soft_limit(over_soft_limit, client, &tunables, output);
                        }
                    }
                    () = too_slow => return Err(over_output_limit(client)),
                    read = read_ahead(reader, input, client, &tunables), if !*input_ended => {
                        let read = read.map_err(|_| End::Disconnected)?;
                        if client.is_between_replies() && input.bytes.len() >= tunables.request_bytes_max {
                            // As Redis, which keeps all that comes behind a request that waits, up to this.
                            client.note_input_limit_exceeded();
                            return Err(End::Killed);
                        }
                        if read == 0 {
                            *input_ended = true;
                            client.input_ended.store(true, Relaxed);
                            if client.is_blocked() {
                                // It is not going to take what it waits for.
                                return Err(End::Disconnected);
                            }
                        }
                        input.record_read(Instant::now());
                        stats.reads.fetch_add(1, Relaxed);
                        stats.input_bytes.fetch_add(read as u64, Relaxed);
                    }
                }
            }
        };
        self.active = Instant::now();
        self.unfinished = flow == Flow::More;
        self.take_output()?;
        if self.input.is_large() {
            self.input.shrink(Instant::now());
        }
        if flow == Flow::Close { Err(End::AfterReplies) } else { Ok(true) }
    }

    fn has_output_space(&self) -> bool {
        has_output_space(&self.output, server_context(&self.session))
    }

    fn decode(&mut self) -> Option<ProtocolError> {
        if self.unfinished {
            return None;
        }
        // After an AUTH other limits hold, so before it one request is taken at a time.
        let requests_max = if self.session.must_authenticate() { 1 } else { GROUP_REQUESTS_MAX };
        self.session.refresh();
        self.decoder.set_limits(self.session.limits());
        while self.requests.len() < requests_max {
            match self.decoder.decode(&mut self.input.bytes) {
                Ok(Some(request)) => self.requests.push_back(request),
                Ok(None) => break,
                Err(error) => return Some(error),
            }
        }
        None
    }

    /// Queues the session's replies, unless there are more than the client may leave unread.
    fn take_output(&mut self) -> Result<(), End> {
        for piece in self.session.take_output() {
            self.output.push(piece);
        }
        self.publish_output_size();
        check_output(&self.client, self.session.tunables(), &self.output)?;
        let bytes = self.output.bytes();
        let unauthenticated_limit = OUTPUT_BYTES_UNCOUNTED + UNAUTHENTICATED_OUTPUT_BYTES_MAX;
        if bytes > unauthenticated_limit && self.session.must_authenticate() {
            tracing::warn!(client = %self.client.origin.addr, bytes, "closing an unauthenticated client that does not read its replies");
            return Err(End::Killed);
        }
        self.track_soft_limit();
        Ok(())
    }

    fn track_soft_limit(&mut self) {
        track_soft_limit(&mut self.over_soft_limit, &self.client, self.session.tunables(), &self.output);
    }

    /// Waits for the socket or the clock.
    async fn wait(&mut self, tick: Pin<&mut Sleep>) -> Event {
        let has_space = self.has_output_space();
        let reading = !self.input_ended && has_space;
        let Connection { input, output, reader, writer, client, .. } = self;
        let wrote = tokio::select! {
            biased;
            written = output.write_some(writer), if !output.is_empty() => Ok(written),
            read = reader.read_buf(input.for_read()), if reading => Err(read),
            () = client.pushes_ready(), if has_space => return Event::Progress,
            () = tick => return Event::Tick,
        };
        match wrote {
            Ok(written) => self.on_write(written).map_or_else(Event::End, |()| Event::Progress),
            Err(read) => self.on_read(read),
        }
    }

    fn on_read(&mut self, read: io::Result<usize>) -> Event {
        let Ok(read) = read else { return Event::End(End::Disconnected) };
        self.input_ended = read == 0;
        self.client.input_ended.store(self.input_ended, Relaxed);
        self.active = Instant::now();
        self.input.record_read(self.active);
        let stats = &server_context(&self.session).stats;
        stats.reads.fetch_add(1, Relaxed);
        stats.input_bytes.fetch_add(read as u64, Relaxed);
        Event::Progress
    }

    fn on_write(&mut self, written: io::Result<usize>) -> Result<(), End> {
        let written = written.map_err(|_| End::Disconnected)?;
        if written > 0 {
            self.active = Instant::now();
        }
        self.publish_output_size();
        let stats = &server_context(&self.session).stats;
        stats.writes.fetch_add(u64::from(written > 0), Relaxed);
        stats.output_bytes.fetch_add(written as u64, Relaxed);
        ack_deliveries(&self.client, &**self.session.backend(), &self.output, &self.writer)
    }

    /// Looks at the timeouts, and gives back memory.
    fn check_timeouts(&mut self) -> Option<End> {
        let now = Instant::now();
        self.session.refresh();
        self.input.shrink(now);
        if self.input.is_released() {
            self.session.release();
            self.requests.shrink_to_fit();
        }
        self.publish_buffer_sizes();
        self.track_soft_limit();
        let tunables = self.session.tunables();
        let idle = now.saturating_duration_since(self.active);
        let over_soft_limit = self
            .over_soft_limit
            .is_some_and(|since| now >= since + soft_limit_duration(&self.client, tunables));
        let unauthenticated =
            self.session.must_authenticate() && now.saturating_duration_since(self.connected) >= AUTH_TIMEOUT;
        let too_long_idle = !self.client.may_idle() && tunables.idle_max.is_some_and(|max| idle >= max);
        let over_soft_limit = over_soft_limit.then(|| over_output_limit(&self.client));
        over_soft_limit.or((unauthenticated || too_long_idle).then_some(End::Killed))
    }

    /// Shows others what the buffers hold.
    fn publish_buffer_sizes(&self) {
        let (input, free) = self.input.sizes();
        self.client.input_bytes.store(input, Relaxed);
        self.client.input_free_bytes.store(free, Relaxed);
        let capacity = self.session.room_bytes() + self.requests.capacity() * size_of::<Request>();
        self.client.room_bytes.store(capacity, Relaxed);
        let request: usize = self.requests.front().map_or(0, Request::frame_bytes);
        self.client.request_bytes.store(i64::try_from(request).unwrap_or(i64::MAX), Relaxed);
        let peak = &server_context(&self.session).stats.input_buffer_bytes_peak;
        if (input + free) as u64 > peak.load(Relaxed) {
            peak.store((input + free) as u64, Relaxed);
        }
    }

    fn publish_output_size(&self) {
        publish_output_size(&self.client, server_context(&self.session), &self.output);
    }

    /// Writes the last replies and closes our side; whether that was done in time.
    async fn flush_and_shutdown(&mut self) -> bool {
        let rest = async {
            while !self.output.is_empty() {
                self.output.write_some(&mut self.writer).await?;
            }
            // What has not reached anybody goes back with the session.
            let _gone = ack_deliveries(&self.client, &**self.session.backend(), &self.output, &self.writer);
            self.writer.shutdown().await
        };
        matches!(tokio::time::timeout(FINAL_WRITE_TIMEOUT, rest).await, Ok(Ok(())))
    }

    /// Reads and drops what the client has sent meanwhile. For all others it is gone already.
    async fn linger(self) {
        let Connection { session, mut reader, writer: _open, mut input, .. } = self;
        drop(session);
        let drop_input = async {
            input.bytes.clear();
            while matches!(reader.read_buf(input.for_read()).await, Ok(1..)) {
                input.bytes.clear();
            }
        };
        // The time is up or the client has closed, which is the same to us.
        let _ended = tokio::time::timeout(LINGER_TIMEOUT, drop_input).await;
    }
}

/// Reads while requests are executed, as much as may be read. Whether one waits changes only by what the same task does
/// before it comes here.
async fn read_ahead(
    reader: &mut (impl AsyncRead + Unpin),
    input: &mut Input,
    client: &ConnectedClient,
    tunables: &Tunables,
) -> io::Result<usize> {
    poll_fn(|context| {
        let is_blocked = client.is_between_replies();
        let bytes_max = if is_blocked { tunables.request_bytes_max } else { READ_AHEAD_BYTES_MAX };
        if input.bytes.len() >= bytes_max {
            return Poll::Pending;
        }
        if !is_blocked {
            return pin!(reader.read_buf(input.for_read())).poll(context);
        }
        // It may wait for days: until something comes it holds no room for it.
        input.release();
        let mut some = [MaybeUninit::uninit(); BLOCKED_READ_BYTES];
        let mut some = ReadBuf::uninit(&mut some);
        ready!(Pin::new(&mut *reader).poll_read(context, &mut some))?;
        input.bytes.extend_from_slice(some.filled());
        Poll::Ready(Ok(some.filled().len()))
    })
    .await
}

/// Resolves when the node is about to stop and the client waits for something that only this node knows of. A client that
/// waits in the log is let go there, with what it has been given.
async fn drained_while_blocked(client: &ConnectedClient, drain: &mut Latch<'_>) {
    // Whether it waits changes only by what the same task does before it comes here.
    poll_fn(|context| if client.is_blocked_locally() { drain.poll_unpin(context) } else { Poll::Pending })
        .await;
}

/// Once all is written, the client has got what it was given.
fn ack_deliveries(
    client: &ConnectedClient,
    backend: &impl Backend,
    output: &Output,
    writer: &impl Writer,
) -> Result<(), End> {
    if client.has_unwritten() && output.is_empty() {
        if writer.has_failed() {
            return Err(End::Disconnected);
        }
        client.note_written(backend);
    }
    Ok(())
}

/// Shows others what a client has left unread.
fn publish_output_size(client: &ConnectedClient, context: &ServerContext, output: &Output) {
    let bytes = output.bytes();
    let before = client.output_bytes.swap(bytes, Relaxed);
    client.output_pieces.store(output.chunk_count(), Relaxed);
    context.change_output_bytes(before, bytes);
}

/// Ends a connection whose client leaves more unread than it may.
fn check_output(client: &ConnectedClient, tunables: &Tunables, output: &Output) -> Result<(), End> {
    let bytes = output.bytes();
    if tunables.output_limits.are_exceeded(client, bytes) {
        tracing::warn!(client = %client.origin.addr, bytes, "closing a client that exceeded client-output-buffer-limit");
        return Err(over_output_limit(client));
    }
    Ok(())
}

fn over_output_limit(client: &ConnectedClient) -> End {
    client.note_output_limit_exceeded();
    End::Killed
}

/// Notes since when a client has left more unread than it may for long.
fn track_soft_limit(
    since: &mut Option<Instant>,
    client: &ConnectedClient,
    tunables: &Tunables,
    output: &Output,
) {
    let limit = tunables.output_limits.of(client);
    let soft_bytes = usize::try_from(limit.soft_bytes).unwrap_or(0);
    if soft_bytes == 0 || output.bytes().saturating_sub(OUTPUT_BYTES_UNCOUNTED) <= soft_bytes {
        *since = None;
    } else if since.is_none() {
        *since = Some(Instant::now());
    }
}

/// For how long a client may leave more unread than the soft limit.
fn soft_limit_duration(client: &ConnectedClient, tunables: &Tunables) -> Duration {
    let seconds = tunables.output_limits.of(client).soft_seconds;
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0).min(u64::from(u32::MAX)))
}

/// Resolves when a client that is over the soft limit has been so for too long.
async fn soft_limit_expired(since: Option<Instant>, client: &ConnectedClient, tunables: &Tunables) {
    match since {
        Some(since) => tokio::time::sleep_until((since + soft_limit_duration(client, tunables)).into()).await,
        None => future::pending().await,
    }
}

/// Whether more may be queued for the client: replies and mail.
fn has_output_space(output: &Output, context: &ServerContext) -> bool {
    output.is_empty()
        || (output.bytes() < OUTPUT_BYTES_MAX && context.output_bytes() < OUTPUT_BYTES_TOTAL_MAX)
}

fn server_context<B: Backend>(session: &Session<B>) -> &ServerContext {
    session.backend().front()
}
