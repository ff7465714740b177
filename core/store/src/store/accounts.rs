//! How replies and watch events get their [share](crate::fair) of the memory.

use crate::fair::{Demand, Flow};
use raft_kv_protocol::api::KeyChange;
use raft_kv_protocol::id::Ticket;

/// The driver's accounts of its clients. The methods must not block.
pub trait Accounts {
    /// Reserves memory, which the driver releases once it has sent or dropped the message. Returns
    /// `false` if there is no room.
    fn reserve(&mut self, demand: Demand) -> bool;

    /// The bytes that `change` takes in a message of `stream`. With the exact length of a whole
    /// revision, a driver can begin to send it before it has all the pieces.
    ///
    /// A cold value is empty in `change`. `cold_bytes` has the length of the new value and of the
    /// previous one if they are cold, and otherwise 0.
    fn change_bytes(&self, _stream: Ticket, change: &KeyChange, cold_bytes: [usize; 2]) -> usize {
        change.size() + cold_bytes[0] + cold_bytes[1]
    }

    /// Releases the latest reservation of a watch `stream`, whose response will never be sent.
    fn discard(&mut self, _stream: Ticket) {}

    /// Releases any memory that a watch `stream` has waited for, and has not used in its turn.
    fn release(&mut self, _stream: Ticket) {}

    /// Records that `flow` has caused `units` of [work](crate::store::WorkBudget).
    fn add_work(&mut self, _flow: Flow, _units: usize) {}
}

/// Accounts that always have room.
#[derive(Clone, Copy, Debug)]
pub struct Unlimited;

impl Accounts for Unlimited {
    fn reserve(&mut self, _: Demand) -> bool {
        true
    }
}
