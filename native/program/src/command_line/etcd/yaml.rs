//! Reads etcd's YAML file as Go does: only its first document, with merge keys, and with the last
//! of several equal keys. Values stay as they were written, since each setting has its own parser.

use saphyr::{ScalarStyle, Yaml, YamlLoader};
use saphyr_parser::Parser;
use std::collections::BTreeMap;

/// The first document of `text`.
pub(super) fn load(text: &str) -> Result<Yaml<'_>, String> {
    let mut loader = YamlLoader::<Yaml<'_>>::default();
    loader.early_parse(false);
    loader.allow_duplicate_keys(true);
    Parser::new_from_str(text).load(&mut loader, false).map_err(|error| error.to_string())?;
    if let Some(error) = loader.error() {
        return Err(error.to_string());
    }
    let first = loader.into_documents().into_iter().next();
    first.filter(Yaml::is_mapping).ok_or_else(|| "it has no keys".to_owned())
}

/// The entries of a map, and those that it merges in. Go matches keys in any case.
pub(super) fn entries<'a, 'b>(map: &'a Yaml<'b>) -> BTreeMap<String, &'a Yaml<'b>> {
    let own = map.as_mapping().into_iter().flatten();
    let mut all: BTreeMap<_, _> = own
        .map(|(key, value)| (flag_value(key).unwrap_or_default().to_lowercase(), value))
        .collect();
    let merged = all.remove("<<").map_or(&[][..], |merged| match merged {
        Yaml::Sequence(maps) => maps,
        map => std::slice::from_ref(map),
    });
    for (key, value) in merged.iter().flat_map(entries) {
        all.entry(key).or_insert(value);
    }
    all
}

/// A value in the syntax of a flag, unless it has a map.
pub(super) fn flag_value(value: &Yaml<'_>) -> Option<String> {
    match value {
        Yaml::Representation(text, ScalarStyle::Plain, None)
            if ["~", "null", "Null", "NULL"].contains(&&**text) =>
        {
            Some(String::new())
        }
        Yaml::Representation(text, ..) => Some(text.to_string()),
        Yaml::Sequence(items) => {
            Some(items.iter().map(flag_value).collect::<Option<Vec<_>>>()?.join(","))
        }
        _ => None,
    }
}
