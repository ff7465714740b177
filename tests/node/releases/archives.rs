//! An archive with a gap, two timelines, a mark `alive` and a backup in two parts.

use super::case::{Case, assert_includes};
use crate::backup::{offline, parse};

#[test]
fn every_period_of_an_archive_is_verified_and_restored() {
    for mut case in Case::of_sole_members("archive") {
        let url = format!("file://{}", case.path("archive").display());
        let summary = parse(&offline(&["inspect", &url, "--verify", "--json"]));
        assert_includes(&summary, &case.recorded("archive.inspected"), "the archive");

        for (number, state) in case.recorded("states").as_array().unwrap().iter().enumerate() {
            let (dir, revision) = (format!("state-{number}"), state["revision"].to_string());
            let timeline = state["timeline"].as_str().unwrap();
            parse(&case.restore(&[&url, "--timeline", timeline, "--revision", &revision], &dir));
            case.serve(&dir, &[]);
            assert_includes(&case.ask(1, "list"), &state["items"], &dir);
        }
    }
}
