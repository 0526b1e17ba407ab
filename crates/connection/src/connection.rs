//! The event loop of one client connection.
//!
//! ```text
//!   ┌► write what the socket accepts ──► decode ──► execute (still reading and writing) ─┐
//!   └────────────────◄──────────────── nothing to do: wait ◄─────────────────────────────┘
//! ```
//!
//! Direct reads are answered [during the wait](waiting), without a pass through this loop.
//!
//! New input interrupts the wait for writes that are committing, so that it is submitted behind them at once. Only
//! as many requests are decoded as keep the outstanding ones within [`Meter::requests_max`].
//!
//! Push messages are written after the replies, between requests. A blocked client (`BLPOP`) gets them at once, because
//! all of its earlier replies have been written.
//!
//! A client may send a whole pipeline before it reads, so waiting for it to read could deadlock. Requests are therefore
//! still read and executed while the socket is full, for as long as the [`Meter`] allows.

mod socket;
mod waiting;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use quorate_engine::session::{Backend, ConnectedClient, Flow, ServerContext, Session};
use quorate_resp::{Decoder, ProtocolError, Request};
use tokio::io::{AsyncRead, AsyncWriteExt};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::socket::note_failed_write;
use crate::input::{Input, read_ahead};
use crate::latch::{Latch, Timer};
use crate::login_limits::LoginLimits;
use crate::meter::Meter;
use crate::output::{Output, Writer};
use crate::output_limits::{
    check_output, over_output_limit, publish_output_size, soft_limit_duration, soft_limit_expired,
    track_soft_limit,
};

/// How often an active and an idle connection check their timeouts.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Time allowed for writing the last replies.
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long input is discarded after closing. Unread input would cause a reset, which can drop the last replies.
const LINGER_TIMEOUT: Duration = Duration::from_millis(300);

/// Shutdown signals for connections.
#[derive(Debug, Clone)]
pub struct Stop {
    /// Finish the received requests, then close.
    pub drain: CancellationToken,
    /// Close at once.
    pub now: CancellationToken,
}

/// Serves a client until one side ends.
pub fn serve<B: Backend>(
    session: Session<B>,
    reader: impl AsyncRead + Unpin,
    writer: impl Writer,
    stop: Stop,
) -> impl Future<Output = ()> {
    // The future of an `async fn` would hold the session twice: as its argument, and in the connection.
    let mut connection = Connection::new(session, reader, writer);
    async move {
        if connection.run(stop).await {
            // Boxed, to keep the future of a running connection small.
            Box::pin(connection.linger()).await;
        }
    }
}

struct Connection<B: Backend, R, W> {
    session: Session<B>,
    client: Arc<ConnectedClient>,
    reader: R,
    writer: W,
    decoder: Decoder,
    input: Input,
    output: Output,
    requests: VecDeque<Request>,
    /// Declared after the buffers, which it counts until they are freed.
    meter: Meter,
    /// The client has sent its last byte.
    input_ended: bool,
    /// Requests are unfinished, because the output had to be written first.
    unfinished: bool,
    /// The output may report a request that the node could not serve.
    has_unavailable_error: bool,
    /// Since when the output exceeds the soft limit.
    over_soft_limit: Option<std::time::Instant>,
    /// When something was last read, written or executed.
    active: Instant,
    /// Whether that was the read that has just ended the wait, so that the clock need not be read again.
    has_just_read: bool,
    login_limits: LoginLimits,
}

/// Why a connection ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// The client disconnected or the socket failed.
    Disconnected,
    /// Close immediately.
    Killed,
    /// Close after writing all replies.
    AfterReplies,
}

/// The result of `Connection::wait`.
enum Event {
    Progress,
    /// Other connections must run first.
    Yield,
    Tick,
    /// The node has caught up since the client's login.
    CaughtUp,
    /// The node needs the memory of the unused buffers.
    Release,
    End(End),
}

impl<B: Backend, R: AsyncRead + Unpin, W: Writer> Connection<B, R, W> {
    fn new(session: Session<B>, reader: R, writer: W) -> Connection<B, R, W> {
        Connection {
            client: session.client_handle(),
            meter: Meter::new(session.client_handle(), W::IS_TLS),
            decoder: Decoder::new(session.limits()),
            active: session.backend().now(),
            session,
            reader,
            writer,
            input: Input::new(),
            output: Output::default(),
            requests: VecDeque::new(),
            input_ended: false,
            unfinished: false,
            has_unavailable_error: false,
            over_soft_limit: None,
            has_just_read: false,
            login_limits: LoginLimits::new(),
        }
    }

    /// Serves the client until one side closes. Returns whether the client may still send input, so that lingering is
    /// needed.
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
        let tick = pin!(tokio::time::sleep(CHECK_INTERVAL));
        let mut tick = Timer::new(tick);
        let mut is_tick_slow = false;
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
                break self.take_all_pushes().err().unwrap_or(End::AfterReplies);
            }
            if let Err(end) = self.prepare_to_wait() {
                break end;
            }
            if is_tick_slow && !(self.input.is_released() && self.output.is_empty()) {
                is_tick_slow = false;
                tick.restart(CHECK_INTERVAL);
            }
            let login = self.session.pending_login().map(Box::pin);
            let wait = self.wait(&mut killed, (!draining).then_some(&mut drain), &mut tick);
            let event = tokio::select! {
                biased;
                event = wait => event,
                Some(true) = OptionFuture::from(login) => Event::CaughtUp,
            };
            match event {
                Event::CaughtUp => self.session.confirm_idle_login(),
                Event::Progress => {}
                // Written first, or the replies of all connections would be in memory together.
                Event::Yield => match self.take_direct_replies().and_then(|_| self.write_ready()) {
                    Ok(()) => tokio::task::yield_now().await,
                    Err(end) => break end,
                },
                Event::Release => self.release_buffers(),
                Event::End(end) => break end,
                Event::Tick => match self.check_timeouts() {
                    Some(end) => break end,
                    None => {
                        is_tick_slow = self.input.is_released() && self.output.is_empty();
                        let pause = if is_tick_slow { IDLE_CHECK_INTERVAL } else { CHECK_INTERVAL };
                        let pause = self.session.tunables().idle_max.map_or(pause, |idle| idle.min(pause));
                        tick.restart(pause);
                    }
                },
            }
        };
        self.client.presence.note_left();
        // Notify publishers that this client no longer receives push messages.
        self.client.close_push_queue();
        let mut flushed = false;
        if end == End::AfterReplies {
            self.session.leave();
            tokio::select! {
                biased;
                () = killed => {}
                written = self.flush_and_shutdown() => flushed = written,
            }
        }
        self.output = Output::default();
        self.publish_output_size();
        flushed && !self.input_ended
    }

    /// Moves some push messages to the output once that is written. Until then they stay in the push queue, where they
    /// are shared with other subscribers, and whose limit disconnects the client.
    fn take_pushes(&mut self) -> Result<(), End> {
        if !self.client.has_pushes() || !self.output.is_empty() {
            return Ok(());
        }
        self.session.take_some_pushes();
        self.take_output()
    }

    /// Moves all push messages to the output, so that they precede the next reply or the end of the connection.
    fn take_all_pushes(&mut self) -> Result<(), End> {
        if !self.client.has_pushes() {
            return Ok(());
        }
        self.session.take_pushes();
        self.take_output()
    }

    /// Decodes and executes the buffered input. Returns false if there is none, or the output is full.
    async fn process_input(&mut self, killed: &mut Latch<'_>, drain: &mut Latch<'_>) -> Result<bool, End> {
        let has_just_read = std::mem::take(&mut self.has_just_read);
        let is_idle = self.input.bytes.is_empty() && !self.unfinished && !self.session.has_outstanding();
        if is_idle || !self.meter.has_output_space(&self.output) {
            self.session.refresh();
            return self.take_direct_replies();
        }
        let requests_max = self.meter.requests_max().saturating_sub(self.session.outstanding_requests());
        let decoded = self.decode(requests_max);
        let arrival = if has_just_read { self.active } else { self.now() };
        if !self.requests.is_empty() && !self.unfinished {
            self.client.presence.note_requests_at(arrival);
        } else if !self.unfinished && !self.session.has_outstanding() {
            let Err(error) = decoded else { return self.take_direct_replies() };
            self.session.protocol_error(&error);
            self.take_output()?;
            return Err(End::AfterReplies);
        }
        // A draining connection must come to a moment without outstanding requests.
        let overlaps = decoded.is_ok() && requests_max > 0 && !drain.is_set() && !self.meter.is_short();
        let has_input = AtomicBool::new(decoded == Ok(true));
        let partial_bytes = if overlaps && decoded == Ok(false) { self.input.bytes.len() } else { 0 };
        self.take_all_pushes()?;
        self.publish_buffer_sizes();
        self.meter.note_requests(&self.requests);
        self.record_memory();
        self.meter.enforce(server_context(&self.session))?;
        let backend = Arc::clone(self.session.backend());
        let flow = {
            let Connection { session, requests, input, output, reader, writer, input_ended, meter, .. } =
                self;
            let (client, over_soft_limit) = (&*self.client, &mut self.over_soft_limit);
            let context = backend.context();
            let (stats, mut is_writable) = (&context.stats, true);
            let mut execute =
                pin!(session.execute_until_input(requests, arrival, overlaps.then_some(&has_input)));
            loop {
                let tunables = context.tunables();
                let too_slow = soft_limit_expired(*over_soft_limit, client, &tunables);
                tokio::select! {
                    biased;
                    flow = execute.as_mut() => break flow,
                    () = &mut *killed => return Err(End::Killed),
                    () = drained_while_blocked(client, drain) => return Err(End::AfterReplies),
                    written = output.write_some(writer), if is_writable && !output.is_empty() => {
                        let Ok(written) = written.inspect_err(|error| note_failed_write(client, error)) else {
                            if client.is_blocked() {
                                return Err(End::Disconnected);
                            }
                            // The next write fails too, once these requests have run.
                            is_writable = false;
                            continue;
                        };
                        stats.writes.fetch_add(u64::from(written > 0), Relaxed);
                        stats.output_bytes.fetch_add(written as u64, Relaxed);
                        publish_output_size(client, context, output);
                        track_soft_limit(over_soft_limit, client, &tunables);
                        ack_deliveries(client, &*backend, output, writer)?;
                    }
                    () = client.early_pushes_ready(), if meter.has_output_space(output) => {
                        // If the blocking command has finished meanwhile, its reply may have to come first.
                        if let Some(flow) = execute.as_mut().now_or_never() {
                            break flow;
                        }
                        if client.is_between_replies() {
                            client.take_early_pushes().into_iter().for_each(|piece| output.push(piece));
                            publish_output_size(client, context, output);
                            check_output(client, &tunables, output)?;
                            track_soft_limit(over_soft_limit, client, &tunables);
                        }
                    }
                    () = too_slow => return Err(over_output_limit(client)),
                    read = read_ahead(reader, input, client, &tunables, meter, partial_bytes), if !*input_ended => {
                        let Some(read) = read else {
                            meter.record(input, output);
                            continue;
                        };
                        let read = read.map_err(|_| End::Disconnected)?;
                        if client.is_between_replies() && input.bytes.len() >= tunables.request_bytes_max {
                            // Like Redis, buffer the input behind a blocked command only up to this limit.
                            client.note_input_limit_exceeded();
                            return Err(End::Killed);
                        }
                        if read == 0 {
                            *input_ended = true;
                            input.report_end(client);
                            if client.is_blocked() {
                                // A blocked client that closed its side will not read the reply.
                                return Err(End::Disconnected);
                            }
                        } else {
                            client.presence.note_input();
                            has_input.store(true, Relaxed);
                        }
                        input.record_read(backend.now());
                        stats.reads.fetch_add(1, Relaxed);
                        stats.input_bytes.fetch_add(read as u64, Relaxed);
                    }
                }
                meter.record(input, output);
                meter.enforce(context)?;
            }
        };
        self.active = self.now();
        self.unfinished = flow == Flow::More;
        if !self.unfinished {
            self.meter.note_requests(&self.requests);
        }
        if self.input.is_large() {
            self.input.shrink(self.active);
        }
        if self.meter.is_short() && !self.unfinished {
            self.input.compact();
        }
        // The client may have closed behind that input without ever seeing the error, and what runs of a pipeline must be
        // its beginning.
        let is_interrupted = self.session.has_dropped_write() && self.has_undecoded_input();
        self.take_output()?;
        if flow == Flow::Close || is_interrupted { Err(End::AfterReplies) } else { Ok(true) }
    }

    /// Decodes up to `requests_max` requests. Returns whether the input buffer may hold further whole ones.
    fn decode(&mut self, requests_max: usize) -> Result<bool, ProtocolError> {
        if self.unfinished {
            return Ok(!self.input.bytes.is_empty());
        }
        let is_authenticated = !self.session.must_authenticate();
        self.login_limits.start_requests(is_authenticated);
        // `AUTH` changes the limits, so decode one request at a time until then.
        let requests_max = if is_authenticated { requests_max } else { requests_max.min(1) };
        self.session.refresh();
        self.decoder.set_limits(self.session.limits());
        let mut decoded_bytes = 0;
        while self.requests.len() < requests_max {
            match self.decoder.decode(&mut self.input.bytes)? {
                Some(request) => {
                    decoded_bytes += request.frame_bytes();
                    self.requests.push_back(request);
                }
                None => {
                    let bytes_max = || self.meter.group_bytes_max();
                    let read = self.input.read_more(&mut self.reader, decoded_bytes, bytes_max);
                    let Some(read) = read else { return Ok(false) };
                    self.on_read(Ok(read));
                }
            }
        }
        Ok(!self.input.bytes.is_empty())
    }

    fn now(&self) -> Instant {
        self.session.backend().now()
    }

    /// Queues the replies to direct reads that were not written at once. Returns whether there were any.
    fn take_direct_replies(&mut self) -> Result<bool, End> {
        if self.session.output_bytes() == 0 { Ok(false) } else { self.take_output().map(|()| true) }
    }

    /// Queues the session's replies, and enforces the output limits.
    fn take_output(&mut self) -> Result<(), End> {
        self.has_unavailable_error &= !self.output.is_empty();
        self.has_unavailable_error |= self.session.has_unavailable_error();
        for piece in self.session.take_output() {
            self.output.push(piece);
        }
        self.publish_output_size();
        self.record_memory();
        self.meter.note_output_taken();
        check_output(&self.client, self.session.tunables(), &self.output)?;
        let bytes = self.output.bytes();
        if self.session.must_authenticate() && !self.login_limits.admit_output(bytes) {
            // Filters in `log-level` name this target.
            tracing::warn!(target: "quorate_server::resp::connection", client = %self.client.origin.addr, bytes, "closing an unauthenticated client that does not read its replies");
            return Err(End::Killed);
        }
        self.track_soft_limit();
        Ok(())
    }

    fn track_soft_limit(&mut self) {
        track_soft_limit(&mut self.over_soft_limit, &self.client, self.session.tunables());
    }

    fn record_memory(&mut self) {
        self.meter.set_room_bytes(self.room_bytes());
        self.meter.record(&self.input, &self.output);
    }

    /// Returns the capacity of the buffers for decoded requests and for replies.
    fn room_bytes(&self) -> usize {
        self.session.room_bytes() + self.requests.capacity() * size_of::<Request>()
    }

    /// Reports the memory that the connection holds while it waits, after freeing what it can if memory is short.
    fn prepare_to_wait(&mut self) -> Result<(), End> {
        if self.meter.is_short() {
            self.release_buffers();
        }
        if !self.input.bytes.is_empty() {
            self.publish_buffer_sizes();
        }
        self.meter.set_room_bytes(self.room_bytes());
        self.meter.record_waiting(&self.input, &self.output, self.unfinished);
        self.meter.enforce(server_context(&self.session))
    }

    fn release_buffers(&mut self) {
        if !self.unfinished {
            self.input.compact();
        }
        self.session.release();
        self.requests.shrink_to_fit();
        if self.output.is_empty() {
            self.output.release();
        }
    }

    /// Checks the timeouts, and releases unused buffers.
    fn check_timeouts(&mut self) -> Option<End> {
        let now = self.now();
        self.session.refresh();
        self.input.shrink(now);
        if self.input.is_released() {
            self.release_buffers();
        }
        self.publish_buffer_sizes();
        self.track_soft_limit();
        let tunables = self.session.tunables();
        let idle = now.saturating_duration_since(self.active);
        let over_soft_limit = self
            .over_soft_limit
            .is_some_and(|since| since.elapsed() >= soft_limit_duration(&self.client, tunables));
        let unauthenticated = self.session.must_authenticate() && self.login_limits.has_timed_out();
        let too_long_idle = !self.client.may_idle() && tunables.idle_max.is_some_and(|max| idle >= max);
        let over_soft_limit = over_soft_limit.then(|| over_output_limit(&self.client));
        over_soft_limit.or((unauthenticated || too_long_idle).then_some(End::Killed))
    }

    /// Publishes the buffer sizes for `CLIENT LIST` and `INFO`.
    fn publish_buffer_sizes(&self) {
        let (input, free) = self.input.sizes();
        self.client.input_bytes.store(input, Relaxed);
        self.client.input_free_bytes.store(free, Relaxed);
        self.client.room_bytes.store(self.room_bytes(), Relaxed);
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

    /// Writes the last replies and shuts down the write side. Returns whether that succeeded in time.
    async fn flush_and_shutdown(&mut self) -> bool {
        let rest = async {
            while !self.output.is_empty() {
                self.output.write_some(&mut self.writer).await?;
            }
            // Undelivered elements are returned when the session is dropped.
            let _ = ack_deliveries(&self.client, &**self.session.backend(), &self.output, &self.writer);
            self.writer.shutdown().await
        };
        matches!(tokio::time::timeout(FINAL_WRITE_TIMEOUT, rest).await, Ok(Ok(())))
    }

    /// Unregisters the client, then discards its input for a short time.
    async fn linger(self) {
        let Connection { session, mut reader, writer: _open, input, requests, meter, .. } = self;
        drop((session, input, requests, meter));
        let drop_input = async {
            while matches!(
                poll_fn(|context| Input::new().poll_read(&mut reader, context, true)).await,
                Ok(1..)
            ) {}
        };
        // A timeout and a close are equivalent here.
        let _ = tokio::time::timeout(LINGER_TIMEOUT, drop_input).await;
    }
}

/// Resolves when the node drains while the client is blocked locally. A client that is blocked in the replicated state
/// is released through the log instead, with any element it was given.
async fn drained_while_blocked(client: &ConnectedClient, drain: &mut Latch<'_>) {
    // Only this task changes whether the client is blocked, and it does so before polling this future.
    poll_fn(|context| if client.is_blocked_locally() { drain.poll_unpin(context) } else { Poll::Pending })
        .await;
}

/// Acknowledges the client's pending deliveries once all output is written.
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

fn server_context<B: Backend>(session: &Session<B>) -> &ServerContext {
    session.backend().context()
}
