//! `raft-cli usage`: which prefixes and whose leases take the space, and which are written.

use super::error::CliError;
use super::lease::{is_denied, owner_name};
use super::output::{Output, escape, print, print_table, size};
use super::values::bytes;
use clap::Args;
use raft_kv_client::Client;
use raft_kv_net::clock::{format_time, wall_time};
use raft_kv_protocol::api::{LeaseUsage, PrefixUsage, Read, Usage};
use raft_kv_protocol::time::UnixTime;
use serde_json::json;
use std::ffi::OsString;
use std::io::Write as _;
use std::time::Duration;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli usage
  raft-cli usage /registry/events/ --since 1m
Prints one line for each folder or key below the prefix, the heaviest first. A folder ends at the
next /, and one that holds everything is opened. BYTES counts names and values, and QUOTA adds what
each key counts for. WRITES counts puts and deletes as far back as the history reaches.
Without a prefix, an administrator also sees the leases of each owner.";

const COLUMNS: [&str; 7] = ["PREFIX", "KEYS", "BYTES", "QUOTA", "WRITES", "WRITES/S", "WRITTEN"];

/// How many levels of folders are opened by themselves. Each takes another scan.
const DEPTH_MAX: usize = 8;

#[derive(Args, Debug)]
pub(super) struct UsageArgs {
    /// Measure only the keys with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    prefix: OsString,
    /// Count the writes since this time, or in this duration before now
    #[arg(long, value_name = "T", default_value = "5m", value_parser = super::shared::parse_time)]
    since: UnixTime,
    /// How many lines to show, up to 1,000
    #[arg(long, value_name = "N", default_value_t = 20)]
    limit: usize,
}

pub(super) async fn run(args: UsageArgs, client: &Client, output: &Output) -> Result<(), CliError> {
    let measure =
        async |prefix| client.call::<Usage>(Read::Usage { prefix, since: args.since }).await;
    let mut usage = measure(bytes(args.prefix.clone())).await?;
    for _ in 0..DEPTH_MAX {
        let [only] = &usage.parts[..] else { break };
        if !only.prefix.ends_with(b"/") || only.prefix == usage.total.prefix {
            break;
        }
        usage = measure(only.prefix.clone()).await?;
    }
    usage.parts.truncate(args.limit);
    let leases = lease_usage(&args, client).await?;
    if output.json {
        let mut value = json!(usage);
        value["since"] = json!(format_time(usage.since));
        value["leases"] = json!(leases);
        return Ok(output.json(&value)?);
    }
    let seconds = (wall_time() - usage.since).max(Duration::from_secs(1)).as_secs_f64();
    let cells = |name: String, it: &PrefixUsage| {
        let (keys, writes) = (it.keys.to_string(), it.writes.to_string());
        let rate = format!("{:.1}", it.writes as f64 / seconds);
        [name, keys, size(it.bytes), size(it.quota_bytes), writes, rate, size(it.written_bytes)]
    };
    let rows = usage.parts.iter().map(|part| cells(escape(&part.prefix), part));
    print_table(COLUMNS, 1, rows.chain([cells("(total)".to_owned(), &usage.total)]))?;
    let hidden = usage.count.saturating_sub(usage.parts.len() as u64);
    let hidden = if hidden > 0 {
        format!(" The total includes {hidden} more lines.")
    } else {
        String::new()
    };
    output.info(&format!("Writes are those of the last {seconds:.0} s.{hidden}"));
    leases.filter(|it| it.count > 0).map_or(Ok(()), |it| print_owners(&it, output))
}

/// The leases of each owner, if the whole store is measured and the user may see them.
async fn lease_usage(args: &UsageArgs, client: &Client) -> Result<Option<LeaseUsage>, CliError> {
    if !args.prefix.is_empty() {
        return Ok(None);
    }
    let mut usage = match client.lease_usage().await {
        Err(error) if is_denied(&error) => return Ok(None),
        usage => usage?,
    };
    usage.owners.truncate(args.limit);
    Ok(Some(usage))
}

fn print_owners(usage: &LeaseUsage, output: &Output) -> Result<(), CliError> {
    let owners = usage.owners.iter();
    let rows = owners
        .map(|it| [owner_name(it.owner.as_ref()), it.leases.to_string(), size(it.quota_bytes)]);
    print(|out| writeln!(out))?;
    print_table(["OWNER", "LEASES", "QUOTA"], 1, rows)?;
    if let hidden @ 1.. = usage.count.saturating_sub(usage.owners.len() as u64) {
        output.info(&format!("{hidden} more owners have leases."));
    }
    Ok(())
}
