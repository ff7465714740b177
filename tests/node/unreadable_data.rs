//! Data that this build cannot read is refused untouched.

use crate::backup::{assert_fails, offline, restore_from, text};
use crate::files::contents;
use crate::harness::{Cluster, CommandOutput};
use std::fs;

/// The exit code for data of another version.
const VERSION_MISMATCH: i32 = 9;

#[test]
fn files_outside_of_the_folder_member_are_refused_untouched() {
    let mut cluster = Cluster::start_with_size(1, 0);
    assert_eq!(cluster.cli(["--timeout", "50", "set", "key", "value"]).code, 0);
    let backup = cluster.dir().join("backup");
    assert_eq!(cluster.cli(["--timeout", "50", "backup", text(&backup)]).code, 0);
    cluster.kill(1);

    let dir = cluster.data_dir(1);
    let moved = cluster.dir().join("moved");
    fs::rename(dir.join("member"), &moved).unwrap();
    fs::remove_file(moved.join("snap")).unwrap();
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(moved, &dir).unwrap();

    let before = contents(&dir);
    let advice = "outside of the folder `member`";
    let started = CommandOutput::run(&mut cluster.command(1));
    assert_fails(&started, VERSION_MISMATCH, advice);
    assert_fails(&offline(&["inspect", text(&dir)]), VERSION_MISMATCH, advice);
    assert_fails(&offline(&["init", "--data-dir", text(&dir)]), VERSION_MISMATCH, advice);
    for arguments in [&[text(&backup)][..], &[text(&backup), "--replace"]] {
        assert_fails(&restore_from(&cluster, 1, arguments), VERSION_MISMATCH, advice);
    }
    assert!(contents(&dir) == before, "the data directory has changed");
}

#[test]
fn archive_of_another_format_is_neither_read_nor_continued() {
    let cluster = Cluster::start_with_size(1, 0);
    let archive = cluster.dir().join("archive");
    fs::create_dir(&archive).unwrap();
    let descriptor = r#"{"format":1,"first_cluster":"714a33da3754d60d"}"#;
    fs::write(archive.join("raft-kv-archive.json"), descriptor).unwrap();

    let before = contents(&archive);
    let url = format!("file://{}", archive.display());
    let advice = "use the version that wrote it";
    assert_fails(&offline(&["inspect", &url]), VERSION_MISMATCH, advice);
    let archiver = cluster.cli(["--timeout", "50", "backup", "--follow", &url]);
    assert!(archiver.code != 0 && archiver.stderr.contains(advice), "{archiver:?}");
    assert!(contents(&archive) == before, "the archive has changed");
}
