//! How replies and watch events get their [share](crate::fair) of the memory.

use crate::fair::{Demand, Flow};
use crate::store::framing::Framing;
use raft_kv_protocol::id::Ticket;

/// The driver's accounts of its clients. The methods must not block.
pub trait Accounts {
    /// Reserves memory, which the driver releases once it has sent or dropped the message. Returns
    /// `false` if there is no room.
    fn reserve(&mut self, demand: Demand) -> bool;

    /// How `stream` encodes a message that has a whole revision. With the exact length, a driver
    /// can begin to send that message before it has all the pieces.
    fn framing(&self, _stream: Ticket) -> Framing {
        Framing::Plain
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
