//! `raft-cli txn`: executes a transaction that is given as JSON.

use super::error::CliError;
use super::output::{Output, escape, print};
use super::values::read_text;
use raft_kv_admin::escape::first_hidden;
use raft_kv_client::{Client, ClientError};
use raft_kv_protocol::api::{Item, OpResult, Txn, TxnResult};
use raft_kv_protocol::wire::CLIENT_FRAME_BYTES_CEILING;
use raft_kv_store::typed::TypedTxn;
use serde_json::{Value, json};
use std::io::{self, Write};

pub(super) const EXAMPLES: &str = r#"Example:
  raft-cli txn <<'END'
  {"compare": [{"keys": {"key": "owner"}, "target": {"value": "Alice"}}],
   "success": [{"put": {"key": "owner", "value": "Bob"}},
               {"delete": {"keys": {"prefix": "alice/"}}}],
   "failure": [{"range": {"keys": {"key": "owner"}}}]}
  END
Executes "success" if all comparisons hold. Otherwise executes "failure" and exits with 4.
  keys        {"key": K}, {"prefix": P}, {"from": K} or {"between": {"start": K, "end": K}}
  comparison  keys, target, and "relation": "equal" (default), "not_equal", "greater" or "less"
  target      {"value": V}, {"version": N}, {"create_revision": N}, {"mod_revision": N} or
              {"lease": ID}; a missing key has version 0
  put         key, value, and optionally "lease": ID and "previous": true;
              "keep_value": true in place of the value keeps the current one
  delete      keys, and optionally "previous": true
  range       keys, and optionally "revision", "limit", "keys_only" and "count_only"
  txn         a nested transaction"#;

pub(super) async fn run(
    client: &Client,
    allow_delete_all: bool,
    output: &Output,
) -> Result<(), CliError> {
    let input = read_text(CLIENT_FRAME_BYTES_CEILING)?;
    let txn: TypedTxn = serde_json::from_str(&input).map_err(|error| {
        let problem = escape(error.to_string().as_bytes()) + &first_hidden(&input);
        CliError::usage(format!("invalid transaction ({problem}); see raft-cli txn --help"))
    })?;
    if txn.can_delete_all() && !allow_delete_all {
        return Err(CliError::usage(
            "the transaction can delete every key; add --allow-delete-all",
        ));
    }
    let txn = Txn::from(txn);
    // A node cannot decode a transaction that is nested too deeply, and would close the connection.
    txn.validate().map_err(ClientError::Api)?;
    let result = client.txn(txn).await?;
    let printed = if output.json {
        output.json(&without_receipts(json!(result)))
    } else {
        print(|out| describe(&result, 0, out))
    };
    // The exit code must report a failed comparison even if standard output is closed.
    if !result.succeeded {
        let message = "comparison failed: the \"failure\" operations were executed instead; read \
                       the keys and retry";
        let message = message.to_owned();
        return Err(CliError::Other { code: "condition_failed", message, exit_code: 4 });
    }
    Ok(printed?)
}

/// Receipts belong to the wire protocol, and are no part of this command's output.
fn without_receipts(value: Value) -> Value {
    match value {
        Value::Array(elements) => elements.into_iter().map(without_receipts).collect(),
        Value::Object(mut fields) => {
            fields.remove("receipt");
            fields.into_iter().map(|(name, field)| (name, without_receipts(field))).collect()
        }
        other => other,
    }
}

/// Writes a line for the transaction, and below it one for each operation and each item.
fn describe(result: &TxnResult, indent: usize, out: &mut impl Write) -> io::Result<()> {
    let verdict = if result.succeeded { "OK" } else { "FAILED" };
    writeln!(out, "{:indent$}{verdict} (revision {})", "", result.revision)?;
    let indent = indent + 2;
    for result in &result.results {
        let (summary, items): (String, &[Item]) = match result {
            OpResult::Range(range) => (format!("range: {} found", range.count), &range.items),
            OpResult::Put { previous, .. } => ("put".to_owned(), previous.as_slice()),
            OpResult::Delete { deleted, previous, .. } => {
                (format!("delete: {deleted} deleted"), previous)
            }
            OpResult::Claim => ("claim".to_owned(), &[]),
            OpResult::Txn(nested) => {
                describe(nested, indent, out)?;
                continue;
            }
        };
        writeln!(out, "{:indent$}{summary}", "")?;
        for item in items {
            let value = item.value.as_ref().map(|value| format!("\t{}", escape(value)));
            writeln!(out, "{:indent$}  {}{}", "", escape(&item.key), value.unwrap_or_default())?;
        }
    }
    Ok(())
}
