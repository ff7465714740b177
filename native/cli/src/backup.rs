//! `raft-cli backup`: one backup to a file, a pipe or an archive, or continuous backup.

mod erase;
mod health;

use super::error::CliError;
use super::output::{Output, print};
use super::shared::{EXIT_OTHER, backup_exit_code};
use clap::Args;
use raft_kv_backup::archive::{Archive, Event, FollowOptions, Keys, Recipient, Saved, is_url};
use raft_kv_backup::file::{PartialBackup, Verified};
use raft_kv_backup::{BackupError, ErrorKind, Progress};
use raft_kv_client::{CertificatePaths, Client, ClientError, ConnectOptions};
use raft_kv_net::clock::{format_time, wall_time};
use raft_kv_net::tls::Connector;
use raft_kv_protocol::api::{BackupRecord, Point};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::text::size;
use serde_json::json;
use std::convert::Infallible;
use std::future::pending;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::sleep;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli backup monday.backup
  raft-cli backup - | ssh vault 'cat > monday.backup'
  raft-cli backup s3://backups/db            # add one full backup to an archive
  raft-cli backup --follow s3://backups/db --recipient \"$(age-keygen -y backup.key)\"
  raft-cli backup --follow file:///mnt/backups/db --retention 30d
  raft-cli backup --erase s3://backups/old   # delete an archive for good
A backup shows the store at one revision, and includes every write acknowledged before the command
started. An existing FILE is replaced only once the new backup is complete and verified, and not if
it is a backup of another cluster or of a later revision. Without a quorum, use raft-kv export.

With --follow, the command runs until it is stopped, and stores every change within about a second.
It follows the membership. S3's settings and credentials come from the AWS_* variables.

All forms but --erase need the role root. See also raft-kv inspect and raft-kv restore.";

/// How often an archiver reads its certificates.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Args, Debug)]
pub(super) struct BackupArgs {
    /// The backup file to write, - for standard output, or the s3:// or file:/// URL of an archive
    #[arg(value_name = "FILE|URL")]
    destination: PathBuf,
    /// Replace FILE even if it is a backup of another cluster or of a later revision
    #[arg(long, conflicts_with = "follow")]
    overwrite: bool,
    /// Back up continuously to the URL, so that every moment can be restored
    #[arg(long)]
    follow: bool,
    /// Encrypt the archive for this public key from age-keygen; may be repeated
    #[arg(long, value_name = "KEY")]
    recipient: Vec<Recipient>,
    /// With --follow: the time between full backups
    #[arg(long, requires = "follow", value_name = "DURATION", default_value = "6h")]
    #[arg(value_parser = duration)]
    full_interval: Duration,
    /// With --follow: for how long every moment stays restorable
    #[arg(long, requires = "follow", value_name = "DURATION", default_value = "7d")]
    #[arg(value_parser = duration)]
    retention: Duration,
    /// With --follow: serve /readyz here, which fails unless the archive is up to date
    #[arg(long, requires = "follow", value_name = "HOST:PORT")]
    health_listen: Option<String>,
    /// Delete the archive at the URL instead, with all versions that its bucket has kept
    #[arg(long, conflicts_with_all = ["follow", "overwrite", "recipient"])]
    pub(super) erase: bool,
    /// With --erase: do not ask first
    #[arg(long, short, requires = "erase")]
    yes: bool,
}

fn duration(text: &str) -> Result<Duration, String> {
    let duration = Some(raft_kv_admin::typed::duration(text)?).filter(|it| it.as_secs() > 0);
    duration.ok_or("expected a duration of at least a second, such as 90m or 30d".to_owned())
}

pub(super) async fn run(
    args: BackupArgs,
    addresses: &[String],
    client: &Client,
    certificates: &CertificatePaths,
    timeout: Duration,
    output: &Output,
) -> Result<(), CliError> {
    let BackupArgs {
        destination,
        overwrite,
        follow,
        recipient,
        full_interval,
        retention,
        health_listen,
        erase,
        yes,
    } = args;
    if erase {
        return erase::run(&destination.to_string_lossy(), yes, output).await;
    }
    let url = destination.to_str().filter(|text| is_url(text));
    if url.is_none() && (follow || !recipient.is_empty()) {
        return Err(CliError::usage(
            "--follow and --recipient need an archive; give s3://BUCKET/PREFIX or \
             file:///DIRECTORY, or pipe `backup -` into age",
        ));
    }
    let archive = url.map(|url| Archive::open(url, Keys::for_writing(recipient)?)).transpose()?;
    if let Some(archive) = archive.as_ref().filter(|_| follow) {
        let (addresses, (renewed, connect)) =
            (addresses.to_vec(), watch::channel(client.options().clone()));
        let (stored_as_of, progress) = watch::channel(None);
        if let Some(address) = health_listen {
            health::serve(&address, progress).await?;
        }
        let options =
            FollowOptions { addresses, connect, timeout, full_interval, retention, stored_as_of };
        let report = |event| log(&event, output);
        return tokio::select! {
            result = archive.follow(&options, interrupted(), &report) => Ok(result?),
            never = reload_certificates(certificates, renewed, output) => match never {},
        };
    }
    let (time, progress) = (wall_time(), Progress::new(!output.json));
    let is_piped = destination.as_os_str() == "-";
    let save = async {
        if let Some(archive) = archive {
            let saved = archive.save(client, &progress).await;
            return saved.map(|saved| (saved, None)).map_err(|error| match error.kind {
                ErrorKind::Cluster(failure) => not_made(failure, false),
                _ => error.into(),
            });
        } else if is_piped {
            return Ok((to_standard_output(client, &progress).await?, None));
        }
        let mut file =
            PartialBackup::create(&destination).map_err(file_error)?.overwriting(overwrite);
        let saved =
            download(client, &progress, |data| file.append(data).map_err(file_error)).await?;
        let Verified { checksum, .. } = file.finish(&progress).map_err(file_error)?;
        Ok((saved, Some(checksum.to_string())))
    };
    let (Saved { point: Point { index, revision, .. }, bytes }, checksum) =
        until_interrupted(save).await?;
    drop(progress);
    let record = BackupRecord { index, revision, time, is_continuous: false };
    if let Err(failure) = client.record_backup(record).await {
        output.info(&format!(
            "warning: the backup is saved, but the cluster has no record of it: {failure}"
        ));
    }
    let name = if is_piped { "standard output".into() } else { destination.to_string_lossy() };
    let text = format!("OK (saved revision {revision} to {name}, {})", size(bytes));
    if is_piped {
        output.info(&text);
        return Ok(());
    }
    Ok(output
        .line(&json!({ "revision": revision, "bytes": bytes, "checksum": checksum }), &text)?)
}

/// Updates `options` whenever the files at `paths` have changed and are usable. An archiver runs
/// for longer than a certificate is valid.
async fn reload_certificates(
    paths: &CertificatePaths,
    options: watch::Sender<ConnectOptions>,
    output: &Output,
) -> Infallible {
    if options.borrow().tls.is_none() {
        pending::<()>().await;
    }
    let mut known = paths.read_for_client().ok();
    loop {
        sleep(RELOAD_INTERVAL).await;
        let Some(files) = paths.read_for_client().ok().filter(|it| Some(it) != known.as_ref())
        else {
            continue;
        };
        match Connector::new(&files) {
            Ok(connector) => {
                options.send_modify(|options| options.tls = Some(connector));
                output.info("reloaded the certificates");
            }
            Err(error) => output.info(&format!("warning: keeping the old certificates: {error}")),
        }
        known = Some(files);
    }
}

/// Prints an event of the archiver. A closed pipe must not end the backups.
fn log(event: &Event, output: &Output) {
    let time = format_time(wall_time());
    let mut value = json!(event);
    value["time"] = json!(time);
    let _ = output.line(&value, &format!("{time} {event}"));
}

async fn to_standard_output(client: &Client, progress: &Progress) -> Result<Saved, CliError> {
    if io::stdout().is_terminal() {
        return Err(CliError::usage("standard output is a terminal; redirect it, or give a file"));
    }
    // Unlike other output, a backup is useless unless its reader takes all of it.
    let failed = |error| CliError::Other {
        code: "io",
        message: format!("cannot write the backup to standard output ({error}); check the reader"),
        exit_code: EXIT_OTHER,
    };
    download(client, progress, |data| print(|out| out.write_all(data)).map_err(failed)).await
}

/// Passes a new backup to `write`, piece by piece.
async fn download(
    client: &Client,
    progress: &Progress,
    mut write: impl FnMut(&[u8]) -> Result<(), CliError>,
) -> Result<Saved, CliError> {
    let mut download = client.backup().await.map_err(|failure| not_made(failure, false))?;
    let mut bytes = 0;
    loop {
        let chunk = download.next().await.map_err(|failure| not_made(failure, true))?;
        write(&chunk.data)?;
        bytes += chunk.data.len() as u64;
        progress.bytes("Downloading", bytes, bytes.saturating_add(chunk.remaining_bytes));
        if chunk.remaining_bytes == 0 {
            return Ok(Saved { point: chunk.point, bytes });
        }
    }
}

/// Resolves on SIGINT or SIGTERM. The handlers are installed by this call.
fn interrupted() -> impl Future<Output = ()> {
    let received = |kind| {
        let signal = signal(kind);
        async {
            match signal {
                Ok(mut signal) => drop(signal.recv().await),
                Err(_) => pending().await,
            }
        }
    };
    let (interrupt, terminate) =
        (received(SignalKind::interrupt()), received(SignalKind::terminate()));
    async {
        tokio::select! {
            () = interrupt => {}
            () = terminate => {}
        }
    }
}

/// Runs `work`, but drops it on SIGINT or SIGTERM, so that it deletes its partial file.
pub(super) async fn until_interrupted<T>(
    work: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    tokio::select! {
        biased;
        () = interrupted() => {}
        result = work => return result,
    }
    let message = "interrupted, so no backup was written; run the command again".to_owned();
    Err(CliError::Other { code: "interrupted", message, exit_code: EXIT_OTHER })
}

pub(super) fn file_error(error: BackupError) -> CliError {
    if matches!(error.kind, ErrorKind::Foreign) {
        return error.into();
    }
    CliError::Other { code: "io", message: error.to_string(), exit_code: backup_exit_code(&error) }
}

/// Words a failed request for a backup. `has_started` is whether a node had been asked for it.
fn not_made(failure: ClientError, has_started: bool) -> CliError {
    const EXPORT: &str = "if the quorum is lost for good, stop a surviving node and run raft-kv \
        export --data-dir DIR FILE";
    let problem = match &failure {
        ClientError::Unreachable { address, reason } if has_started => {
            format!("the connection to {address} failed ({reason}); run the command again")
        }
        ClientError::Unreachable { address, reason } => {
            format!("no node is reachable ({address}: {reason}); check --cluster or, {EXPORT}")
        }
        ClientError::Api(Error::NoQuorum | Error::NotLeader { .. } | Error::Incomplete) => {
            format!("the cluster has no quorum; start a majority of its nodes or, {EXPORT}")
        }
        ClientError::Api(Error::Overloaded { .. }) if has_started => {
            "the node is busy with other backups; retry when they have finished".to_owned()
        }
        _ => return CliError::Request(failure),
    };
    CliError::reworded(&failure, format!("no backup was made, because {problem}"))
}
