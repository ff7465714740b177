//! Reads etcd's sources of settings: flags in Go's syntax, `ETCD_*` variables and a YAML file.

use super::flags::{self, Flag, Treatment};
use crate::command_line::config_file;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;
use yaml_rust2::{Yaml, YamlLoader};

#[derive(Debug)]
struct Setting {
    flag: Flag,
    /// The flag, variable or key as the user wrote it.
    source: String,
    value: String,
}

/// The settings that have not been applied yet. Reading one removes it, so none can be overlooked.
#[derive(Debug, Default)]
pub(super) struct Settings {
    by_name: BTreeMap<&'static str, Setting>,
    pub(super) notices: Vec<String>,
}

/// The flag that an `ETCD_*` variable sets.
pub(super) fn flag_of_variable(name: &OsStr) -> Option<Flag> {
    flags::find(&name.to_str()?.strip_prefix("ETCD_")?.to_ascii_lowercase().replace('_', "-"))
}

impl Settings {
    /// Collects the settings that are to be applied, and the notices about those that are ignored.
    pub(super) fn collect(
        arguments: &[OsString],
        environment: &[(OsString, OsString)],
    ) -> Result<Self, String> {
        let mut settings = Self::default();
        settings.read_variables(environment)?;
        settings.read_arguments(arguments)?;
        if let Some(file) = settings.take::<String>("config-file")? {
            for Setting { source, .. } in std::mem::take(&mut settings.by_name).into_values() {
                settings
                    .notices
                    .push(format!("ignoring {source}: as in etcd, only {file} applies"));
            }
            settings.read_file(&file)?;
        }
        let unapplied = |_: &_, it: &mut Setting| it.flag.row.treatment != Treatment::Applied;
        for (_, Setting { flag, source, value }) in settings.by_name.extract_if(.., unapplied) {
            let (initial, rest) = flag.row.note.split_at(1);
            let note = initial.to_lowercase() + rest;
            let is_off =
                if flag.takes_value { value == "off" } else { switch(&value) == Ok(false) };
            if flag.row.treatment == Treatment::Ignored {
                settings.notices.push(format!("ignoring {source}: {note}"));
            } else if !is_off {
                return Err(format!("raft-kv does not support {source}; {note}"));
            }
        }
        Ok(settings)
    }

    /// An empty value unsets the flag.
    fn set(&mut self, flag: Flag, source: String, value: &str) {
        if value.is_empty() {
            self.by_name.remove(flag.name);
        } else {
            self.by_name.insert(flag.name, Setting { flag, source, value: value.to_owned() });
        }
    }

    fn read_variables(&mut self, environment: &[(OsString, OsString)]) -> Result<(), String> {
        for (name, value) in environment.iter().filter(|(_, value)| !value.is_empty()) {
            let source = name.to_string_lossy().into_owned();
            if let Some(flag) = flag_of_variable(name) {
                self.set(flag, source, text(value)?);
            } else if source.starts_with("ETCD_") || source.starts_with("RAFT_KV_") {
                self.notices.push(format!("ignoring {source}: etcd has no such setting"));
            }
        }
        Ok(())
    }

    /// Lowers the `value` of `flag` to `max`, with a notice. etcd has no such ceiling.
    pub(super) fn limit<T: Ord + Copy + std::fmt::Debug>(
        &mut self,
        flag: &str,
        value: Option<T>,
        max: T,
    ) -> Option<T> {
        if value? > max {
            self.notices.push(format!("--{flag} is lowered to its maximum, {max:?}"));
        }
        Some(value?.min(max))
    }

    /// Go takes one dash or two, and a switch has a value only after `=`.
    fn read_arguments(&mut self, arguments: &[OsString]) -> Result<(), String> {
        let mut arguments = arguments.iter().map(|argument| text(argument));
        while let Some(argument) = arguments.next().transpose()? {
            let (source, value) =
                argument.split_once('=').map_or((argument, None), |(name, it)| (name, Some(it)));
            let name = source.strip_prefix("--").or_else(|| source.strip_prefix('-'));
            let flag = name.and_then(flags::find).ok_or_else(|| {
                format!("{source:?} is not a flag of an etcd server; see raft-kv etcd --help")
            })?;
            let value = match (value, flag.takes_value) {
                (Some(""), false) => None,
                (None, false) => Some("true"),
                (None, true) => arguments.next().transpose()?,
                (value, _) => value,
            };
            let value = value.ok_or_else(|| format!("{source} has no value; give one"))?;
            self.set(flag, source.to_owned(), value);
        }
        Ok(())
    }

    fn read_file(&mut self, file: &str) -> Result<(), String> {
        let unusable = |problem: &dyn Display| format!("cannot read {file} ({problem}); check it");
        let text = config_file::read(Path::new(file)).map_err(|error| unusable(&error))?;
        let documents = YamlLoader::load_from_str(text.trim_start_matches('\u{feff}'));
        match documents.map_err(|error| unusable(&error))?.first() {
            Some(map @ Yaml::Hash(_)) => self.read_section(file, "", map),
            _ => Err(unusable(&"it has no keys")),
        }
    }

    fn read_section(&mut self, file: &str, section: &str, map: &Yaml) -> Result<(), String> {
        for (key, value) in map.as_hash().into_iter().flatten() {
            // Go matches keys in any case.
            let key = key.as_str().unwrap_or_default().to_ascii_lowercase();
            let source = format!("{section}{key} in {file}");
            match (flags::find(&flag_name(section, &key)), flag_value(value)) {
                // A merge key includes other maps.
                _ if key == "<<" => return Err(format!("{source} is not supported; expand it")),
                (_, Some(value)) if value.is_empty() => {}
                (Some(flag), Some(value)) => self.set(flag, source, &value),
                (None, None) if section.is_empty() && value.as_hash().is_some() => {
                    self.read_section(file, &format!("{key}."), value)?;
                }
                (None, _) if !source.contains("-transport-security") => {
                    self.notices.push(format!("ignoring {source}: raft-kv has no such setting"));
                }
                _ => return Err(format!("{source} is unknown or malformed; correct or remove it")),
            }
        }
        Ok(())
    }

    /// Removes and parses a setting.
    pub(super) fn take_with<T, E: Display>(
        &mut self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, String> {
        debug_assert!(flags::find(name).is_some_and(|it| it.row.treatment == Treatment::Applied));
        let Some(Setting { source, value, .. }) = self.by_name.remove(name) else {
            return Ok(None);
        };
        parse(&value).map(Some).map_err(|error| {
            let message = format!("invalid value for {source}: {error}");
            if message.contains("; ") { message } else { message + "; correct it" }
        })
    }

    pub(super) fn take<T: FromStr<Err: Display>>(
        &mut self,
        name: &str,
    ) -> Result<Option<T>, String> {
        self.take_with(name, str::parse)
    }

    pub(super) fn switch(&mut self, name: &str) -> Result<Option<bool>, String> {
        self.take_with(name, switch)
    }

    /// A duration, unless it is 0, which means the default. The file has them in nanoseconds.
    pub(super) fn duration(&mut self, name: &str) -> Result<Option<Duration>, String> {
        Ok(self.duration_or_zero(name)?.filter(|duration| !duration.is_zero()))
    }

    /// The same for a flag whose value 0 does not mean the default.
    pub(super) fn duration_or_zero(&mut self, name: &str) -> Result<Option<Duration>, String> {
        let parse = |text: &str| {
            text.parse().map(Duration::from_nanos).or_else(|_| humantime::parse_duration(text))
        };
        self.take_with(name, parse)
    }

    /// A comma-separated list.
    pub(super) fn list<T: FromStr<Err: Display>>(&mut self, name: &str) -> Result<Vec<T>, String> {
        let parse = |text: &str| text.split(',').map(|item| item.trim().parse()).collect();
        Ok(self.take_with::<_, T::Err>(name, parse)?.unwrap_or_default())
    }

    /// Checks that every setting has been applied, and returns the notices.
    pub(super) fn finish(self) -> Result<Vec<String>, String> {
        match self.by_name.into_values().next() {
            Some(Setting { source, .. }) => Err(format!("{source} has no effect here; remove it")),
            None => Ok(self.notices),
        }
    }
}

fn text(value: &OsStr) -> Result<&str, String> {
    value.to_str().ok_or_else(|| format!("{value:?} is not UTF-8; use another value"))
}

fn switch(value: &str) -> Result<bool, &'static str> {
    match value.to_ascii_lowercase().as_str() {
        "1" | "t" | "true" | "yes" | "on" => Ok(true),
        "0" | "f" | "false" | "no" | "off" => Ok(false),
        _ => Err("not a Boolean; give true or false"),
    }
}

/// The name of the flag for a key of the file.
fn flag_name(section: &str, key: &str) -> String {
    let prefix = match (section, key.starts_with("allowed-")) {
        ("client-transport-security.", true) => "client-cert-",
        ("peer-transport-security.", true) => "peer-cert-",
        ("client-transport-security.", false) => "",
        ("peer-transport-security.", false) => "peer-",
        ("discovery-config.", _) => "discovery-",
        _ => section,
    };
    format!("{prefix}{key}")
}

/// A value of the file in the syntax of a flag, unless it is a map.
fn flag_value(value: &Yaml) -> Option<String> {
    Some(match value {
        Yaml::String(text) | Yaml::Real(text) => text.clone(),
        Yaml::Integer(number) => number.to_string(),
        Yaml::Boolean(switch) => switch.to_string(),
        Yaml::Null => String::new(),
        Yaml::Array(items) => items.iter().map(flag_value).collect::<Option<Vec<_>>>()?.join(","),
        _ => return None,
    })
}
