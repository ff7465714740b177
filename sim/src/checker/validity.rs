//! Compares a node's verdict on the form of a request with the model's, in both directions.

use crate::model::validity::Flaw;
use crate::sometimes::{Point, Sometimes};
use raft_kv_protocol::error::Error;

/// Whether a request with these `flaws` may fail with `error`, or succeed if that is `None`.
pub(super) fn agrees(flaws: &[Flaw], error: Option<&Error>, sometimes: &mut Sometimes) -> bool {
    use Error::{DuplicateKey, Invalid, TooLarge, TooManyOperations};
    // Only a request with a single flaw shows that the node looks for that one.
    if let [flaw] = flaws {
        sometimes.hit(point(*flaw));
    }
    match error {
        Some(error @ (Invalid { .. } | TooLarge { .. } | TooManyOperations | DuplicateKey)) => {
            flaws.iter().any(|flaw| flaw.explains(error))
        }
        _ => flaws.is_empty(),
    }
}

fn point(flaw: Flaw) -> Point {
    match flaw {
        Flaw::EmptyKey => Point::RejectedEmptyKey,
        Flaw::DuplicatePut => Point::RejectedDuplicatePut,
        Flaw::PutAndDelete => Point::RejectedPutAndDelete,
        Flaw::LongList => Point::RejectedLongList,
        Flaw::DeepNesting => Point::RejectedDeepNesting,
        Flaw::ManyTxns => Point::RejectedManyTxns,
        Flaw::Overlap => Point::RejectedOverlap,
        Flaw::TooLarge { .. } => Point::RejectedTooLarge,
        Flaw::WriteInRead => Point::RejectedWriteInRead,
        Flaw::LeaderOnly => Point::RejectedLeaderOnly,
        Flaw::LongTtl => Point::RejectedLongTtl,
        Flaw::BadAddress => Point::RejectedAddress,
        Flaw::EmptyWatch => Point::RejectedEmptyWatch,
        Flaw::WatchIdInUse => Point::RejectedWatchId,
    }
}
