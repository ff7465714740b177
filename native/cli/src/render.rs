//! `raft-cli render`: keeps files equal to the keys under a prefix, and reloads their service.

pub(super) mod file;
mod template;

use super::child::{self, Signals, killed_by};
use super::error::CliError;
use super::mirror::{self, Keys, Mirror};
use super::output::{Output, escape, warn};
use super::shared::EXIT_OTHER;
use super::values::bytes;
use clap::Args;
use file::{Installed, Staged};
use raft_kv_client::{Bytes, Client, Error};
use raft_kv_protocol::text::shell;
use rustix::process::Signal;
use serde_json::json;
use std::ffi::{OsStr, OsString};
use std::io;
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
  listen {{ keys['port'] }};
  {% for name, address in keys.items() %}server {{ address }};{% endfor %}
Renders at the start and after changes, always from one revision. A file is replaced atomically, and
keeps its mode and owner; only its owner can read a new one. COMMAND runs if a file has changed.
After a missing key, a failed check or an outage, all files stay as they are.";

/// What stands for the new file in `--check`.
const PLACEHOLDER: &str = "{}";

/// The longest time until a failed write, check or reload is repeated without a change of the keys.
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
struct Target {
    path: PathBuf,
    template: Option<Template>,
}

pub(super) async fn run(
    args: RenderArgs,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let prefix = bytes(args.prefix.clone());
    let (targets, signals) = (targets(&args)?, Signals::install()?);
    let mut renderer = Renderer { args, output, targets, signals, signal: None };
    if renderer.args.once {
        let (keys, _) = tokio::select! {
            read = mirror::read(client, &prefix) => read?,
            signal = renderer.signals.next() => {
                return Err(CliError::Exit(killed_by(signal.as_raw())));
            }
        };
        let contents = renderer.render(&keys, &prefix)?;
        return renderer.update(&contents).await;
    }
    let mut mirror = Mirror::start(client, &prefix, *output);
    // What should be in the files but may not be, and when to try again.
    let mut pending: Option<(Vec<Bytes>, Duration)> = None;
    let mut last_warning = String::new();
    while renderer.signal.is_none() {
        let delay = pending.as_ref().map_or(Duration::MAX, |(_, delay)| *delay);
        let attempt = tokio::select! {
            _ = renderer.signals.next() => break,
            keys = mirror.changed() => {
                renderer.render(&keys?, &prefix).map(|it| (it, Duration::from_secs(1)))
            }
            () = sleep(delay), if pending.is_some() => Ok(pending.take().expect("it is set")),
        };
        let result = match attempt {
            Ok((contents, delay)) => {
                let result = renderer.update(&contents).await;
                pending = result.is_err().then(|| (contents, RETRY_DELAY_MAX.min(2 * delay)));
                result
            }
            Err(error) => Err(error),
        };
        let warning = result.err().map(|error| error.message()).unwrap_or_default();
        if std::mem::replace(&mut last_warning, warning) != last_warning && !last_warning.is_empty()
        {
            warn(&last_warning);
        }
    }
    Ok(())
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
        targets.push(Target { path: path.to_owned(), template: Some(Template::read(source)?) });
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
    CliError::io(format!(
        "cannot replace {} ({error}); check that you own it, and may write to its directory",
        path.display()
    ))
}

struct Renderer<'a> {
    args: RenderArgs,
    output: &'a Output,
    targets: Vec<Target>,
    signals: Signals,
    /// A signal that has arrived during a command. It takes effect after the update.
    signal: Option<Signal>,
}

impl Renderer<'_> {
    /// The contents of all files, or none: they belong together.
    fn render(&self, keys: &Keys, prefix: &[u8]) -> Result<Vec<Bytes>, CliError> {
        let contents = self.targets.iter().map(|target| match &target.template {
            Some(template) => template.render(keys, prefix).map(Bytes::from),
            None => keys.get(&Bytes::new()).cloned().ok_or_else(|| {
                let message = format!("there is no key {}; set it", escape(prefix));
                CliError::reworded(&Error::NotFound.into(), message)
            }),
        });
        let contents: Result<_, _> = contents.collect();
        contents.map_err(|error| error.map_message(|cause| format!("no file was changed: {cause}")))
    }

    async fn update(&mut self, contents: &[Bytes]) -> Result<(), CliError> {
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
        let (code, signal) = child::run_for(COMMAND_TIMEOUT, command, &mut self.signals).await?;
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
