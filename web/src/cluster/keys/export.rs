//! Exports the keys under a prefix as JSON lines, like those of `raft-cli --json list`.

use super::access;
use super::client::Client;
use super::location::Location;
use raft_kv_admin::value::Value;
use raft_kv_protocol::api::{KeyRange, Range};
use raft_kv_protocol::error::Error;
use std::ops::ControlFlow;

/// The size of the largest export, which the page must hold in memory.
const BYTES_MAX: usize = 16 << 20;

#[derive(Default)]
pub(super) struct Export {
    pub text: String,
    pub keys: usize,
    /// The number of secrets, which are left out.
    pub secrets: usize,
}

/// Reads the readable keys under the prefix of `location`, at its moment.
pub(super) async fn load(client: Client, location: Location) -> Result<Export, Error> {
    let (keys, mut export) = (KeyRange::Prefix(location.prefix), Export::default());
    let readable = access::readable(&client, keys.clone()).await?;
    let options = Range { revision: location.at, ..Range::new(keys) };
    let flow = readable.scan(&client, &options, |item| {
        if Value::of(&item).is_masked() {
            export.secrets += 1;
        } else {
            export.text += &(serde_json::to_string(&item).expect("an item is JSON") + "\n");
            export.keys += 1;
        }
        if export.text.len() > BYTES_MAX {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    });
    if flow.await?.is_break() {
        let reason = format!(
            "an export may have up to {} MiB; choose a smaller folder, or use raft-cli list",
            BYTES_MAX >> 20
        );
        return Err(Error::Invalid { reason });
    }
    Ok(export)
}
