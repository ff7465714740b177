//! The filters and tests of templates, where they differ from MiniJinja's.

use super::conversion::{self, Operation, invalid, like, spelled_number, to_boolean};
use crate::document::{Kind, Node, json};
use minijinja::value::{Rest, ValueKind, ValueOrKwargs};
use minijinja::{Environment, Error, ErrorKind, Value};
use regex_lite::Regex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

/// The filters that turn their arguments into text or a number. Even in the strict mode, many of
/// them would take a missing value for an empty one.
const CHECKED_FILTERS: &str = "abs bool capitalize e escape float format fromjson indent int \
    join lines lower pprint replace round safe split string sum title tojson trim upper";

/// The test that stands in where `select` and the like are given none.
const CONDITION: &str = "(condition)";

/// Adds them all. `check_argument` fails for a value that is missing, or has a missing part.
pub(super) fn add(environment: &mut Environment<'static>, check_argument: Check) {
    add_tests(environment);
    environment.add_filter("bool", |value: Value| to_boolean(&value));
    environment.add_filter("fromjson", from_json);
    let plain = Arc::new(environment.clone());
    for name in CHECKED_FILTERS.split(' ') {
        wrap_filter(environment, &plain, name, move |it| it.iter().try_for_each(check_argument));
    }
    for name in ["min", "max"] {
        wrap_filter(environment, &plain, name, |arguments| refuse_spelled_numbers(arguments));
    }
    for (name, count) in [("select", 1), ("reject", 1), ("selectattr", 2), ("rejectattr", 2)] {
        wrap_filter(environment, &plain, name, move |arguments| {
            if arguments.len() == count {
                arguments.push(CONDITION.into());
            }
            Ok(())
        });
    }
}

type Check = fn(&Value) -> Result<(), Error>;

/// Has the filter `name` check or change its arguments before it does what it does in `plain`.
fn wrap_filter(
    environment: &mut Environment<'static>,
    plain: &Arc<Environment<'static>>,
    name: &'static str,
    prepare: impl Fn(&mut Vec<Value>) -> Result<(), Error> + Send + Sync + 'static,
) {
    let plain = plain.clone();
    environment.add_filter(name, move |arguments: Rest<ValueOrKwargs>| {
        let mut arguments = Vec::from_iter(arguments.iter().map(|it| Value::clone(it)));
        prepare(&mut arguments)?;
        plain.empty_state().apply_filter(name, &arguments)
    });
}

fn refuse_spelled_numbers(arguments: &[Value]) -> Result<(), Error> {
    let Some(list) = arguments.first() else { return Ok(()) };
    if list.kind() != ValueKind::String && list.try_iter()?.any(|it| spelled_number(&it).is_some())
    {
        return Err(invalid("as text, 9 is more than 10; write `| map('int')` before this filter"));
    }
    let elements = Vec::from_iter(list.try_iter()?);
    elements.array_windows().try_for_each(|[left, right]| conversion::check_text_order(left, right))
}

fn add_tests(environment: &mut Environment<'static>) {
    let plain = Arc::new(environment.clone());
    for (names, operation) in [
        ("eq equalto == ne !=", Operation::Equality),
        ("lt lessthan < le <= gt greaterthan > ge >=", Operation::Order),
        ("in", Operation::Membership),
    ] {
        for name in names.split(' ') {
            let plain = plain.clone();
            environment.add_test(name, move |left: Value, right: Value| {
                let operands = conversion::operands(operation, present(&left)?, present(&right)?)?;
                plain.empty_state().perform_test(name, &operands)
            });
        }
    }
    for name in ["odd", "even", "divisibleby"] {
        let plain = plain.clone();
        environment.add_test(name, move |arguments: Rest<Value>| {
            let mut numbers = Vec::new();
            for argument in arguments.iter() {
                let number = like(present(argument)?, &Value::from(0));
                if !number.is_number() {
                    return Err(invalid("the value is not a number"));
                }
                numbers.push(number);
            }
            plain.empty_state().perform_test(name, &numbers)
        });
    }
    for (name, wanted) in [("true", Value::from(true)), ("false", Value::from(false))] {
        environment.add_test(name, move |value: Value| {
            let value = like(&value, &wanted);
            value.kind() == ValueKind::Bool && value == wanted
        });
    }
    environment.add_test(CONDITION, |value: Value| {
        conversion::check_condition(&value).map(|()| value.is_true())
    });
    environment.add_test("address", |value: Value| Ok(is_address(present(&value)?)));
    environment.add_test("fullmatch", is_full_match);
}

fn present(value: &Value) -> Result<&Value, Error> {
    if value.is_undefined() { Err(ErrorKind::UndefinedError.into()) } else { Ok(value) }
}

/// Whether `value` is an IP address with a port, in a form that any server reads.
fn is_address(value: &Value) -> bool {
    let Some(text) = value.as_str() else { return false };
    !text.contains('%') && text.parse::<SocketAddr>().is_ok_and(|address| address.port() != 0)
}

/// Whether all of `value` matches `pattern`, as in Python's `re.fullmatch`.
fn is_full_match(value: Value, pattern: &str) -> Result<bool, Error> {
    let regex = Regex::new(&format!(r"\A(?:{pattern})\z")).map_err(|error| {
        Error::new(ErrorKind::InvalidOperation, format!("the pattern is invalid ({error})"))
    })?;
    Ok(present(&value)?.as_str().is_some_and(|text| regex.is_match(text)))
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
