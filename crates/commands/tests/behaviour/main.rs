//! What commands do beyond their replies, and what holds over many calls: one file per topic.

mod budget;
mod ceiling;
mod chance;
mod charges;
mod databases;
mod events;
mod hand_overs;
mod history;
mod kept;
mod levels;
mod node;
mod operands;
mod rollback;
mod script_runtime;
mod versions;
mod waiters;
mod walks;
