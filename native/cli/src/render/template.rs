//! Templates in Jinja's syntax. A missing key is an error, and a value is never escaped or run.

use super::{functions, operators};
use crate::error::CliError;
use crate::mirror::Keys;
use crate::names::is_folder_key;
use crate::output::escape;
use crate::shared::{EXIT_OTHER, EXIT_USAGE};
use crate::values::read_file;
use minijinja::machinery::{self, CodeGenerator};
use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Enumerator, Object, ValueKind};
use minijinja::{
    AutoEscape, Environment, Error, ErrorKind, UndefinedBehavior, Value, context, escape_formatter,
};
use raft_kv_client::Bytes;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::{Arc, Mutex};

const BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Deserialize, Serialize)]
pub(super) struct Template {
    pub(super) name: String,
    source: String,
}

/// Why a template has no result, with the message.
#[derive(Deserialize, Serialize)]
pub(super) enum Failure {
    Syntax(String),
    MissingKey(String),
    Other(String),
}

impl From<Failure> for CliError {
    fn from(failure: Failure) -> Self {
        let code = "template";
        match failure {
            Failure::Syntax(message) => Self::Other { code, message, exit_code: EXIT_USAGE },
            Failure::MissingKey(message) => {
                Self::reworded(&raft_kv_client::Error::NotFound.into(), message)
            }
            Failure::Other(message) => Self::Other { code, message, exit_code: EXIT_OTHER },
        }
    }
}

impl Template {
    pub(super) fn read(path: &Path) -> Result<Self, CliError> {
        Ok(Self { name: path.display().to_string(), source: read_file(path, BYTES_MAX)? })
    }

    /// Checks the syntax.
    pub(super) fn check(&self) -> Result<(), Failure> {
        self.compile(&self.source).map(drop)
    }

    fn compile<'a>(&'a self, source: &'a str) -> Result<CodeGenerator<'a>, Failure> {
        let tree = machinery::parse(source, &self.name, syntax())
            .map_err(|error| Failure::Syntax(format!("{error}; correct the template")))?;
        let mut generator = CodeGenerator::new(&self.name, source);
        generator.compile_stmt(&tree);
        Ok(generator)
    }

    pub(super) fn render(&self, keys: &Keys, prefix: &[u8]) -> Result<String, Failure> {
        let source = operators::hide_constants(&self.source, syntax());
        let (mut main, mut blocks) = self.compile(&source)?.finish();
        operators::rewrite(&mut main);
        blocks.values_mut().for_each(operators::rewrite);

        let mut keys = keys.clone();
        Arc::make_mut(&mut keys).retain(|name, value| !is_folder_key(name, value));
        let map = Arc::new(Map { keys, missing: Mutex::default() });
        let context = context! { keys => Value::from_dyn_object(map.clone()) };
        let environment = environment();
        let mut text = String::new();
        let mut output = machinery::make_string_output(&mut text);
        let result =
            machinery::eval(&environment, &main, context, &blocks, &mut output, AutoEscape::None);
        let Err(error) = result else { return Ok(text) };

        let missing = map.missing.lock().ok().and_then(|name| name.clone());
        Err(match missing.filter(|_| error.kind() == ErrorKind::UndefinedError) {
            Some(name) => Failure::MissingKey(format!(
                "{error}, and there is no key {}; set it, or use the filter default",
                escape(&[prefix, &name].concat())
            )),
            None => Failure::Other(format!("{error}; correct the keys or the template")),
        })
    }
}

fn syntax() -> SyntaxConfig {
    let syntax = SyntaxConfig::builder().keep_trailing_newline(true).build();
    syntax.expect("the delimiters are the default ones")
}

fn environment() -> Environment<'static> {
    let mut environment = Environment::new();
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.set_auto_escape_callback(|_| AutoEscape::None);
    environment.set_unknown_method_callback(|state, value, method, arguments| {
        // The second argument of `get` is a default, which may be missing if it is not needed.
        arguments.iter().filter(|_| method != "get").try_for_each(check_argument)?;
        minijinja_contrib::pycompat::unknown_method_callback(state, value, method, arguments)
    });
    functions::add(&mut environment, check_argument);
    operators::add_filters(&mut environment);
    environment.set_formatter(|out, state, value| {
        check_parts(value).and_then(|()| escape_formatter(out, state, value))
    });
    environment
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

#[cfg(test)]
mod tests {
    use super::*;

    fn render(source: &str) -> Result<String, String> {
        let values: [(&str, &[u8]); 10] = [
            ("a", b"<{{ 1 }}>"),
            ("list", b"[1,\"x\"]"),
            ("nine", b"9\n"),
            ("off", b"false"),
            ("on", b"True"),
            ("ten", b"10"),
            ("version", b"1.10"),
            ("web/", b""),
            ("web/1", b"h:80"),
            ("z", b"\xff"),
        ];
        let keys = Arc::new(values.map(|(name, it)| (name.into(), it.to_vec().into())).into());
        let template = Template { name: "t.html".into(), source: source.into() };
        template.render(&keys, b"app/").map_err(|failure| CliError::from(failure).message())
    }

    fn holds(condition: &str) -> Result<bool, String> {
        let source = format!("\n{{% if {condition} %}}yes{{% endif %}}");
        render(&source).map(|text| text == "\nyes")
    }

    #[test]
    fn text_is_compared_as_the_number_or_boolean_that_it_spells() {
        for condition in [
            "keys.ten < 50 and 9.5 <= keys.ten and keys.ten == 10 and keys.nine != 10",
            "keys.ten > keys.nine and keys.ten > '9' and keys.version < 1.2",
            "1 < keys.ten < 50 and 10 == keys.ten == 10",
            "keys.ten in [1, 10] and 10 in [keys.ten] and keys.ten not in [1]",
            "keys.ten is lt(50) and keys.ten is eq(10) and keys.ten is in([10])",
            "keys.ten is even and keys.nine is odd and keys.ten is divisibleby(5)",
            "[keys.nine, keys.ten] | select('>', 9) | list == ['10']",
            "keys.on | bool and not keys.off | bool and not '' | bool",
            "keys.off == false and keys.on == true and keys.off is false and keys.on is true",
            "keys.on and keys.ten and keys.off != '' and keys.a != 0 and keys.ten != '010'",
            "keys['web/1'] < 'i' and keys.a + keys.ten == keys.a ~ 10 and keys.a * 1 == keys.a",
            "[keys.a, ''] | select | list == [keys.a]",
            "keys.version.split('.') < [2, 0] and keys.version.split('.') > '1.9'.split('.')",
            "[1] < keys.version.split('.') <= [1, 10] and [1, none] < [2, 'a']",
            "[keys.ten] == [10] and {'a': [keys.ten]} == {'a': [10]} and [keys.ten] != [10, 1]",
            "keys.ten in {10: 'a'} and 10 in {keys.ten: 'a'} and [keys.ten] in [[10]]",
            "keys.ten not in {1: 'a'} and 'z' in keys and {keys.ten: 1} != {11: 1}",
            "'x' in keys.list and 'y' not in keys.list and '8' in keys['web/1']",
            "'2027-01-10' > '2026-12-31' and '2027-01-10T09:00' > '2027-01-09'",
            "'512M' > '256M' and '3com' < 'm'",
            "'10' < 50 and '10' == 10 and '1' \"0\" > '9' and ['10'] == [10] and '0' * 2 == '00'",
            "'é\\n'.upper() is eq 'É\\n' and '0' | default(5, true) == 0",
        ] {
            assert_eq!(holds(condition), Ok(true), "{condition}");
            assert_eq!(holds(&format!("not ({condition})")), Ok(false), "{condition}");
        }
        let nested = "{% macro m(n) %}{{ 'a' if n < 50 }}{% endmacro %}{{ m(keys.ten) }}\
                      {% block b %}{{ 'b' if keys.ten < 50 }}{% endblock %}\
                      {% for n in [keys.ten, '99'] if n < 50 %}c{% endfor %}";
        assert_eq!(render(nested).as_deref(), Ok("abc"));
    }

    #[test]
    fn text_that_may_mean_two_things_is_an_error_with_its_line() {
        for (condition, advice) in [
            ("keys.off", "| bool"),
            ("not keys.off", "| bool"),
            ("keys.off or true", "| bool"),
            ("keys.off and true", "| bool"),
            ("[keys.off] | select | list", "| bool"),
            ("[{'a': keys.off}] | rejectattr('a') | list", "| bool"),
            ("keys.a | bool", "none of true"),
            ("keys.a > 50", "no number"),
            ("'a' > 50", "no number"),
            ("[keys.a] > [50]", "no number"),
            ("keys.off or 5", "| default(5, true)"),
            ("1 in keys.list", "fromjson"),
            ("'8' in '[80,443]'", "fromjson"),
            ("keys.get('missing') < 5", "none has no order"),
            ("[keys.ten] > 5", "have an order"),
            ("'512M' > '1024M'", "unit"),
            ("keys.nine > '1024M'", "unit"),
            ("'1G' > '2M'", "unit"),
            ("'v1.9.0' > 'v1.10.0'", "version"),
            ("['512M', '1024M'] | max", "unit"),
            ("keys.a is odd", "not a number"),
            ("keys.version > '1.9'", "versions"),
            ("keys.ten + keys.nine", "| int"),
            ("keys.ten * 2", "| int"),
            ("[keys.ten, keys.nine] | max", "map('int')"),
            ("keys.a is fullmatch('(')", "pattern"),
        ] {
            let error = holds(condition).expect_err(condition);
            assert!(error.contains(advice) && error.contains("t.html:2"), "{condition}: {error}");
        }
    }

    #[test]
    fn tests_of_a_value_look_at_all_of_it() {
        for good in ["10.0.0.7:80", "[::1]:8080"] {
            assert_eq!(holds(&format!("'{good}' is address")), Ok(true), "{good}");
        }
        for bad in
            ["10.0.0.7:80; a", "10.0.0.7:80\n", "10.0.0.256:80", "[::1]:0", "[::1%2]:1", "a:1"]
        {
            assert_eq!(holds(&format!("'{bad}' is address")), Ok(false), "{bad}");
        }
        for (value, matches) in [("ab", true), ("7", true), ("ab;", false), ("ab\n", false)] {
            assert_eq!(holds(&format!("'{value}' is fullmatch('[a-z]+|7')")), Ok(matches));
        }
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
            "{{ keys[K] > 1 }}",
            "{{ keys[K] | bool }}",
            "{{ keys[K] is gt(1) }}",
            "{{ keys[K] is address }}",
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
