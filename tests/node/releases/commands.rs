//! Log entries with a batch of commands, and with callers that have a certificate.

use super::case::{Case, assert_includes};
use crate::backup::{offline, parse};

#[test]
fn batch_is_applied_from_a_log_and_from_an_archive() {
    for mut case in Case::of_sole_members("batches") {
        let url = format!("file://{}", case.path("archive").display());
        // The state hash after the batch covers its sessions too.
        let summary = parse(&offline(&["inspect", &url, "--verify", "--json"]));
        assert_includes(&summary, &case.recorded("archive.inspected"), "the archive");

        parse(&case.restore(&[&url], "restored"));
        case.cluster.log_in_as("root:secret");
        for dir in ["data", "restored"] {
            case.serve(dir, &[]);
            case.assert_answers(1, "state");
        }
    }
}

#[test]
fn writes_with_certificates_keep_their_authors() {
    for mut case in Case::of_sole_members("certified") {
        case.serve("data", &[]);
        case.cluster.log_in_as("root:secret");
        case.assert_answers(1, "state");
    }
}
