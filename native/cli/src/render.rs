//! `raft-cli render`: keeps files equal to the keys under a prefix, and reloads their service.

mod attributes;
mod conversion;
pub(super) mod file;
mod functions;
mod operators;
mod template;
mod worker;

pub(super) use worker::{WORKER_NAME, worker};

use super::child::{self, Reaper, Signals, killed_by};
use super::error::CliError;
use super::mirror::{Mirror, Snapshot};
use super::names::check_folder;
use super::outage::{across_restores, is_outage, retry};
use super::output::{Output, escape, warn};
use super::shared::EXIT_OTHER;
use super::values::bytes;
use clap::Args;
use file::{Installed, Staged};
use raft_kv_client::{Bytes, Client, ClientError, Error, KeyRange, Range};
use raft_kv_protocol::text::shell;
use rustix::process::Signal;
use serde_json::json;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use template::Template;
use tokio::time::sleep;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli render app/ app.conf.j2:app.conf -- systemctl reload app
  raft-cli render web/ nginx.j2:/etc/nginx/nginx.conf --check 'nginx -t -c {}' -- nginx -s reload
  raft-cli render app/ a.j2:a.conf b.j2:b.conf --once
  raft-cli render tls/cert --value cert.pem -- systemctl reload app
Templates have Jinja's syntax. `keys` maps each name below PREFIX to its value:
  listen {{ keys['port'] | int }};
  {% for value in keys.values() if value is address %}server {{ value }};{% endfor %}
Renders at the start and after changes, always from one revision. A file is replaced atomically, and
keeps its permissions; only its owner can read a new one. COMMAND runs if a file has changed.
After a missing key, a failed check or an outage, and in a new, empty cluster, all files stay as
they are. SIGHUP makes it read the templates again.";

/// What stands for the new file in `--check`.
const PLACEHOLDER: &str = "{}";

/// The time until a failed update is repeated doubles from the first of these to the second.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(2);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

/// How long a check or a reload may hold up later changes.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
pub(super) struct RenderArgs {
    /// The start of the keys, such as app/
    prefix: OsString,
    /// A template, and the file to write
    #[arg(value_name = "TEMPLATE:FILE", required_unless_present = "value")]
    files: Vec<OsString>,
    /// Write the value of the key PREFIX itself to this file, without a template
    #[arg(long, value_name = "FILE")]
    value: Option<PathBuf>,
    /// Render once and exit
    #[arg(long)]
    once: bool,
    /// Keep the old files unless this shell command succeeds. {} is a new file before it is put
    /// into place; without {}, the files are put into place, checked, and put back
    #[arg(long, value_name = "COMMAND")]
    check: Option<String>,
    /// The command that reloads the service
    #[arg(last = true)]
    command: Vec<OsString>,
}

/// A file, and the template for it unless it is a copy of one value.
#[derive(Clone)]
struct Target {
    path: PathBuf,
    template: Option<(PathBuf, Template)>,
}

pub(super) async fn run(
    args: RenderArgs,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let mut prefix = bytes(args.prefix.clone());
    // With only --value, it is a whole key.
    if !args.files.is_empty() {
        prefix = check_folder(prefix).map_err(|problem| {
            CliError::usage(format!("invalid prefix {}: {problem}", args.prefix.display()))
        })?;
    }
    let targets = targets(&args)?;
    let signals = Signals::install()?;
    let reaper = Reaper::start()?;
    let mut renderer = Renderer { args, prefix, output, targets, reaper, signals, signal: None };
    if renderer.args.once {
        return renderer.run_once(client).await;
    }
    match renderer.follow(client).await {
        // A service is meant to end with a signal.
        Err(_) if renderer.signal.is_some() => Ok(()),
        result => result,
    }
}

fn targets(args: &RenderArgs) -> Result<Vec<Target>, CliError> {
    let mut targets =
        Vec::from_iter(args.value.clone().map(|path| Target { path, template: None }));
    let mut used = Vec::new();
    for pair in &args.files {
        let parts = Vec::from_iter(pair.as_bytes().splitn(2, |byte| *byte == b':'));
        let [source @ [_, ..], path @ [_, ..]] = parts[..] else {
            let pair = pair.display();
            return Err(CliError::usage(format!(
                "{pair} is not a pair; write it as TEMPLATE:FILE"
            )));
        };
        let [source, path] = [source, path].map(|it| Path::new(OsStr::from_bytes(it)));
        let template = Some((source.to_owned(), Template::read(source)?));
        targets.push(Target { path: path.to_owned(), template });
        used.extend(file::resolve(source));
    }
    for Target { path, .. } in &targets {
        let real = file::resolve(path).map_err(|error| unwritable(path, &error))?;
        if used.contains(&real) {
            let problem = format!("{} is a template, or is written twice", path.display());
            return Err(CliError::usage(format!(
                "{problem}; give each template a file of its own"
            )));
        }
        file::recover(&real).map_err(|error| unwritable(path, &error))?;
        used.push(real);
    }
    Ok(targets)
}

fn unwritable(path: &Path, error: &io::Error) -> CliError {
    let advice = match error.kind() {
        ErrorKind::PermissionDenied => "check that you own it, and may write to its directory",
        ErrorKind::ReadOnlyFilesystem => "mount both it and its directory writable",
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "free some space on its disk",
        ErrorKind::NotFound => "create its directory",
        ErrorKind::CrossesDevices => "mount its directory instead of the file alone",
        _ => "check the path",
    };
    CliError::io(format!("cannot replace {} ({error}); {advice}", path.display()))
}

/// Waits until the cluster answers, and returns a client for it.
///
/// # Errors
/// The cluster refuses the first read. The prefix or the user is likely to be mistyped then.
async fn connect(client: &Client, keys: &KeyRange, output: Output) -> Result<Client, ClientError> {
    let first_read = async |client: Client| {
        let range = Range::new(keys.clone());
        retry(output, is_outage, || client.range(range.clone())).await?;
        Ok(client)
    };
    across_restores(client.clone(), output, first_read).await
}

/// Runs `work` unless one of the `signals` asks to stop first, which it then stores in `signal`.
async fn unless_stopped<T, E: Into<CliError>>(
    signals: &mut Signals,
    signal: &mut Option<Signal>,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, CliError> {
    tokio::select! {
        biased;
        stop = signals.next_stop() => Err(CliError::Exit(killed_by(signal.insert(stop).as_raw()))),
        result = work => result.map_err(Into::into),
    }
}

/// Checks the syntax of all templates.
async fn check_syntax(targets: &[Target], reaper: &Reaper) -> Result<(), CliError> {
    for (_, template) in targets.iter().filter_map(|target| target.template.as_ref()) {
        worker::check(template, reaper).await?;
    }
    Ok(())
}

/// The contents of all files, or none: they belong together.
async fn render(
    targets: &[Target],
    snapshot: &Snapshot,
    prefix: &Bytes,
    reaper: &Reaper,
) -> Result<Vec<Bytes>, CliError> {
    let not_found = |message| CliError::reworded(&Error::NotFound.into(), message);
    let mut contents = Vec::new();
    for Target { path, template } in targets {
        let content = match (template, snapshot.keys.get(&Bytes::new())) {
            (Some((_, template)), _) => {
                worker::render(template, &snapshot.keys, prefix, reaper).await?.into()
            }
            (None, Some(value)) => value.clone(),
            (None, None) => {
                return Err(not_found(format!("there is no key {}; set it", escape(prefix))));
            }
        };
        // The file may be the last copy of keys that the cluster has lost.
        if !snapshot.is_used && fs::read(path).is_ok_and(|old| !old.is_empty() && old != *content) {
            return Err(not_found(format!(
                "the cluster has no key under {} and remembers none, so it may have lost them; \
                 check the prefix and set its keys, or delete {} to render it without keys",
                escape(prefix),
                path.display()
            )));
        }
        contents.push(content);
    }
    Ok(contents)
}

struct Renderer<'a> {
    args: RenderArgs,
    prefix: Bytes,
    output: &'a Output,
    targets: Vec<Target>,
    reaper: Reaper,
    signals: Signals,
    /// The signal that has asked to stop. An update that has written files is finished first.
    signal: Option<Signal>,
}

impl Renderer<'_> {
    /// The keys that the files need. The user may have the permission for no others.
    fn range(&self) -> KeyRange {
        let start = self.prefix.clone();
        if self.args.files.is_empty() { KeyRange::Key(start) } else { KeyRange::Prefix(start) }
    }

    async fn run_once(&mut self, client: &Client) -> Result<(), CliError> {
        let range = self.range();
        let start = async {
            check_syntax(&self.targets, &self.reaper).await?;
            Ok::<_, CliError>(Snapshot::read(client, &range).await?)
        };
        let (snapshot, _) = unless_stopped(&mut self.signals, &mut self.signal, start).await?;
        self.update(&snapshot).await
    }

    async fn follow(&mut self, client: &Client) -> Result<(), CliError> {
        let mut hangups = Signals::of(&[Signal::HUP])?;
        let range = self.range();
        let start = async {
            check_syntax(&self.targets, &self.reaper).await?;
            let client = connect(client, &range, *self.output).await?;
            let mut mirror = Mirror::start(&client, &range, *self.output);
            Ok::<_, CliError>((mirror.changed().await, mirror))
        };
        let (mut snapshot, mut mirror) =
            unless_stopped(&mut self.signals, &mut self.signal, start).await?;
        let mut delay = RETRY_DELAY_MIN;
        let mut last_warning = None;
        loop {
            let warning = self.update(&snapshot).await.err().map(|error| error.message());
            if self.signal.is_some() {
                return Ok(());
            }
            if let Some(new) = &warning
                && warning != last_warning
            {
                warn(new);
            }
            last_warning = warning;
            delay = tokio::select! {
                _ = self.signals.next_stop() => return Ok(()),
                _ = hangups.next() => {
                    self.read_templates().await?;
                    last_warning = None;
                    RETRY_DELAY_MIN
                }
                next = mirror.changed() => {
                    snapshot = next;
                    RETRY_DELAY_MIN
                }
                () = sleep(delay), if last_warning.is_some() => RETRY_DELAY_MAX.min(2 * delay),
            };
        }
    }

    /// Reads all templates again, or else keeps them all. Fails only after a signal to stop.
    async fn read_templates(&mut self) -> Result<(), CliError> {
        let mut targets = self.targets.clone();
        let read = async {
            for (source, template) in targets.iter_mut().filter_map(|it| it.template.as_mut()) {
                // A pipe would now be empty.
                if !source.exists() || source.is_file() {
                    *template = Template::read(source)?;
                }
            }
            check_syntax(&targets, &self.reaper).await
        };
        match unless_stopped(&mut self.signals, &mut self.signal, read).await {
            Ok(()) => {
                self.targets = targets;
                self.output.info("Read the templates again");
            }
            Err(error) if self.signal.is_some() => return Err(error),
            Err(error) => warn(&format!("the old templates stay in use: {}", error.message())),
        }
        Ok(())
    }

    async fn update(&mut self, snapshot: &Snapshot) -> Result<(), CliError> {
        let contents = render(&self.targets, snapshot, &self.prefix, &self.reaper);
        let contents = unless_stopped(&mut self.signals, &mut self.signal, contents).await;
        let unchanged = |cause| format!("no file was changed: {cause}");
        self.install(&contents.map_err(|error| error.map_message(unchanged))?).await
    }

    async fn install(&mut self, contents: &[Bytes]) -> Result<(), CliError> {
        let mut staged = Vec::new();
        for (Target { path, .. }, content) in self.targets.iter().zip(contents) {
            let file = Staged::unless_equal(path, content).map_err(|it| unwritable(path, &it))?;
            staged.extend(file.map(|file| (path.clone(), file)));
        }
        let check = self.args.check.clone().filter(|_| !staged.is_empty());
        let (before, after) = match check {
            Some(check) if check.contains(PLACEHOLDER) => (Some(check), None),
            check => (None, check),
        };
        if let Some(check) = before {
            for (_, file) in &staged {
                self.check(&with_path(&check, file.path())).await?;
            }
        }
        // Dropping these puts the old files back.
        let mut installed = Vec::<(PathBuf, Installed)>::new();
        for (path, file) in staged {
            let file = file.install().map_err(|error| unwritable(&path, &error))?;
            installed.push((path, file));
        }
        if let Some(check) = after {
            self.check(&check).await?;
        }
        for (path, _) in installed.iter().filter(|_| !self.args.command.is_empty()) {
            file::set_awaits_reload(path, true).map_err(|error| unwritable(path, &error))?;
        }
        for (path, file) in installed {
            file.keep();
            // A closed pipe must not keep the service from being reloaded.
            let path = path.to_string_lossy();
            let _ = self.output.line(&json!({ "file": path }), &format!("Wrote {path}"));
        }
        self.reload().await
    }

    /// Runs the command, if a file has changed since that last succeeded.
    async fn reload(&mut self) -> Result<(), CliError> {
        let paths = Vec::from_iter(self.targets.iter().map(|target| target.path.clone()));
        let is_due = paths.iter().any(|path| file::awaits_reload(path).unwrap_or(true));
        let Some(command) = child::command(&self.args.command).filter(|_| is_due) else {
            return Ok(());
        };
        if let Some(cause) = self.run(command).await? {
            let message =
                format!("the files are current, but the reload {cause}; check the service");
            return Err(CliError::Other { code: "reload_failed", message, exit_code: EXIT_OTHER });
        }
        paths.iter().try_for_each(|path| {
            file::set_awaits_reload(path, false).map_err(|error| unwritable(path, &error))
        })
    }

    async fn check(&mut self, script: &str) -> Result<(), CliError> {
        let Some(cause) = self.run(child::shell(script.as_ref())).await? else { return Ok(()) };
        let advice = match self.signal {
            Some(_) => "run render again",
            None => "correct the keys, the template or the check",
        };
        let message = format!("no file was changed: the check {cause}; {advice}");
        Err(CliError::Other { code: "check_failed", message, exit_code: EXIT_OTHER })
    }

    /// Runs a check or a reload. Returns how it has failed, as the rest of a sentence.
    async fn run(&mut self, command: Command) -> Result<Option<String>, CliError> {
        let (code, signal) =
            child::run_for(COMMAND_TIMEOUT, command, &mut self.signals, &self.reaper).await?;
        self.signal = self.signal.or(signal);
        Ok(match code {
            Some(0) => None,
            _ if signal.is_some() => Some("was interrupted".to_owned()),
            Some(code) => Some(format!("has exited with {code}")),
            None => Some(format!("was killed after {} seconds", COMMAND_TIMEOUT.as_secs())),
        })
    }
}

/// Puts `path` in the place of each placeholder, and of any quotes around that.
fn with_path(script: &str, path: &Path) -> String {
    let bare = script.replace("\"{}\"", PLACEHOLDER).replace("'{}'", PLACEHOLDER);
    bare.replace(PLACEHOLDER, &shell::path(path))
}
