//! Reads etcd's sources of settings: flags in Go's syntax, `ETCD_*` variables and a YAML file.

use super::flags::{self, Flag, Treatment};
use super::unknown::Unknown;
use super::yaml;
use crate::command_line::config_file;
use raft_kv_admin::escape::first_hidden;
use raft_kv_admin::typed;
use saphyr::Yaml;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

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
    /// The settings that etcd does not have, unless their value turns something off.
    unknown: Vec<Unknown>,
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
            settings.unknown.clear();
            settings.read_file(&file)?;
        }
        for unknown in &settings.unknown {
            if let Some(flag) = unknown.missing_check(|flag| settings.by_name.contains_key(flag)) {
                return Err(format!(
                    "etcd has no setting {}, and there is no --{flag}, so a check may be missing; \
                     correct that name, or remove the setting",
                    unknown.source
                ));
            }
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
                let key = source.strip_prefix("ETCD_").unwrap_or(&source).to_ascii_lowercase();
                self.add_unknown(source, "", &key, &value.to_string_lossy());
            }
        }
        Ok(())
    }

    fn add_unknown(&mut self, source: String, section: &str, key: &str, value: &str) {
        self.notices.push(format!("ignoring {source}: etcd has no such setting"));
        if switch(value) != Ok(false) {
            let section = section.replace('_', "-");
            let name = flag_name(&section, &key.replace('_', "-"));
            self.unknown.push(Unknown { source, section, name });
        }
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
        let arguments = arguments.strip_suffix(&["--".into()]).unwrap_or(arguments);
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
        let map = yaml::load(&text).map_err(|error| unusable(&(error + &first_hidden(&text))))?;
        self.read_section(file, "", &map)
    }

    fn read_section(&mut self, file: &str, section: &str, map: &Yaml<'_>) -> Result<(), String> {
        for (key, value) in yaml::entries(map) {
            let source = format!("{section}{key} in {file}");
            match (flags::find(&flag_name(section, &key)), yaml::flag_value(value)) {
                (_, Some(value)) if value.is_empty() => {}
                (Some(flag), Some(value)) => self.set(flag, source, &value),
                (None, None) if section.is_empty() && value.is_mapping() => {
                    self.read_section(file, &format!("{key}."), value)?;
                }
                (None, value) => {
                    self.add_unknown(source, section, &key, &value.unwrap_or_default());
                }
                (Some(_), None) => return Err(format!("{source} has a map; give a value")),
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

    /// A number above zero, up to `max`. Any other means the default.
    pub(super) fn count(&mut self, name: &str, max: u64) -> Result<Option<u64>, String> {
        let given = self.take_with(name, |text| integer(text).ok_or("not a whole number"))?;
        let given = given.and_then(|count| u64::try_from(count).ok()).filter(|count| *count > 0);
        Ok(self.limit(name, given, max))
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
        self.take_with(name, |text| duration(text, Duration::from_nanos(1)))
    }

    /// A comma-separated list.
    pub(super) fn list<T: FromStr<Err: Display>>(&mut self, name: &str) -> Result<Vec<T>, String> {
        let parse =
            |text: &str| text.split_terminator(',').map(|item| item.trim().parse()).collect();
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

/// Parses an integer as Go's flags and its YAML do. Helm renders large ones as `8.589934592e+09`.
fn integer(text: &str) -> Option<i128> {
    let text = text.trim().replace('_', "").to_ascii_lowercase();
    let prefixed = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)].into_iter();
    let exact = prefixed.filter_map(|(prefix, radix)| Some((text.strip_prefix(prefix)?, radix)));
    let float = text.parse().ok().filter(|float: &f64| float.fract() == 0.0);
    let mut all = exact.filter_map(|(digits, radix)| i128::from_str_radix(digits, radix).ok());
    all.next().or(float.map(|float| float as i128))
}

/// Parses a duration, or a bare number of `unit`. A negative one turns its feature off, as 0 does.
pub(super) fn duration(text: &str, unit: Duration) -> Result<Duration, String> {
    let nanos = integer(text).map(|count| count.saturating_mul(unit.as_nanos() as i128));
    match (nanos, text.strip_prefix('-')) {
        (Some(nanos), _) => Ok(Duration::from_nanos(nanos.clamp(0, u64::MAX.into()) as u64)),
        (None, Some(negative)) => typed::duration(negative).map(|_| Duration::ZERO),
        (None, None) => typed::duration(text),
    }
}

fn switch(value: &str) -> Result<bool, &'static str> {
    match value.to_ascii_lowercase().as_str() {
        "1" | "t" | "true" | "y" | "yes" | "on" => Ok(true),
        "0" | "f" | "false" | "n" | "no" | "off" => Ok(false),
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
