//! The replication window: the messages of one AppendEntries stream that have no response yet.
//!
//! A follower responds after its fsync. The leader may allow it to delay that fsync, but not until the window is full,
//! because replication would then stall until the delay ends.

use std::collections::VecDeque;

use crate::RaftOptions;

pub(super) struct Window {
    messages: VecDeque<Message>,
    bytes: usize,
    messages_max: usize,
    bytes_max: usize,
}

pub(super) struct Message {
    pub(super) id: u64,
    pub(super) bytes: usize,
    /// Whether the follower fsyncs this message, and so all earlier ones, without delay.
    pub(super) starts_fsync: bool,
}

impl Window {
    pub(super) fn new(options: &RaftOptions) -> Self {
        Self {
            messages: VecDeque::new(),
            bytes: 0,
            messages_max: options.append_inflight_max,
            bytes_max: options.append_inflight_bytes_max,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Returns whether another message may be sent.
    pub(super) fn is_open(&self) -> bool {
        self.messages.len() < self.messages_max && self.bytes < self.bytes_max
    }

    /// Returns whether the follower may delay the fsync of the next message. It may not once delayed messages fill half of
    /// the window, which leaves the other half for those that are sent during the fsync.
    pub(super) fn may_delay_fsync(&self) -> bool {
        let delayed = self.messages.iter().rev().take_while(|message| !message.starts_fsync);
        let (count, bytes) = delayed.fold((1, 0), |(count, bytes), next| (count + 1, bytes + next.bytes));
        count < self.messages_max / 2 && bytes < self.bytes_max / 2
    }

    pub(super) fn push(&mut self, message: Message) {
        self.bytes += message.bytes;
        self.messages.push_back(message);
    }

    /// Removes the message with this id, and those before it: one response may stand for them all. Returns false if
    /// there is no such message.
    pub(super) fn acknowledge(&mut self, id: u64) -> bool {
        let Some(position) = self.messages.iter().position(|message| message.id == id) else { return false };
        self.bytes -= self.messages.drain(..=position).map(|message| message.bytes).sum::<usize>();
        assert!(self.bytes == 0 || !self.is_empty(), "an empty window holds no bytes");
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window(messages: usize, bytes: usize) -> Window {
        Window::new(&RaftOptions {
            append_inflight_max: messages,
            append_inflight_bytes_max: bytes,
            ..RaftOptions::default()
        })
    }

    /// Fills the window with messages of this size. Returns the ids, from 1, of those that start an fsync.
    fn fill(window: &mut Window, bytes: usize) -> Vec<u64> {
        let mut urgent = Vec::new();
        for id in 1.. {
            if !window.is_open() {
                break;
            }
            let starts_fsync = !window.may_delay_fsync();
            urgent.extend(starts_fsync.then_some(id));
            window.push(Message { id, bytes, starts_fsync });
        }
        urgent
    }

    #[test]
    fn an_fsync_starts_before_the_window_is_full() {
        assert_eq!(fill(&mut window(64, 1000), 1), [32, 64]);
        assert_eq!(fill(&mut window(64, 1000), 100), [6]);
        assert_eq!(fill(&mut window(3, 1000), 1), [1, 2, 3]);
        assert_eq!(fill(&mut window(1, 1000), 1), [1]);
    }

    #[test]
    fn a_response_frees_its_message_and_all_earlier_ones() {
        let mut window = window(64, 1000);
        (1..=4).for_each(|id| window.push(Message { id, bytes: 250, starts_fsync: false }));
        assert!(!window.is_open() && !window.may_delay_fsync());
        assert!(!window.acknowledge(5));
        assert!(window.acknowledge(3));
        assert!(window.is_open() && window.may_delay_fsync());
        assert!(!window.acknowledge(2), "it has had its response");
        assert!(window.acknowledge(4) && window.is_empty());
    }
}
