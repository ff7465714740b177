//! `raft-cli user`, `role` and `auth`, and the flags with which every command logs in.

use super::error::CliError;
use super::output::{Output, escape};
use super::values::bytes;
use clap::{Args, Subcommand, ValueEnum};
use raft_kv_client::{Client, ClientError, Login};
use raft_kv_protocol::api::{
    Access, AuthChange, AuthInfo, AuthQuery, KeyRange, Permission, ROOT, Secret,
};
use raft_kv_protocol::error::{AuthError, Error};
use serde_json::json;
use std::convert::Infallible;
use std::ffi::OsString;
use std::io::{self, BufRead as _, Read as _};
use std::os::unix::ffi::OsStrExt as _;

/// The environment variable that holds the password of `--user`.
const PASSWORD_VARIABLE: &str = "RAFT_PASSWORD";

/// The longest password that is read from standard input, in bytes.
const PASSWORD_BYTES_MAX: u64 = 4_096;

pub(super) const USER_EXAMPLES: &str = "\
Examples:
  raft-cli user add ann                      # asks for the password
  raft-cli user add ann --password-stdin < password.txt
  raft-cli user add web --no-password        # logs in by a client certificate for the name web
  raft-cli user grant-role ann reader
  raft-cli user show ann";

pub(super) const ROLE_EXAMPLES: &str = "\
Examples:
  raft-cli role add reader
  raft-cli role grant reader read config/ --prefix
  raft-cli role grant reader readwrite a m   # the keys from a up to but excluding m
  raft-cli role grant reader read --all
  raft-cli role revoke reader config/ --prefix
  raft-cli role show reader";

pub(super) const AUTH_EXAMPLES: &str = "\
Examples:
  raft-cli user add root
  raft-cli auth enable
  raft-cli --user root auth status
  raft-cli --user root auth disable";

/// The value of `--user`.
#[derive(Clone, Debug)]
pub(super) struct UserArg {
    name: String,
    password: Option<Secret>,
}

impl UserArg {
    /// Never fails, because clap would print a rejected value with its password.
    pub(super) fn parse(text: &str) -> Result<Self, Infallible> {
        let split =
            text.split_once(':').map(|(name, password)| (name, Some(Secret::new(password))));
        let (name, password) = split.unwrap_or((text, None));
        Ok(Self { name: name.to_owned(), password })
    }

    /// Whether no user is named, as with an empty environment variable.
    pub(super) fn is_empty(&self) -> bool {
        self.name.is_empty() && self.password.is_none()
    }

    /// Takes a missing password from the environment, or else from the terminal.
    pub(super) fn login(&self) -> Result<Login, CliError> {
        let variable = || std::env::var_os(PASSWORD_VARIABLE).map(|it| Secret::new(it.as_bytes()));
        let password = match self.password.clone().or_else(variable) {
            Some(password) => password,
            None => prompt(
                &format!("Password for {}: ", self.name),
                &format!("set {PASSWORD_VARIABLE}, or use --user NAME:PASSWORD"),
            )?,
        };
        Ok(Login::with_password(&self.name, password))
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum UserCommand {
    /// Add a user without roles
    Add {
        /// The user
        name: String,
        #[command(flatten)]
        password: NewPassword,
    },
    /// Delete a user, which ends the user's log-ins and watches
    Delete {
        /// The user
        name: String,
    },
    /// Change a user's password, which ends the user's log-ins and watches
    Passwd {
        /// The user
        name: String,
        #[command(flatten)]
        password: NewPassword,
    },
    /// Give a role to a user; the role root permits everything
    GrantRole {
        /// The user
        name: String,
        /// The role
        role: String,
    },
    /// Take a role from a user
    RevokeRole {
        /// The user
        name: String,
        /// The role
        role: String,
    },
    /// List a user's roles
    #[command(alias = "get")]
    Show {
        /// The user
        name: String,
    },
    /// List all users
    List,
}

#[derive(Args, Debug)]
#[group(multiple = false)]
pub(super) struct NewPassword {
    /// Read the new password from the first line of standard input
    #[arg(long)]
    password_stdin: bool,
    /// Give the user no password, so that only a client certificate can log in
    #[arg(long)]
    no_password: bool,
}

#[derive(Debug, Subcommand)]
pub(super) enum RoleCommand {
    /// Add a role without permissions
    Add {
        /// The role
        role: String,
    },
    /// Delete a role, and take it from all users
    Delete {
        /// The role
        role: String,
    },
    /// Give a role access to a key or range, in place of any it has to exactly those keys
    Grant {
        /// The role
        role: String,
        /// What the role may do
        access: AccessArg,
        #[command(flatten)]
        keys: Keys,
    },
    /// Remove a role's access to a key or range, given as it was granted
    Revoke {
        /// The role
        role: String,
        #[command(flatten)]
        keys: Keys,
    },
    /// List a role's permissions
    #[command(alias = "get")]
    Show {
        /// The role
        role: String,
    },
    /// List all roles
    List,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum AccessArg {
    Read,
    Write,
    Readwrite,
}

#[derive(Args, Debug)]
pub(super) struct Keys {
    /// The key, or the start of the range
    #[arg(required_unless_present = "all")]
    key: Option<OsString>,
    /// The first key after the range
    #[arg(conflicts_with_all = ["prefix", "from_key"])]
    end: Option<OsString>,
    /// All keys that start with KEY
    #[arg(long, conflicts_with = "from_key")]
    prefix: bool,
    /// KEY and all keys after it
    #[arg(long)]
    from_key: bool,
    /// Every key in the store
    #[arg(long, conflicts_with_all = ["key", "prefix", "from_key"])]
    all: bool,
}

#[derive(Clone, Copy, Debug, Subcommand)]
pub(super) enum AuthCommand {
    /// Require a log-in for every request; gives the user root the role root first
    Enable,
    /// Let every client do everything; users and roles are kept
    Disable,
    /// Show whether authentication is enabled
    Status,
}

pub(super) async fn user(
    command: UserCommand,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    match command {
        UserCommand::Add { name, password } => client.add_user(&name, password.read(&name)?).await,
        UserCommand::Passwd { name, password } => {
            client.set_password(&name, password.read(&name)?).await
        }
        UserCommand::Delete { name } => {
            client.change_auth(AuthChange::DeleteUser { user: name.into() }).await
        }
        UserCommand::GrantRole { name, role } => {
            client.change_auth(AuthChange::GrantRole { user: name.into(), role: role.into() }).await
        }
        UserCommand::RevokeRole { name, role } => {
            let (user, role) = (name.into(), role.into());
            client.change_auth(AuthChange::RevokeRole { user, role }).await
        }
        UserCommand::Show { name } => {
            return show(AuthQuery::User(name.into()), client, output).await;
        }
        UserCommand::List => return show(AuthQuery::Users, client, output).await,
    }?;
    done(output)
}

pub(super) async fn role(
    command: RoleCommand,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let change = match command {
        RoleCommand::Add { role } => AuthChange::AddRole { role: role.into() },
        RoleCommand::Delete { role } => AuthChange::DeleteRole { role: role.into() },
        RoleCommand::Grant { role, access, keys } => {
            if keys.key.iter().chain(&keys.end).any(|key| key.is_empty()) {
                return Err(CliError::usage("a key is empty; to grant every key, use --all"));
            }
            let access = match access {
                AccessArg::Read => Access::Read,
                AccessArg::Write => Access::Write,
                AccessArg::Readwrite => Access::ReadWrite,
            };
            let permission = Permission { access, keys: keys.into_range() };
            AuthChange::GrantPermission { role: role.into(), permission }
        }
        RoleCommand::Revoke { role, keys } => {
            AuthChange::RevokePermission { role: role.into(), keys: keys.into_range() }
        }
        RoleCommand::Show { role } => {
            return show(AuthQuery::Role(role.into()), client, output).await;
        }
        RoleCommand::List => return show(AuthQuery::Roles, client, output).await,
    };
    client.change_auth(change).await?;
    done(output)
}

pub(super) async fn auth(
    command: AuthCommand,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let change = match command {
        AuthCommand::Enable => {
            let grant = AuthChange::GrantRole { user: ROOT.into(), role: ROOT.into() };
            client.change_auth(grant).await.map_err(|error| match error {
                ClientError::Api(Error::Auth { reason: AuthError::UserNotFound }) => {
                    ClientError::Api(AuthError::RootUserMissing.into())
                }
                error => error,
            })?;
            AuthChange::Enable { token_key: Secret::default() }
        }
        AuthCommand::Disable => AuthChange::Disable,
        AuthCommand::Status => return show(AuthQuery::Status, client, output).await,
    };
    client.change_auth(change).await?;
    done(output)
}

fn done(output: &Output) -> Result<(), CliError> {
    Ok(output.line(&json!({ "ok": true }), "OK")?)
}

async fn show(query: AuthQuery, client: &Client, output: &Output) -> Result<(), CliError> {
    let field = if query == AuthQuery::Users { "user" } else { "role" };
    match client.query_auth(query).await? {
        AuthInfo::Status { enabled, revision, .. } => {
            let text =
                format!("Authentication is {}", if enabled { "enabled" } else { "disabled" });
            output.line(&json!({ "enabled": enabled, "revision": revision }), &text)?;
        }
        AuthInfo::Names(names) => {
            for name in names {
                output.line(&json!({ field: name }), &escape(name.as_bytes()))?;
            }
        }
        AuthInfo::Permissions(permissions) => {
            for permission in permissions {
                output.line(&permission, &permission.to_string())?;
            }
        }
    }
    Ok(())
}

impl Keys {
    fn into_range(self) -> KeyRange {
        let start = bytes(self.key.unwrap_or_default());
        let is_prefix = self.prefix || self.all || (self.from_key && start.is_empty());
        match self.end {
            Some(end) => KeyRange::Between { start, end: bytes(end) },
            None if is_prefix => KeyRange::Prefix(start),
            None if self.from_key => KeyRange::From(start),
            None => KeyRange::Key(start),
        }
    }
}

impl NewPassword {
    fn read(&self, user: &str) -> Result<Option<Secret>, CliError> {
        if self.no_password {
            return Ok(None);
        }
        let password = if self.password_stdin { first_line()? } else { prompt_twice(user)? };
        if password.expose().is_empty() {
            return Err(CliError::usage("the password is empty; give one, or use --no-password"));
        }
        let text = &*String::from_utf8_lossy(password.expose());
        if text.contains(char::is_control) {
            return Err(CliError::usage(
                "the password has a control character, so nobody could type it; if it comes from \
                 a file, save that as UTF-8",
            ));
        }
        if text.trim() != text || !raft_kv_admin::escape::first_hidden(text).is_empty() {
            super::output::warn("the password has an invisible character, or a blank at one end");
        }
        Ok(Some(password))
    }
}

fn first_line() -> Result<Secret, CliError> {
    let mut line = String::new();
    let text = raft_kv_text::decoder(io::stdin()).take(PASSWORD_BYTES_MAX + 1);
    let length = io::BufReader::new(text).read_line(&mut line);
    match length {
        Ok(length) if length as u64 <= PASSWORD_BYTES_MAX => {
            Ok(Secret::new(line.trim_end_matches(['\r', '\n'])))
        }
        _ => Err(CliError::usage(format!(
            "cannot read a password from standard input; send one line of UTF-8, of less than \
             {PASSWORD_BYTES_MAX} bytes"
        ))),
    }
}

fn prompt_twice(user: &str) -> Result<Secret, CliError> {
    let advice = "use --password-stdin";
    let password = prompt(&format!("New password for {user}: "), advice)?;
    if prompt("Repeat the password: ", advice)? != password {
        return Err(CliError::usage("the passwords differ; try again"));
    }
    Ok(password)
}

fn prompt(question: &str, advice: &str) -> Result<Secret, CliError> {
    let answer = rpassword::prompt_password(question).map(Secret::new);
    answer.map_err(|_| {
        CliError::usage(format!("there is no terminal to ask for the password; {advice}"))
    })
}
