//! The parts of a replica that serve its clients.
//!
//! | Stage of a request | Modules |
//! |---|---|
//! | It is validated and admitted | `checked`, `admission`, `authentication` |
//! | The node remembers it, and may retry it | `records`, `calls`, `late_renewals` |
//! | A write waits, and goes to the leader | `write_queue`, `forwards`, `lost_forwards` |
//! | The leader appends it | `batches`, `renewal_rounds`, `administration` |
//! | A read waits until the store is current | `barriers`, `read_view` |
//! | Its response is built | `results`, `plain_response`, `page_counts`, `replica_counts` |
//!
//! `excerpt` and `log_reads` serve the log itself, to the page and to an archiver.

pub(crate) mod administration;
pub(crate) mod admission;
pub(crate) mod authentication;
pub(crate) mod barriers;
pub(crate) mod batches;
pub(crate) mod calls;
pub(crate) mod checked;
pub(crate) mod excerpt;
pub(crate) mod forwards;
pub(crate) mod late_renewals;
pub(crate) mod log_reads;
pub(crate) mod lost_forwards;
pub(crate) mod page_counts;
pub(crate) mod plain_response;
pub(crate) mod read_view;
pub(crate) mod records;
pub(crate) mod renewal_rounds;
pub(crate) mod replica_counts;
pub(crate) mod results;
pub(crate) mod write_queue;
