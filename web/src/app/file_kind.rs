//! Decides where the user's files belong. It makes no difference in which tab they were opened,
//! except that *Your Raft* explains what is wrong with a file that nothing else recognizes.

use crate::browser::files::{BYTES_MAX, Texts};
use crate::cluster::recording::Recording;
use crate::sandbox::challenge;
use crate::simulation::{picture, trace};
use crate::trace::samples::DOWNLOADS;

/// What the page can open.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum FileKind {
    /// The trace of another Raft. Only that can have several files.
    Trace,
    /// A challenge for the Sandbox.
    Challenge,
    /// A recording or a picture of a simulated run, with the path of that run in the Sandbox.
    Run(String),
    /// A bundle or a recording, for the Cluster tab.
    Cluster,
}

/// Recognizes the files, of which there is at least one.
///
/// # Errors
/// A message for the user, if no tab can open them.
pub(super) fn recognize(files: &Texts, expects_trace: bool) -> Result<FileKind, String> {
    // A tracer and its guide contain examples of events.
    let is_download = |text: &str| DOWNLOADS.iter().any(|file| file.text == text);
    if files.iter().any(|(_, text)| raft_kv_check::is_trace(text) && !is_download(text)) {
        return Ok(FileKind::Trace);
    }
    let (name, text) = &files[0];
    if let Some(link) = picture::link_in(text) {
        return Ok(FileKind::Run(link.to_owned()));
    }
    if challenge::file::has_extension(name) {
        let cause = |cause| format!("This challenge cannot be opened: {cause}.");
        return challenge::file::open(text).map(|_| FileKind::Challenge).map_err(cause);
    }
    let first_line = text.lines().next().unwrap_or_default();
    let refusal = if picture::is_picture(text) {
        "This picture holds no run. Open one that this version of the Sandbox has saved."
    } else if is_download(text) {
        "This file helps your Raft to print a trace. Open the output of your tests instead."
    } else if first_line.starts_with("{\"raft_kv_plan\"") {
        "This file is a saved plan. Finish it with raft-cli undo --resume FILE."
    } else if first_line.starts_with("{\"key") && first_line.contains("\"mod_revision\"") {
        "This file is an export of keys, one JSON object per line. Open it in a text editor."
    } else {
        let kind = recognize_recording(text);
        return if expects_trace { kind.or(Ok(FileKind::Trace)) } else { kind };
    };
    Err(refusal.to_owned())
}

fn recognize_recording(text: &str) -> Result<FileKind, String> {
    if text.len() > BYTES_MAX {
        return Err(format!("The file is larger than {} MiB.", BYTES_MAX >> 20));
    }
    match trace::link(text) {
        Some(link) => Ok(FileKind::Run(link.to_string())),
        None => Recording::parse(text).map(|_| FileKind::Cluster),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::recipe::Recipe;
    use crate::trace::samples::SAMPLES;

    /// Recognizes one file, and checks that the tab makes no difference.
    fn kind(name: &str, text: &str) -> Result<FileKind, String> {
        let files = vec![(name.to_owned(), text.to_owned())];
        assert_eq!(recognize(&files, true), recognize(&files, false), "{name}");
        recognize(&files, false)
    }

    #[test]
    fn saved_files_open_in_their_own_tab_from_any_other() {
        let (recording, _) = trace::write(&Recipe::default(), 100);
        let is_run = |kind| matches!(kind, Ok(FileKind::Run(link)) if link.contains(".at=100-"));
        assert!(is_run(kind("raft-trace.jsonl", &recording)));
        assert!(is_run(kind("edited.txt", &recording.replace('\n', "\r\n"))));
        let (reports, _) = recording.trim_end().rsplit_once('\n').unwrap();
        assert_eq!(kind("events.jsonl", reports), Ok(FileKind::Cluster));
        assert_eq!(kind("run.log", SAMPLES[0].text), Ok(FileKind::Trace));
        let challenge = include_str!("../../challenges/two-leaders.challenge");
        assert_eq!(kind("homework.challenge", challenge), Ok(FileKind::Challenge));

        let mut png = b"\x89PNG\r\n\x1a\n\0\0\0\0IEND\xae\x42\x60\x82".to_vec();
        assert!(kind("old.png", &String::from_utf8_lossy(&png)).is_err());
        picture::add_to_png(&mut png, "v1.at=100-0");
        assert!(is_run(kind("raft-stage.png", &String::from_utf8_lossy(&png))));
    }

    #[test]
    fn saved_files_that_no_tab_shows_are_named() {
        let item = r#"{"key":"a","value":"1","create_revision":2,"mod_revision":2}"#;
        assert!(kind("keys.jsonl", item).unwrap_err().contains("export of keys"));
        assert!(kind("undo.plan", r#"{"raft_kv_plan":1}"#).unwrap_err().contains("--resume"));
        for file in DOWNLOADS {
            assert!(kind(file.name, file.text).unwrap_err().contains("output of your tests"));
        }
    }

    #[test]
    fn unknown_file_opens_no_other_tab() {
        let files = vec![("notes.txt".to_owned(), "nonsense".to_owned())];
        assert!(recognize(&files, false).is_err());
        assert_eq!(recognize(&files, true), Ok(FileKind::Trace));
    }
}
