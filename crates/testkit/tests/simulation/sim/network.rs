//! Simulated TCP, as far as applications can observe it.
//!
//! A connection is two ordered pipes, each limited by a window. Lost segments are retransmitted with exponential
//! backoff, so a message may arrive seconds after a partition heals, long after later ones on other connections.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind, IoSlice};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::io::ReadBuf;

use super::now;
use crate::world::Seeds;

/// Computers are numbered below this.
const COMPUTERS_MAX: usize = 8;
pub(crate) const CLIENTS_HOST: u32 = 0;
/// Bounds of the retransmission backoff.
const RESEND_MIN: Duration = Duration::from_millis(200);
const RESEND_MAX: Duration = Duration::from_millis(3_200);
/// A larger write is lost on a link that drops large packets.
const SMALL_PACKET_BYTES_MAX: usize = 1_360;
/// An idle connection notices after this long that its other end has lost power.
const KEEPALIVE: Duration = Duration::from_secs(7);

thread_local! {
    static NETWORK: RefCell<Option<Network>> = const { RefCell::new(None) };
}

/// Runs `work` on the network of this thread's simulation.
pub(crate) fn with<T>(work: impl FnOnce(&mut Network) -> T) -> T {
    NETWORK.with_borrow_mut(|network| work(network.as_mut().expect("a simulation runs")))
}

pub(crate) struct Network {
    seeds: Arc<Seeds>,
    /// A writer blocks when this many bytes are sent but unread.
    window_bytes: usize,
    links: [[Link; COMPUTERS_MAX]; COMPUTERS_MAX],
    power: [Power; COMPUTERS_MAX],
    /// Connection end `n` writes to pipe `n` and reads from its [`opposite`]. The connecting side has the even number.
    pipes: Vec<Pipe>,
    /// The pipes with segments in flight.
    busy: Vec<usize>,
    ports: BTreeMap<(u32, u16), Port>,
    /// The data from the clients' host, with the time at which it reached its node.
    pub(crate) requests: Vec<(Duration, Bytes)>,
}

/// One direction between two computers. Each fault lasts until its given time.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Link {
    latency_max: Duration,
    /// Everything is lost.
    pub(crate) cut_until: Duration,
    /// Nothing arrives until then, and then everything at once.
    pub(crate) held_until: Duration,
    /// The same, but only for connections that the sender opened, so its replies still arrive.
    pub(crate) requests_held_until: Duration,
    /// The same, but only for connections that replicate the log, so heartbeats still arrive.
    pub(crate) appends_held_until: Duration,
    /// Messages take up to this latency.
    pub(crate) slow: (Duration, Duration),
    /// This many messages in a thousand are lost.
    pub(crate) lossy: (Duration, u64),
    /// Every message takes about this latency, and no more.
    pub(crate) latency: (Duration, Duration),
    /// Large packets are lost, as with a wrong MTU. A connection stalls at its first large write.
    pub(crate) drops_large_until: Duration,
    /// Some connections are stalled.
    lags_until: Duration,
}

impl Link {
    /// Returns the time at which all its faults have ended.
    pub(crate) fn healthy_from(&self) -> Duration {
        let loses_until = self.cut_until.max(self.lossy.0).max(self.drops_large_until);
        let holds_until = self.held_until.max(self.requests_held_until).max(self.appends_held_until);
        loses_until.max(holds_until).max(self.slow.0).max(self.latency.0).max(self.lags_until)
    }
}

#[derive(Default)]
enum Power {
    #[default]
    On,
    /// The power fails after this many more messages, and then the callback runs.
    Failing(u64, Box<dyn FnOnce()>),
    Off,
}

enum Segment {
    /// A connection request to a port.
    Open(u16),
    Opened,
    Data(Bytes),
    End,
    Reset,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Flow {
    #[default]
    Opening,
    Open,
    Ended,
    Reset,
}

#[derive(Default)]
struct Pipe {
    from: u32,
    to: u32,
    /// Segments in flight, each with its arrival time unless it is lost.
    sent: VecDeque<(Duration, Segment)>,
    /// The current retransmission backoff of the first segment.
    resend: Duration,
    stalled_until: Duration,
    /// Whether its handshake has opened the channel for appends.
    has_appends: bool,
    arrived: VecDeque<Bytes>,
    unread_bytes: usize,
    /// The state as the reading end sees it.
    flow: Flow,
    /// The writing end has shut down its direction.
    is_shut: bool,
    /// The writing end is closed.
    is_closed: bool,
    /// The writes and their times, if they are recorded.
    recording: Option<Vec<(Duration, Bytes)>>,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

#[derive(Default)]
struct Port {
    /// Connection ends that wait to be accepted.
    backlog: VecDeque<usize>,
    acceptor: Option<Waker>,
}

/// See the handshake in `docs/formats.md`.
fn opens_append_channel(bytes: &[u8]) -> bool {
    bytes.starts_with(b"QRTPEER\0") && bytes.get(12) == Some(&(quorate_raft::Channel::Append as u8))
}

fn opposite(pipe: usize) -> usize {
    pipe ^ 1
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

/// The interface for the run.
impl Network {
    pub(crate) fn new(seed: u64, latency_max: Duration, window_bytes: usize) -> Network {
        Network {
            seeds: Seeds::new(seed),
            window_bytes,
            links: [[Link { latency_max, ..Link::default() }; COMPUTERS_MAX]; COMPUTERS_MAX],
            power: Default::default(),
            pipes: Vec::new(),
            busy: Vec::new(),
            ports: BTreeMap::new(),
            requests: Vec::new(),
        }
    }

    pub(super) fn install(self) {
        NETWORK.set(Some(self));
    }

    pub(crate) fn link(&mut self, from: u32, to: u32) -> &mut Link {
        &mut self.links[from as usize][to as usize]
    }

    pub(crate) fn set_power(&mut self, computer: u32, is_on: bool) {
        self.power[computer as usize] = if is_on { Power::On } else { Power::Off };
    }

    /// Cuts a computer's power after it has sent `messages` more, and then calls `then`.
    pub(crate) fn cut_power_after(&mut self, computer: u32, messages: u64, then: impl FnOnce() + 'static) {
        self.power[computer as usize] = Power::Failing(messages, Box::new(then));
    }

    /// Stalls connections on a link for up to `length` each: those that the sender opened, or a random half.
    pub(crate) fn lag(&mut self, from: u32, to: u32, length: Duration, only_opened: bool) {
        let link = self.link(from, to);
        link.lags_until = link.lags_until.max(now() + length);
        for (number, pipe) in self.pipes.iter_mut().enumerate() {
            let is_hit = || if only_opened { number.is_multiple_of(2) } else { self.seeds.below(2) == 0 };
            if (pipe.from, pipe.to) == (from, to) && is_hit() {
                pipe.stalled_until = now() + length * self.seeds.below(1_000) as u32 / 1_000;
            }
        }
    }

    /// Breaks the connections that a computer opened. Its sent data arrives but gets no reply, so it sends it again.
    pub(crate) fn break_connections(&mut self, computer: u32) {
        for end in (0..self.pipes.len()).step_by(2) {
            if self.pipes[end].from == computer {
                self.close(end);
            }
        }
    }

    /// Ends the faults of all links.
    pub(crate) fn heal(&mut self) {
        for link in self.links.as_flattened_mut() {
            *link = Link { latency_max: link.latency_max, ..Link::default() };
        }
    }

    /// Retransmits lost segments now.
    pub(crate) fn resend(&mut self) {
        for pipe in self.pipes.iter_mut().filter(|pipe| !pipe.resend.is_zero()) {
            pipe.sent.iter_mut().take(1).for_each(|(due, _)| *due = now());
        }
    }

    /// Returns whether any segment from this computer is in flight.
    pub(crate) fn has_in_flight(&self, from: u32) -> bool {
        self.busy.iter().any(|pipe| self.pipes[*pipe].from == from)
    }

    pub(crate) fn is_closed(&self, end: usize) -> bool {
        self.pipes[end].is_closed
    }

    /// Returns the writes of a connection end with their times, whether or not they have arrived.
    pub(crate) fn take_recording(&mut self, end: usize) -> Vec<(Duration, Bytes)> {
        self.pipes[end].recording.take().expect("the end is recorded")
    }

    /// Closes all sockets of a computer whose process has ended.
    pub(super) fn close_all(&mut self, computer: u32) {
        self.ports.retain(|(owner, _), _| *owner != computer);
        for end in 0..self.pipes.len() {
            if self.pipes[end].from == computer {
                self.close(end);
            }
        }
    }

    /// Delivers all segments that are due.
    pub(super) fn deliver(&mut self) {
        let mut index = 0;
        while let Some(pipe) = self.busy.get(index).copied() {
            while let Some(segment) = self.next_arrival(pipe) {
                self.arrive(pipe, segment);
            }
            if self.pipes[pipe].sent.is_empty() {
                self.busy.swap_remove(index);
            } else {
                index += 1;
            }
        }
    }

    fn next_arrival(&mut self, pipe: usize) -> Option<Segment> {
        let (now, is_request, pipe) = (now(), pipe.is_multiple_of(2), &mut self.pipes[pipe]);
        let (due, segment) = pipe.sent.front_mut().filter(|(due, _)| *due <= now)?;
        let link = &self.links[pipe.from as usize][pipe.to as usize];
        if now < link.held_until.max(pipe.stalled_until) || (is_request && now < link.requests_held_until) {
            return None;
        }
        pipe.has_appends |=
            is_request && matches!(segment, Segment::Data(bytes) if opens_append_channel(bytes));
        if pipe.has_appends && now < link.appends_held_until {
            return None;
        }
        let is_large = matches!(segment, Segment::Data(bytes) if bytes.len() > SMALL_PACKET_BYTES_MAX);
        let is_lost = now < link.cut_until
            || (is_large && now < link.drops_large_until)
            || matches!(self.power[pipe.to as usize], Power::Off)
            || (now < link.lossy.0 && self.seeds.below(1_000) < link.lossy.1);
        if is_lost {
            pipe.resend = (pipe.resend * 2).clamp(RESEND_MIN, RESEND_MAX);
            *due = now + pipe.resend;
            return None;
        }
        pipe.resend = Duration::ZERO;
        pipe.sent.pop_front().map(|(_, segment)| segment)
    }

    fn arrive(&mut self, number: usize, segment: Segment) {
        let end = opposite(number);
        let is_gone = self.pipes[end].is_closed;
        let pipe = &mut self.pipes[number];
        wake(&mut pipe.reader);
        match segment {
            Segment::Reset => {
                pipe.flow = Flow::Reset;
                wake(&mut self.pipes[end].writer);
            }
            Segment::End if is_gone => {}
            _ if is_gone => self.refuse(end),
            Segment::Open(port) => {
                let Some(port) = self.ports.get_mut(&(pipe.to, port)) else { return self.refuse(end) };
                pipe.flow = Flow::Open;
                port.backlog.push_back(end);
                wake(&mut port.acceptor);
                self.send(end, Segment::Opened);
            }
            Segment::Opened => pipe.flow = Flow::Open,
            Segment::Data(bytes) => {
                if pipe.from == CLIENTS_HOST {
                    self.requests.push((now(), bytes.clone()));
                }
                pipe.arrived.push_back(bytes);
            }
            Segment::End => pipe.flow = Flow::Ended,
        }
    }

    /// Resets the connection, because this end does not exist.
    fn refuse(&mut self, end: usize) {
        let (soon, pipe) = (self.arrival(end), &mut self.pipes[end]);
        (pipe.is_shut, pipe.is_closed) = (true, true);
        match pipe.sent.back_mut() {
            Some((due, Segment::Reset)) => *due = soon.min(*due),
            _ => self.send_at(end, soon, Segment::Reset),
        }
    }

    /// Returns the arrival time of a message that is sent now. Low latencies are more likely.
    fn arrival(&self, end: usize) -> Duration {
        let link = &self.links[self.pipes[end].from as usize][self.pipes[end].to as usize];
        let most = if now() < link.slow.0 { link.slow.1 } else { link.latency_max };
        let least = if now() < link.latency.0 { link.latency.1.saturating_sub(most) } else { Duration::ZERO };
        now() + least + Duration::from_micros(1 + self.seeds.below(self.seeds.below(most.as_micros() as u64)))
    }

    fn send(&mut self, end: usize, segment: Segment) {
        let power = &mut self.power[self.pipes[end].from as usize];
        match std::mem::replace(power, Power::Off) {
            Power::Off => return,
            Power::Failing(0, then) => return then(),
            Power::Failing(left, then) => *power = Power::Failing(left - 1, then),
            Power::On => *power = Power::On,
        }
        self.send_at(end, self.arrival(end), segment);
    }

    fn send_at(&mut self, end: usize, due: Duration, segment: Segment) {
        if self.pipes[end].sent.is_empty() {
            self.busy.push(end);
        }
        self.pipes[end].sent.push_back((due, segment));
    }
}

/// The interface for sockets.
impl Network {
    pub(super) fn listen(&mut self, computer: u32, port: u16) {
        self.ports.entry((computer, port)).or_default();
    }

    pub(super) fn stop_listening(&mut self, computer: u32, port: u16) {
        for end in self.ports.remove(&(computer, port)).unwrap_or_default().backlog {
            self.close(end);
        }
    }

    /// Accepts a connection. Returns its end, and the computer that opened it.
    pub(super) fn poll_accept(&mut self, computer: u32, port: u16, waker: &Waker) -> Poll<(usize, u32)> {
        let port = self.ports.get_mut(&(computer, port)).expect("it listens");
        port.acceptor = Some(waker.clone());
        port.backlog.pop_front().map_or(Poll::Pending, |end| Poll::Ready((end, self.pipes[end].to)))
    }

    pub(super) fn connect(&mut self, from: u32, to: u32, port: u16) -> usize {
        let end = self.pipes.len();
        self.pipes.extend([(from, to), (to, from)].map(|(from, to)| Pipe { from, to, ..Pipe::default() }));
        self.send(end, Segment::Open(port));
        end
    }

    pub(super) fn record_opposite(&mut self, end: usize) -> usize {
        self.pipes[opposite(end)].recording = Some(Vec::new());
        opposite(end)
    }

    pub(super) fn poll_connected(&mut self, end: usize, waker: &Waker) -> Poll<io::Result<()>> {
        let pipe = &mut self.pipes[opposite(end)];
        pipe.reader = Some(waker.clone());
        match pipe.flow {
            Flow::Opening => Poll::Pending,
            Flow::Open | Flow::Ended => Poll::Ready(Ok(())),
            Flow::Reset => Poll::Ready(Err(ErrorKind::ConnectionRefused.into())),
        }
    }

    pub(super) fn poll_read(
        &mut self,
        end: usize,
        to: &mut ReadBuf<'_>,
        waker: &Waker,
    ) -> Poll<io::Result<()>> {
        let pipe = &mut self.pipes[opposite(end)];
        match pipe.flow {
            _ if !pipe.arrived.is_empty() => wake(&mut pipe.writer),
            Flow::Ended => {}
            Flow::Reset => return Poll::Ready(Err(ErrorKind::ConnectionReset.into())),
            Flow::Opening | Flow::Open => {
                pipe.reader = Some(waker.clone());
                return Poll::Pending;
            }
        }
        while let Some(bytes) = pipe.arrived.front_mut().filter(|_| to.remaining() > 0) {
            let taken = bytes.len().min(to.remaining());
            to.put_slice(&bytes[..taken]);
            bytes.advance(taken);
            pipe.unread_bytes -= taken;
            if bytes.is_empty() {
                pipe.arrived.pop_front();
            }
        }
        Poll::Ready(Ok(()))
    }

    pub(super) fn poll_write(
        &mut self,
        end: usize,
        from: &[IoSlice<'_>],
        waker: &Waker,
    ) -> Poll<io::Result<usize>> {
        if self.pipes[end].is_shut || self.pipes[opposite(end)].flow == Flow::Reset {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        let pipe = &mut self.pipes[end];
        let window_left = self.window_bytes - pipe.unread_bytes;
        if window_left == 0 {
            pipe.writer = Some(waker.clone());
            return Poll::Pending;
        }
        let taken = window_left.min(from.iter().map(|slice| slice.len()).sum());
        let mut bytes = Vec::with_capacity(taken);
        for slice in from {
            bytes.extend_from_slice(&slice[..slice.len().min(taken - bytes.len())]);
        }
        pipe.unread_bytes += taken;
        if taken > 0 {
            let bytes = Bytes::from(bytes);
            if let Some(recording) = &mut pipe.recording {
                recording.push((now(), bytes.clone()));
            }
            self.send(end, Segment::Data(bytes));
        }
        Poll::Ready(Ok(taken))
    }

    pub(super) fn shut(&mut self, end: usize) {
        if !std::mem::replace(&mut self.pipes[end].is_shut, true) {
            self.send(end, Segment::End);
        }
    }

    pub(super) fn close(&mut self, end: usize) {
        if std::mem::replace(&mut self.pipes[end].is_closed, true) {
            return;
        }
        self.shut(end);
        wake(&mut self.pipes[end].writer);
        let read = &mut self.pipes[opposite(end)];
        let is_unread = !std::mem::take(&mut read.arrived).is_empty();
        read.flow = Flow::Reset;
        wake(&mut read.reader);
        let pipe = &mut self.pipes[end];
        if matches!(self.power[pipe.from as usize], Power::Off) {
            // A host without power retransmits nothing.
            if !pipe.resend.is_zero() {
                pipe.sent.clear();
            }
            self.send_at(end, now() + KEEPALIVE, Segment::Reset);
        } else if is_unread {
            self.send(end, Segment::Reset);
        }
    }
}
