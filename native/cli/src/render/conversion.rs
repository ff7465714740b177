//! What a value, which is always text, means as a number or a boolean.
//!
//! MiniJinja orders values by their type first, and takes any text but the empty one for true. Here
//! text is converted if its meaning is clear, and is an error if the template may mean two things.
//! No error quotes a value, which may be a secret.

use minijinja::value::ValueKind;
use minijinja::{Error, ErrorKind, Value};

/// How two operands are combined.
#[derive(Clone, Copy)]
pub(super) enum Operation {
    Equality,
    Order,
    Membership,
    Addition,
    Multiplication,
}

pub(super) fn invalid(message: &'static str) -> Error {
    Error::new(ErrorKind::InvalidOperation, message)
}

/// The number that `value` spells, if it is text. A value from a file may end with a line break.
pub(super) fn spelled_number(value: &Value) -> Option<Value> {
    let text = value.as_str()?.trim();
    if let Ok(integer) = text.parse::<i128>() {
        return Some(integer.into());
    }
    // This leaves out `nan`, `inf` and `1.`.
    if !text.ends_with(|last: char| last.is_ascii_digit()) {
        return None;
    }
    text.parse::<f64>().ok().map(Value::from)
}

/// The boolean that `value` spells, if it is text. The words are those of Ansible's filter `bool`.
fn spelled_boolean(value: &Value) -> Option<bool> {
    match &*value.as_str()?.trim().to_ascii_lowercase() {
        "true" | "yes" | "on" | "1" => Some(true),
        "false" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// The filter `bool`.
pub(super) fn to_boolean(value: &Value) -> Result<bool, Error> {
    match value.as_str() {
        None | Some("") => Ok(value.is_true()),
        Some(_) => spelled_boolean(value)
            .ok_or_else(|| invalid("the value is none of true, yes, on, 1, false, no, off and 0")),
    }
}

/// Fails if a condition could ask either whether `value` is true or whether it is set, and the two
/// answers differ.
pub(super) fn check_condition(value: &Value) -> Result<(), Error> {
    if spelled_boolean(value) == Some(false) {
        return Err(invalid(
            "a text such as false or 0 is not empty, and so would count as true; write `| bool` \
             after it to test a switch, or `!= ''` to test whether it is empty",
        ));
    }
    Ok(())
}

/// `value` in the type of `other`, if it spells such a value.
pub(super) fn like(value: &Value, other: &Value) -> Value {
    let converted = match other.kind() {
        ValueKind::Number => spelled_number(value),
        ValueKind::Bool => spelled_boolean(value).map(Value::from),
        _ => None,
    };
    converted.unwrap_or_else(|| value.clone())
}

/// Returns the operands for which MiniJinja's own operation gives the right answer.
pub(super) fn operands(
    operation: Operation,
    left: &Value,
    right: &Value,
) -> Result<[Value; 2], Error> {
    let unchanged = [left.clone(), right.clone()];
    // The operation itself reports a missing key.
    if left.is_undefined() || right.is_undefined() {
        return Ok(unchanged);
    }
    let numbers = (spelled_number(left), spelled_number(right));
    match (operation, numbers) {
        (Operation::Equality, _) => Ok([like(left, right), like(right, left)]),
        (Operation::Order, (Some(left), Some(right))) => {
            if left.is_integer() && right.is_integer() {
                return Ok([left, right]);
            }
            Err(invalid(
                "texts such as 1.10 and 1.9 have one order as numbers and another as versions; \
                 write `| float` after each, or `| split('.') | map('int') | list`",
            ))
        }
        (Operation::Order, _) => {
            let [left, right] = [like(left, right), like(right, left)];
            if left.as_str().is_some() != right.as_str().is_some() {
                return Err(invalid("a text that is no number is ordered only among other texts"));
            }
            Ok([left, right])
        }
        (Operation::Membership, _) => {
            if matches!(right.kind(), ValueKind::Seq | ValueKind::Iterable) {
                for element in right.try_iter()? {
                    if like(left, &element) == like(&element, left) {
                        return Ok([left.clone(), vec![left.clone()].into()]);
                    }
                }
            }
            Ok(unchanged)
        }
        (Operation::Addition, (Some(_), Some(_))) => Err(invalid(
            "+ would join two numbers as text; write `| int` after each, or join them with ~",
        )),
        (Operation::Multiplication, (Some(_), _) | (_, Some(_))) => {
            Err(invalid("* would repeat a number as text; write `| int` or `| float` after it"))
        }
        (Operation::Addition | Operation::Multiplication, _) => Ok(unchanged),
    }
}
