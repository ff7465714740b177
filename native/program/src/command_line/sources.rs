//! The sources of settings: flags, `RAFT_KV_*` variables and a TOML file, in that precedence.
//!
//! Variables and keys are derived from the clap definition, and are appended to the command line as
//! flags. Every source therefore has the same syntax and validation, and a new flag needs no code
//! here. A subcommand inherits the settings that it shares with the node, such as `--data-dir`.

use crate::command_line::config_file;
use crate::command_line::spelling::is_close;
use crate::error::ExitError;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};
use raft_kv_admin::escape;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use toml::{Table, Value};

const VARIABLE_PREFIX: &str = "RAFT_KV_";

/// The flag that names the file.
const CONFIG: &str = "config";

/// An unknown variable with one of these in its name may have been meant to protect the node or its
/// data.
const PROTECTIVE_PARTS: [&str; 10] =
    ["-ca-", "allow", "archive", "auth", "bootstrap", "cert", "config", "crl", "ssl", "tls"];

/// The value of one flag from a variable or from the file.
#[derive(Debug)]
struct Setting {
    /// The variable or the file, for error messages.
    source: String,
    /// The equivalent command-line arguments. Empty for a switch that is off.
    arguments: Vec<OsString>,
}

/// The settings from the variables and the file.
#[derive(Debug, Default)]
pub(super) struct Settings {
    /// By the name of their flag, without the dashes.
    by_flag: BTreeMap<String, Setting>,
    /// The warnings about the variables that are ignored.
    pub(super) notices: Vec<String>,
}

impl Settings {
    /// Collects the settings that `command_line` does not override.
    ///
    /// # Errors
    /// A variable or key is misspelled or has the wrong type, or the file is unusable.
    pub(super) fn collect(
        node: &Command,
        command_line: &[OsString],
        environment: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Self, ExitError> {
        // If the command line asks for help or is malformed, the caller's own parse reports that.
        let Some(matches) = parse_partial(node, command_line) else { return Ok(Self::default()) };
        let subcommand = matches
            .subcommand()
            .and_then(|(name, matches)| Some((node.find_subcommand(name)?, matches)));
        let (command, matches) = subcommand.unwrap_or((node, &matches));

        let mut file = matches.get_one::<PathBuf>(CONFIG).cloned();
        let (mut settings, mut notices) = (BTreeMap::new(), Vec::new());
        for (name, value) in environment {
            match flag_of_variable(node, &name.to_string_lossy(), &value, &mut notices)? {
                Some((CONFIG, _)) => file = file.or(Some(value.into())),
                Some((long, flag)) => {
                    settings.insert(long.to_owned(), from_variable(flag, &name, &value)?);
                }
                None => {}
            }
        }
        if let Some(file) = file {
            for (long, setting) in from_file(node, &file)? {
                settings.entry(long).or_insert(setting);
            }
        }
        let is_given = |flag: &Arg| {
            matches.value_source(flag.get_id().as_str()) == Some(ValueSource::CommandLine)
        };
        settings.retain(|long, _| find_flag(command, long).is_some_and(|flag| !is_given(flag)));
        Ok(Self { by_flag: settings, notices })
    }

    /// Adds the settings to `command_line` as flags.
    pub(super) fn apply(&self, mut command_line: Vec<OsString>) -> Vec<OsString> {
        let end = command_line.iter().position(|argument| argument == "--");
        let positional = command_line.split_off(end.unwrap_or(command_line.len()));
        command_line.extend(self.by_flag.values().flat_map(|setting| setting.arguments.clone()));
        command_line.extend(positional);
        command_line
    }

    /// Names the source of each flag that `error` mentions, since the user did not type that flag.
    pub(super) fn attribute(&self, mut error: ExitError) -> ExitError {
        let words = error.message.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
        let mentioned: Vec<&str> = words.filter_map(|word| word.strip_prefix("--")).collect();
        let sources: Vec<String> = (self.by_flag.iter())
            .filter(|(long, _)| mentioned.contains(&long.as_str()))
            .map(|(long, setting)| format!("--{long} is set by {}", setting.source))
            .collect();
        if !sources.is_empty() {
            let at = error.message.find("; ").unwrap_or(error.message.len());
            error.message.insert_str(at, &format!(" ({})", sources.join(", ")));
        }
        error
    }
}

/// Parses a command line that may lack required flags.
fn parse_partial(node: &Command, command_line: &[OsString]) -> Option<ArgMatches> {
    match node.clone().try_get_matches_from(command_line) {
        Err(error) if error.kind() == ErrorKind::MissingRequiredArgument => {
            node.clone().ignore_errors(true).try_get_matches_from(command_line).ok()
        }
        result => result.ok(),
    }
}

fn find_flag<'a>(command: &'a Command, long: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|flag| flag.get_long() == Some(long))
}

/// The flag that a variable sets, with its name. An empty variable counts as unset.
fn flag_of_variable<'a>(
    node: &'a Command,
    name: &str,
    value: &OsStr,
    notices: &mut Vec<String>,
) -> Result<Option<(&'a str, &'a Arg)>, ExitError> {
    let Some(suffix) = name.strip_prefix(VARIABLE_PREFIX).filter(|_| !value.is_empty()) else {
        return Ok(None);
    };
    let flags = || node.get_arguments().filter_map(|flag| Some((flag.get_long()?, flag)));
    let found = flags().find(|(long, _)| long.to_ascii_uppercase().replace('-', "_") == suffix);
    if found.is_some() || is_service_link(name, value) {
        return Ok(found);
    }
    let (as_flag, name) = (suffix.to_ascii_lowercase().replace('_', "-"), name.escape_debug());
    let is_protective = PROTECTIVE_PARTS.iter().any(|it| format!("-{as_flag}-").contains(it));
    if is_protective || flags().any(|(long, _)| is_close(&as_flag, long)) {
        return Err(ExitError::usage(format!(
            "unknown environment variable {name}; unset it, or name it after a flag in raft-kv \
             --help"
        )));
    }
    notices.push(format!("ignoring {name}: raft-kv has no such setting"));
    Ok(None)
}

/// Whether Kubernetes injects this variable for a Service whose name starts with `raft-kv`, as it
/// does `RAFT_KV_SERVICE_HOST`, `RAFT_KV_PORT_8001_TCP` and `RAFT_KV_PORT=tcp://10.0.0.1:8001`.
fn is_service_link(name: &str, value: &OsStr) -> bool {
    ["_SERVICE_HOST", "_SERVICE_PORT", "_PORT_"].iter().any(|part| name.contains(part))
        || (name.ends_with("_PORT") && value.to_string_lossy().contains("://"))
}

/// Converts a variable. A repeatable flag takes a comma-separated list.
fn from_variable(flag: &Arg, name: &OsStr, value: &OsStr) -> Result<Setting, ExitError> {
    let source = name.to_string_lossy().into_owned();
    let arguments = match (flag.get_action(), value.to_str()) {
        (ArgAction::SetTrue, text) => match text.map(str::to_ascii_lowercase).as_deref() {
            Some("true" | "1") => vec![argument(flag, None)],
            Some("false" | "0") => Vec::new(),
            _ => {
                let problem = format!("invalid value {value:?} for {source}");
                return Err(ExitError::usage(format!("{problem}; set it to true or false")));
            }
        },
        (ArgAction::Append, Some(list)) => {
            list.split(',').map(|item| argument(flag, Some(item.trim().as_ref()))).collect()
        }
        _ => vec![argument(flag, Some(value))],
    };
    Ok(Setting { source, arguments })
}

/// Reads the file. Its keys are the names of flags, with either dashes or underscores.
fn from_file(node: &Command, path: &Path) -> Result<BTreeMap<String, Setting>, ExitError> {
    let source = path.to_string_lossy().escape_debug().to_string();
    let text = config_file::read(path).map_err(|error| {
        ExitError::usage(format!("cannot read {source} ({error}); check the file in --config"))
    })?;
    let table: Table = text.parse().map_err(|error: toml::de::Error| {
        let offset = error.span().map_or(0, |span| span.start);
        let line = 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        let problem = error.message().replace('\n', ", ") + &escape::first_hidden(&text);
        ExitError::usage(format!(
            "invalid TOML in {source}, line {line} ({problem}); write lines like id = 1 or \
             data-dir = \"data\""
        ))
    })?;
    let directory = path.parent().unwrap_or(Path::new(""));
    let mut settings = BTreeMap::new();
    for (key, value) in &table {
        let invalid = |problem: &str, advice: &str| {
            ExitError::usage(format!("{problem} '{}' in {source}; {advice}", key.escape_debug()))
        };
        let long = key.replace('_', "-");
        let flag = find_flag(node, &long).filter(|_| long != CONFIG).ok_or_else(|| {
            invalid("unknown key", "use the name of a flag in raft-kv --help, outside any table")
        })?;
        let arguments = from_value(flag, value, directory)
            .map_err(|advice| invalid("wrong type of value for", advice))?;
        if settings.insert(long, Setting { source: source.clone(), arguments }).is_some() {
            return Err(invalid("duplicate key", "remove one of its two spellings"));
        }
    }
    Ok(settings)
}

/// Converts a value of the file, or returns advice on the right type. A relative path starts at the
/// file's `directory`, so that its meaning does not depend on the working directory.
fn from_value(flag: &Arg, value: &Value, directory: &Path) -> Result<Vec<OsString>, &'static str> {
    let is_path = matches!(
        flag.get_value_hint(),
        ValueHint::AnyPath | ValueHint::FilePath | ValueHint::DirPath
    );
    let text_of = |value: &Value| match value {
        Value::String(path) if is_path && !path.is_empty() => Ok(directory.join(path).into()),
        Value::String(text) => Ok(OsString::from(text)),
        _ if is_path => Err("give a path in quotes"),
        Value::Integer(number) => Ok(number.to_string().into()),
        Value::Float(number) => Ok(number.to_string().into()),
        _ => Err("give a string or a number"),
    };
    let takes_list = flag.get_value_names().unwrap_or_default().iter().any(|it| it.contains(','));
    let values: Vec<OsString> = match (flag.get_action(), value) {
        (ArgAction::SetTrue, Value::Boolean(is_on)) => {
            return Ok(is_on.then(|| argument(flag, None)).into_iter().collect());
        }
        (ArgAction::SetTrue, _) => return Err("give true or false, without quotes"),
        (ArgAction::Append, Value::Array(items)) => {
            items.iter().map(text_of).collect::<Result<_, _>>()?
        }
        (_, Value::Array(items)) if takes_list => {
            vec![items.iter().map(text_of).collect::<Result<Vec<_>, _>>()?.join(OsStr::new(","))]
        }
        _ => vec![text_of(value)?],
    };
    Ok(values.iter().map(|value| argument(flag, Some(value.as_os_str()))).collect())
}

/// Formats `--flag` or `--flag=value`. With the equals sign, a value may start with a dash.
fn argument(flag: &Arg, value: Option<&OsStr>) -> OsString {
    let mut argument = OsString::from(format!("--{}", flag.get_long().unwrap_or_default()));
    if let Some(value) = value {
        argument.push("=");
        argument.push(value);
    }
    argument
}

#[cfg(test)]
mod tests {
    use crate::command_line::config_file::tests::temporary;
    use crate::command_line::{Parsed, parse_with_environment};
    use crate::error::ExitError;
    use raft_kv_cli::shared::EXIT_USAGE;
    use raft_kv_protocol::id::NodeId;
    use raft_kv_server::NodeOptions;
    use std::ffi::OsString;

    const THREE: &str = "localhost:1,localhost:2,localhost:3";

    fn options(flags: &[&str], variables: &[(&str, &str)]) -> Result<NodeOptions, ExitError> {
        let command_line = ["raft-kv"].iter().chain(flags).map(OsString::from);
        let variable = |(name, value): &(&str, &str)| (OsString::from(name), OsString::from(value));
        match parse_with_environment(command_line, variables.iter().map(variable))? {
            Parsed::Run { options, .. } => Ok(*options),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn flags_variables_and_keys_are_equivalent() {
        let retention = "--history-retention=1h,1GB";
        let flags = ["--id=2", "--cluster", THREE, "--no-bootstrap", retention, "--data-dir=/d"];
        let expected = options(&flags, &[]).unwrap();
        let variables = [
            ("RAFT_KV_ID", "2"),
            ("RAFT_KV_CLUSTER", THREE),
            ("RAFT_KV_NO_BOOTSTRAP", "true"),
            ("RAFT_KV_HISTORY_RETENTION", "1h, 1GB"),
            ("RAFT_KV_DATA_DIR", "/d"),
        ];
        assert_eq!(options(&[], &variables).unwrap(), expected);
        let (_dir, file) = temporary(
            "id = 2\ncluster = ['localhost:1', 'localhost:2', 'localhost:3']\n\
             no-bootstrap = true\nhistory-retention = ['1h', '1GB']\ndata_dir = '/d'",
        );
        assert_eq!(options(&["--config", &file], &[]).unwrap(), expected);
        assert_eq!(options(&[], &[("RAFT_KV_CONFIG", &file)]).unwrap(), expected);
    }

    #[test]
    fn flag_overrides_variable_which_overrides_file() {
        let (_dir, file) = temporary(&format!("id = 1\ncluster = '{THREE}'\nno-bootstrap = true"));
        let chosen = |flags: &[&str], variables: &[(&str, &str)]| {
            let options = options(&[&["--config", &file], flags].concat(), variables).unwrap();
            (options.id, options.no_bootstrap)
        };
        let variables = [("RAFT_KV_ID", "2"), ("RAFT_KV_NO_BOOTSTRAP", "false")];
        assert_eq!(chosen(&[], &[("RAFT_KV_ID", "")]), (NodeId(1), true));
        assert_eq!(chosen(&[], &variables), (NodeId(2), false));
        assert_eq!(chosen(&["--id", "3", "--no-bootstrap"], &variables), (NodeId(3), true));
    }

    #[test]
    fn relative_path_in_the_file_starts_at_its_directory() {
        let (dir, file) = temporary("data-dir = 'data'");
        assert_eq!(options(&["--config", &file], &[]).unwrap().data_dir, dir.path().join("data"));
    }

    #[test]
    fn variables_of_kubernetes_services_are_ignored() {
        let variables = [
            ("RAFT_KV_PORT", "tcp://10.0.0.1:8001"),
            ("RAFT_KV_PORT_8001_TCP_ADDR", "10.0.0.1"),
            ("RAFT_KV_SERVICE_HOST", "10.0.0.1"),
            ("RAFT_KV_SERVICE_PORT_HTTPS", "8001"),
            ("RAFT_KV_CLIENT_PORT", "tcp://10.0.0.2:8001"),
        ];
        assert_eq!(options(&[], &variables), options(&[], &[]));
    }

    #[test]
    fn unknown_variable_that_protects_nothing_gets_a_warning() {
        for name in ["RAFT_KV_VERSION", "RAFT_KV_UID", "RAFT_KV_BIN", "RAFT_KV_PORT"] {
            let parsed = parse_with_environment(["raft-kv".into()], [(name.into(), "1".into())]);
            let Ok(Parsed::Run { logging, .. }) = parsed else { panic!("{name}: {parsed:?}") };
            assert_eq!(logging.notices, [format!("ignoring {name}: raft-kv has no such setting")]);
        }
    }

    #[test]
    fn errors_are_one_line_and_name_their_source() {
        let check = |error: ExitError, source: &str| {
            assert_eq!(error.exit, EXIT_USAGE, "{error:?}");
            assert!(error.message.contains(source), "{source}: {error:?}");
            assert!(error.message.contains("; ") && !error.message.contains('\n'), "{error:?}");
        };
        for variable in [
            ("RAFT_KV_NO_BOOSTRAP", "true"),
            ("RAFT_KV_NO_BOOTSTRAP", "perhaps"),
            ("RAFT_KV_DATADIR", "/data"),
            ("RAFT_KV_JION", "localhost:4"),
            ("RAFT_KV_CONFIG_FILE", "node.toml"),
            ("RAFT_KV_TLS_REVOCATIONS", "ca.crl"),
            ("RAFT_KV_ID", "x"),
            ("RAFT_KV_ID", "4"),
            ("RAFT_KV_JOIN", "localhost:4"),
            ("RAFT_KV_ELECTION_TIMEOUT", "60"),
        ] {
            let error = options(&["--cluster", THREE], &[("RAFT_KV_ID", "1"), variable]);
            check(error.unwrap_err(), variable.0);
        }
        for text in [
            "data-dri = 'x'",
            "[node]\nid = 1",
            "config = 'other.toml'",
            "id = ",
            "id = [1]",
            "data-dir = 1",
            "data-dir = 'a'\ndata_dir = 'b'",
            "no-bootstrap = 'yes'",
            "bind = 'localhost'",
            "\"a\\nb\" = 1",
        ] {
            let (_dir, file) = temporary(text);
            check(options(&["--config", &file], &[]).unwrap_err(), &file);
        }
        check(options(&["--config", "/dev/zero"], &[]).unwrap_err(), "/dev/zero");
    }
}
