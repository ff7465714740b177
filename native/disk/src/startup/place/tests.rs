use super::*;
use crate::files::layout::member;
use crate::startup::wal_dir;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

fn segment(dir: &Path, number: u64) -> PathBuf {
    member(dir).join(format!("segment-{number:016x}.wal"))
}

/// Creates the directory of a node that has written to segment 5.
fn started() -> (TempDir, PathBuf) {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("data");
    fs::create_dir_all(member(&dir)).unwrap();
    fs::write(segment(&dir, 5), "old").unwrap();
    record(&dir, 5);
    (parent, dir)
}

fn cp(flags: &str, from: &Path, to: &Path) {
    assert!(Command::new("cp").arg(flags).arg(from.join(".")).arg(to).status().unwrap().success());
}

fn edit_record(dir: &Path, edit: impl FnOnce(&mut serde_json::Map<String, serde_json::Value>)) {
    let marker = Marker::Place.of(dir);
    let mut json = marker.read_json().unwrap();
    edit(&mut json);
    fs::write(marker.path(), serde_json::to_vec(&json).unwrap()).unwrap();
}

/// Evidence that agrees with the record that is returned with it.
fn unchanged(dir: &Path) -> (Evidence, Place) {
    let marker = Marker::Place.of(dir);
    let recorded = marker.read_json().unwrap();
    (Evidence::gather(dir, &File::open(marker.path()).unwrap(), &recorded).unwrap(), recorded)
}

#[test]
fn writes_new_modes_and_interrupted_records_raise_no_doubt() {
    let (_parent, dir) = started();
    fs::write(segment(&dir, 5), "entries").unwrap();
    let marker = Marker::Place.of(&dir);
    fs::set_permissions(marker.path(), fs::Permissions::from_mode(0o660)).unwrap();
    fs::write(segment(&dir, 6), "").unwrap();
    fs::write(marker.path().with_added_extension("tmp"), "{").unwrap();
    assert_eq!(is_copy(&dir), Ok(false));
    fs::remove_file(segment(&dir, 5)).unwrap();
    assert_eq!(is_copy(&dir), Ok(false));
    record(&dir, 6);
    assert_eq!(is_copy(&dir), Ok(false));
}

#[test]
fn crash_after_the_move_into_a_wal_dir_raises_no_doubt() {
    let (parent, dir) = started();
    assert!(wal_dir::place_log(&member(&dir), Some(&parent.path().join("wal"))).unwrap());
    assert_eq!(is_copy(&dir), Ok(false));
}

#[test]
fn renamed_directory_is_no_copy_but_one_of_new_files_or_hard_links_is() {
    let (parent, dir) = started();
    for flags in ["-a", "-al"] {
        let copy = parent.path().join(format!("copy{flags}"));
        cp(flags, &dir, &copy);
        assert_eq!(is_copy(&copy), Ok(true), "{flags}");
    }
    let renamed = parent.path().join("renamed");
    fs::rename(&dir, &renamed).unwrap();
    assert_eq!(is_copy(&renamed), Ok(false));
    fs::rename(parent.path().join("copy-al"), &dir).unwrap();
    assert_eq!(is_copy(&dir), Ok(true));
}

#[test]
fn files_that_are_rewritten_in_place_are_a_copy() {
    for has_new_segment in [false, true] {
        let (parent, dir) = started();
        let old = parent.path().join("old");
        cp("-a", &dir, &old);
        fs::write(segment(&dir, 5), "new").unwrap();
        if has_new_segment {
            fs::write(segment(&dir, 6), "").unwrap();
            record(&dir, 6);
        }
        let has_evidence = has_new_segment || unchanged(&dir).1.has_reserve;
        cp("-a", &old, &dir);
        assert_eq!(is_copy(&dir), Ok(has_evidence));
    }
}

#[test]
fn log_that_is_replaced_beside_an_untouched_record_is_a_copy() {
    for number in [5, 4] {
        let (parent, dir) = started();
        let old = parent.path().join("old");
        fs::write(&old, "old").unwrap();
        fs::remove_file(segment(&dir, 5)).unwrap();
        fs::rename(old, segment(&dir, number)).unwrap();
        assert_eq!(is_copy(&dir), Ok(true), "{number}");
    }
}

#[test]
fn same_inodes_are_a_copy_in_another_subvolume_or_at_another_mount() {
    let (_parent, dir) = started();
    let (mut evidence, mut recorded) = unchanged(&dir);
    (recorded.subvolume, evidence.place.subvolume) = (Some(1), Some(2));
    for (ids, is_copy) in [([Some(5); 2], false), ([Some(5), Some(6)], true), ([None; 2], true)] {
        [recorded.subvolume_id, evidence.place.subvolume_id] = ids;
        assert_eq!(evidence.shows_copy(&recorded), is_copy, "{ids:?}");
    }
    let (mut evidence, mut recorded) = unchanged(&dir);
    (recorded.path, evidence.is_same_mount) = ("/mnt/original/member".to_owned(), false);
    assert!(evidence.shows_copy(&recorded));
}

#[test]
fn record_of_release_0_5_still_tells_a_copy() {
    let (parent, dir) = started();
    let old_fields = ["path", "subvolume", "marker", "segment"];
    edit_record(&dir, |json| json.retain(|field, _| old_fields.contains(&field.as_str())));
    assert_eq!(is_copy(&dir), Ok(false));
    let copy = parent.path().join("copy");
    cp("-al", &dir, &copy);
    assert_eq!(is_copy(&copy), Ok(true));
}
