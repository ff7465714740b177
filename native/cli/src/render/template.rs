//! Templates in Jinja's syntax. A missing key is an error, and a value is never escaped or run.

use crate::document::{Kind, Node, json};
use crate::error::CliError;
use crate::mirror::Keys;
use crate::output::escape;
use crate::shared::{EXIT_OTHER, EXIT_USAGE};
use crate::values::read_file;
use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Enumerator, Object, Rest, ValueKind, ValueOrKwargs};
use minijinja::{
    AutoEscape, Environment, Error, ErrorKind, UndefinedBehavior, Value, context, escape_formatter,
};
use raft_kv_client::Bytes;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};

const BYTES_MAX: usize = 16 << 20;

/// The filters that turn their arguments into text or a number. Even in the strict mode, many of
/// them would take a missing value for an empty one.
const CHECKED_FILTERS: &str = "abs bool capitalize e escape float format fromjson indent int \
    join lines lower pprint replace round safe split string sum title tojson trim upper";

pub(super) struct Template {
    environment: Environment<'static>,
    name: String,
}

impl Template {
    pub(super) fn read(path: &Path) -> Result<Self, CliError> {
        Self::new(path.display().to_string(), read_file(path, BYTES_MAX)?)
    }

    fn new(name: String, source: String) -> Result<Self, CliError> {
        let mut environment = Environment::new();
        environment.set_undefined_behavior(UndefinedBehavior::Strict);
        environment.set_auto_escape_callback(|_| AutoEscape::None);
        environment.set_unknown_method_callback(|state, value, method, arguments| {
            // The second argument of `get` is a default, which may be missing if it is not needed.
            arguments.iter().filter(|_| method != "get").try_for_each(check_argument)?;
            minijinja_contrib::pycompat::unknown_method_callback(state, value, method, arguments)
        });
        environment.add_filter("fromjson", from_json);
        let plain = Arc::new(environment.clone());
        for name in CHECKED_FILTERS.split(' ') {
            let plain = plain.clone();
            environment.add_filter(name, move |arguments: Rest<ValueOrKwargs>| {
                let arguments = Vec::from_iter(arguments.iter().map(|it| Value::clone(it)));
                arguments.iter().try_for_each(check_argument)?;
                plain.empty_state().apply_filter(name, &arguments)
            });
        }
        environment.set_formatter(|out, state, value| {
            check_parts(value).and_then(|()| escape_formatter(out, state, value))
        });
        let syntax = SyntaxConfig::builder().keep_trailing_newline(true).build();
        environment.set_syntax(syntax.expect("the delimiters are the default ones"));
        environment.add_template_owned(name.clone(), source).map_err(|error| {
            let message = format!("{error}; correct the template");
            CliError::Other { code: "template", message, exit_code: EXIT_USAGE }
        })?;
        Ok(Self { environment, name })
    }

    pub(super) fn render(&self, keys: &Keys, prefix: &[u8]) -> Result<String, CliError> {
        let map = Arc::new(Map { keys: keys.clone(), missing: Mutex::default() });
        let template = self.environment.get_template(&self.name).expect("it has been added");
        let context = context! { keys => Value::from_dyn_object(map.clone()) };
        template.render(context).map_err(|error| {
            let missing = map.missing.lock().ok().and_then(|name| name.clone());
            match missing.filter(|_| error.kind() == ErrorKind::UndefinedError) {
                Some(name) => {
                    let key = escape(&[prefix, &name].concat());
                    let message = format!(
                        "{error}, and there is no key {key}; set it, or use the filter default"
                    );
                    CliError::reworded(&raft_kv_client::Error::NotFound.into(), message)
                }
                None => {
                    let message = format!("{error}; correct the keys or the template");
                    CliError::Other { code: "template", message, exit_code: EXIT_OTHER }
                }
            }
        })
    }
}

/// The variable `keys`. It converts only the values that a template uses.
#[derive(Debug)]
struct Map {
    keys: Keys,
    /// The last name that was looked up in vain.
    missing: Mutex<Option<Bytes>>,
}

impl Object for Map {
    fn get_value(self: &Arc<Self>, name: &Value) -> Option<Value> {
        let name = Bytes::from(name.as_str()?);
        let value = self.keys.get(&name).map(|value| text(value, &name));
        if let (None, Ok(mut missing)) = (&value, self.missing.lock()) {
            *missing = Some(name);
        }
        value
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Values(self.keys.keys().map(|name| text(name, name)).collect())
    }
}

/// Bytes that are not text become a value that fails the template which uses it.
fn text(bytes: &[u8], name: &[u8]) -> Value {
    str::from_utf8(bytes).map(Value::from).unwrap_or_else(|_| {
        Error::new(ErrorKind::InvalidOperation, format!("{} is not UTF-8", escape(name))).into()
    })
}

/// Fails if `value` is missing. Even in its strict mode, MiniJinja prints that in a list or as
/// JSON.
fn check_whole(value: &Value) -> Result<(), Error> {
    if value.is_undefined() { Err(ErrorKind::UndefinedError.into()) } else { check_parts(value) }
}

/// Like [`check_whole`], but does not visit all `keys`, of which none can be missing.
fn check_argument(value: &Value) -> Result<(), Error> {
    if value.downcast_object_ref::<Map>().is_some() { Ok(()) } else { check_whole(value) }
}

/// Fails if a list or a map has a missing value.
fn check_parts(value: &Value) -> Result<(), Error> {
    match value.kind() {
        ValueKind::Map => value.try_iter()?.try_for_each(|it| check_whole(&value.get_item(&it)?)),
        ValueKind::Seq => value.try_iter()?.try_for_each(|element| check_whole(&element)),
        _ => Ok(()),
    }
}

/// Reads a list, which `apply` stores as JSON.
fn from_json(text: &str) -> Result<Value, Error> {
    let root = json::parse(text).ok().filter(|_| !text.trim().is_empty());
    root.map(from_node).ok_or(Error::new(ErrorKind::InvalidOperation, "the value is not JSON"))
}

/// A number stays text if it would not be printed as it was written.
fn from_node(node: Node) -> Value {
    match node.kind {
        Kind::Null => Value::from(()),
        Kind::Literal(text) if let Ok(boolean) = text.parse::<bool>() => boolean.into(),
        Kind::Literal(text) => {
            let numbers = [
                text.parse::<i128>().ok().map(Value::from),
                text.parse::<f64>().ok().map(Value::from),
            ];
            let exact = numbers.into_iter().flatten().find(|number| number.to_string() == text);
            exact.unwrap_or_else(|| text.into())
        }
        Kind::Text(text) => text.into(),
        Kind::Binary(bytes) => Value::from_bytes(bytes),
        Kind::List(elements) => Vec::from_iter(elements.into_iter().map(from_node)).into(),
        Kind::Map(members) => {
            let members = members.into_iter().map(|(name, node)| (name, from_node(node)));
            BTreeMap::from_iter(members).into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(source: &str) -> Result<String, String> {
        let values: [(&str, &[u8]); 4] =
            [("a", b"<{{ 1 }}>"), ("list", b"[1,\"x\"]"), ("web/1", b"h:80"), ("z", b"\xff")];
        let keys = Arc::new(values.map(|(name, it)| (name.into(), it.to_vec().into())).into());
        let template = Template::new("t.html".into(), source.into()).map_err(|it| it.message())?;
        template.render(&keys, b"app/").map_err(|error| error.message())
    }

    #[test]
    fn values_stay_text_and_the_last_line_break_stays() {
        for (source, result) in [
            ("{{ 1 if 'b' in keys }}{{ [keys['web/1']] | tojson(indent=false) }}", r#"["h:80"]"#),
            ("{{ keys.a }}\n", "<{{ 1 }}>\n"),
            ("{{ keys['list'] | fromjson | join(' ') }}", "1 x"),
            (
                "{{ '[1.10,0.5,1e3,12345678901234567890123]' | fromjson | join(' ') }}",
                "1.10 0.5 1e3 12345678901234567890123",
            ),
            ("{{ ('[2]' | fromjson)[0] + 1 }} {{ 'a\nb' | indent(width=1) }}", "3 a\n b"),
            ("{{ keys['b'] | default('d') }}{{ keys.get('b', 'e') }}", "de"),
            ("{% for k in keys if k.startswith('web/') %}{{ keys[k] }}{% endfor %}", "h:80"),
        ] {
            assert_eq!(render(source).as_deref(), Ok(result));
        }
    }

    #[test]
    fn missing_or_binary_value_never_becomes_text() {
        for use_of in [
            "{{ keys[K] }}",
            "{{ keys[K] | upper }}",
            "{{ keys[K] | int }}",
            "{{ keys[K] | indent(2) }}",
            "{{ keys[K] | e }}",
            "{{ keys[K] | pprint }}",
            "{{ keys[K] | length }}",
            "{{ keys[K] | fromjson }}",
            "{{ [keys[K]] | map('indent', 2) | first }}",
            "{{ '%s' | format(keys[K]) }}",
            "{{ '{}'.format(keys[K]) }}",
            "{{ ','.join([keys[K], 'a']) }}",
            "{{ keys[K] | tojson }}",
            "{{ {'a': [keys[K]]} | tojson }}",
            "{{ [keys[K]] }}",
            "{{ 'a' ~ keys[K] }}",
            "{{ ['a', keys[K]] | join(',') }}",
            "{% if keys[K] %}{% endif %}",
            "{% if keys[K] == 'on' %}{% endif %}",
        ] {
            let missing = render(&use_of.replace('K', "'b'"));
            assert!(
                missing.as_ref().is_err_and(|it| it.contains("no key app/b")),
                "{use_of}: {missing:?}"
            );
            let binary = render(&use_of.replace('K', "'z'"));
            assert!(binary.as_ref().is_err_and(|it| it.contains("UTF-8")), "{use_of}: {binary:?}");
        }
        assert!(render("{% for k, v in keys.items() %}{{ v }}{% endfor %}").is_err());
    }
}
