//! The page opens the bundle of each release. `tests/fixtures/cases/make.py` makes the files.

use crate::cluster::support::health_of;
use raft_web::cluster::recording::Recording;
use std::path::Path;
use std::process::Command;

const RELEASES: [&str; 2] = ["0.4.0", "0.5.0"];

#[test]
fn bundle_of_each_release_is_shown() {
    for release in RELEASES {
        let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures");
        let mut tar = Command::new("tar");
        tar.arg("-xzOf").arg(fixtures.join(format!("raft-kv-{release}-cases.tar.gz")));
        let bundle = tar.arg("cluster/bundle.json").output().unwrap().stdout;
        let recording = Recording::parse(str::from_utf8(&bundle).unwrap()).unwrap();
        // Two of the three voters were up, and had an alarm.
        assert_eq!(health_of(&recording).title, "Alarm: writes are stopped");
        assert_eq!(recording.history.processes().len(), 2);
    }
}
