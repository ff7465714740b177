//! How an operator's program reaches one particular member.
//!
//! It knows an *entry*: any node that has answered, perhaps through a tunnel. A member is tried at
//! its own address and through the entry, which relays the connection. One forwarded port therefore
//! gives the same result as direct access.

use crate::health::Failure;

/// The reason for a failure about which the system tells nothing.
pub const NO_RESPONSE: &str = "no response";

/// One way to a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The address to connect to.
    pub address: String,
    /// Whether the node there is the entry, which relays unless it is the member itself.
    pub is_entry: bool,
}

/// The ways to the member whose address is `own`, the direct one first. Behind a tunnel, that
/// address can lead to another program, so it is left out unless the program `may_dial` it.
pub fn to_member(own: &str, entry: &str, may_dial: bool) -> Vec<Route> {
    let route = |address: &str, is_entry| Route { address: address.to_owned(), is_entry };
    let direct = (may_dial && own != entry).then(|| route(own, false));
    direct.into_iter().chain([route(entry, true)]).collect()
}

/// Ranks the failure of a route. Of all that have failed, the highest is the one to report.
///
/// A relay is nearer to the member, and so knows better. Otherwise a refusal shows that a node
/// runs, and any reason says more than none.
pub fn rank(is_entry: bool, failure: &Failure) -> impl Ord + use<> {
    let has_reason = failure.reason() != NO_RESPONSE;
    (is_entry && has_reason, matches!(failure, Failure::Refused(_)), has_reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_address_is_tried_once_and_only_if_it_may_be_dialed() {
        let addresses = |entry, may_dial| {
            Vec::from_iter(to_member("own", entry, may_dial).into_iter().map(|it| it.address))
        };
        assert_eq!(addresses("entry", true), ["own", "entry"]);
        assert_eq!(addresses("entry", false), ["entry"]);
        assert_eq!(addresses("own", true), ["own"]);
    }

    #[test]
    fn relay_that_gives_a_reason_outranks_a_refusal_at_the_members_address() {
        let ascending = [
            (true, Failure::Unreachable(NO_RESPONSE.to_owned())),
            (false, Failure::Unreachable("timed out".to_owned())),
            (false, Failure::Refused("cluster_mismatch".to_owned())),
            (true, Failure::Unreachable("connection refused".to_owned())),
            (true, Failure::Refused("denied".to_owned())),
        ];
        let ranks = ascending.map(|(is_entry, failure)| rank(is_entry, &failure));
        assert!(ranks.is_sorted_by(|lower, higher| lower < higher));
    }
}
