//! The requests of a connection that will run together, and the ready replies between them.
//!
//! Invariant: there are only reads and ready replies, or [`Pending::has_writes`] is true.

use quorate_keyspace::Millis;

use super::execute::{GROUP_BYTES_MAX, GROUP_READS_MAX, GROUP_REQUESTS_MAX, OUTPUT_BYTES_PAUSE};
use super::no_ops::{Backoff, Backoffs};
use crate::requests::group::{Slot, Transaction};

/// The expected reply to a read in a session's first group.
const FIRST_READ_REPLY_BYTES: usize = 16 * 1024;

/// The pending requests, and the predictions about them that follow from earlier groups.
#[derive(Debug)]
pub(super) struct Pending {
    slots: Vec<Slot>,
    bytes: usize,
    reads: usize,
    has_writes: bool,
    changes_settings: bool,
    /// The cluster time of reads that were deferred because the output is full.
    deferred_at: Option<Millis>,
    /// The expected reply to a read that joins a group, from the last such group.
    read_reply_bytes: usize,
    backoffs: Backoffs,
}

impl Pending {
    pub(super) fn new() -> Pending {
        Pending {
            slots: Vec::new(),
            bytes: 0,
            reads: 0,
            has_writes: false,
            changes_settings: false,
            deferred_at: None,
            read_reply_bytes: FIRST_READ_REPLY_BYTES,
            backoffs: Backoffs::default(),
        }
    }

    pub(super) fn slots(&self) -> &[Slot] {
        &self.slots
    }

    pub(super) fn slots_and_backoffs(&mut self) -> (&mut [Slot], &mut Backoffs) {
        (&mut self.slots, &mut self.backoffs)
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The size of the requests.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn has_writes(&self) -> bool {
        self.has_writes
    }

    /// Whether there are reads and no write. Such reads need not go through the log.
    pub(super) fn has_only_reads(&self) -> bool {
        !self.has_writes && self.reads > 0
    }

    /// Whether a write may change settings or users.
    #[inline]
    pub(super) fn changes_settings(&self) -> bool {
        self.changes_settings
    }

    /// Whether no further request may join. Apply cannot pause in the middle of a group, so the replies to its reads
    /// must fit the allowance.
    #[inline]
    pub(super) fn is_full(&self, allowance_bytes: usize) -> bool {
        let has_enough_reads = || {
            self.reads >= GROUP_READS_MAX
                || allowance_bytes < OUTPUT_BYTES_PAUSE && self.expected_reply_bytes() >= allowance_bytes
        };
        self.slots.len() >= GROUP_REQUESTS_MAX
            || self.bytes >= GROUP_BYTES_MAX
            || self.has_writes && has_enough_reads()
    }

    /// The expected size of the replies to the reads.
    pub(super) fn expected_reply_bytes(&self) -> usize {
        self.reads.saturating_mul(self.read_reply_bytes)
    }

    /// Records the size of the group's replies, as the expectation for the next group.
    pub(super) fn record_reply_bytes(&mut self, bytes: usize) {
        self.read_reply_bytes = bytes.checked_div(self.reads).unwrap_or(self.read_reply_bytes);
    }

    /// Returns the backoff of no-op predictions for the first request, if that is a write.
    #[inline]
    pub(super) fn backoff(&mut self) -> Option<&mut Backoff> {
        let Some(Slot::Write { command, request, .. }) = self.slots.first() else { return None };
        Some(self.backoffs.of(command, request))
    }

    /// Adds a slot that is not a request: a ready reply, or an action.
    #[inline]
    pub(super) fn push(&mut self, slot: Slot) {
        self.slots.push(slot);
    }

    #[inline]
    pub(super) fn push_read(&mut self, slot: Slot, bytes: usize) {
        self.reads += 1;
        self.bytes += bytes;
        self.slots.push(slot);
    }

    #[inline]
    pub(super) fn push_write(&mut self, slot: Slot, bytes: usize, changes_settings: bool) {
        self.has_writes = true;
        self.changes_settings |= changes_settings;
        self.bytes += bytes;
        self.slots.push(slot);
    }

    pub(super) fn push_transaction(&mut self, transaction: Transaction) {
        if transaction.writes() {
            self.has_writes = true;
            self.changes_settings |= transaction.changes_settings();
        } else {
            self.reads += transaction.commands.len();
        }
        self.bytes += transaction.bytes();
        self.slots.push(Slot::Transaction(Box::new(transaction)));
    }

    /// Keeps the remaining reads until the output is written. They then run at the cluster time `now`.
    pub(super) fn defer(&mut self, now: Millis) {
        self.deferred_at = Some(now);
    }

    #[inline]
    pub(super) fn is_deferred(&self) -> bool {
        self.deferred_at.is_some()
    }

    /// Returns the cluster time of deferred reads, which must run now.
    pub(super) fn resume(&mut self) -> Option<Millis> {
        self.deferred_at.take()
    }

    /// Removes the first slots, which have their replies. They count until [`Pending::clear`].
    #[inline]
    pub(super) fn remove_completed(&mut self, count: usize) {
        self.slots.drain(..count);
    }

    /// Takes the slots to submit them. They count until [`Pending::clear`].
    pub(super) fn take_slots(&mut self) -> Vec<Slot> {
        std::mem::take(&mut self.slots)
    }

    pub(super) fn take_changes_settings(&mut self) -> bool {
        std::mem::take(&mut self.changes_settings)
    }

    /// Starts the next group.
    #[inline]
    pub(super) fn clear(&mut self) {
        self.slots.clear();
        (self.bytes, self.reads, self.has_writes) = (0, 0, false);
    }

    pub(super) fn capacity_bytes(&self) -> usize {
        self.slots.capacity() * size_of::<Slot>()
    }

    pub(super) fn release(&mut self) {
        self.slots.shrink_to_fit();
    }
}
