//! `raft-cli backup --erase`: deletes an archive for good. It contacts no node.

use crate::confirmation::not_confirmed;
use crate::error::CliError;
use crate::output::Output;
use crate::question::ask;
use raft_kv_backup::Progress;
use raft_kv_backup::archive::{Archive, Keys};
use raft_kv_protocol::error::Error;
use serde_json::json;
use std::time::Duration;
use tokio::time::sleep;

/// For how long an archive must stay unchanged. An archiver stores changes every second.
const QUIET_PERIOD: Duration = Duration::from_secs(3);

pub(super) async fn run(url: &str, yes: bool, output: &Output) -> Result<(), CliError> {
    let archive = Archive::open(url, Keys::default())?;
    // An archive that cannot be inspected may still have something to erase.
    if let Ok(before) = archive.inspect(None).await {
        sleep(QUIET_PERIOD).await;
        if archive.inspect(None).await? != before {
            return Err(CliError::conflict(format!(
                "an archiver is writing to {url}, so nothing was deleted; check the URL, or stop \
                 that archiver first"
            )));
        }
    }
    if !yes && !ask(&format!("This deletes every backup in {url} for good. Erase it?")) {
        return Err(not_confirmed("deleted"));
    }
    let progress = Progress::new(!output.json);
    let objects = archive.erase(&progress).await?;
    drop(progress);
    if objects == 0 {
        let message =
            format!("there is no archive at {url}, nor any version of one; check the URL");
        return Err(CliError::reworded(&Error::NotFound.into(), message));
    }
    let text = format!("OK (deleted {objects} objects, and no version of them is left)");
    Ok(output.line(&json!({ "deleted": objects }), &text)?)
}
