//! `raft-cli edit`: changes a value in the user's editor.

use super::child::{self, Signals};
use super::difference::ValueArgs;
use super::error::CliError;
use super::output::{Output, escape, remark};
use super::output_file::state_dir;
use super::shared::EXIT_OTHER;
use raft_kv_client::{Bytes, Client, ClientError, Condition, Error, Item, Put, Written};
use raft_kv_protocol::text::shell;
use serde_json::json;
use std::env;
use std::ffi::OsStr;
use std::fs::{self, DirBuilder};
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli edit app/nginx.conf
  EDITOR='code --wait' raft-cli edit app/settings.json
Opens the value in $VISUAL, $EDITOR or vi, and writes it if the key has not changed meanwhile.
Otherwise it shows that change, and exits with 4. A draft that is not written stays in
~/.local/state/raft-kv. The key keeps its lease, and a value without a final line break gets none.";

pub(super) async fn run(key: Bytes, client: &Client, output: &Output) -> Result<(), CliError> {
    let item = client.get(key.clone()).await?;
    let old = item.as_ref().and_then(|item| item.value.as_deref()).unwrap_or_default();
    let path = create_draft(&key, old).map_err(|error| {
        let dir = state_dir().display().to_string();
        CliError::io(format!("cannot write a draft to {dir} ({error}); set XDG_STATE_HOME"))
    })?;
    let exit_code = run_editor(&path).await?;
    let draft = fs::read(&path).map_err(|error| {
        CliError::io(format!("cannot read the draft {} ({error}); edit again", path.display()))
    })?;
    let value = without_added_line_break(old, &draft);
    let result = match exit_code {
        0 if value == old => output
            .line(&json!({ "revision": null }), "OK (nothing has changed)")
            .map_err(Into::into),
        0 => write(&key, value, item.as_ref(), client, output).await,
        code => {
            let message = format!("the editor has exited with {code}; check $VISUAL and $EDITOR");
            Err(CliError::Other { code: "interrupted", message, exit_code: EXIT_OTHER })
        }
    };
    if result.is_ok() || value == old {
        let _ = fs::remove_file(&path);
        return result;
    }
    result.map_err(|error| {
        error.map_message(|cause| format!("{cause}; your draft is in {}", shell::path(&path)))
    })
}

/// Creates a file that only its owner can read. It has the key's extension, for the editor's sake.
fn create_draft(key: &[u8], value: &[u8]) -> io::Result<PathBuf> {
    DirBuilder::new().recursive(true).mode(0o700).create(state_dir())?;
    let extension = Path::new(OsStr::from_bytes(key)).extension().and_then(OsStr::to_str);
    let extension = extension.filter(|it| it.len() <= 8 && it.chars().all(char::is_alphanumeric));
    let suffix = format!(".{}", extension.unwrap_or("txt"));
    let mut file =
        tempfile::Builder::new().prefix("draft-").suffix(&suffix).tempfile_in(state_dir())?;
    file.write_all(value)?;
    Ok(file.into_temp_path().keep()?)
}

async fn run_editor(path: &Path) -> Result<u8, CliError> {
    let named = ["VISUAL", "EDITOR"].into_iter().filter_map(env::var_os).find(|it| !it.is_empty());
    let mut script = named.unwrap_or_else(|| "vi".into());
    script.push(" \"$1\"");
    let mut command = child::shell(&script);
    command.arg("sh").arg(path);
    // The editor gets the terminal's Ctrl-C too, and may go on after it.
    child::run(command, &mut Signals::install()?).await.map(|(code, _)| code)
}

/// Most editors end a file with a line break, which a port or a password must not get.
fn without_added_line_break<'a>(old: &[u8], draft: &'a [u8]) -> &'a [u8] {
    let shorter = draft.strip_suffix(b"\r\n").or_else(|| draft.strip_suffix(b"\n"));
    let is_new_text = |value: &[u8]| old.is_empty() && value.contains(&b'\n');
    shorter.filter(|it| !old.ends_with(b"\n") && !is_new_text(it)).unwrap_or(draft)
}

async fn write(
    key: &Bytes,
    value: &[u8],
    seen: Option<&Item>,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let put = Put::new(key.clone(), Bytes::copy_from_slice(value));
    let put = Put { keep_lease: seen.is_some(), ..put };
    let condition = seen.map_or(Condition::Absent, |item| Condition::Revision(item.mod_revision));
    match client.put(put, condition).await {
        Ok(Written { revision, .. }) => {
            let text = format!("OK (committed at revision {revision})");
            Ok(output.line(&json!({ "revision": revision }), &text)?)
        }
        Err(ClientError::Api(Error::ConditionFailed { .. })) => {
            if let Ok(now) = client.get(key.clone()).await
                && !output.json
            {
                let diff = ValueArgs::default().diff(seen, now.as_ref());
                remark(&format!("Meanwhile, someone has changed {}:{diff}", escape(key)));
            }
            let message = "nothing was written, because the key has changed meanwhile; edit it \
                           again, and copy your changes over";
            Err(CliError::conflict(message.to_owned()))
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_line_break_that_the_editor_has_added_is_dropped() {
        for (old, draft, value) in [
            ("80", "81\n", "81"),
            ("80", "81\n\n", "81\n"),
            ("80\n", "81\n", "81\n"),
            ("", "81\r\n", "81"),
            ("", "a\nb\n", "a\nb\n"),
        ] {
            assert_eq!(
                without_added_line_break(old.as_bytes(), draft.as_bytes()),
                value.as_bytes()
            );
        }
    }
}
