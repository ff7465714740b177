//! Runs a command-line tool against a node.

use super::target::Target;
use crate::calls::TIMEOUT;
use crate::matrix::Result;
use crate::matrix::call::{Command, PASSWORD, Tally};
use std::process::Stdio;
use std::{env, path};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process;

/// Runs a command, and returns the count in its output. The process has exited by then, so that its
/// CPU time is known.
pub(super) async fn run(target: &Target, command: &Command, expected: usize) -> Result<usize> {
    let Command { line, input, tally } = command;
    let mut child = process_for(target, line)?.spawn().map_err(|it| format!("{line}: {it}"))?;
    let mut stdin = child.stdin.take().expect("it is piped");
    let written = stdin.write_all(input).await;
    drop(stdin);
    if let Tally::Follow(_) = tally {
        let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        let mut count = 0;
        while let Some(line) = lines.next_line().await? {
            count += tally.count(&line, expected);
            if count >= expected {
                child.kill().await?;
                return Ok(count);
            }
        }
    }
    let output = child.wait_with_output().await?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        let last = errors.lines().last().unwrap_or_default();
        return Err(format!("{line}: {}: {last:.300}", output.status).into());
    }
    written?;
    Ok(tally.count(&String::from_utf8_lossy(&output.stdout), expected))
}

/// The process for a command line. Variables tell it about the node, so that flags override them.
fn process_for(target: &Target, line: &str) -> Result<process::Command> {
    let (name, arguments) = line.split_once(' ').unwrap_or((line, ""));
    let programs = &target.programs;
    let program = match name {
        "raft-kv" => programs.ours.clone(),
        "raft-cli" => programs.ours.with_file_name(name),
        "etcdctl" => programs.etcdctl.clone(),
        "etcdutl" => programs.etcdutl.clone(),
        _ => return Err(format!("{name} is no known tool").into()),
    };
    // A bare name is looked up in `PATH`. Any other must not depend on the working directory.
    let is_bare = program.components().count() == 1;
    let mut command =
        process::Command::new(if is_bare { program } else { path::absolute(program)? });
    if name == "raft-cli" {
        command.arg(format!("--timeout={}", TIMEOUT.as_secs()));
    }
    command.args(arguments.split_whitespace()).current_dir(&target.dir).kill_on_drop(true);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.env_clear().envs(env::var_os("PATH").map(|path| ("PATH", path)));
    command.env("RAFT_CONFIG", "/dev/null").env("RAFT_PLAN_DIR", "plans");
    command.env("RAFT_CLUSTER", &target.address).env("ETCDCTL_ENDPOINTS", &target.url);
    command.env("ETCDCTL_COMMAND_TIMEOUT", format!("{}s", TIMEOUT.as_secs()));
    if target.tls.is_some() {
        command.env("RAFT_CERTS_DIR", "certs").env("ETCDCTL_CACERT", "certs/ca.crt");
        command.env("ETCDCTL_CERT", "certs/client.root.crt");
        command.env("ETCDCTL_KEY", "certs/client.root.key");
    }
    if let Some((user, _)) = target.login {
        command.envs(["RAFT_USER", "ETCDCTL_USER"].map(|it| (it, format!("{user}:{PASSWORD}"))));
    }
    Ok(command)
}
